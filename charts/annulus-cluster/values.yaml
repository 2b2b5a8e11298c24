# -- Name of the KVCluster; the release's name when empty. At most 36 characters.
name: ""
# -- Labels of it.
labels: {}
# -- Annotations of it.
annotations: {}

# -- Image of the nodes; the operator's default when empty.
image: ""
# -- When nodes pull it: Always, IfNotPresent or Never; the operator's default when empty.
imagePullPolicy: ""

# -- Replicas of every key.
replicationFactor: 3
# -- Replicas that answer a request which does not say so itself: one, quorum, all, local_quorum or a
# number.
consistency:
  read: quorum
  write: quorum
# -- Slices of the ring: a power of two. Immutable.
partitions: 256

# -- Groups of like nodes; every field of a KVCluster's pool can be given.
pools:
  - name: default
    nodes: 3
    capacity: 1
    zones: []
    # Set requests and limits of memory to the same, 2Gi or more: without them a flooded node takes the whole machine's.
    resources: {}
    storage:
      size: 10Gi

# -- Limits of moving partitions between nodes.
rebalance:
  maxBytesPerSecond: 50Mi
  streamsPerNode: 2

# -- How long a lost disk is waited for before its replicas are rebuilt.
replaceAfter: 15m
# -- Whether data moves without being asked: Automatic or Manual.
approval: Automatic
# -- Rolling updates: `paused` halts them, and any new value of `restart` restarts all nodes.
rollout:
  paused: false
# -- Makes the operator change nothing in this cluster.
paused: false

# -- Pod anti-affinity: Preferred, or Required to never run two nodes on one machine.
machines: Preferred
# -- What pods have besides: tolerations, nodeSelector, imagePullSecrets, priorityClassName, affinity,
# securityContext, metadata. Each pool can have its own, laid over this one.
podTemplate: {}
# -- Labels and annotations of all objects of the cluster.
inheritedMetadata: {}
# -- TLS. `nodes` and `clients` are Disabled, Optional or Required; `clients: Authenticated` also demands a KVUser's login.
# `clientSecret` names your own certificate for clients. Any new value of `authority` rotates the CA, and
# `keepFormerAuthority` keeps the old one trusted until applications have the new one.
# When empty, a new cluster has `nodes: Required` and `clients: Authenticated`, and one that runs stays as it is.
tls: {}
# -- Other clusters that hold the same keyspaces: name, keyspaces, others, join, homes, service. None when empty.
sites: {}
# -- Scheduled backups: to, schedule, keep, maxBytesPerSecond, encrypted, verifyEvery, resources, suspended. None when empty.
backup: {}
# -- The backup that a new cluster is filled with: from, id. None when empty.
restore: {}
# -- Traces: `endpoint` is a collector for OTLP over gRPC, such as http://collector.monitoring:4317. None when empty.
traces: {}
# -- Redis: `databases` maps each `number` to a `keyspace`. Only database 0, the keyspace types, when empty.
redis: {}
networkPolicy:
  # -- Create a NetworkPolicy: who reaches which ports of the nodes. Policies add up: it closes nothing that another one opens.
  enabled: false
  # -- Namespace of the operator.
  operator: annulus-system
  # -- Who may be a client, as `from` of a NetworkPolicy says it; everybody when empty.
  clients: []
  # -- Who besides the operator reaches port 9603, for its metrics: in the same form; nobody when empty.
  metrics: []
# -- The Service for clients: type, annotations, loadBalancerClass, ipFamilyPolicy, ipFamilies.
service: {}
