# Runs the checks and every suite of tests for each change, and before each release.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  default:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/tools
        with:
          cache: default
      - run: .ci/run
      - name: Keep the time of each test
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: test-times-default
          path: target/nextest/default/junit.xml
  named:
    strategy:
      fail-fast: false
      matrix:
        suite: [slow, services, languages, browser, kernel]
    runs-on: ubuntu-24.04
    # Setup takes some servers from Debian, because Ubuntu's are too old. Full disks and proxies need the right to mount.
    container:
      image: rust:1.100-trixie
      options: --init --privileged
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/tools
        with:
          cache: ${{ matrix.suite }}
      - run: cargo xtask test --suite ${{ matrix.suite }}
      - name: Keep the time of each test
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: test-times-${{ matrix.suite }}
          path: target/nextest/${{ matrix.suite }}/junit.xml
  # Users install without a checkout, so no variable or configuration file of the project reaches this build.
  install:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          path: source
          fetch-depth: 0
      - run: rustup toolchain install 1.100 --profile minimal
      - run: cargo +1.100 install --locked --git "file://$GITHUB_WORKSPACE/source" --rev "$GITHUB_SHA" weft
      - run: weft --version
  # Moves read the catalog, which differs between the oldest and the newest supported Postgres.
  moves:
    strategy:
      fail-fast: false
      matrix:
        postgres: [15, 18]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      WEFT_POSTGRES_SERVER: /tmp/postgres/bin/postgres
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/tools
        with:
          cache: default
      - run: micromamba create --yes --prefix /tmp/postgres --override-channels --channel conda-forge postgresql=${{ matrix.postgres }}
      - run: cargo xtask test --suite default --suite slow moves
