# Runs the README's commands on macOS and with Docker. A release does not wait for them, because it publishes neither result.
name: Platforms

on:
  push:
    tags: ["v*"]
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 120
    env:
      # The version of `rust-version` in Cargo.toml.
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --bin mewsd && cargo build --bin mews
      - name: Start a store, and undo a deletion
        timeout-minutes: 10
        run: |
          PATH=$PATH:$PWD/target/debug
          cargo run --bin mewsd -- quickstart &
          trap 'kill $!' EXIT
          until mews bucket info default && [ -s mews-data/credentials ]; do sleep 2; done
          sed -n '/^export AWS_/,/hello.txt -$/p' README.md > upload.sh
          bash -e upload.sh | grep -x hello
      - name: Run the tests with a terminal's limit of open files
        run: ulimit -Sn 256 && cargo test --workspace --no-fail-fast

  docker:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker build -f shell-tokio/packaging/Dockerfile -t mews .
      - name: Start a store, and wait for its health check
        timeout-minutes: 5
        run: |
          docker run -d --name mews -v mews:/var/lib/mews -p 3900:3900 mews
          until [ "$(docker inspect --format '{{.State.Health.Status}}' mews)" = healthy ]; do sleep 2; done
          docker exec mews mews status
          curl --fail http://127.0.0.1:3900/minio/health/ready
