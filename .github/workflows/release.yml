# Builds a release from a tag. Nothing is published until a reviewer of the environment `release`
# approves.
name: Release

on:
  push:
    tags: ["v*"]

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
        arguments: [models, concurrency, load, languages, deploy, features, platforms, "--only oldest-rust"]
    uses: ./.github/workflows/check.yml
    with:
      arguments: long ${{ matrix.arguments }}
      cache: ${{ matrix.arguments }}

  artifacts:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          .ci/install binaries
          cargo xtask release --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: artifacts-${{ runner.arch }}
          path: target/artifacts

  image:
    needs: artifacts
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: artifacts-${{ runner.arch }}
          path: artifacts
      # The optimized programs of the archive replace the stage that compiles them.
      - run: |
          mkdir -p built/out
          tar --extract --strip-components=1 --file artifacts/rm-*-linux.tar.gz -C built/out
          docker build --file packaging/Containerfile --build-context build=built --tag "rmd:$RUNNER_ARCH" .
          docker run --detach --name rmd --env RM_WAIT_IF_EMPTY=false "rmd:$RUNNER_ARCH" --insecure
          docker exec rmd rmctl lock -w 30 hello -- true
          docker save --output "$RUNNER_ARCH.tar" "rmd:$RUNNER_ARCH"
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ runner.arch }}
          path: ${{ runner.arch }}.tar

  publish:
    needs: [ci, long, artifacts, image]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      actions: read
      contents: write
      id-token: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - name: Refuse to publish without an approval
        # GitHub creates a missing environment without reviewers.
        run: gh api "repos/$GITHUB_REPOSITORY/actions/runs/$GITHUB_RUN_ID/approvals" --jq '.[].state' | grep -qx approved
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: built
      - name: Collect the files
        run: |
          mkdir files wheels
          cp built/artifacts-ARM64/* files
          cp built/artifacts-X64/* files
          rm files/SHA256SUMS
          (cd files && sha256sum -- *) >SHA256SUMS
          cp files/*.whl wheels
      - name: Push the image
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
        run: |
          image=$(sed -n 's/^image = "\(.*\)"/\1/p' Cargo.toml):${GITHUB_REF_NAME#v}
          docker login "${image%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          for architecture in X64 ARM64; do
            docker load --input "built/image-$architecture/$architecture.tar"
            docker tag "rmd:$architecture" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-X64" "$image-ARM64"
      - name: Publish the files and the Go module
        run: |
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." files/* SHA256SUMS
          gh api "repos/$GITHUB_REPOSITORY/git/refs" --field "ref=refs/tags/clients/go/$GITHUB_REF_NAME" --field "sha=$(git rev-parse HEAD)"
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: wheels
      - name: Publish the npm package
        run: |
          registry=$(npm config get registry)
          npm config set "${registry#https:}:_authToken" "$NODE_AUTH_TOKEN"
          npm publish "./files/rmlock-${GITHUB_REF_NAME#v}.tgz"
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
