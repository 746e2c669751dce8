# The commands of kvd. `make help` lists them; `make run` and `make test` are the two that a newcomer needs.
#
# Everything that the machine lacks is installed first, from Debian's packages and PyPI alone (.ci/install).

SHELL := /bin/bash
SWIFT ?= swift
# Options for the server of `make run`, for example: make run ARGS="--io epoll --cores 1"
ARGS ?=
# Seconds that `make fuzz` gives each decoder.
FUZZ_SECONDS ?= 60
# How long each history of `make histories` is, and the seed that chooses its faults (a new one if empty).
SECONDS ?= 60
SEED ?=
# Mebibytes that the first node of `make joins` holds: 5 GiB need 18 GiB of memory.
MIB ?= 5120
# What `make bench` measures, as in CASE=get-p1,idle (everything if empty), and QUICK=1 for short runs of the headlines.
CASE ?=
QUICK ?=
# Where `make install` puts kvd, and the folder that stands for / while a package is made.
PREFIX ?= /usr/local
DESTDIR ?=
# Where `make release` puts its files.
DIST ?= .build/dist

RELEASE := -c release --static-swift-stdlib
SWIFT_TESTS := release/kvdPackageTests.xctest --testing-library swift-testing
PYTEST := cd Tests && ../.build/venv/bin/python -m pytest
export SWIFT FUZZ_SECONDS

.PHONY: help build install deb release publish-image publish run test test-all test-rest unit lint \
  documentation format sanitize fuzz e2e conformance contract simulate models soak histories joins faults acceptance null bench costs micro clean
.DEFAULT_GOAL := help

help: ## show this list
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):[^#]*## (.*)/\1\t\2/' | \
	  while IFS=$$'\t' read -r name text; do printf '  make %-13s %s\n' "$$name" "$$text"; done

build: ## build the release binary, .build/release/kvd
	@.ci/install build
	@.ci/swift-build $(RELEASE) --product kvd
	-@docker/licences .build/licences

# Both take the binary that KVD_BINARY names, if any. With sudo, `install` takes what `make build` left: root may have no
# toolchain.
install: $(if $(KVD_BINARY)$(SUDO_USER),,build) ## copy kvd with manual page, completions and systemd unit to PREFIX=/usr/local
	@.ci/place "$(DESTDIR)" "$(PREFIX)"

deb: $(if $(KVD_BINARY),,build) ## make Debian packages in .build/deb: kvd, and kvd-dbgsym with its symbols
	@.ci/install deb
	@.ci/deb

release: $(if $(KVD_BINARY),,build) ## make the tarball, Debian packages, Helm chart, client libraries and OpenAPI document in .build/dist
	@.ci/install release
	@.ci/release "$(DIST)"

publish-image: ## build the image for this architecture and push it: TAG=v0.5.0 REGISTRY=HOST/PATH
	@.ci/publish image

publish: ## publish the images of both architectures, the chart and .build/dist: TAG=v0.5.0 REGISTRY=HOST/PATH
	@.ci/publish release

run: build ## build, start one node on port 3000 and print three commands to try
	@.ci/start $(ARGS)

test: ## lint, Swift tests, and end-to-end, conformance and contract tests of the checked build
	@.ci/install tools
	@.ci/test quick

test-all: ## make test, and then make test-rest
	@.ci/install test-all
	@.ci/test all

test-rest: ## what make test leaves out: the release build, time bounds, packages, containers, simulations, fuzzing
	@.ci/install test-all
	@.ci/test rest

unit: ## the Swift tests alone; one suite: make unit ARGS="--filter WireTests"
	@.ci/install build
	@.ci/checked --build-tests
	@.build/checked/$(SWIFT_TESTS) $(ARGS)

lint: ## check the formatting of Swift, and Python, shell scripts, JavaScript and TypeScript for mistakes
	@.ci/install test
	@for check in swift python types shell javascript typescript; do .ci/lint $$check || exit; done

documentation: ## the tutorial and reference of the client library, on http://localhost:8000/tutorials/tutorials until Ctrl-C
	@.ci/install build
	@.ci/swift-build --target KVClient
	@.ci/documentation
	@python3 -m http.server --bind 127.0.0.1 --directory .build/documentation/html 8000

format: ## format the Swift sources in place
	@$(SWIFT) format --in-place --parallel --recursive Package.swift Sources Tests Examples Benchmarks

sanitize: ## the Swift tests under AddressSanitizer, and the event loops and a server with moving cores under ThreadSanitizer
	@.ci/install test
	@.ci/test sanitize

fuzz: ## libFuzzer on every decoder, FUZZ_SECONDS each
	@.ci/install build
	@.ci/fuzz

e2e: build ## the end-to-end tests against the release binary; one of them: make e2e ARGS="-k listing"
	@.ci/install test-all
	@$(PYTEST) EndToEndTests $(ARGS)

conformance: build ## the HTTP/1.1 conformance tests against the release binary
	@.ci/install test
	@$(PYTEST) ConformanceTests $(ARGS)

contract: build ## the server's answers against the OpenAPI document, docs/openapi.yaml
	@.ci/install test
	@$(PYTEST) ContractTests $(ARGS)

simulate: ## clusters under simulated faults: fresh seeds until Ctrl-C; ARGS="7" replays seed 7, ARGS="1 --seeds 500"
	@.ci/install build
	@.ci/swift-build -c release --product simulate
	@.build/release/simulate $(ARGS)

models: ## check the TLA+ models, and that each fails without each of its rules; one model: ARGS=Survivors
	@.ci/install models
	@.ci/models $(ARGS)

soak: build ## a long run of a real cluster under load and faults; options go into ARGS
	@.ci/install test
	@.ci/soak $(ARGS)

histories: build ## histories of real clusters under faults, SECONDS=60 each, recorded and checked; SEED=7 repeats one
	@.ci/install test
	@.ci/swift-build $(RELEASE) --product simulate
	@cd Tests && KVD_HISTORY_SECONDS=$(SECONDS) KVD_HISTORY_SEED=$(SEED) ../.build/venv/bin/python -m pytest \
	  EndToEndTests/test_histories.py -k long -s $(ARGS)

joins: build ## a node joins one that holds MIB=5120, or takes a snapshot: its memory, and how much longer clients wait
	@.ci/install test
	@cd Tests && KVD_JOIN_MIB=$(MIB) ../.build/venv/bin/python -m pytest EndToEndTests/test_joins.py \
	  -k costs -s $(ARGS)

faults: $(if $(KVD_BINARY),,build) ## three nodes serve kvd bench through each kind of fault: seconds with errors, and writes lost
	@.ci/install test
	@PYTHONPATH=Tests/Support .build/venv/bin/python Benchmarks/faults.py $(ARGS)

acceptance: build ## nodes of each release are replaced one by one under load; builds the releases once, some minutes each
	@.ci/install test-all
	@released=$$(.ci/released) && cd Tests && KVD_RELEASED=$$released ../.build/venv/bin/python -m pytest AcceptanceTests -s $(ARGS)

null: ## build the C servers that benchmarks are compared with
	@.ci/install build
	@$(MAKE) --no-print-directory -C Benchmarks/null

bench: build null ## compare with C servers, Valkey, memcached, etcd and NATS; CASE=get-p1 for one case, QUICK=1 for the headlines
	@.ci/install bench
	@for product in micro replica; do .ci/swift-build $(RELEASE) --product $$product || exit; done
	@python3 Benchmarks/bench.py $(if $(CASE),--case $(CASE)) $(if $(QUICK),--quick) $(ARGS)

costs: $(if $(KVD_BINARY),,build) ## check that no request pays for unrelated keys, logs or clients; one column: ARGS="--columns logs"
	@.ci/install costs
	@PYTHONPATH=Benchmarks:Tests/Support .build/venv/bin/python -m independence $(ARGS)

micro: ## the hot leaves alone; fails if one costs more than 1.5 times its budget
	@.ci/install build
	@.ci/swift-build $(RELEASE) --product micro
	@.build/release/micro --check 1.5 $(ARGS)

clean: ## remove everything that was built
	@rm -rf .build .build-address .build-thread Clients/node/dist
	@$(MAKE) --no-print-directory -C Benchmarks/null clean
