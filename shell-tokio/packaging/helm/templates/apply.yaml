{{- $name := include "mews.name" . -}}
# Applies the layout, the keys and the buckets. It repeats until all nodes are up. A job cannot change, so that each change
# of the values makes a new one.
{{- $host := include "mews.host" (merge (dict "node" 0) .) }}
{{- with .Values.config.bootstrap_peers }}
{{- /* These nodes join the cluster of others. Before they have met, they would begin one of their own. */}}
{{- $host = regexReplaceAll "^(.*@)?(.*):[0-9]+$" (first .) "${2}" }}
{{- /* With equal names of pods, this job would move the nodes of the other installation into its own zone. */}}
{{- $isNamesake := contains (printf ".%s-nodes." $name) $host }}
{{- $isOwn := contains (printf "-nodes.%s." $.Release.Namespace) (print $host ".") }}
{{- if and $.Release.IsInstall $isNamesake (not $isOwn) }}
{{- fail (printf "the installation in config.bootstrap_peers is also named %s; give each zone its own release name" $name) }}
{{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply-{{ toJson (list .Values .Chart.Version) | sha256sum | trunc 8 }}
  labels:
    app.kubernetes.io/name: mews-apply
    app.kubernetes.io/instance: {{ $name }}
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mews-apply
        app.kubernetes.io/instance: {{ $name }}
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "mews.security" . | nindent 8 }}
      {{- $pod := .Values.pod | default dict }}
      {{- with pick $pod "imagePullSecrets" "nodeSelector" "tolerations" "serviceAccountName" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- /* Not the anti-affinity of the nodes, which might leave no machine for this pod. */}}
      {{- with ($pod.affinity | default dict).nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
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
          # A namespace with a quota refuses pods without these.
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            {{- with (.Values.resources | default dict).limits }}
            limits: {{- toYaml . | nindent 14 }}
            {{- end }}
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
            name: {{ $name }}
        - name: secret
          secret:
            secretName: {{ .Values.secret }}
