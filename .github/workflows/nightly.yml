name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    # The tests install their servers from Debian 12, and some of them make network namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # tests/api/run reads the last release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: tests/nightly
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: nightly-logs
          path: target/nightly/*.log
