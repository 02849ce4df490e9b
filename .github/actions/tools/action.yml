name: tools
description: Installs what `cargo xtask` needs and does not install itself, and restores its cache.
inputs:
  cache:
    description: The name under which the job keeps its tools.
    required: true
runs:
  using: composite
  steps:
    - name: Complete the container
      if: job.container.id
      shell: bash
      run: |
        apt-get update
        apt-get install --yes bsdutils gettext-base procps python3-pip python3-venv
        # The checkout belongs to the runner's user, and the container runs as root.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest
    - uses: actions/cache@v6
      with:
        path: |
          ~/.cache/weft
          ~/.cargo/registry
          /usr/local/cargo/registry
        key: ${{ inputs.cache }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
    - shell: bash
      run: rustup toolchain install
