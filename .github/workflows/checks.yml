# Runs .ci/run for each push and pull request. The release workflow calls it for both scripts.
name: Checks

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
    inputs:
      script:
        description: The script in .ci
        type: string
        required: true

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      # The version of `rust-version` in Cargo.toml. The scripts install Debian's packages, and some tests mount images.
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The lints and the rolling upgrade need earlier releases.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # For cargo-deny, mc, helm and actionlint.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt && rustup target add armv7-unknown-linux-gnueabihf aarch64-apple-darwin
      - run: '".ci/$SCRIPT"'
        env:
          SCRIPT: ${{ inputs.script || 'run' }}
