# Built from the repository's root: docker build -f docker/Dockerfile -t kvd .
# BINARY is where the program comes from: the stage "build", or an image that has it at /out/kvd, and the licences of all
# that is linked into it in /out/licences.
ARG BINARY=build

FROM swift:6.3-bookworm AS build
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install --yes --no-install-recommends liburing-dev libsodium-dev libssl-dev libxxhash-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY Package.swift LICENSE ./
COPY docker/licences docker/licences
COPY Sources Sources
COPY Tests Tests
COPY Examples Examples
COPY Benchmarks/Micro Benchmarks/Micro
COPY Benchmarks/Replica Benchmarks/Replica
RUN swift build -c release --static-swift-stdlib --product kvd \
 && install -D --strip .build/release/kvd /out/kvd \
 && docker/licences /out/licences

# hadolint ignore=DL3006
FROM ${BINARY} AS binary

# All that kvd needs of it are the C and C++ runtimes, and OpenSSL.
FROM debian:bookworm-slim
# hadolint ignore=DL3008
RUN set -- /usr/lib/*/libssl.so.3; [ -e "$1" ] || { \
      apt-get update \
   && apt-get install --yes --no-install-recommends libssl3 \
   && rm -rf /var/lib/apt/lists/*; }
COPY --from=binary /out/kvd /usr/local/bin/kvd
COPY --from=binary /out/licences /usr/share/doc/kvd
USER 10001:10001
# 3000: HTTP for clients. 3100: TCP and UDP between nodes, and 3099 their beacons; keep these on a private network.
EXPOSE 3000/tcp 3099/udp 3100/tcp 3100/udp
# The default seccomp profile of Docker forbids io_uring; kvd then takes epoll and says so in its log.
ENV KVD_LOG=json
# Handing over what a node has takes longer than the 10 s of `docker stop`: give it a --stop-timeout.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=2s --start-period=2s --retries=3 \
  CMD ["kvd", "health"]
ENTRYPOINT ["kvd"]
