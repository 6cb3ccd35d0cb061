# Runs `just test-long`, shared among six runners. A release depends on it.
# Checked with actionlint. It has not run on GitHub yet.
#
# GitHub's runners have only cgroup v2, so this leaves out the suite `kubernetes` and the tests marked `cgroup_v1`.
# Run those on a machine with cgroup v1 before a release (CONTRIBUTING.md).
name: Long suites

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  suites:
    name: Long suites ${{ matrix.shard }}/6, without Kubernetes and the tests that need cgroup v1
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
      volumes:
        # The suite `containers` starts a Docker engine, whose storage cannot be on the container's overlay.
        - /var/lib/docker
        # Power cuts need new loop devices, and the modules of their file systems.
        - /dev:/dev
        - /lib/modules:/lib/modules:ro
    env:
      TEST_WITHOUT: cgroup_v1
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade and the API check start from the last release.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: apt-get update -qq && apt-get install -qq --yes kmod && modprobe --all xfs btrfs
      - run: .ci/run --long --without kubernetes --shard ${{ matrix.shard }}/6
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: long-suite-logs-${{ matrix.shard }}
          path: |
            target/*.log
            target/*-tests/**/*.log
