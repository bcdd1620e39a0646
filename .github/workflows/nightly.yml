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
        group: [models, concurrency, load, languages, deploy, features]
    uses: ./.github/workflows/check.yml
    with:
      arguments: long ${{ matrix.group }}
      cache: ${{ matrix.group }}
