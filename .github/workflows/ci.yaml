name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    # The parts of `./tests/run --full`, and the instruction guard. They build different things, so each has a cache.
    strategy:
      fail-fast: false
      matrix:
        part: [checks, clippy, unit, cluster, suites, instructions]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian packages, and create mounts and network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size=1g
    env:
      # Incremental compilation would fill the runner's disk.
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
        with:
          for-tests: "true"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: ./tests/run --part ${{ matrix.part }} --seed 1
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-logs-${{ matrix.part }}
          path: target/test-logs

  macos:
    # macOS is for development only, so it does not block a release.
    if: github.ref_type != 'tag'
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo run --locked -- demo --once

  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: cargo install --locked --debug cargo-deny@0.22.3
      - run: cargo deny check
