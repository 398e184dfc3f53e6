#!/usr/bin/env bash
# Builds the packages, and runs a cluster of x86_64, aarch64 and armv7 from them: check-cluster.sh [--no-build]
# Each node has a root of Debian 13 and a network namespace, and finds the others by DNS and mDNS. ARM runs in an emulator.
# Needs an x86_64 machine, root or sudo, debootstrap, iproute2 and qemu-user-static.
# DEBIAN_ROOT=DIR keeps the downloaded system for further runs.
set -euo pipefail
shopt -s inherit_errexit
script=$(realpath "$0")
cd "$(dirname "$script")/../.."
# shellcheck source=shell-tokio/packaging/target.sh
. shell-tokio/packaging/target.sh

# Host names have no underscore.
nodes=(x86-64 aarch64 armv7)
packages=$PWD/dist/mews-$(sed -n '0,/^version = "\(.*\)"/s//\1/p' Cargo.toml)
# The large object has random bytes around this offset, and at both ends. Zeros elsewhere keep it small on disk.
boundary=$((1 << 32)) mib=$((1 << 20))
declare -A pids

announce() { printf '\n== %s s: %s\n' "$SECONDS" "$1"; }

fail() {
  echo "check-cluster.sh: $1" >&2
  exit 1
}

# Repeats a command until it succeeds, and prints its last output.
wait_until() {
  local end=$((SECONDS + 600))
  until "$@" > "$work/output" 2>&1; do
    for pid in "${pids[@]}"; do kill -0 "$pid" 2> /dev/null || fail "a daemon has ended"; done
    [ $SECONDS -lt $end ] || fail "$* still fails: $(cat "$work/output")"
    sleep 2
  done
  cat "$work/output"
}

# The modules for name lookups are those of Raspberry Pi OS and Fedora, for each architecture.
download_debian() {
  debootstrap --force-check-gpg --variant=minbase trixie "$1" http://deb.debian.org/debian
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$1/usr/sbin/policy-rc.d"
  chroot "$1" sh -ec 'dpkg --add-architecture arm64; dpkg --add-architecture armhf; apt-get update'
  DEBIAN_FRONTEND=noninteractive unshare --mount-proc --root "$1" apt-get install -y --no-install-recommends \
    systemd avahi-daemon dnsmasq-base libnss-{mdns,myhostname}:{amd64,arm64,armhf}
  chroot "$1" apt-get dist-clean
  touch "$1/complete"
}

# Replaces the shell with a command on a node: exec_on NODE COMMAND...
exec_on() {
  exec nsenter --net="/run/netns/$1" --uts="/run/uts-$1" chroot "$work/$1" \
    env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin SYSTEMD_OFFLINE=1 "${@:2}"
}
run_on() { (exec_on "$@"); }

create_machine() {
  local node=$1 address=$2 root=$work/$1
  cp -a "$debian" "$root"
  mount -t proc proc "$root/proc"
  ip netns add "$node"
  ip link add "$node" up master switch type veth peer eth0 netns "$node"
  printf '%s\n' "address add $address/24 dev eth0" 'link set eth0 up' 'link set lo up' | ip -netns "$node" -batch -
  touch "/run/uts-$node"
  unshare --uts="/run/uts-$node" hostname "$node"
  echo "$address $node.test" >> "$work/x86-64/dns-names"
  echo "nameserver 192.0.2.1" > "$root/etc/resolv.conf"
  printf '[server]\nenable-dbus=no\n' > "$root/etc/avahi/avahi-daemon.conf"
  run_on "$node" avahi-daemon --daemonize --no-chroot --no-rlimits
}

install_package() {
  local node=$1 root=$work/$1
  describe "${node/-/_}"
  cp "$packages-$arch.deb" "$root/mews.deb"
  run_on "$node" dpkg --install /mews.deb
  if [ -n "$run" ]; then
    cp "$(command -v "${run%% *}")" "$root/usr/local/bin"
    for program in mews mewsd; do
      printf '#!/bin/sh\nexec %s /usr/bin/%s "$@"\n' "$run" $program | install /dev/stdin "$root/usr/local/bin/$program"
    done
  fi
  sed -i "1i rpc_public_addr = '$node.test:3901'\nbootstrap_peers = [$(printf "'%s.local:3901', " "${nodes[@]}")]
    s/127.0.0.1:3903/0.0.0.0:3903/" "$root/etc/mews/mews.toml"
  run_on "$node" sh -ec 'mewsd --version; cat /etc/debian_version; grep "^hosts:.*mdns" /etc/nsswitch.conf'
}

start_node() {
  exec_on "$1" setpriv --reuid mews --regid mews --init-groups mewsd serve --config /etc/mews/mews.toml >> "$work/$1.log" 2>&1 &
  pids[$1]=$!
  wait_until run_on "$1" mews node id > /dev/null
}

stop_node() {
  kill "-$2" "${pids[$1]}"
  wait "${pids[$1]}" 2> /dev/null || [ "$2" = KILL ]
  unset "pids[$1]"
}

wait_for_health() {
  for node in "${nodes[@]}"; do wait_until run_on "$node" mews health --strict; done
}

# send_request NODE KEY OPTION...
send_request() {
  ip netns exec "$1" curl -sS --fail --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user "$credentials" \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "http://127.0.0.1:3900/default/$2" "${@:3}"
}

# Stores an object for the database, one for the journal, and one of several blocks, also encrypted: write_objects NODE PREFIX.
write_objects() {
  for size in 100 50000 3000000; do
    for encryption in '' AES256; do
      local key=$2-$1-$size$encryption
      head -c $size /dev/urandom > "$work/objects/$key"
      send_request "$1" "$key" -T "$work/objects/$key" ${encryption:+-H "x-amz-server-side-encryption: $encryption"}
    done
  done
}

verify_objects() {
  local files=("$work"/objects/*) first
  for node in "${nodes[@]}"; do
    for file in "${files[@]}"; do send_request "$node" "${file##*/}" | cmp - "$file"; done
    for first in $((boundary - 1000)) $((boundary + mib + 1)); do
      send_request "$node" large --range "$first-" | cmp --ignore-initial "0:$first" - "$work/large"
    done
    send_request "$node" '?list-type=2' > "$work/listing"
    for text in "<KeyCount>$((${#files[@]} + 1))<" "<Size>$((boundary + 3 * mib))<" "$large_md5"; do
      grep -q "$text" "$work/listing" || fail "the listing of $node lacks $text"
    done
    echo "$node: ${#files[@]} objects, the large one's ranges, size and ETag are correct"
  done
}

check_installation() {
  announce "install the packages"
  mount -t tmpfs tmpfs /run
  ip link add switch up type bridge mcast_snooping 0
  for index in "${!nodes[@]}"; do
    create_machine "${nodes[index]}" "192.0.2.$((index + 1))"
    install_package "${nodes[index]}"
  done
  run_on x86-64 dnsmasq --no-resolv --no-hosts --addn-hosts=/dns-names --local=/test/local/

  announce "a reinstallation enables the service, and an upgrade does not"
  run_on x86-64 sh -ec 'dpkg --remove mews; dpkg --install /mews.deb; systemctl is-enabled mewsd
    systemctl disable mewsd; dpkg --install /mews.deb; ! systemctl is-enabled mewsd'

  announce "one node serves"
  start_node x86-64
  run_on x86-64 mews-setup > "$work/setup"
  credentials=$(sed -n 's/.*AWS_\(ACCESS_KEY_ID\|SECRET_ACCESS_KEY\)=//p' "$work/setup" | paste -sd :)
  mkdir "$work/objects"
  write_objects x86-64 alone
  send_request x86-64 alone-x86-64-3000000 | cmp - "$work/objects/alone-x86-64-3000000"
}

check_names() {
  announce "the command line resolves names"
  local token
  token=$(cat "$work/x86-64/var/lib/mews/admin.token")
  for node in "${nodes[@]}"; do
    for name in x86-64.test x86-64.local; do
      printf '%s asks %s: ' "$node" $name
      wait_until run_on "$node" mews --admin "http://$name:3903" --token "$token" health
    done
  done
  { run_on armv7 mews --admin http://missing.local:3903 --token "$token" health 2>&1 || true; } | grep 'needs mDNS'

  announce "two nodes join, by DNS and by mDNS"
  for pair in aarch64:x86-64.test armv7:x86-64.local; do
    token=$(run_on x86-64 mews node invite --address "${pair#*:}" | sed -n 's/.*mewsd join //p')
    run_on "${pair%:*}" mews-setup --join "$token"
    start_node "${pair%:*}"
  done
  wait_until run_on armv7 sh -c 'mews --json layout show | grep "\"replicationFactor\": 3"'
  wait_for_health
}

check_objects() {
  announce "armv7 stores and returns an object of $((boundary + 3 * mib)) bytes"
  head -c $mib /dev/urandom > "$work/large"
  truncate --size $((boundary - mib)) "$work/large"
  head -c $((4 * mib)) /dev/urandom >> "$work/large"
  large_md5=$(md5sum "$work/large" | cut -d ' ' -f 1)
  send_request armv7 large -T "$work/large"
  send_request armv7 large | cmp - "$work/large"
  for node in "${nodes[@]}"; do write_objects "$node" first; done
  verify_objects

  announce "armv7 restarts after kill -9, and serves what it has missed"
  stop_node armv7 KILL
  write_objects aarch64 missed
  start_node armv7
  wait_for_health
  verify_objects

  announce "each data directory moves to another architecture, that of x86-64 after kill -9"
  write_objects x86-64 last
  stop_node x86-64 KILL
  stop_node aarch64 TERM
  stop_node armv7 TERM
  for node in "${nodes[@]}"; do mv "$work/$node/var/lib/mews" "$work/data-$node"; done
  for index in "${!nodes[@]}"; do
    echo "from ${nodes[index]} to ${nodes[index - 1]}"
    cp -a "$work/data-${nodes[index]}" "$work/${nodes[index - 1]}/var/lib/mews"
    start_node "${nodes[index - 1]}"
  done
  wait_for_health
  for node in "${nodes[@]}"; do write_objects "$node" moved; done
  verify_objects
  run_on armv7 mews repair scrub --node '*' --wait
  wait_for_health
  run_on armv7 mews status
  for node in "${nodes[@]}"; do stop_node "$node" TERM; done
}

check_image() {
  announce "the image's files serve under any user ID, with the variables of MinIO"
  local root=$work/image image=$packages-x86_64.image.tar layer
  mkdir -p "$root/proc"
  layer=$(tar -xOf "$image" ./manifest.json | sed 's/.*"Layers":\["\([^"]*\).*/\1/')
  tar -xOf "$image" "./$layer" | tar -xC "$root"
  mount -t proc proc "$root/proc"
  # Like a volume of Kubernetes.
  install -d -o 0 -g 123456 -m 2775 "$root/var/lib/mews"
  MINIO_ROOT_USER=root MINIO_ROOT_PASSWORD=of-minio nsenter --net=/run/netns/x86-64 chroot --userspec 123456:123456 "$root" \
    /mewsd quickstart --dir /var/lib/mews > "$work/image.log" 2>&1 &
  pids[image]=$! credentials=root:of-minio
  wait_until send_request x86-64 object -T "$script"
  send_request x86-64 object | cmp - "$script"
  stop_node image TERM
}

# Mounts, interfaces and processes end with their namespaces.
isolate=(unshare --pid --kill-child --mount-proc)
case ${1:-} in
  '' | --no-build)
    [ -n "${1:-}" ] || $from/build.sh "${nodes[@]/-/_}"
    [ "$(id -u)" = 0 ] || exec sudo DEBIAN_ROOT="${DEBIAN_ROOT:-}" "$script" --no-build
    for tool in debootstrap ip curl qemu-{arm,aarch64}-static; do
      command -v "$tool" > /dev/null || fail "no $tool; run: apt install debootstrap iproute2 curl qemu-user-static"
    done
    # /tmp may be in memory, and may forbid device files.
    work=$(mktemp -d -p /var/tmp)
    trap 'rm -rf --one-file-system "$work"' EXIT
    export work debian=${DEBIAN_ROOT:-$work/debian}
    if [ ! -e "$debian/complete" ]; then
      echo "downloading Debian 13"
      "${isolate[@]}" "$script" --download > "$work/output" 2>&1 || fail "cannot install Debian: $(tail -n 20 "$work/output")"
    fi
    "${isolate[@]}" --net "$script" --isolated || fail "failed. The logs end with:"$'\n'"$(tail -n 20 "$work"/*.log)" ;;
  --download) download_debian "$debian" ;;
  --isolated)
    [ $$ = 1 ] || fail "--isolated needs its own namespaces; omit it"
    check_installation
    check_names
    check_objects
    check_image
    if grep panicked "$work"/*.log; then fail "a daemon has panicked"; fi
    announce "all checks passed" ;;
  *) fail "usage: check-cluster.sh [--no-build]" ;;
esac
