# Runs `.ci/run` with the given arguments. The other workflows call this one.
name: Check

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of .ci/run
        type: string
        default: ""
      cache:
        description: The name of the build cache
        type: string
        required: true
      minutes:
        description: The time limit
        type: number
        default: 90

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: rust:1-bookworm
      # The tests create namespaces and loop devices, and leave orphans for init to reap.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # `--changed` compares with the base commit.
          fetch-depth: 0
      - name: Install the prerequisites of .ci/run
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends python3-pip libpython3-testsuite
      - uses: mamba-org/setup-micromamba@v2
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ inputs.cache }}
      - run: echo "$ARGUMENTS" | xargs .ci/run
        env:
          ARGUMENTS: ${{ inputs.arguments }}
