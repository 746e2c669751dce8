name: Pull request
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: swift:6.3-bookworm
      # For network namespaces and io_uring.
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install --yes make && git config --global --add safe.directory "$PWD"
      - uses: actions/checkout@v4
      - run: make test
