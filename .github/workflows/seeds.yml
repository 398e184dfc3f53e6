# Runs fresh seeds of the simulator each night. The log ends with a command that repeats each failure at this commit.
name: Seeds

on:
  schedule:
    # GitHub delays runs at the full hour.
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-24.04
    # The build, an hour of seeds, and 15 minutes for each setup that hangs.
    timeout-minutes: 240
    container:
      # The version of `rust-version` in Cargo.toml.
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/seeds
