name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  TAG: ${{ github.ref_name }}
  REGISTRY: ${{ vars.REGISTRY_HOST }}/${{ vars.REGISTRY_PATH }}
jobs:
  artifacts:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container: swift:6.3-bookworm
    steps:
      - run: apt-get update && apt-get install --yes make && git config --global --add safe.directory "$PWD"
      - uses: actions/checkout@v4
      - run: make release
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: .build/dist
          include-hidden-files: true
          if-no-files-found: error
  image:
    needs: artifacts
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.REGISTRY_HOST }}
          username: ${{ secrets.REGISTRY_USER }}
          password: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make publish-image
  publish:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      # One after the other: both have the chart and the OpenAPI document.
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-24.04
          path: .build/dist
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-24.04-arm
          path: .build/dist
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.REGISTRY_HOST }}
          username: ${{ secrets.REGISTRY_USER }}
          password: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make publish
        env:
          GH_TOKEN: ${{ github.token }}
