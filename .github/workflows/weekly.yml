name: Weekly

on:
  schedule:
    - cron: "43 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        step: [advisories, miri, all-mutants]
    uses: ./.github/workflows/check.yml
    with:
      arguments: --only ${{ matrix.step }}
      cache: ${{ matrix.step }}
      minutes: 360
