# A tag such as v0.1.4 drafts a release with tarballs and image archives (for `docker load`) for x86-64 and Arm,
# once CI and the long suites have passed on its commit.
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

  tarball:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The binary needs a C library at least as new as this one.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask dist
      - name: Check the version against the tag, and survive a failover
        shell: bash
        run: |
          mkdir unpacked
          tar -xzf target/tarball/*.tar.gz -C unpacked --strip-components=1
          test "$(unpacked/bin/vltava --version)" = "vltava ${GITHUB_REF_NAME#v} ($(git rev-parse --short=7 HEAD))"
          unpacked/bin/vltava demo failover --plain --kills 1
      - uses: actions/upload-artifact@v4
        with:
          name: tarball-${{ matrix.runner }}
          path: target/tarball/*.tar.gz
          if-no-files-found: error

  images:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Build the image and its shell variant
        shell: bash
        run: |
          version=${GITHUB_REF_NAME#v}
          commit=$(git rev-parse --short=7 HEAD)
          build() { docker build --file deploy/Dockerfile --build-arg "VLTAVA_COMMIT=$commit" "$@" .; }
          build --tag "vltava:$version"
          build --tag "vltava:$version-shell" --target shell
          test "$(docker run --rm "vltava:$version" --version)" = "vltava $version ($commit)"
          docker save "vltava:$version" "vltava:$version-shell" | gzip >"vltava-$version-$(uname -m)-images.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: images-${{ matrix.runner }}
          path: vltava-*-images.tar.gz
          if-no-files-found: error

  draft:
    needs: [ci, long, tarball, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: "{tarball,images}-*"
          path: assets
          merge-multiple: true
      - name: Draft the release with its section of the changelog
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v heading="## ${GITHUB_REF_NAME#v}" '/^## / { wanted = ($0 == heading); next } wanted' CHANGELOG.md >notes.md
          test -s notes.md
          (cd assets && sha256sum -- *.tar.gz >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md assets/*
