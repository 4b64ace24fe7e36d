name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  # A dry run, which builds all files and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

env:
  TAG: ${{ github.event_name == 'push' && github.ref_name || 'untagged' }}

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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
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
          packaging/release "$TAG" "${steps[@]}"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: files-${{ matrix.name }}
          path: target/downloads

  macos:
    uses: ./.github/workflows/macos.yml

  # No upload can be taken back, so none begins before all are known to be complete.
  rehearsal:
    needs: [build, macos]
    runs-on: ubuntu-latest
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 24
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: files-*
          path: target/downloads
          merge-multiple: true
      - run: apt-get update && apt-get install --yes --no-install-recommends buildah python3-venv
      - run: packaging/publish --dry-run images chart npm
      - run: |
          python3 -m venv target/twine
          target/twine/bin/pip install twine
          target/twine/bin/twine check --strict target/downloads/*.whl

  # Two projects that do not exist yet cannot have the same trusted publisher, so each has an environment.
  python-server:
    if: github.event_name == 'push'
    needs: rehearsal
    runs-on: ubuntu-latest
    environment: pypi-raftkv-server
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: files-*
          path: target/downloads
          merge-multiple: true
      - run: mkdir dist && mv target/downloads/raftkv_server-*.whl dist
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          skip-existing: true

  # The extra `server` of the library needs the server of the same version.
  python:
    if: github.event_name == 'push'
    needs: python-server
    runs-on: ubuntu-latest
    environment: pypi-raftkv
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: files-*
          path: target/downloads
          merge-multiple: true
      - run: mkdir dist && mv target/downloads/raftkv-*.whl dist
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          skip-existing: true

  npm:
    if: github.event_name == 'push'
    needs: rehearsal
    runs-on: ubuntu-latest
    environment: npm
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      # Trusted publishing needs npm 11.5.1 or later.
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 24
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: files-*
          path: target/downloads
          merge-multiple: true
      - run: packaging/publish npm

  # The images move `latest`, so they wait until both registries have accepted the release.
  containers:
    if: github.event_name == 'push'
    needs: [python, npm]
    runs-on: ubuntu-latest
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    permissions:
      contents: read
      packages: write
    env:
      REGISTRY_AUTH_FILE: /tmp/registry-login.json
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: files-*
          path: target/downloads
          merge-multiple: true
      - run: apt-get update && apt-get install --yes --no-install-recommends buildah
      - env:
          TOKEN: ${{ github.token }}
        run: printenv TOKEN | buildah --storage-driver vfs login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
      - run: packaging/publish images chart

  release:
    needs: containers
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: files-*
          path: target/downloads
          merge-multiple: true
      - run: packaging/release "$TAG" checksums
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          page=CHANGELOG.md
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/$page
          gh release create "$TAG" --verify-tag --title "raftkv ${TAG#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade." target/downloads/*

  # The manual names all other downloads, so it comes last.
  manual:
    needs: release
    runs-on: ubuntu-latest
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: files-portable
      - run: mkdir _site && tar -C _site --strip-components=1 -xf raftkv-manual-*.tar.gz
      # A second attempt cannot replace the artifact of the first.
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          # The benchmarks link to .cargo/config.toml.
          include-hidden-files: true
          name: pages-${{ github.run_attempt }}
      - id: pages
        uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
        with:
          artifact_name: pages-${{ github.run_attempt }}
