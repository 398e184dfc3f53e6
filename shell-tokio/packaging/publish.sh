#!/bin/sh
# Pushes the images of build.sh as one image for all their architectures, and the Helm chart. Needs skopeo, helm and jq.
#   publish.sh REPOSITORY ARCHIVE...     # publish.sh registry.example.org/mews dist/*.image.tar
# The image is then REPOSITORY:VERSION, and the chart oci://REPOSITORY/charts/mews. Log in with skopeo and helm first.
set -eu
if [ $# -lt 2 ]; then
  echo "usage: publish.sh REPOSITORY ARCHIVE..." >&2
  exit 2
fi
repository=$1
shift
chart=$(dirname "$0")/helm
version=$(sed -n 's/^appVersion: //p' "$chart/Chart.yaml")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# A registry on loopback has no certificate.
case $repository in
  127.0.0.1:*) verifies_tls=false uses_http=true ;;
  *) verifies_tls=true uses_http=false ;;
esac

# Each archive is an OCI layout, whose blobs are named by their hashes. So all fit into one folder.
mkdir "$work/image"
for archive in "$@"; do
  tar -xf "$archive" -C "$work/image"
  found=$(jq -r '.manifests[0].annotations["org.opencontainers.image.ref.name"]' "$work/image/index.json")
  if [ "$found" != "$version" ]; then
    echo "$archive has version $found, not $version; leave it out, or build it again" >&2
    exit 1
  fi
  jq '.manifests[0] | del(.annotations)' "$work/image/index.json" >> "$work/manifests"
done

type=application/vnd.oci.image.index.v1+json
jq --slurp --arg type "$type" '{schemaVersion: 2, mediaType: $type, manifests: .}' "$work/manifests" > "$work/index"
hash=$(sha256sum "$work/index" | cut -d ' ' -f 1)
size=$(wc -c < "$work/index")
mv "$work/index" "$work/image/blobs/sha256/$hash"
cat > "$work/image/index.json" <<JSON
{"schemaVersion":2,"manifests":[{"mediaType":"$type","digest":"sha256:$hash","size":$size}]}
JSON

cp -R "$chart" "$work/chart"
sed "s|imageRepository: .*|imageRepository: $repository|" "$chart/Chart.yaml" > "$work/chart/Chart.yaml"
helm package "$work/chart" --destination "$work"

# The image comes first, because the chart refers to it.
skopeo copy --all --retry-times 3 --dest-tls-verify="$verifies_tls" "oci:$work/image" "docker://$repository:$version"
helm push --plain-http="$uses_http" "$work/mews-$version.tgz" "oci://$repository/charts"
