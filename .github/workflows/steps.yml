name: Steps of .ci/run

on:
  workflow_call:
    inputs:
      name:
        description: The name of the job's caches
        type: string
        required: true
      steps:
        type: string
        required: true
      minutes:
        type: number
        required: true
      first-seed:
        description: By default it comes from the commit
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.minutes }}
    # The tests install Debian's packages, and mount small file systems.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      # The tests of upgrades build earlier releases.
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          filter: blob:none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v7
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Compiled dependencies. The action removes everything else from `target` when it saves, which is after the next one.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ inputs.name }}
      # Installed programs, and the builds of earlier releases.
      - uses: actions/cache@v6
        with:
          key: programs-${{ inputs.name }}-${{ hashFiles('.ci/**', 'tests/**/*.sh', 'tests/**/package-lock.json') }}
          restore-keys: programs-${{ inputs.name }}-
          path: |
            target/console
            target/etcd-clients
            target/released
      - env:
          STEPS: ${{ inputs.steps }}
          FIRST_SEED: ${{ inputs.first-seed }}
        shell: bash
        run: |
          read -ra steps <<<"$STEPS"
          .ci/run tools "${steps[@]}"
