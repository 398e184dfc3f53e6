# Image with the programs. Default: the image that was published with this chart; in a clone, mews:VERSION.
image: ""

# Name of the Service, and the beginning of all other names. Default: the name of the release. As a dependency of another chart,
# set it, or the two Services may collide. Never change it after the installation: the nodes would get new, empty volumes.
fullnameOverride: ""

# Nodes, each with volumes of its own. To reduce the number:
# 1. Run `mews node remove` for each of the last pods, and wait until it says that you can switch the node off.
# 2. Lower `replicas` in the very next `helm upgrade`. Any other upgrade would give these nodes their roles back.
replicas: 3

# Secret with the variables MEWS_RPC_SECRET, MEWS_ENCRYPTION_KEY and MEWS_ADMIN_TOKEN. The chart does not create it,
# because encrypted objects are lost with the key.
secret: mews

# Options of the configuration file. The chart adds directories and the addresses of the nodes.
# Without replication_factor, a new cluster keeps one copy for each replica, up to three. With several zones, set it in all.
config:
  s3_api:
    api_bind_addr: "[::]:3900"
  s3_web:
    bind_addr: "[::]:3902"
  admin:
    api_bind_addr: "[::]:3903"

# Zone of all these nodes. For more zones, install the chart again for each, with the same Secret, another release name,
# another zone, and a node of the first installation in config.bootstrap_peers: mews-0.mews-nodes.NAMESPACE.svc:3901.
# `pod` binds them to a zone.
zone: default

# Volumes of each node. Kubernetes does not allow changes after the installation.
storage:
  metadata:
    size: 10Gi
    class: null # best on SSDs
  data:
    size: 100Gi
    class: null

# Further volumes of each node, for example with certificates or tokens. A Secret needs `defaultMode: 0440`.
extraVolumes: []
#  - name: tls
#    secret: {secretName: s3-tls, defaultMode: 0440}
extraVolumeMounts: []
#  - {name: tls, mountPath: /tls}

# User and group ID of all pods. With `auto`, the platform assigns them, as OpenShift does.
user: 65532

# Keys and buckets, in the format of `mews apply`. The Secret is in /secret, for example for secret_file.
cluster: ""
#  [keys.app]
#  [buckets.photos]
#  allow = { app = ["read", "write"] }
#  cors_origins = ["https://app.example.org"]

service:
  type: ClusterIP
  annotations: {}

# An Ingress for each API that has hosts. For "*.s3.example.org", also set config.s3_api.root_domain.
ingress:
  s3:
    hosts: []
    className: ""
    # A Secret with the certificate for these hosts.
    tlsSecret: ""
    # Many controllers limit the size of uploads, or buffer them.
    annotations: {}
  web:
    hosts: []
    className: ""
    tlsSecret: ""
    annotations: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  # Needed if the Secret has MEWS_METRICS_TOKEN.
  useToken: false

# A CronJob that runs `mews backup`.
backup:
  enabled: false
  schedule: "0 3 * * *"
  # Existing PersistentVolumeClaim for the target. The chart does not create it, so that `helm uninstall` keeps the backup.
  claim: ""
  # Secret whose MEWS_ADMIN_TOKEN is a token with the scope Backup.
  secret: mews-backup
  # Name of the backup in `mews status`. Default: NAMESPACE/RELEASE.
  name: ""
  # Time without a success after which `mews status` warns.
  overdueAfter: 2d
  # Further options of `mews backup`, such as [--keep, 90d]. With --yes, it stores objects of SSE-S3 decrypted.
  options: []
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
  # More fields of its pod, such as nodeSelector.
  pod: {}

resources:
  requests:
    cpu: 100m
    memory: 256Mi

# More fields of the pods, such as imagePullSecrets, nodeSelector, affinity and tolerations. The Job that applies the layout
# also gets these, but of the affinity only nodeAffinity. The backup gets imagePullSecrets.
pod: {}
