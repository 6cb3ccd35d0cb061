name: Prepare for .ci/run
description: Installs the tools that Debian 12 lacks, and restores the last build.
runs:
  using: composite
  steps:
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - run: rustup component add clippy rustfmt
      shell: bash
    # Debian 12's own Node.js and Go are too old for the clients.
    - uses: actions/setup-node@v4
      with:
        node-version: 20
    - uses: actions/setup-go@v5
      with:
        go-version-file: tests/clients/go/go.mod
        cache-dependency-path: tests/clients/go/go.sum
    # Installs Helm, kubectl and SeaweedFS.
    - uses: mamba-org/setup-micromamba@v2
    - uses: actions/cache@v4
      with:
        path: ~/.cache/vltava-ci
        key: builds-${{ github.sha }}
        restore-keys: builds-
