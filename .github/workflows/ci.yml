# Checked with actionlint. It has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  suites:
    name: Lints, Rust tests and real brokers (x86-64)
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # .ci/run installs Debian's packages. The suites create network namespaces and mount small disks.
      image: rust:1.95-bookworm
      options: --privileged --init
      volumes:
        # Power cuts need new loop devices.
        - /dev:/dev
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prepare
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: suite-logs
          path: |
            target/*.log
            target/*-tests/**/*.log

  simulator:
    name: Simulator
    runs-on: ubuntu-24.04
    # Longer than the suite's own timeout, which names the test that hangs.
    timeout-minutes: 200
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask test sim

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
      - run: cargo xtask compatibility
