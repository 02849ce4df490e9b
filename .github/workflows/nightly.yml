# Runs the long tests, and checks the dependencies for new advisories and releases.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long-tests:
    strategy:
      fail-fast: false
      matrix:
        # `soak` includes the part `releases`, which compiles the last release for the tests that run its hosts.
        command: [soak, faults]
    runs-on: ubuntu-24.04
    # The long tests use the tools of all suites, some of which come from Debian.
    container:
      image: rust:1.100-trixie
      options: --init --privileged
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/tools
        with:
          cache: ${{ matrix.command }}
      - uses: sigstore/cosign-installer@v4.1.4
      - run: cargo xtask ${{ matrix.command }}
  # Other runs generate the same inputs each time.
  new-seeds:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-trixie
      options: --init --privileged
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/tools
        with:
          cache: slow
      - run: PROPTEST_RNG_SEED=${{ github.run_id }} cargo xtask test --suite default --suite slow
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny@0.22.3
      - run: rustup toolchain install
      - run: cargo deny check
  outdated:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - run: cargo xtask check --outdated
