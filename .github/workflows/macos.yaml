# KVClient on macOS is untested until this job has passed. The server only runs on Linux.
name: macOS
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  client:
    runs-on: macos-26
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - run: swift build --product client-checks
      - run: .build/debug/client-checks "" memory
