# Tests each change, and publishes a release for a tag such as v1.2.3. actionlint checks this file; it has not run on GitHub yet.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

env:
  # The same as in the image below, and in docs/reference/packages.md.
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 125
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The tests compile the previous release.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version-file: tests/taquito/package.json
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - run: make ci

  # The README promises every later version of Rust, so this follows it with the newest, and with GCC 16.
  newest-compilers:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: stable
      CC: gcc-16
      CXX: g++-16
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version-file: tests/taquito/package.json
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: sudo add-apt-repository --yes ppa:ubuntu-toolchain-r/test && sudo apt-get install --yes g++-16
      - run: make demo test

  # A new advisory has nothing to do with a pull request, so it doesn't block one.
  audit:
    if: github.event_name == 'schedule' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make audit

  release:
    if: github.ref_type == 'tag'
    needs: [test, audit]
    runs-on: ubuntu-24.04
    # Debian 12, because a program from a newer system needs a newer libc. Add its digest before the first release.
    container: rust:1.100.1-bookworm
    timeout-minutes: 60
    permissions:
      contents: write
      id-token: write
      attestations: write
    env:
      # In a container, the checkout belongs to another user.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # Our image copies libc and the CA certificates from this container, which no longer receives updates of its own.
      - run: apt-get update && apt-get upgrade -y
      - run: make dist check-dist
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-path: target/dist/*
      - run: make publish TAG="$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
