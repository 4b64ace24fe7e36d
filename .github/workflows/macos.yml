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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 20
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.11"
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      # Only this script needs GNU's tools. The training of the server needs Linux.
      - run: |
          brew install bash coreutils
          PATH=$(brew --prefix coreutils)/libexec/gnubin:$(brew --prefix bash)/bin:$PATH packaging/compile --untrained server kvctl
      - run: packaging/server_packages.py --binaries target/packaged --out target/downloads
      - run: tests/macos/packages target/downloads
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: files-macos
          path: target/downloads
