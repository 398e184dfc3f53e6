{{- $name := include "mews.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "mews.labels" . | nindent 4 }}
data:
  {{- $peers := list }}
  {{- range $node := until (int .Values.replicas) }}
  {{- $peers = append $peers (printf "%s:3901" (include "mews.host" (merge (dict "node" $node) $))) }}
  {{- end }}
  {{- range $node, $address := $peers }}
  {{- $own := dict
    "metadata_dir" "/var/lib/mews/meta"
    "data_dir" "/var/lib/mews/data"
    "rpc_bind_addr" "[::]:3901"
    "rpc_public_addr" $address
    "bootstrap_peers" (concat (without $peers $address) ($.Values.config.bootstrap_peers | default list))
  }}
  {{- $_ := set $own "replication_factor" (int (include "mews.copies" $)) }}
  {{ $name }}-{{ $node }}.toml: |
    {{- include "mews.toml" (merge (omit $.Values.config "bootstrap_peers" "replication_factor") $own) | trim | nindent 4 }}
  {{- end }}
  cluster.toml: |
    [layout]
    {{- /* A small installation may be one zone of a cluster, whose number of copies it must not reduce. */}}
    {{- if or .Values.config.replication_factor (ge (int .Values.replicas) 3) }}
    replication_factor = {{ include "mews.copies" . }}
    {{- end }}
    {{- range $node := until (int .Values.replicas) }}
    [layout.nodes.{{ $name }}-{{ $node }}]
    zone = {{ toJson $.Values.zone }}
    capacity = {{ toJson $.Values.storage.data.size }}
    {{- end }}
    {{- .Values.cluster | nindent 4 }}
