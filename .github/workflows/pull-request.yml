name: Pull request

on: pull_request

permissions:
  contents: read

concurrency:
  group: pull-request-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    uses: ./.github/workflows/check.yml
    with:
      cache: ci

  # The job of a group that the change does not need ends without running a check.
  long:
    strategy:
      fail-fast: false
      matrix:
        group: [models, concurrency, load, languages, deploy, features, platforms]
    uses: ./.github/workflows/check.yml
    with:
      arguments: long ${{ matrix.group }} --changed ${{ github.event.pull_request.base.sha }}
      cache: ${{ matrix.group }}
