name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  usual:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: lints
            steps: format scripts alerts lints documentation
          - name: simulator
            steps: planted search
          - name: tests
            steps: tests clients
          - name: suites
            steps: etcd-clients manual s3 console packages
    uses: ./.github/workflows/steps.yml
    with:
      name: ${{ matrix.name }}
      steps: ${{ matrix.steps }}
      minutes: 45

  macos:
    uses: ./.github/workflows/macos.yml
