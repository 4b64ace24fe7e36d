# The manual is docs/operations/kubernetes.md.

# Number of voters. Change it with `helm upgrade --reuse-values`, never with `kubectl scale`.
replicas: 3

image:
  repository: raftkv
  # Default: the appVersion of the chart. A tag of digits needs quotes.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The volume of each node. An upgrade alone cannot change these values: see docs/operations/kubernetes.md#larger-volumes.
storage:
  size: 10Gi
  # Default: the default class of the Kubernetes cluster.
  className: ""

# Further flags of the nodes, such as `history-seconds: 24h`.
settings: {}

# With OnDelete an upgrade stops no node, and a pod gets the change when you delete it.
updateStrategy: RollingUpdate

# By default the chart creates an authority and a certificate, which are valid for ten years.
tls:
  # A Secret with tls.crt, tls.key and ca.crt.
  existingSecret: ""
  certManager:
    # An issuer of cert-manager, such as {name: my-ca, kind: ClusterIssuer}. It must provide ca.crt.
    issuerRef: {}

auth:
  # A Secret with the password of root under the key `password`. By default the chart creates one.
  existingSecret: ""
  # The same for the user raftkv-archiver, which may only take backups.
  archiverSecret: ""

# The service for clients.
service:
  # With None its name resolves to the ready nodes. With "" it gets a virtual address. To change it, delete the service first.
  clusterIP: None

# The continuous backup. It runs if a place is set: a bucket or a claim.
archive:
  # s3://BUCKET/PREFIX
  url: ""
  # For a bucket: a Secret with the variables AWS_..., or a service account with a role.
  existingSecret: ""
  serviceAccountName: ""
  # A PersistentVolumeClaim, in place of a bucket. With ext4, 30 days need the inodes of 21 GiB.
  existingClaim: ""
  keep: 30d
  # At most as long as `keep`.
  fullEvery: 1d
  # Public keys of age-keygen (age1...) to which the archive is encrypted.
  encryptTo: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  podAnnotations: {}
  podLabels: {}
  affinity: {}
  # Default: those of the nodes.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The archive from which `helm install` takes the first data. Upgrades of a started cluster ignore it.
restore:
  url: ""
  existingSecret: ""
  serviceAccountName: ""
  existingClaim: ""
  # A time such as "2026-03-01T12:00:00Z", or a revision. Default: the newest state.
  at: ""
  revision: 0
  # Restore the users and tokens as they were at that point, although access was revoked later.
  keepAccess: false
  # For an encrypted archive: a Secret whose entry `key` is the file of age-keygen. Delete it after the restore.
  keySecret: ""

networkPolicy:
  enabled: false
  # Peers of a NetworkPolicy that may connect, besides the pods with the label NAME-client: "true".
  clients: []
  # Peers that may read the metrics. Default: all pods.
  monitoring: [{namespaceSelector: {}}]

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The alerts cover all releases that one Prometheus scrapes, so one release should install them.
  alerts: true
  # Labels by which Prometheus selects monitors and rules.
  labels: {}

# The pods of the Jobs. That of a restore is placed like a node.
jobs:
  # Default: small requests, and the limits of the nodes.
  resources: {}
  podAnnotations: {}
  podLabels: {}
  affinity: {}
  # Default: those of the nodes.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The pods of the nodes.
resources:
  requests: {cpu: 250m, memory: 1Gi}
podAnnotations: {}
podLabels: {}
affinity: {}
# Default: the scheduler prefers machines with fewer nodes.
topologySpreadConstraints: []

# These values also apply to the Jobs and the archiver.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  # OpenShift needs null here.
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

clusterDomain: cluster.local

# Lets Helm print the log of a Job that has failed. Keep it off with Flux, whose helm-controller crashes on that.
printHookLogs: false
