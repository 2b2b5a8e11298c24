# Each field of a KVCluster, to see how it is written. Nobody needs them all: only the number of nodes has no default.
apiVersion: annulus.dev/v1alpha1
kind: KVCluster
metadata:
  name: orders
spec:
  image: registry.example/annulus-node:0.1.0
  imagePullPolicy: IfNotPresent     # Always, Never
  replicationFactor: 3
  consistency:
    read: quorum                    # one, all, local_quorum, or a number
    write: 2
  partitions: 256
  nodes: 3                          # of the only pool that has any; kubectl scale sets it
  rebalance:
    maxBytesPerSecond: 100Mi
    streamsPerNode: 4
  replaceAfter: 30m
  approval: Manual                  # Automatic
  rollout:
    paused: false
    restart: "2026-09-01"           # another text restarts all nodes, one at a time
    stopDelaySeconds: 120           # 3
  paused: false
  machines: Required                # Preferred
  inheritedMetadata:
    labels: {example.com/team: shop}
    annotations: {example.com/contact: shop@example.com}
  tls:
    nodes: Required                 # Disabled, Optional
    clients: Authenticated          # Disabled, Optional, Required
    clientSecret: orders-clients    # a certificate of your own, for clients
    authority: "2026"               # another text replaces all certificates
    keepFormerAuthority: true       # until applications know the next one
  service:
    type: LoadBalancer              # ClusterIP, NodePort
    loadBalancerClass: example.com/inner
    annotations: {example.com/inner: "true"}
    ipFamilyPolicy: PreferDualStack # SingleStack, RequireDualStack
    ipFamilies: [IPv4]
  sites:
    name: fra                       # what the others call this cluster
    keyspaces: [kv, orders]
    join: false                     # true for a new site that waits for the data of the others
    homes:
    - {keyspace: locks, site: ams, address: "orders.ams.example:9600"}
    others:
    - name: ams
      addresses: ["orders.ams.example:9606"]
      authority: |                  # ca.crt of the ConfigMap orders-authority there
        -----BEGIN CERTIFICATE-----
        MIIBODCB66ADAgECAhRL8p6TTGVMT8R2SDAwBDbkWNGFyDAFBgMrZXAwEjEQMA4G
        A1UEAwwHZXhhbXBsZTAeFw0yNjEyMjcyMDQzNDJaFw0zNjEyMjQyMDQzNDJaMBIx
        EDAOBgNVBAMMB2V4YW1wbGUwKjAFBgMrZXADIQCy6WilwWb6k2fy5Q8TiN9in7Ut
        pwdVAFxvmWk0vGMXXaNTMFEwHQYDVR0OBBYEFATtVA8nh/VxX0O1yzvH6UqJikeg
        MB8GA1UdIwQYMBaAFATtVA8nh/VxX0O1yzvH6UqJikegMA8GA1UdEwEB/wQFMAMB
        Af8wBQYDK2VwA0EAgT/TO3GStq11ecvGD+xnBeZh3UzseAMytgUt8EuRKUosJDEy
        NuN1yWPR+K3ioN0d7JN9EnINv5vrdqTrsKIqBw==
        -----END CERTIFICATE-----
    service:
      type: LoadBalancer
      loadBalancerClass: example.com/inner
      annotations: {example.com/inner: "true"}
      ipFamilyPolicy: SingleStack
      ipFamilies: [IPv4]
  backup:
    to: s3://backups/orders         # or claim://backups/orders, in a volume claim
    schedule: "30 1 * * *"          # in UTC
    keep: 14
    maxBytesPerSecond: 20Mi
    encrypted: true                 # with ANNULUS_BACKUP_KEY of the Secret <cluster>-backup
    verifyEvery: 7d
    resources:
      requests: {cpu: 500m, memory: 1Gi}
      limits: {memory: 1Gi}
    suspended: false
  restore:
    from: s3://backups/orders-old
    id: 20260102T030405Z-89abcdef   # the newest
  traces:
    endpoint: http://collector.monitoring:4317    # takes OTLP over gRPC
  redis:
    databases:                      # which keyspaces SELECT leads to; database 0 is types
    - number: 1
      keyspace: locks
  podTemplate:
    metadata:
      labels: {example.com/tier: data}
      annotations: {example.com/scrape: "true"}
    imagePullSecrets: [{name: registry}]
    nodeSelector: {example.com/pool: databases}
    tolerations:
    - {key: example.com/databases, operator: Exists, effect: NoSchedule}
    - {key: example.com/upgrade, operator: Equal, value: soon, effect: NoExecute, tolerationSeconds: 600}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions:
            - {key: kubernetes.io/arch, operator: In, values: [amd64]}
    priorityClassName: databases
    schedulerName: default-scheduler
    securityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
  pools:
  - name: default
    nodes: 3
    capacity: 1
    zones: [z1, z2, z3]
    resources:
      requests: {cpu: "2", memory: 8Gi}
      limits: {memory: 8Gi}
    storage:
      size: 200Gi
      autoGrow: {at: 70%, by: 50%, max: 1Ti}
      storageClassName: fast
      whenDeleted: Delete           # Retain
      whenScaled: Delete            # Retain
    podTemplate:
      priorityClassName: large-databases
