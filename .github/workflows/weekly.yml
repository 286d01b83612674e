name: Weekly

on:
  schedule:
    - cron: "23 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: Long checks, except those that need cgroup v1
    uses: ./.github/workflows/ci.yml
    with:
      flag: --long

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo xtask advisories
