#!/bin/sh
# Writes the image that the Dockerfile describes, for `docker load` and tools for OCI images: image.sh PROGRAMS FILE.
# For build.sh, which sets the variables.
set -eu
programs=$1 file=$2
recipe=shell-tokio/packaging/Dockerfile
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
blobs=$work/image/blobs/sha256
mkdir -p "$blobs" "$work/root/var/lib/mews"

archive() {
  tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --numeric-owner "$@"
}
# Stores a file under its hash, and prints the hash.
blob() {
  hash=$(sha256sum "$1" | cut -d ' ' -f 1)
  mv "$1" "$blobs/$hash"
  echo "$hash"
}
describe() {
  printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s' "$1" "$2" "$(wc -c < "$blobs/$2")"
}
# The rest of a line of the Dockerfile. Lists are JSON there, too.
of() {
  sed -n "s/^$1 //p" "$recipe"
}

cp "$programs/$daemon" "$work/root/mewsd"
cp "$programs/mews" "$work/root/mews"
# For webhooks and ACME.
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$work/root/etc/ssl/certs/ca-certificates.crt"
install -D -m 644 -t "$work/root/usr/share/doc/mews" LICENSE-MIT LICENSE-APACHE
install -m 644 "$notices" "$work/root/usr/share/doc/mews/NOTICES.txt"
archive --owner=65532 --group=65532 -C "$work/root" -cf "$work/layer" .
layer=$(blob "$work/layer")

platform="\"os\":\"linux\",\"architecture\":\"$oci\""
case $arch in
  armv*) platform="$platform,\"variant\":\"${arch#arm}\"" ;;
esac
ports=$(of EXPOSE | sed 's|[0-9]\{1,\}|"&/tcp":{}|g; s/ /,/g')
variables=$(of ENV | sed 's/.*/"&"/' | paste -s -d , -)
health=$(of HEALTHCHECK | sed 's/.* CMD \[/["CMD", /')
cat > "$work/config" <<JSON
{$platform,"created":"$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)","config":{"User":"$(of USER)","Entrypoint":$(of ENTRYPOINT),"Cmd":$(of CMD),"ExposedPorts":{$ports},
"Env":[$variables],"Volumes":{"$(of VOLUME)":{}},"Healthcheck":{"Test":$health,"Interval":10000000000,"StartPeriod":10000000000}},
"rootfs":{"type":"layers","diff_ids":["sha256:$layer"]}}
JSON
config=$(blob "$work/config")

cat > "$work/manifest" <<JSON
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",
"config":$(describe config.v1+json "$config")},"layers":[$(describe layer.v1.tar "$layer")}]}
JSON
manifest=$(blob "$work/manifest")
cat > "$work/image/index.json" <<JSON
{"schemaVersion":2,"manifests":[$(describe manifest.v1+json "$manifest"),"platform":{$platform},
"annotations":{"io.containerd.image.name":"docker.io/library/mews:$version","org.opencontainers.image.ref.name":"$version"}}]}
JSON
echo '{"imageLayoutVersion":"1.0.0"}' > "$work/image/oci-layout"
# For versions of Docker that read only their own format.
echo "[{\"Config\":\"blobs/sha256/$config\",\"RepoTags\":[\"mews:$version\"],\"Layers\":[\"blobs/sha256/$layer\"]}]" \
  > "$work/image/manifest.json"
archive --owner=0 --group=0 -C "$work/image" -cf "$file" .
