#!/bin/sh
# For the type check of .ci/release on Debian 12, where rustup cannot add a target: unpacks Debian's
# Rust compiler and its library for ARMv7 into target/tools, and prints the compiler's path.
# It installs nothing. That compiler is older than `rust-version`, so it builds no packages.
set -eu
cd "$(dirname "$0")/.."
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/debian-rust-armhf")

if [ ! -x "$dir/rustc" ]; then
  rm -rf "$dir"
  mkdir -p "$dir/apt/lists/partial"
  cd "$dir/apt"
  set -- "$(dpkg --print-architecture)" armhf
  architectures=$(echo "$*" | tr ' ' ,)
  # With package lists of its own, the machine needs no foreign architecture.
  run_apt() {
    "$@" -qq -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD" -o APT::Architectures="$architectures" -o APT::Sandbox::User=root
  }
  find_dependency() { run_apt apt-cache depends "$1" | sed -n "s/^ *Depends: \($2\)/\1/p"; }
  run_apt apt-get update >&2
  driver=$(find_dependency libstd-rust-web-dev libstd-rust)
  llvm=$(find_dependency "$driver" libllvm)
  {
    printf '%s\n' rustc-web "$driver" "$llvm"
    printf 'libstd-rust-web-dev:%s\n' "$@"
    # The libraries that LLVM needs and the machine lacks.
    run_apt apt-get install --simulate --no-install-recommends "$llvm" | awk '$1 == "Inst" { print $2 }'
  } | sort -u | run_apt xargs apt-get download >&2
  for package in *.deb; do dpkg-deb --extract "$package" "$dir"; done
  cd "$dir"
  rm -r apt
  cat > rustc <<END
#!/bin/sh
LD_LIBRARY_PATH='$dir/usr/lib/$(cc -print-multiarch)' exec '$dir/usr/bin/rustc' --sysroot '$dir/usr' "\$@"
END
  chmod +x rustc
fi
echo "$dir/rustc"
