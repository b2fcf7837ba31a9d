# All values of the chart. The defaults suit production, except that voters request little CPU, and that the chart
# generates certificates and secrets unless you supply your own.

# A wrong type or range is an error. Unknown keys and doubtful values are warnings, unless this is true.
strictValues: false

image:
  repository: rookery
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
nameOverride: ""
fullnameOverride: ""
# The name that the console and the CLI's prompts show, such as "production".
displayName: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# The listen address of the nodes. Use "[::]" if pods have only IPv6 addresses.
listen: 0.0.0.0
# For all Services. Empty = the cluster's default. With IPv6, set `listen` too.
ipFamilyPolicy: ""
ipFamilies: []

# Labels for all objects and pods, and annotations for all objects except pods.
commonLabels: {}
commonAnnotations: {}

# fixed: pods run as user and group 10001. platform: the chart names no user or group, as OpenShift requires.
# auto: platform for a new release on OpenShift, otherwise fixed.
podUser: auto
# For all pods. Each field replaces that of the default, which meets the restricted Pod Security Standard.
podSecurityContext: {}
containerSecurityContext: {}

# Storage nodes: 1, or 3 or more. Three or five of them vote, and all store queue replicas. Scale them with `helm
# upgrade --set voters.replicas=6` or `kubectl scale`, never with an autoscaler. An upgrade keeps the current count
# until this value changes.
voters:
  replicas: 3
  # While fewer machines accept pods, such as during maintenance, a voter stays Pending rather than share a machine.
  # In production, set this to the number of voters, 3 or 5. Your own topologySpreadConstraints replace it.
  # With more replicas than this, maintenance needs a spare machine.
  minMachines: 1
  # The pod field that names its zone. A partition's replicas are spread across zones. Kubernetes 1.35 and later set
  # this label. On earlier versions, spec.nodeName makes each machine a zone, if its name has at most 63 characters.
  zoneFrom: metadata.labels['topology.kubernetes.io/zone']
  # Three of these fit on two cores. Under load, request the CPU that the nodes use: a starved node loses its lease.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 2Gi}
  persistence:
    # Disable only for evaluation: a voter that loses its disk has to be replaced.
    enabled: true
    # To change this later, see "Grow the volumes" in docs/operations/kubernetes-recovery.md.
    size: 20Gi
    # The storage class; empty = the default one.
    storageClass: ""
    # What happens to volumes when voters are scaled down. Retain is safe: a node that has left clears its old volume
    # when it joins again. With Delete, `kubectl scale --replicas=0` deletes the last copy of your data. `helm upgrade
    # --set voters.replicas=0` always keeps the volumes.
    whenScaled: Retain
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # Replaces the default, which spreads pods across zones and machines.
  topologySpreadConstraints: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  # Appended to the pod's env, volumes and volumeMounts.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Nodes that only handle connections. They neither vote nor store queues, so you can scale them freely.
edge:
  replicas: 0
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 2Gi}
  persistence:
    size: 20Gi
    storageClass: ""
    whenScaled: Retain
  # Measures and adds only edge pods, which take over connections and TLS but no queues. Busy voters do not trigger it:
  # set mqtt.service.edgeOnly, and add voters when the alert RookeryQueuesNeedMoreNodes fires.
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 8
    # Needs metrics-server. 0 = not used.
    targetCPUUtilizationPercentage: 60
    # Of rookery_connections_open per pod; needs a metrics adapter. 0 = not used.
    targetConnectionsPerPod: 0
    # Fields of the autoscaler's scaleUp and scaleDown. By default it adds up to 2 pods per minute. Removing a pod makes its
    # clients reconnect, so it removes one every 10 minutes, after 15 minutes of low load.
    behavior: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The pods for backups, restores, evacuation and backup.files.
jobs:
  # Empty = the voters' node selector, tolerations and node affinity.
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  # For example, to turn off the sidecar of a service mesh.
  podAnnotations: {}

# Pods behind the MQTT Service disconnect some devices while another pod has less than 80% of its share.
rebalance:
  # always, never, or auto: only with edge.autoscaling.
  mode: auto
  # Per pod.
  sessionsPerSecond: 20

# The MQTT listeners.
mqtt:
  service:
    type: ClusterIP
    # Send clients only to edge nodes, which leaves the voters' CPU to the queues.
    edgeOnly: false
    labels: {}
    annotations: {}
    # Local keeps the address of the client, which the connection log shows.
    externalTrafficPolicy: Local
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
    port: 8883
    # 0 = chosen by Kubernetes.
    nodePort: 0
  # MQTT without TLS. Passwords are sent in clear text.
  plain:
    enabled: false
    port: 1883
    nodePort: 0

# The REST and gRPC API and the web console, over TLS.
api:
  service:
    type: ClusterIP
    labels: {}
    annotations: {}
    externalTrafficPolicy: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
    port: 443
    nodePort: 0

# The certificate that clients see.
tls:
  # A Secret of type kubernetes.io/tls. Nodes reload a renewed certificate without a restart.
  secretName: ""
  serverName: ""
  # Without secretName, the chart generates a CA and a certificate that is valid for this many days. The certificate
  # covers the Services and these names and addresses. If you change either value, the same CA issues a new one.
  days: 3650
  names: []

secrets:
  # A Secret with the keys admin.token and join.secret. By default, the chart generates one and keeps it.
  existingSecret: ""
  # Generate secrets and certificates without access to the cluster (`helm template`, Argo CD). Every rendering then
  # produces new ones, so use this only for evaluation.
  generate: false

# Further settings of the nodes as environment variables, ROOKERY_SECTION__KEY; see docs/reference/configuration.md.
settings: {}
#  ROOKERY_LIMITS__CONNECTIONS_MAX: 200000
#  ROOKERY_OUTPUTS__ALLOW_NETWORKS: [10.1.0.0/16, 10.2.0.0/16]

# A terminating node disconnects its clients at this rate, for at most the grace period.
drain:
  sessionsPerSecond: 500
  # Also limits how long a terminating voter waits for another one that is down. The last 30 s are kept for shutdown.
  terminationGracePeriodSeconds: 300
  # How long a scale-down with `helm upgrade` may take to move replicas. Set Helm's --timeout at least as high.
  evacuationSeconds: 3600

# How long a node may take to replay its log, in steps of 5 s.
startup:
  failureThreshold: 120

# Scheduled backups to a separate volume. The first runs immediately. Copy backups elsewhere, because that volume is
# lost if you lose the Kubernetes cluster.
backup:
  enabled: false
  schedule: "15 3 * * *"
  # How many backups to keep.
  keep: 7
  # Include persistent sessions, shared subscriptions and queued messages. Each backup is as large as the backlog.
  queues: true
  size: 20Gi
  storageClass: ""
  # Use an existing PersistentVolumeClaim. size and storageClass are then ignored.
  existingClaim: ""
  # A Secret whose key backup.key (at least 32 bytes) encrypts the backups. Keep a copy: you cannot restore without it.
  keySecret: ""
  # Restoring a backup holds its catalog in memory.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 2Gi}
  # A pod with the volume, through which `kubectl cp` copies backups out and in. Its image needs sleep and tar.
  files:
    enabled: false
    image: busybox:1.37

# Restores a backup into the first voter's volume, while both StatefulSets are scaled to 0. See "Restoring a backup" in
# docs/operations/kubernetes-recovery.md.
restore:
  enabled: false
  # A file in the backup volume. Empty = the newest scheduled backup.
  file: ""
  # Restore the queued messages. Set this to false if they do not fit into the volume; sessions are kept.
  queues: true

podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # Who may reach the metrics and health checks: peers of a network policy, or namespace selectors. Empty = every namespace.
  metricsFrom: []
  # Who may reach the API, in the same forms. Empty = everybody. An ipBlock for clients outside Kubernetes needs
  # api.service.externalTrafficPolicy=Local.
  apiFrom: []
  # Restricts outgoing traffic to DNS, the other nodes and the Kubernetes API. Required if the namespace denies egress.
  egress:
    enabled: false
    # The Kubernetes API servers, as peers. Empty = ports 443 and 6443 of any address.
    kubernetesApiTo: []
    # Egress rules for output targets, identity providers, authentication services and a trace collector.
    extraRules: []

serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
dashboard:
  # A config map that Grafana's sidecar finds by its label.
  enabled: false
  labels: {grafana_dashboard: "1"}

serviceAccount:
  annotations: {}
