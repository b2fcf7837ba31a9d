# The type of every value, for templates/_checks.tpl. This is not a values.schema.json, because a schema cannot warn:
# it would have to ignore unknown keys, or block the upgrade of a release that has one.
#
# Types: boolean, string, quantity, map, "list of TYPE", "integer MIN [MAX]", "one of A B…", any.
global: any
# The usual condition of a parent chart.
enabled: any
strictValues: boolean
image: {repository: string, tag: string, pullPolicy: one of Always IfNotPresent Never}
imagePullSecrets: list of map
nameOverride: string
fullnameOverride: string
displayName: string
clusterDomain: string
listen: string
ipFamilyPolicy: one of SingleStack PreferDualStack RequireDualStack
ipFamilies: list of one of IPv4 IPv6
commonLabels: map
commonAnnotations: map
podSecurityContext: map
containerSecurityContext: map
podUser: one of auto fixed platform
jobs: &pod
  nodeSelector: map
  tolerations: list of map
  affinity: map
  priorityClassName: string
  podLabels: map
  podAnnotations: map
voters:
  <<: &nodes
    <<: *pod
    replicas: integer 0
    resources: &resources {requests: map, limits: map, claims: list of map}
    topologySpreadConstraints: list of map
    extraEnv: list of map
    extraVolumes: list of map
    extraVolumeMounts: list of map
  minMachines: integer 1
  zoneFrom: string
  persistence:
    <<: &persistence {size: quantity, storageClass: string, whenScaled: one of Retain Delete}
    enabled: boolean
edge:
  <<: *nodes
  persistence: *persistence
  autoscaling:
    enabled: boolean
    minReplicas: integer 0
    maxReplicas: integer 0
    targetCPUUtilizationPercentage: integer 0
    targetConnectionsPerPod: quantity
    behavior: {scaleUp: map, scaleDown: map}
rebalance: {mode: one of auto always never, sessionsPerSecond: integer 1 100000}
api:
  service: &service
    type: one of ClusterIP NodePort LoadBalancer
    labels: map
    annotations: map
    externalTrafficPolicy: one of Local Cluster
    loadBalancerClass: string
    loadBalancerSourceRanges: list of string
    port: integer 1 65535
    nodePort: integer 0 65535
mqtt:
  service:
    <<: *service
    edgeOnly: boolean
  plain: {enabled: boolean, port: integer 1 65535, nodePort: integer 0 65535}
tls: {secretName: string, caKey: string, serverName: string, days: integer 1, names: list of string}
secrets: {existingSecret: string, generate: boolean}
settings: map
drain: {sessionsPerSecond: integer 1 100000, terminationGracePeriodSeconds: integer 0, evacuationSeconds: integer 0}
startup: {failureThreshold: integer 0}
backup:
  enabled: boolean
  schedule: string
  keep: integer 1
  queues: boolean
  size: quantity
  storageClass: string
  existingClaim: string
  keySecret: string
  resources: *resources
  files: {enabled: boolean, image: string}
restore: {enabled: boolean, file: string, queues: boolean}
podDisruptionBudget: {enabled: boolean}
networkPolicy:
  enabled: boolean
  metricsFrom: list of map
  apiFrom: list of map
  egress: {enabled: boolean, kubernetesApiTo: list of map, extraRules: list of map}
serviceMonitor: {enabled: boolean, interval: string, labels: map}
prometheusRule: {enabled: boolean, labels: map}
dashboard: {enabled: boolean, labels: map}
serviceAccount: {annotations: map}
