name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/check.yml
    with:
      cache: ci

  long:
    strategy:
      fail-fast: false
      matrix:
        group: [models, concurrency, load, languages, deploy, features, platforms]
    uses: ./.github/workflows/check.yml
    with:
      arguments: long ${{ matrix.group }}
      cache: ${{ matrix.group }}

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: cargo xtask test
      - run: cargo run --profile demo --no-default-features --bin rmctl -- demo

  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: cargo test --locked --package rm-portable
