# Builds all packages and the container images for a tag such as v0.3.0, and attaches them to a draft release.
# Started by hand, it builds the same files and keeps them as an artifact of the run.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  build:
    # The binaries need a C library as new as that of this system, so it is an old one.
    runs-on: ubuntu-22.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag names the version in Cargo.toml
        if: github.ref_type == 'tag'
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes gcc-aarch64-linux-gnu
          rustup toolchain install
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      # This step also downloads nats-server from its makers, and checks it against xtask/src/package/nats.rs.
      - name: Build and try the packages
        run: cargo xtask package
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - name: Build the images from the packaged binaries
        working-directory: target/package
        run: |
          for pair in x86_64:amd64 aarch64:arm64; do
            archive=$(echo weft-*-"${pair%:*}"-linux.tar.gz)
            name=${archive%-linux.tar.gz}
            version=${name#weft-}
            mkdir "$RUNNER_TEMP/$name"
            tar -xzf "$archive" -C "$RUNNER_TEMP/$name" --transform 's|.*/||' "$name-linux"/{bin/weft,libexec/weft/nats-server}
            docker buildx build --platform "linux/${pair#*:}" --tag "weft:${version%-*}" \
              --file "$GITHUB_WORKSPACE/host/packaging/Dockerfile" --build-context "build=$RUNNER_TEMP/$name" \
              --output "type=docker,dest=$name-image.tar" "$GITHUB_WORKSPACE"
            sha256sum "$name-image.tar" >> SHA256SUMS
          done
          docker load --input weft-*-x86_64-image.tar
          docker run --rm "weft:${version%-*}" --version
          docker run --rm --entrypoint /usr/local/libexec/weft/nats-server "weft:${version%-*}" --version
          sha256sum --check SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/package
  macos:
    runs-on: ubuntu-22.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - run: cargo xtask check --macos
  publish:
    if: github.ref_type == 'tag'
    needs: [ci, build, macos]
    runs-on: ubuntu-22.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" packages/* --repo "$GITHUB_REPOSITORY" --draft --verify-tag \
            --title "Weft ${GITHUB_REF_NAME#v}" --notes "CHANGELOG.md lists the changes, and docs/start/install.md explains the files."
