apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvrings.annulus.dev
spec:
  group: annulus.dev
  names:
    categories:
    - annulus
    kind: KVRing
    plural: kvrings
    shortNames:
    - kvr
    singular: kvring
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.epoch
      name: Epoch
      type: integer
    - jsonPath: .spec.partitions
      name: Partitions
      type: integer
    - jsonPath: .spec.replicationFactor
      name: Copies
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          The placement of a KVCluster at one epoch. Written by the operator; deleting it
          loses nothing, for it is rebuilt from the nodes.
        properties:
          spec:
            description: The placement of a cluster at one epoch.
            properties:
              clusterId:
                description: Identity of the ring, a UUID.
                maxLength: 36
                type: string
              epoch:
                description: Version number of the placement, from 1.
                format: int64
                minimum: 1.0
                type: integer
              fingerprint:
                description: "Checksum of the whole document: 16 hexadecimal digits."
                maxLength: 16
                type: string
              hashSeed:
                description: "Seed of the key hash: 16 hexadecimal digits."
                maxLength: 16
                type: string
              moves:
                description: The moves under way, ascending by partition.
                items:
                  description: >-
                    One owner of one partition is exchanged, added (no `remove`) or removed (no
                    `add`).
                  properties:
                    add:
                      description: The owner that joins, a position in `nodes`.
                      format: int32
                      maximum: 1023.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    id:
                      description: "Name of the move: the epoch that it first appeared in and its partition, `e12-p7`."
                      maxLength: 32
                      type: string
                    lost:
                      description: The leaving owner is considered lost; the others are the sources.
                      type: boolean
                    remove:
                      description: The owner that leaves, a position in `nodes`.
                      format: int32
                      maximum: 1023.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    since:
                      description: The epoch that it entered its stage at.
                      format: int64
                      minimum: 1.0
                      type: integer
                    stage:
                      description: "Where it is: PREPARE, DUAL, STREAM, VERIFY, READ_NEW, COMMIT or CLEANUP."
                      maxLength: 16
                      type: string
                  required:
                  - id
                  - since
                  - stage
                  type: object
                maxItems: 2048
                type: array
              nodes:
                description: The nodes, ascending by id.
                items:
                  description: A node in the placement.
                  properties:
                    admin:
                      description: Where the operator is served.
                      maxLength: 255
                      type: string
                    capacity:
                      description: Weight on the ring.
                      format: int32
                      minimum: 1.0
                      type: integer
                    grpc:
                      description: Where clients' gRPC is served, `host:port`.
                      maxLength: 255
                      type: string
                    http:
                      description: Where clients' HTTP is served.
                      maxLength: 255
                      type: string
                    id:
                      description: Identity of the node's disk, a UUID.
                      maxLength: 36
                      type: string
                    name:
                      description: Name of the KVNode.
                      maxLength: 63
                      type: string
                    peer:
                      description: Where other nodes are served.
                      maxLength: 255
                      type: string
                    state:
                      description: Whether it is to keep its vnodes.
                      enum:
                      - Active
                      - Draining
                      type: string
                    zone:
                      description: Failure domain.
                      maxLength: 63
                      type: string
                  required:
                  - admin
                  - capacity
                  - grpc
                  - http
                  - id
                  - name
                  - peer
                  - state
                  - zone
                  type: object
                maxItems: 1024
                type: array
              owners:
                description: |-
                  Owners of each partition as positions in `nodes`: `0,1,2 1,2,0 …`. The old owners until a
                  move reaches READ_NEW, then the new ones.
                maxLength: 524288
                type: string
              partitions:
                description: Number of partitions.
                format: int32
                maximum: 16384.0
                minimum: 1.0
                type: integer
              replicationFactor:
                description: Owners per partition.
                format: int32
                maximum: 255.0
                minimum: 1.0
                type: integer
            required:
            - clusterId
            - epoch
            - fingerprint
            - hashSeed
            - nodes
            - owners
            - partitions
            - replicationFactor
            type: object
            x-kubernetes-validations:
            - message: a placement is never changed, only followed by one of a higher epoch
              rule: self.epoch > oldSelf.epoch || self.fingerprint == oldSelf.fingerprint
            - message: clusterId, hashSeed and partitions are immutable
              rule: >-
                self.clusterId == oldSelf.clusterId && self.hashSeed == oldSelf.hashSeed &&
                self.partitions == oldSelf.partitions
        required:
        - spec
        title: KVRing
        type: object
    served: true
    storage: true
