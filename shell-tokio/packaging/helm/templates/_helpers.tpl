{{- /* The beginning of all names. Another default would give existing installations new, empty volumes. */}}
{{- define "mews.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "mews.labels" -}}
app.kubernetes.io/name: mews
app.kubernetes.io/instance: {{ include "mews.name" . }}
{{- end }}

{{- /* The default is no value, because `helm upgrade --reuse-values` would keep the old image. */}}
{{- define "mews.image" -}}
{{ .Values.image | default (printf "%s:%s" .Chart.Annotations.imageRepository .Chart.AppVersion) }}
{{- end }}

{{- /* The security context of all pods. Without the policy, each start would change the permissions of all files. */}}
{{- define "mews.security" -}}
runAsNonRoot: true
{{- $user := .Values.user | default 65532 }}
{{- if ne (toString $user) "auto" }}
runAsUser: {{ int64 $user }}
runAsGroup: {{ int64 $user }}
fsGroup: {{ int64 $user }}
{{- end }}
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{- /* The host name of a node, for all namespaces of the Kubernetes cluster. */}}
{{- define "mews.host" -}}
{{ include "mews.name" . }}-{{ .node }}.{{ include "mews.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* The number of copies: the configured one, or one for each node, up to three. */}}
{{- define "mews.copies" -}}
{{ .Values.config.replication_factor | default (min 3 .Values.replicas) }}
{{- end }}

{{- /* A value as TOML, on one line. JSON has the same strings and numbers. `toToml` turns whole numbers into fractions. */}}
{{- define "mews.value" }}
{{- $items := list }}
{{- if kindIs "map" . }}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{- $items = append $items (printf "%s = %s" $key (include "mews.value" $value)) }}
{{- end }}
{{- end }}
{{- printf "{ %s }" (join ", " $items) }}
{{- else if kindIs "slice" . }}
{{- range . }}
{{- $items = append $items (include "mews.value" .) }}
{{- end }}
{{- printf "[%s]" (join ", " $items) }}
{{- else }}
{{- toJson . }}
{{- end }}
{{- end }}

{{- /* A map as a TOML file. Options that are null keep their default. */}}
{{- define "mews.toml" }}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }} = {{ include "mews.value" $value }}
{{- end }}
{{- end }}
{{- end }}
