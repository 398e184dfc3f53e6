# Checks the dependencies against RustSec's advisories. The release workflow waits for this check.
# A new advisory can fail it without any commit, so it also runs each night.
name: Advisories

on:
  schedule:
    # GitHub delays runs at the full hour.
    - cron: "41 3 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      # The version of `rust-version` in Cargo.toml.
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # The version in .ci/run.
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked check advisories
