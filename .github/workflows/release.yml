# Makes the files of a release for a tag such as v0.6.0, checks them, and attaches them to a draft, which a person publishes.
name: release
on:
  push:
    tags: ["v*"]
  # A trial on a branch, which makes no draft.
  workflow_dispatch:
permissions:
  contents: read

jobs:
  # Each processor builds its own files, because the build trains the binary and the check runs it.
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {processor: x86_64, runner: ubuntu-24.04}
          - {processor: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah aardvark-dns busybox-static default-jdk-headless maven podman runc python3-venv rpm
          rustup toolchain install
          rustup component add llvm-tools
      - name: Check the advisories, and make the release
        run: deploy/release
      - name: Install and start each file
        run: sudo deploy/check-release target/releases/kula-*
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.processor }}
          path: target/releases/kula-*/*
          if-no-files-found: error

  draft:
    needs: build
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/built
      - name: Join the files of both processors
        run: deploy/join-releases "target/releases/kula-${GITHUB_REF_NAME#v}" target/built/{x86_64,aarch64}/kula-*
      - name: Attach the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "target/releases/kula-${GITHUB_REF_NAME#v}/README.md" "target/releases/kula-${GITHUB_REF_NAME#v}"/*
