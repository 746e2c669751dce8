name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-all
          - sanitize
          - soak
          - simulate ARGS="--time 1800"
          - simulate ARGS="--all-modes --time 1800"
          - models
          - acceptance
          - joins MIB=1024
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: swift:6.3-bookworm
      # For network namespaces, io_uring and containers.
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install --yes make && git config --global --add safe.directory "$PWD"
      - uses: actions/checkout@v4
        with:
          # Releases are built from their commits.
          fetch-depth: 0
      - run: make ${{ matrix.target }}
