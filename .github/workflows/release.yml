# Makes the files of a release for a tag such as v0.4.0, checks them, and attaches them to a draft, which a person publishes.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y buildah aardvark-dns busybox-static podman runc python3-venv rpm
          rustup toolchain install
          rustup component add llvm-tools
      - name: Make the release
        run: deploy/release
      - name: Install and start each file
        run: sudo deploy/check-release "target/releases/kula-${GITHUB_REF_NAME#v}"
      - name: Attach the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "target/releases/kula-${GITHUB_REF_NAME#v}/README.md" "target/releases/kula-${GITHUB_REF_NAME#v}"/*
