name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # A new advisory is then known before it stops a release.
  advisories:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: packaging/release untagged advisories

  # A job of GitHub may last six hours. The rest of that time is for the build, and for shrinking a failure.
  search:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - env:
          FIRST_SEED: ${{ github.run_number }}000000000
          SEARCH_SECONDS: 20400
          STEP_LIMIT_SECONDS: 21300
        run: .ci/run seeds
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: shrunk-schedule
          path: target/ci/failure.json

  list:
    runs-on: ubuntu-latest
    outputs:
      groups: ${{ steps.list.outputs.groups }}
    steps:
      - uses: actions/checkout@v7
      # The long steps begin with `marks`. Those of the packages run as a part of the steps that need them, and
      # `seeds` has the job `search`.
      - id: list
        run: |
          groups=$(.ci/run --list | sed -n '/^marks$/,$p' | cut -d / -f 1 | uniq | grep -v -e '^packaged' -e '^seeds$' | jq -Rnc '[inputs]')
          echo "groups=$groups" >>"$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.group }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.list.outputs.groups) }}
    uses: ./.github/workflows/steps.yml
    with:
      name: ${{ matrix.group }}
      steps: ${{ matrix.group }}
      minutes: 300
      # Each night searches other seeds, also without a new commit.
      first-seed: ${{ github.run_number }}000000000
