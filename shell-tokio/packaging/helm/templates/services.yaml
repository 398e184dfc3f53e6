{{- $name := include "mews.name" . -}}
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "mews.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "mews.labels" . | nindent 4 }}
  ports:
    - name: s3
      port: 3900
      targetPort: s3
    - name: web
      port: 3902
      targetPort: web
    {{- range $kind, $section := dict "s3" .Values.config.s3_api "web" .Values.config.s3_web }}
    {{- with ($section | default dict).tls_bind_addr }}
    {{- $port := regexFind "[0-9]+$" . }}
    - name: {{ $kind }}-tls
      port: {{ $port }}
      targetPort: {{ $port }}
    {{- end }}
    {{- end }}
---
# Names of the single nodes, which must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "mews.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "mews.labels" . | nindent 4 }}
  ports:
    - name: rpc
      port: 3901
      targetPort: rpc
    - name: admin
      port: 3903
      targetPort: admin
