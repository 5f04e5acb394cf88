# Builds the packages of a tag, tries them on each platform, and attaches them to a draft of a release.
name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  binary:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup show active-toolchain || rustup toolchain install
      - if: runner.os == 'Linux'
        run: packaging/binary.sh "$(uname -m)" dist built
      - if: runner.os == 'macOS'
        run: |
          cargo build --locked --profile dist -p millrace-broker --bin millrace
          mkdir built
          cp target/dist/millrace built
      - name: Compare the version with the tag
        run: test "v$(built/millrace --version | cut -d ' ' -f 2)" = "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: binary-${{ matrix.runner }}
          path: built

  packages:
    needs: binary
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 17
      - uses: actions/download-artifact@v4
        with:
          pattern: binary-*
          path: binaries
      - name: Build the packages
        run: |
          binaries=(binaries/*/millrace)
          # Artifacts lose their modes.
          chmod +x "${binaries[@]}"
          for binary in "${binaries[@]}"; do
            packaging/archive.sh "$binary" packages
            packaging/python/build.sh "$binary" packages
          done
          for kind in npm java go; do
            "packaging/$kind/build.sh" "${binaries[0]}" packages "${binaries[@]:1}"
          done
          cd packages
          sha256sum millrace* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages

  try:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, platform: linux-x86_64, wheel: manylinux*_x86_64 }
          - { runner: ubuntu-24.04-arm, platform: linux-aarch64, wheel: manylinux*_aarch64 }
          - { runner: macos-15, platform: macos-aarch64, wheel: macosx*_arm64 }
          - { runner: macos-15-intel, platform: macos-x86_64, wheel: macosx*_x86_64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 17
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - name: Run the manual's examples
        env:
          PLATFORM: ${{ matrix.platform }}
          WHEEL: ${{ matrix.wheel }}
        run: |
          # The manual installs every wheel in its folder.
          find packages -name '*.whl' ! -name "*-$WHEEL.whl" -delete
          mkdir unpacked
          tar -C unpacked -xzf packages/millrace-*-"$PLATFORM".tar.gz
          python -B testing/checks/wrappers.py unpacked/*/millrace packages

  release:
    needs: try
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
