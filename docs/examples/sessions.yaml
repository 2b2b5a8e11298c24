# A keyspace of the cluster `orders`, with each field but those of caches: only the cluster has to be named.
apiVersion: annulus.dev/v1alpha1
kind: KVKeyspace
metadata:
  name: sessions
spec:
  cluster: orders
  name: sessions                    # the object's own name when absent
  conflict: lww                     # siblings, types, strong
  read: quorum                      # one, all, local_quorum, or a number
  write: 2
  defaultTtlSeconds: 3600
  durability: async                 # sync
  maxValueBytes: 65536
  allowSloppy: true
  whenDeleted: Delete               # Retain
