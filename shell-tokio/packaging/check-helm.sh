#!/bin/sh
# Renders the Helm chart with several values, and checks the results with the daemon: check-helm.sh PROGRAMS. Needs helm.
set -eu
programs=$1 chart=$(dirname "$0")/helm
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Renders the chart with these values, and checks the configuration of its first node.
render() {
  values=$1
  echo "$values" > "$work/values.yaml"
  helm template mews "$chart" --values "$work/values.yaml" > "$work/all"
  sed -n "/^  mews-0.toml: |/,/^  [a-z]/{s|/var/lib/mews|$work|;s/^    //p;}" "$work/all" > "$work/mews.toml"
  "$programs/mewsd" check --config "$work/mews.toml" > /dev/null
}

# Fails unless so many lines of the result match.
expect() {
  [ "$(grep -c -- "$2" "$work/all")" = "$1" ] && return
  echo "expected $1 lines with '$2' for the values $values" >&2
  exit 1
}

# Three nodes and the layout.
render '{}'
expect 4 'replication_factor = 3'
expect 0 'kind: Ingress\|kind: ServiceMonitor\|kind: CronJob'

# The layout keeps its number of copies, because other zones may have raised it.
render '{replicas: 1}'
expect 1 'replication_factor = 1'
render '{replicas: 1, config: {replication_factor: 3}}'
expect 2 'replication_factor = 3'

render '{config: {block_size: 1048576, trusted_proxies: [10.0.0.0/8], metadata_fsync: null,
  s3_api: {tls_bind_addr: "[::]:3943"}, tls: {acme: {domains: [s3.example.org]}},
  data_dir: [{path: /var/lib/mews/data, capacity: 1T}],
  webhook: [{name: a, url: "http://a/?b=c&d"}, {name: b, url: "http://b/"}]}}'
expect 1 'targetPort: 3943'

render '{ingress: {s3: {hosts: [s3.example.org, "*.s3.example.org"]}, web: {hosts: [example.org]}},
  serviceMonitor: {enabled: true, useToken: true}}'
expect 2 'kind: Ingress'
expect 1 'host: "\*.s3.example.org"'
expect 1 'key: MEWS_METRICS_TOKEN'

render '{extraVolumes: [{name: tls, secret: {secretName: s3-tls, defaultMode: 0440}}], extraVolumeMounts: [{name: tls, mountPath: /tls}]}'
expect 1 '^            - mountPath: /tls'
expect 1 '^        - name: tls'
expect 1 'defaultMode: 288'
expect 2 'runAsUser: 65532'

render '{user: 1000680000, backup: {enabled: true, claim: usb}}'
expect 9 ': 1000680000$'
render '{user: auto, backup: {enabled: true, claim: usb}}'
expect 0 'runAsUser\|runAsGroup\|fsGroup:'

render '{backup: {enabled: true, claim: usb, options: [--connections, 4]}}'
expect 1 'kind: CronJob'
expect 1 'claimName: usb'
expect 1 '- "default/mews"'
expect 1 '- "4"'
if helm template mews "$chart" --set backup.enabled=true > /dev/null 2>&1; then
  echo "expected a refusal of a backup without a claim" >&2
  exit 1
fi

# The nodes and the Job; the backup needs only the pull secret.
render '{backup: {enabled: true, claim: usb}, resources: {limits: {memory: 1Gi}}, pod: {imagePullSecrets: [{name: own-registry}],
  nodeSelector: {arch: arm64}, tolerations: [{key: storage}], affinity: {nodeAffinity: {a: b}, podAntiAffinity: {a: b}}}}'
expect 3 'name: own-registry'
expect 2 'arch: arm64'
expect 2 'key: storage'
expect 2 'nodeAffinity'
expect 1 'podAntiAffinity'
expect 2 'memory: 1Gi'
expect 1 'cpu: 10m'

# As a dependency, no name comes from the parent's release.
values=enabled=true,fullnameOverride=store,backup.enabled=true,backup.claim=usb,serviceMonitor.enabled=true
helm template parent "$chart" --set "$values" --set 'ingress.s3.hosts={s3.example.org}' > "$work/all"
expect 0 parent
expect 1 'serviceName: store-nodes'

values='config.bootstrap_peers={mews-0.mews-nodes.first.svc:3901}'
helm template office "$chart" --namespace second --set "$values" > /dev/null
helm template mews "$chart" --namespace first --set "$values" > /dev/null
helm template mews "$chart" --namespace second --set "$values" > "$work/all" 2>&1 || true
expect 1 'give each zone its own release name'
echo "the chart writes valid configurations"
