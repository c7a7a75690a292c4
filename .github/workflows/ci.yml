# Untried: actionlint checks this workflow, but it has never run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # .ci/run installs Debian packages, which needs root.
    container:
      image: rust:1.100.1-bookworm
      # The overload cases create network namespaces, and change their settings.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: rustup component add rustfmt
      - run: .ci/run

  # The Docker part of the long stage `containers`. It needs the runner's engine, so it does not run in a container.
  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: tests/run install typescript-packages
      - run: >-
          tests/run long containers --docker-host unix:///var/run/docker.sock
          --restart-engine 'sudo systemctl restart docker' image compose
