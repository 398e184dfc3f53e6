{{- $name := include "mews.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "mews.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # Nodes are ready only together.
  podManagementPolicy: Parallel
  # An update waits until the others are connected to the new pod.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "mews.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "mews.labels" . | nindent 8 }}
      annotations:
        # Changed options restart the nodes, one by one. adopt_data_of is for a pod that is down, so the others must stay up.
        checksum/config: {{ omit .Values.config "adopt_data_of" | toJson | sha256sum }}
    spec:
      automountServiceAccountToken: false
      # Its variables begin with the name of the service, like those of Mews.
      enableServiceLinks: false
      securityContext: {{- include "mews.security" . | nindent 8 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "mews.labels" . | nindent 14 }}
      {{- with .Values.pod }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        - name: mewsd
          image: {{ include "mews.image" . }}
          args: [serve, --config, /etc/mews/$(NODE).toml]
          env:
            - name: NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          envFrom:
            - secretRef:
                name: {{ .Values.secret }}
          ports:
            - name: s3
              containerPort: 3900
            - name: rpc
              containerPort: 3901
            - name: web
              containerPort: 3902
            - name: admin
              containerPort: 3903
          # Recovery of a large database after a crash takes time.
          startupProbe: &alive
            httpGet:
              port: admin
              # Needs neither the other nodes nor a role, unlike the health checks.
              path: /v2/openapi.json
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            <<: *alive
            periodSeconds: 60
            failureThreshold: 5
          readinessProbe:
            httpGet:
              port: s3
              path: /minio/health/ready
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/mews
            - name: metadata
              mountPath: /var/lib/mews/meta
            - name: data
              mountPath: /var/lib/mews/data
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $kind, $volume := .Values.storage }}
    - metadata:
        name: {{ $kind }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $volume.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $volume.size }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "mews.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "mews.labels" . | nindent 6 }}
