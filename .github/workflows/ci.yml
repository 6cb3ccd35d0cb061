# Checked with actionlint. It has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  suites:
    name: Lints and all suites (x86-64)
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # .ci/run installs Debian's packages. The suites create network namespaces and mount small disks.
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      # Debian 12's own Node.js and Go are too old for the clients.
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/clients/go/go.mod
          cache-dependency-path: tests/clients/go/go.sum
      # Installs SeaweedFS, which Debian lacks.
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/cache@v4
        with:
          path: ~/.cache/vltava-ci
          key: dependencies-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: dependencies-
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: suite-logs
          path: target/*.log

  arm:
    name: Workspace tests (Arm)
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: cargo test --locked --workspace

  dependencies:
    name: Licenses, advisories and sources
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked check

  compatibility:
    name: Public API of the libraries
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          # The baseline is an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo install --locked cargo-semver-checks@0.51.0
      - run: cargo xtask compatibility
