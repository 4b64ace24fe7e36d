name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    name: ${{ matrix.name }}
    strategy:
      matrix:
        # Each architecture has a machine of its own, because the server is compiled with a profile of its own run.
        include:
          - name: amd64
            runner: ubuntu-latest
            steps: programs images
          - name: arm64
            runner: ubuntu-24.04-arm
            steps: programs images
          - name: portable
            runner: ubuntu-latest
            steps: advisories chart libraries site components
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The programs need the C library of this image, or a later one.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: |
          rustup component add llvm-tools
          apt-get update
          apt-get install --yes --no-install-recommends buildah dpkg-dev python3-pip
      - env:
          STEPS: ${{ matrix.steps }}
        shell: bash
        run: |
          read -ra steps <<<"$STEPS"
          packaging/release "$GITHUB_REF_NAME" "${steps[@]}"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}
          path: target/downloads

  # The release is a draft, until a maintainer has added its notes.
  upload:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: target/downloads
          merge-multiple: true
      - run: packaging/release "$GITHUB_REF_NAME" checksums
      - env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "raftkv ${GITHUB_REF_NAME#v}" target/downloads/*
