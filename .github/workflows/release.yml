name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  CIQADAMQ_REGISTRY: ${{ vars.CIQADAMQ_REGISTRY }}
  # Buildah's default driver cannot work on the overlay file system of a container.
  STORAGE_DRIVER: vfs

jobs:
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: cargo xtask release check

  tests:
    needs: tag
    uses: ./.github/workflows/ci.yml
    with:
      flag: --everything

  packages:
    needs: tag
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The packages need this image's glibc or a newer one.
    container:
      image: rust:1.95.0-bookworm
      # Buildah mounts file systems, and the image's test creates network namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: apt-get update && apt-get install --yes --no-install-recommends buildah curl iproute2 mosquitto-clients
      - run: cargo xtask dist
      - run: cargo xtask release image
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/dist/ciqadamq*
          if-no-files-found: error

  client:
    needs: tag
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/install node
      - run: cargo xtask dist --client
      - uses: actions/upload-artifact@v7
        with:
          name: packages-client
          path: target/dist/ciqadamq-client-*
          if-no-files-found: error

  publish:
    needs: [tests, packages, client]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: apt-get update && apt-get install --yes --no-install-recommends buildah gh
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/dist
      - run: cargo xtask release assemble
      - name: Publish
        run: |
          printenv GH_TOKEN | buildah login --username "$GITHUB_ACTOR" --password-stdin "$CIQADAMQ_REGISTRY"
          GH_HOST=${GITHUB_SERVER_URL#*://} cargo xtask release publish
        env:
          GH_TOKEN: ${{ github.token }}
