# One node:                          the defaults
# A primary with two replicas:       --set nodes=3 --set replicas=2
# Three shards with a replica each:  --set nodes=6 --set replicas=1

# Pods. More than one form a cluster, which replaces failed nodes. A single node cannot become a cluster later.
# Two are refused, as only one of them would vote.
nodes: 1
# Replicas of each shard. There are nodes / (replicas + 1) shards. Without replicas, a pod that stops hands its keys to the others.
# If one crashes, the others take over its slots after 10 s, empty. To keep its keys, set settings.cluster-abandon-after to a longer
# time, or to 0. With settings.appendonly, the default is 0.
replicas: 0

image:
  repository: larder
  # The default is the version of the application. Different versions form no cluster, so after a change, delete all its pods at once.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# `helm template`, and tools that deploy its output such as Argo CD, cannot read the secret that exists. They get new random values each
# time, so give them existingSecret, or both password and clusterSecret.
auth:
  # The default is a random one, which later upgrades keep. Changing it restarts the pods.
  password: ""
  # The secret between the nodes, with the same default. A running cluster cannot change it.
  clusterSecret: ""
  # A secret with the keys `password` and `cluster-secret`, in place of the chart's own.
  existingSecret: ""

tls:
  # A secret with the keys tls.crt, tls.key and ca.crt, as cert-manager writes it. With it, clients and nodes must use TLS. The certificate
  # must be valid for servers and clients. To turn TLS on or off in a running cluster, delete all its pods after the upgrade.
  existingSecret: ""

sentinel:
  # Each pod of a cluster answers clients of Redis Sentinel on port 26379. They need the password there too, unless you set
  # settings.sentinel-without-password.
  enabled: false
  # The name by which they ask for the primary.
  name: mymaster

# Secrets and config maps to mount, each at /etc/larder/NAME:
#
#   files:
#     acl: {secret: cache-users}
#     origins: {configMap: cache-origins}
#   settings:
#     aclfile: /etc/larder/acl/users.acl
#     origins: /etc/larder/origins/origins.toml
files: {}

# Any setting, such as maxmemory-policy. A list is for those that can be given several times, such as rule. Those with passwords, such as
# user, are kept in a secret.
#
# The liveness probe uses admin-port, so the chart sets it to 9121, and metrics-without-password to yes. Other pods can then read
# /metrics, without names of keys. If you set that to no, the probe only opens a connection, and misses a node that is stuck.
settings: {}

persistence:
  # Without a volume, a pod that returns gets its data from the others of its shard.
  enabled: true
  size: 8Gi
  storageClass: ""

# Keys may use three quarters of the memory.
resources:
  requests:
    cpu: 100m
  limits:
    memory: 1Gi

service:
  type: ClusterIP
  port: 6379
  annotations: {}

# A pod of a cluster has two thirds of this time to hand its keys over (settings.shutdown-timeout), and the rest to save.
terminationGracePeriodSeconds: 60

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
