name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    # The tests install their servers from Debian 12, and some of them make network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size 6g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - uses: actions/cache@v4
        with:
          path: ~/.cache/brokerd
          key: dependencies-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/*', 'rust-toolchain.toml') }}
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs
          path: target/ci/*.log

  # Each of these needs a build or servers of its own, so they run beside .ci/run.
  separate:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: cost of a delivery
            run: tests/needs && tests/bench/cost
          - name: Kafka bridges
            run: tests/run kafka && cargo clippy -p brokerd -p tests --all-targets --features tests/kafka -- -D warnings
          - name: failover of databases
            run: tests/run failover
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 6g
    timeout-minutes: 60
    env:
      BROKERD_TEST_SEED: 20261122
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: ${{ matrix.run }}
