#!/bin/sh
# Runs publish.sh against a temporary registry on loopback, and pulls the chart and each architecture. Their programs are
# stand-ins that contain the architecture's name. Needs docker-registry, skopeo, helm and jq.
set -eu
cd "$(dirname "$0")/../.."
from=shell-tokio/packaging
version=$(sed -n 's/^appVersion: //p' $from/helm/Chart.yaml)
work=$(mktemp -d)

cat > "$work/registry.yml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: "$work/registry"}}
http: {addr: "127.0.0.1:0"}
END
touch "$work/log"
docker-registry serve "$work/registry.yml" > "$work/log" 2>&1 &
registry=$!
trap 'rm -rf "$work"; kill "$registry"' EXIT
until listening=$(grep -o 'listening on [0-9.:]*' "$work/log"); do
  if ! kill -0 "$registry"; then
    cat "$work/log" >&2
    exit 1
  fi
  sleep 0.2
done
repository=${listening##* }/owner/mews

# The arguments of both functions are the architecture's name in Mews and in OCI, and its variant.
build_image() {
  echo "$1" | tee "$work/mewsd" > "$work/mews"
  env arch="$1" oci="$2" daemon=mewsd notices=LICENSE-MIT version="$version" SOURCE_DATE_EPOCH=0 \
    $from/image.sh "$work" "$work/$1.image.tar"
}
check_pull() {
  skopeo --override-arch "$2" --override-variant "$3" copy --quiet --src-tls-verify=false \
    "docker://$repository:$version" "dir:$work/$1"
  layer=$(jq -r '.layers[0].digest' "$work/$1/manifest.json")
  tar -xzOf "$work/$1/${layer#sha256:}" ./mewsd | grep -x "$1"
}
run_for_architectures() {
  "$1" x86_64 amd64 ''
  "$1" aarch64 arm64 ''
  "$1" armv7 arm v7
  "$1" armv6 arm v6
}

run_for_architectures build_image
$from/publish.sh "$repository" "$work"/*.image.tar
run_for_architectures check_pull
helm template mews "oci://$repository/charts/mews" --plain-http --version "$version" | grep -F "image: $repository:$version"
echo "each architecture gets its own programs, and the chart names the published image"
