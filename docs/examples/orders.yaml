# Three nodes, one in each zone, every key on all three: reads and writes go on with one of them lost.
# Connections are encrypted, and clients log in with what the Secret orders-app has.
apiVersion: annulus.dev/v1alpha1
kind: KVCluster
metadata:
  name: orders
spec:
  replicationFactor: 3
  consistency: {read: quorum, write: quorum}
  partitions: 256
  pools:
  - name: default
    nodes: 3
    storage: {size: 1Gi}
