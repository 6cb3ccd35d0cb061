# A tag such as v0.1.7 drafts a release with the artifacts of `cargo xtask release` for x86-64 and Arm Linux and for macOS,
# once CI and the long suites have passed on its commit. If the repository variable PUBLISH is `true`, it also publishes the
# packages and the images. PyPI and npm must trust this workflow and its environment `release`, whose required
# reviewers approve the publication. A maintainer publishes the first version on npm: see CONTRIBUTING.md.
# Checked with actionlint. It has not run on GitHub yet.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  long:
    uses: ./.github/workflows/long.yml

  artifacts:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      # The binary needs a C library at least as new as the one that it is built with.
      - name: Build on Debian 12
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update && sudo apt-get install --yes busybox fakeroot netcat-openbsd
          docker run --rm --user "$(id -u)" --volume "$PWD:/source" --workdir /source --env CARGO_HOME=/tmp/cargo \
            --env "VLTAVA_COMMIT=$(git rev-parse --short=7 HEAD)" rust:1.95-bookworm \
            cargo build --locked --profile dist --package vltava
          echo "VLTAVA_BINARY=$PWD/target/dist/vltava" >>"$GITHUB_ENV"
      - run: cargo xtask release
      - name: Check the version against the tag, and survive a failover
        run: |
          python3 -m venv installed && installed/bin/pip install target/artifacts/*.whl
          test "$(installed/bin/vltava --version)" = "vltava ${GITHUB_REF_NAME#v} ($(git rev-parse --short=7 HEAD))"
          installed/bin/vltava demo failover --plain --kills 1
          mv target/artifacts/SHA256SUMS "target/artifacts/SHA256SUMS.$RUNNER_OS-$RUNNER_ARCH"
      - uses: actions/upload-artifact@v4
        with:
          name: artifacts-${{ matrix.runner }}
          path: target/artifacts/*
          if-no-files-found: error

  draft:
    needs: [ci, long, artifacts]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: artifacts-*
          path: assets
          merge-multiple: true
      - name: Draft the release with its section of the changelog
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v heading="## ${GITHUB_REF_NAME#v}" '/^## / { wanted = ($0 == heading); next } wanted' CHANGELOG.md >notes.md
          test -s notes.md
          (cd assets && cat SHA256SUMS.* >SHA256SUMS && rm SHA256SUMS.* && sha256sum --check SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md assets/*

  publish:
    needs: draft
    if: vars.PUBLISH == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: read
      id-token: write
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: artifacts-*
          path: assets
          merge-multiple: true
      - name: Push the images for both architectures
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in x86_64 aarch64; do
            docker load --input "assets/vltava-$version-$architecture-images.tar.gz"
            for variant in shell minimal; do
              docker tag "vltava:$variant" "$image:$version-$variant-$architecture"
              docker push "$image:$version-$variant-$architecture"
            done
          done
          docker buildx imagetools create --tag={"$image:$version","$image:$version-shell","$image:latest","$image:shell"} \
            "$image:$version-shell-"{x86_64,aarch64}
          docker buildx imagetools create --tag={"$image:$version-minimal","$image:minimal"} "$image:$version-minimal-"{x86_64,aarch64}
      - run: mkdir dist && cp assets/*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - name: Publish one npm package with the binaries of all platforms
        run: deploy/packages/publish-npm "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" assets/vltava-cluster-*.tgz
