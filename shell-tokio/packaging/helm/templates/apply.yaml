# Applies the layout, the keys and the buckets. It repeats until all nodes are up. A job cannot change, so that each change
# of the values makes a new one.
{{- $host := include "mews.host" (merge (dict "node" 0) .) }}
{{- with .Values.config.bootstrap_peers }}
{{- /* These nodes join the cluster of others. Before they have met, they would begin one of their own. */}}
{{- $host = regexReplaceAll "^(.*@)?(.*):[0-9]+$" (first .) "${2}" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-apply-{{ toJson (list .Values .Chart.Version) | sha256sum | trunc 8 }}
  labels:
    app.kubernetes.io/name: mews-apply
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mews-apply
        app.kubernetes.io/instance: {{ .Release.Name }}
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "mews.security" . | nindent 8 }}
      containers:
        - name: mews
          image: {{ include "mews.image" . }}
          command: [/mews]
          args: [apply, --file, /etc/mews/cluster.toml]
          env:
            - name: MEWS_ADMIN_URL
              value: http://{{ $host }}:3903
          envFrom:
            - secretRef:
                name: {{ .Values.secret }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/mews
            - name: secret
              mountPath: /secret
      volumes:
        - name: config
          configMap:
            name: {{ .Release.Name }}
        - name: secret
          secret:
            secretName: {{ .Values.secret }}
