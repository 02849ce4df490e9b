name: tools
description: Installs what `cargo xtask` needs and does not install itself, and restores its cache.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with:
        node-version: 22
    - uses: actions/setup-python@v5
      with:
        python-version: "3.12"
    - uses: mamba-org/setup-micromamba@v2
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/weft
          ~/.cargo/registry
        key: ${{ github.job }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
    - shell: bash
      run: |
        rustup toolchain install
        # The tests of full disks and the browser need user namespaces, which Ubuntu restricts.
        sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
