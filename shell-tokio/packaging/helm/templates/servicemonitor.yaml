{{- $name := include "mews.name" . -}}
{{- if (.Values.serviceMonitor | default dict).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "mews.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "mews.labels" . | nindent 6 }}
  endpoints:
    # Only the service of the single nodes has this port.
    - port: admin
      path: /metrics
      interval: {{ quote .Values.serviceMonitor.interval }}
      relabelings:
        # The name of the job in `mews metrics alerts`.
        - targetLabel: job
          replacement: mews
      {{- if .Values.serviceMonitor.useToken }}
      authorization:
        credentials:
          name: {{ .Values.secret }}
          key: MEWS_METRICS_TOKEN
      {{- end }}
{{- end }}
