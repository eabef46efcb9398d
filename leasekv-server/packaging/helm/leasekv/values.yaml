# The guide is docs/server/kubernetes.md.

image:
  # No image is published. Build the Dockerfile, and push the image to your registry.
  repository: leasekv
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The objects are named RELEASE-leasekv, or RELEASE if that contains "leasekv". Do not change the name of a running cluster:
# its pods would get new, empty volumes.
# In one namespace, two names collide if their first 45 characters are equal, or if one is the other plus "-members" or a
# pod's number: the release leasekv has a Service leasekv-2. `helm install` refuses the second one, but Argo CD may not.
nameOverride: ""
fullnameOverride: ""

# The number of members, usually 3 or 5. Before you lower it, follow "Add or remove members" in the guide.
replicaCount: 3

# With RollingUpdate, an upgrade replaces the pods one at a time. With OnDelete, a pod keeps its settings until you delete it.
updateStrategy: RollingUpdate
# A job that runs before each upgrade. It refuses a replicaCount below the number of voters. With RollingUpdate, it also
# refuses unless all members stay ready for 12 s, or if TLS is turned on or off. It must be able to reach the members' port 7080, and
# shares their image, podLabels, nodeSelector, tolerations and security contexts.
upgradeCheck:
  enabled: true
  resources:
    requests:
      cpu: 50m
    limits:
      memory: 64Mi
  # For example, to keep out a sidecar that would never exit.
  podAnnotations: {}

# The limit for the keys, such as 2gb or 512Mi. See docs/server/production.md for the memory and the disk that they need.
maxMemory: 256mb
# The limit for the clients' unfinished requests, and again for their unread replies.
maxBuffers: 64mb
# The chart refuses a memory limit below 3.5 times maxMemory plus 100 MiB. The default also leaves room for full buffers and
# the largest scripts. The request for memory equals the limit, unless you set it.
resources:
  requests:
    cpu: 500m
  limits:
    memory: 2048Mi

# Each member's volume. To change these later, follow "Enlarge the volumes" in the guide.
persistence:
  # At least twice the keys plus 128 MiB. The default also has room for 4 GiB of history.
  size: 10Gi
  # The default is the cluster's default class.
  storageClass: ""

passwords:
  # A Secret with the keys `members` and `applications`. While the members' password is rotated, it also has `second`.
  # The default is the name of the objects.
  existingSecret: ""

tls:
  # A Secret with the keys `tls.crt`, `tls.key` and `ca.crt`, as cert-manager makes it. Naming one turns TLS on.
  existingSecret: ""

users:
  # A Secret with the key `users`, in the syntax of Redis' ACL file. See docs/server/users.md.
  existingSecret: ""

# A CronJob that writes backups to a volume of its own. It shares the members' image, podLabels, nodeSelector, tolerations
# and security contexts.
backup:
  enabled: false
  schedule: "0 2 * * *"
  # Older backups are deleted after each successful one.
  keepDays: 14
  # A job that takes longer fails, so that it does not block later ones.
  activeDeadlineSeconds: 3600
  # A user whose password is the key `backup` in the Secret of the passwords. The default is the members' password.
  user: ""
  size: 10Gi
  storageClass: ""
  resources: {}
  podAnnotations: {}

# The Service for applications.
service:
  type: ClusterIP
  annotations: {}

# These two need the Prometheus operator. Give them the labels by which your Prometheus selects them.
podMonitor:
  enabled: false
  labels: {}
# The rules in alerts.yml, for this cluster's size and memory. They need podMonitor.
prometheusRule:
  enabled: false
  labels: {}

# Further options of the server, such as --refuse-flush. See docs/server/options.md.
extraArgs: []
# Further environment variables of the server, such as {name: RUST_LOG, value: debug}.
extraEnv: []

podAnnotations: {}
podLabels: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

# If podAntiAffinity is absent here, members prefer separate nodes. Require that if you have enough nodes.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
