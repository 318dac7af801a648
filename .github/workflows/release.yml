# A tag such as v0.4.0 makes a draft of a release. To push the image too, set the variables IMAGE (the repository, with the name
# of its registry) and REGISTRY_USER, and the secret REGISTRY_TOKEN.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    # The package then fits Debian 12 and later. The test starts systemd and containers.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y debhelper
      - run: config/package/build
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.machine }}
          path: target/package/brokerd[-_]*.*
          if-no-files-found: error
      - run: tests/package/run target/dist

  release:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    timeout-minutes: 30
    env:
      IMAGE: ${{ vars.IMAGE }}
      RELEASE_TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: release
          merge-multiple: true
      - if: vars.IMAGE != ''
        run: printenv TOKEN | podman login --username "$NAME" --password-stdin "${IMAGE%%/*}"
        env:
          NAME: ${{ vars.REGISTRY_USER }}
          TOKEN: ${{ secrets.REGISTRY_TOKEN }}
      - run: config/package/release release "$IMAGE"
      - run: gh release create "$RELEASE_TAG" --draft --verify-tag --generate-notes release/*
        env:
          GH_TOKEN: ${{ github.token }}
