name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  CIQADAMQ_REGISTRY: ${{ vars.CIQADAMQ_REGISTRY }}

jobs:
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v5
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
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ runner.arch }}
          path: target/dist/ciqadamq*
          if-no-files-found: error

  client:
    needs: tag
    # This job needs the runner's Node.js, so it has no container.
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo xtask dist --client
      - uses: actions/upload-artifact@v4
        with:
          name: packages-client
          path: target/dist/ciqadamq-client-*
          if-no-files-found: error

  publish:
    needs: [tests, packages, client]
    # This job needs the runner's Docker and gh, so it has no container.
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v5
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/dist
      - run: cargo xtask release assemble
      - run: cargo xtask image
      - name: Publish
        run: |
          printenv GH_TOKEN | docker login "$CIQADAMQ_REGISTRY" --username "$GITHUB_ACTOR" --password-stdin
          GH_HOST=${GITHUB_SERVER_URL#*://} cargo xtask release publish
        env:
          GH_TOKEN: ${{ github.token }}
