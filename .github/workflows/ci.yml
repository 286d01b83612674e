name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
    inputs:
      flag:
        description: The argument of .ci/run
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.flag == '--long' && 360 || 180 }}
    concurrency:
      group: ${{ github.workflow }}-${{ github.ref }}
      cancel-in-progress: true
    container:
      image: rust:1.95.0-bookworm
      # The tests mount file systems, filter packets and create network namespaces.
      # They also keep Buildah's images in the cache, which therefore must not be on the container's own overlay.
      options: --privileged --init --shm-size=1g --ulimit nofile=65536 --volume /var/cache/ciqadamq-ci
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The slow checks compare the code with the last release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/run ${FLAG:+"$FLAG"}
        env:
          FLAG: ${{ inputs.flag }}
          # Hosted runners have only cgroup v2. This affects only the long checks, which then name what they skip.
          CIQADAMQ_CGROUP_V1_OPTIONAL: "1"
