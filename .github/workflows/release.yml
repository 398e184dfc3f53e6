# For a tag such as v0.12.0: runs all checks, and publishes the packages, the image and the Helm
# chart.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # The version of `rust-version` in Cargo.toml.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  checks:
    strategy:
      matrix:
        script: [run, release]
    uses: ./.github/workflows/checks.yml
    with:
      script: ${{ matrix.script }}

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # armv6 is untested, so a release can lack it.
    continue-on-error: ${{ matrix.arch == 'armv6' }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: x86_64, target: x86_64-unknown-linux-gnu, compiler: gcc }
          - { arch: aarch64, target: aarch64-unknown-linux-gnu, compiler: crossbuild-essential-arm64 }
          - { arch: armv7, target: armv7-unknown-linux-gnueabihf, compiler: crossbuild-essential-armhf }
          - { arch: armv6, target: arm-unknown-linux-gnueabi, compiler: crossbuild-essential-armel }
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target ${{ matrix.target }}
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends rpm qemu-user-static ${{ matrix.compiler }}
      - name: Build and test the packages, the image and the licence notices
        run: shell-tokio/packaging/build.sh ${{ matrix.arch }}
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.arch }}
          # All jobs write the same bill of materials and notices.
          path: dist/${{ matrix.arch == 'x86_64' && 'mews-*' || format('mews-*-{0}.*', matrix.arch) }}
          if-no-files-found: error

  install:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Git does not push from a shallow clone.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: shell-tokio/packaging/check-install.sh --debug

  cluster:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends debootstrap debian-archive-keyring qemu-user-static
      - name: Run a cluster of three architectures from the packages
        run: shell-tokio/packaging/check-cluster.sh --no-build

  advisories:
    uses: ./.github/workflows/advisories.yml

  release:
    needs: [checks, packages, install, cluster, advisories]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      # The runner has skopeo, helm and jq.
      - name: Push the image and the chart to the repository's registry
        env:
          TOKEN: ${{ github.token }}
        run: |
          # The name of an image has no capitals.
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          echo "IMAGE=$image" >> "$GITHUB_ENV"
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          shell-tokio/packaging/publish.sh "$image" dist/*.image.tar
      - name: Create the release
        working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum mews-* > SHA256SUMS
          version=${GITHUB_REF_NAME#v}
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Mews $version" --notes-file - ./* <<END
          * Image: \`$IMAGE:$version\`
          * Helm chart: \`oci://$IMAGE/charts/mews\`

          See CHANGELOG.md for the changes, and core/docs/install.md for the installation.
          END
