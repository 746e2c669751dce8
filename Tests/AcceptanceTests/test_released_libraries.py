"""The tests of the 0.4.0 libraries pass against this server: with those libraries, and with the current ones."""

import os
import shutil
import subprocess
import sys

import pytest

from drivers import build_node_library
from node import BINARY, ROOT, Node

RELEASE = "262715a"
TESTS = {
    "python": ["test_python_api.py", "test_python_django.py", "test_python_faults.py", "test_python_fork.py",
               "test_python_integration.py", "test_python_manual.py", "test_library_proxies.py", "test_recipes.py"],
    "node": ["test_node_library.py"],
    "scenarios": ["test_libraries.py"],
    "swift": ["test_client_library.py"],
}
# Tests of the released Python library's internals, and of its limit on unfinished writes, which session keys replace.
INTERNAL = [
    "test_a_burst_of_writes_to_one_partition_is_applied_once",
    "test_a_write_that_hangs_delays_only_those_of_its_key",
    "test_a_bulk_write_that_was_applied_in_part_is_completed",
    "test_a_child_does_not_withdraw_an_attempt_of_its_parent_to_get_a_lock",
    "test_the_fast_paths_for_the_results_of_a_batch_agree_with_json",
]
# What the current libraries do differently on purpose: the file of a released test, its text, and the replacement.
CHANGES = [
    # URLs are addresses.
    ("Clients/node/test/keys.js",
     'assert.throws(() => new kvd.Client({ nodes: "http://localhost:3000" }), /HOST:PORT/);', ""),
    ("Tests/ClientChecks/Checks.swift", '"http://n1:3000", ', ""),
    # An infinite time to live is valid.
    ("Clients/node/test/keys.js", ' [map.set("k", 1, { ttl: Infinity }), /ttl/],', ""),
    # Settings without a mode keep that of an atomic map or a cache.
    ("Tests/ClientChecks/SettingsChecks.swift", "KVMapSettings(ttl:", "KVMapSettings(mode: .replicated, ttl:"),
    ("Tests/ClientChecks/SettingsChecks.swift", "synced = KVMapSettings()",
     "synced = KVMapSettings(mode: .replicated)"),
    # Results above 4 KiB are returned, and a handler may refuse with any status.
    *(("Tests/ClientChecks/SharedChecks.swift", f"try await {name}(kv)", "")
      for name in ("oldValueLimit", "batchLimits", "handlerErrors")),
]
MANIFEST = """// swift-tools-version: 6.2
import PackageDescription

let library: Target.Dependency = .product(name: "KVClient", package: "kvd")
let package = Package(
  name: "programs",
  dependencies: [
    .package(name: "kvd", path: "LIBRARY"), .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
  ],
  targets: [
    .executableTarget(name: "client-checks", dependencies: [library, .product(name: "Logging", package: "swift-log")]),
    .executableTarget(name: "counts", dependencies: [library]),
    .executableTarget(name: "visits", dependencies: [library]),
  ]
)
"""
PROGRAMS = {"client-checks": "Tests/ClientChecks", "counts": "Examples/counts", "visits": "Examples/visits"}


def checkout(folder):
    folder.mkdir()
    archive = subprocess.run(["git", "archive", RELEASE], cwd=ROOT, check=True, capture_output=True).stdout
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    build_node_library()
    shutil.copytree(ROOT / ".build/node-types", folder / ".build/node-types")
    return folder


def use_current_libraries(release):
    for path in "Clients/python/src", "Clients/node/src":
        shutil.rmtree(release / path)
        shutil.copytree(ROOT / path, release / path)
    for name in "package.json", "tsconfig.json":
        shutil.copy(ROOT / "Clients/node" / name, release / "Clients/node")
    for path, old, new in CHANGES:
        text = (release / path).read_text()
        assert old in text
        (release / path).write_text(text.replace(old, new))


def swift_programs(release, library, package):
    """Builds the release's programs with the library of a checkout, and returns their folder."""
    for name, path in PROGRAMS.items():
        shutil.copytree(release / path, package / "Sources" / name)
    (package / "Package.swift").write_text(MANIFEST.replace("LIBRARY", str(library)))
    subprocess.run([os.environ.get("SWIFT", "swift"), "build"], cwd=package, check=True)
    return package / ".build/debug"


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("libraries", ["released", "current"])
@pytest.mark.parametrize("part", TESTS)
def test_the_released_tests_pass(tmp_path, part, libraries):
    release = checkout(tmp_path / "kvd")
    environment = {**os.environ, "KVD_BINARY": str(BINARY.resolve())}
    arguments = [f"EndToEndTests/{name}" for name in TESTS[part]]
    if libraries == "current":
        use_current_libraries(release)
        arguments += ["-k", f"not ({' or '.join(INTERNAL)})"]
    if part == "swift":
        library = ROOT if libraries == "current" else release
        environment["TEST_PROGRAMS"] = str(swift_programs(release, library, tmp_path / "programs"))
    subprocess.run([sys.executable, "-m", "pytest", "--suite", "quick", "-q", *arguments], cwd=release / "Tests",
                   env=environment, check=True)


@pytest.mark.timeout(1800)
def test_swift_says_that_counting_keys_needs_an_upgrade(programs, released):
    node = Node("--cores", "1", binary=released)
    try:
        address = "{}:{}".format(*node.peer_address)
        output = subprocess.check_output([programs / "client-checks", address, "count-keys"], text=True, timeout=30)
    finally:
        node.stop()
    assert output == "upgrade-required\n"
