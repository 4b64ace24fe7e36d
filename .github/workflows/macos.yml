name: macOS

on:
  workflow_call:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-latest
    timeout-minutes: 90
    env:
      # The oldest system that the name of the wheel promises.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 20
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
      # Only this script needs GNU's tools. The training of the server needs Linux.
      - run: |
          brew install bash coreutils
          PATH=$(brew --prefix coreutils)/libexec/gnubin:$(brew --prefix bash)/bin:$PATH packaging/compile --untrained server kvctl
      - run: packaging/server_packages.py --binaries target/packaged --out target/downloads
      - run: tests/macos/packages target/downloads
      - uses: actions/upload-artifact@v7
        with:
          name: files-macos
          path: target/downloads
