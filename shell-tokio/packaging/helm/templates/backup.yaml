{{- $name := include "mews.name" . -}}
{{- /* `helm upgrade --reuse-values` from an earlier chart has no such values. */}}
{{- $backup := .Values.backup | default dict }}
{{- if $backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels:
    app.kubernetes.io/name: mews-backup
    app.kubernetes.io/instance: {{ $name }}
spec:
  schedule: {{ $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A retry continues the run, perhaps at another node.
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/name: mews-backup
            app.kubernetes.io/instance: {{ $name }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext: {{- include "mews.security" . | nindent 12 }}
          {{- with merge (dict) ($backup.pod | default dict) (pick (.Values.pod | default dict) "imagePullSecrets") }}
          {{- toYaml . | nindent 10 }}
          {{- end }}
          containers:
            - name: mews
              image: {{ include "mews.image" . }}
              command: [/mews]
              args:
                - backup
                - /backup/mews
                # The default has the name of the pod, which changes with each run.
                - --name
                - {{ $backup.name | default (printf "%s/%s" .Release.Namespace $name) | quote }}
                - --overdue-after
                - {{ $backup.overdueAfter | quote }}
                {{- range $backup.options }}
                - {{ . | quote }}
                {{- end }}
              env:
                - name: MEWS_ADMIN_URL
                  value: http://{{ $name }}-admin.{{ .Release.Namespace }}.svc:3903
                - name: MEWS_ADMIN_TOKEN
                  valueFrom:
                    secretKeyRef:
                      name: {{ $backup.secret }}
                      key: MEWS_ADMIN_TOKEN
              resources: {{- toYaml $backup.resources | nindent 16 }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backup
                  mountPath: /backup
          volumes:
            - name: backup
              persistentVolumeClaim:
                claimName: {{ required "backup.claim must name the PersistentVolumeClaim of the target" $backup.claim }}
---
# The Admin API of the nodes that are ready, so that a backup also runs while one is down.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  labels:
    app.kubernetes.io/name: mews-backup
    app.kubernetes.io/instance: {{ $name }}
spec:
  selector: {{- include "mews.labels" . | nindent 4 }}
  ports:
    - name: admin
      port: 3903
      targetPort: admin
{{- end }}
