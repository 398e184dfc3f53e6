# shellcheck shell=sh
# Cross-compilation, for build.sh, check-cluster.sh and cross.sh. They include this file, and run in the root of the repository.
from=shell-tokio/packaging
machine=$(uname -m | sed 's/^\(armv[67]\)l$/\1/')

# Sets everything that depends on the architecture.
describe() {
  # For small boards: it needs less memory.
  daemon=mewsd-smol profile=board
  # The emulators run the oldest common processor, to notice instructions of newer ones.
  case $1 in
    x86_64)
      daemon=mewsd profile=dist
      target=x86_64-unknown-linux-gnu gcc=x86_64-linux-gnu deb=amd64 rpm=x86_64 oci=amd64
      run=qemu-x86_64-static ;;
    aarch64)
      target=aarch64-unknown-linux-gnu gcc=aarch64-linux-gnu deb=arm64 rpm=aarch64 oci=arm64
      run="qemu-aarch64-static -cpu cortex-a53" ;;
    armv7)
      target=armv7-unknown-linux-gnueabihf gcc=arm-linux-gnueabihf deb=armhf rpm=armv7hl oci=arm
      run="qemu-arm-static -cpu cortex-a7" ;;
    # Not `hf`: Debian's C library for it needs ARMv7. Static programs run on systems of both kinds.
    armv6)
      target=arm-unknown-linux-gnueabi gcc=arm-linux-gnueabi deb=armhf rpm=armv6hl oci=arm
      run="qemu-arm-static -cpu arm1176" ;;
    *)
      echo "unknown architecture $1; use x86_64, aarch64, armv7 or armv6" >&2
      exit 2 ;;
  esac
  [ "$1" != "$machine" ] || run=
  programs=${CARGO_TARGET_DIR:-target}/$target/$profile
  # What profile.sh has recorded. It names functions by symbols, which differ for each target and profile of Cargo.
  profile_data=$(realpath -m "$programs.profdata")
  export arch="$1" daemon run deb rpm oci
}

# Prints why this machine cannot build for the architecture.
obstacle() {
  has() { command -v "$1" > /dev/null; }
  if [ ! -d "$(rustc --print target-libdir --target "$target")" ]; then
    echo "no Rust library; run: rustup target add $target"
  elif [ -n "$run" ] && ! has "$gcc-gcc"; then
    echo "no $gcc-gcc; on Debian, run: apt install gcc-$(echo "$gcc" | tr _ -)"
  elif [ -n "$run" ] && ! has "${run%% *}"; then
    echo "no ${run%% *} to test the programs; on Debian, run: apt install qemu-user-static"
  fi
}

# Builds static programs: compile NAME... If `records` is set, they write their profiles into this directory.
compile() {
  for name in "$@"; do
    set -- "$@" --bin "$name"
    shift
  done
  set -- build --config $from/static.toml --profile "$profile" --locked --target "$target" "$@"
  [ -z "$run" ] || set -- "$@" --config "target.$target.linker='$gcc-gcc'"
  if [ -n "${records:-}" ]; then
    set -- "$@" --config "target.$target.rustflags=['-Cprofile-generate=$records']"
  elif [ -f "$profile_data" ]; then
    set -- "$@" --config "target.$target.rustflags=['-Cprofile-use=$profile_data']"
  fi
  cargo "$@"
}
