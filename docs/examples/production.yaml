# Machines set aside for databases, one node on each, an image from a private registry, and labels that a policy asks for. All
# connections are encrypted, each request is a user's, and there is a backup every night.
apiVersion: annulus.dev/v1alpha1
kind: KVCluster
metadata:
  name: orders
spec:
  machines: Required                # a node waits rather than share a machine with another
  inheritedMetadata:                # on every object that the operator makes for this cluster
    labels: {example.com/team: shop}
  tls: {nodes: Required, clients: Authenticated}    # the default, written down
  backup: {to: "s3://backups/orders"}    # with the credentials in the Secret orders-backup
  podTemplate:                      # on the pods of all pools
    metadata:
      annotations: {example.com/scrape: "true"}
    imagePullSecrets: [{name: registry}]
    nodeSelector: {example.com/pool: databases}
    tolerations: [{key: example.com/databases, operator: Exists, effect: NoSchedule}]
    priorityClassName: databases
  pools:
  - name: default
    nodes: 3
    resources:
      requests: {cpu: "2", memory: 8Gi}
      limits: {memory: 8Gi}
    storage:
      size: 200Gi
      storageClassName: fast
      autoGrow: {at: 80%, by: 20%, max: 1Ti}
  - name: large
    nodes: 2
    capacity: 2                     # twice the share of a node of capacity 1
    resources:
      requests: {cpu: "4", memory: 16Gi}
      limits: {memory: 16Gi}
    storage: {size: 400Gi, storageClassName: fast}
    podTemplate:                    # laid over the cluster's: what is said here counts
      nodeSelector: {example.com/pool: large-databases}
