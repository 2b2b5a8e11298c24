apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvkeyspaces.annulus.dev
spec:
  group: annulus.dev
  names:
    categories:
    - annulus
    kind: KVKeyspace
    plural: kvkeyspaces
    shortNames:
    - kvk
    singular: kvkeyspace
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The KVCluster that has it
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Whether the nodes have it as it is wanted
      jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - description: Why
      jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A group of keys of a KVCluster, under one set of rules.
        properties:
          spec:
            description: A group of keys of a KVCluster, under one set of rules.
            properties:
              allowSloppy:
                description: >-
                  Whether writes may use a sloppy quorum, in which other nodes stand in for
                  owners that are down.
                type: boolean
              cluster:
                description: Name of the KVCluster, in the same namespace. Immutable.
                maxLength: 63
                minLength: 1
                type: string
              conflict:
                description: How concurrent writes are resolved. Immutable.
                enum:
                - siblings
                - lww
                - types
                - strong
                nullable: true
                type: string
              defaultTtlSeconds:
                description: Default time to live of a write, in seconds; no expiry when absent.
                format: int64
                maximum: 315360000.0
                minimum: 1.0
                nullable: true
                type: integer
              durability:
                description: Durability of an acknowledged write.
                enum:
                - sync
                - async
                nullable: true
                type: string
              evict:
                description: Eviction policy of a cache.
                enum:
                - lru
                - lfu
                nullable: true
                type: string
              maxBytes:
                description: "Size limit of a cache: the most bytes at each node; as many as its disk has to spare when absent."
                format: int64
                minimum: 1048576.0
                nullable: true
                type: integer
              maxValueBytes:
                description: The largest value in bytes; 1 MiB when absent.
                format: int64
                maximum: 16777216.0
                minimum: 1.0
                nullable: true
                type: integer
              name:
                description: Name that clients use; the object's own when absent. Immutable.
                maxLength: 63
                minLength: 1
                nullable: true
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              read:
                description: Replicas that must answer a read by default; as the KVCluster says when absent.
                maxLength: 12
                maximum: 9.0
                minimum: 1.0
                nullable: true
                pattern: ^(one|quorum|all|local_quorum|[1-9])$
                x-kubernetes-int-or-string: true
              whenDeleted:
                description: What becomes of data that nothing uses any more.
                enum:
                - Retain
                - Delete
                nullable: true
                type: string
              write:
                description: >-
                  Replicas that must have stored a write by default; as the KVCluster says when
                  absent.
                maxLength: 12
                maximum: 9.0
                minimum: 1.0
                nullable: true
                pattern: ^(one|quorum|all|local_quorum|[1-9])$
                x-kubernetes-int-or-string: true
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: "cluster and name are immutable: make another KVKeyspace"
              rule: >-
                self.cluster == oldSelf.cluster && has(self.name) == has(oldSelf.name) &&
                (!has(self.name) || self.name == oldSelf.name)
            - message: "conflict is immutable: make another KVKeyspace, and copy what is to stay"
              rule: "!has(oldSelf.conflict) || (has(self.conflict) && self.conflict == oldSelf.conflict)"
            - message: "evict is given when it is made, or never: make another KVKeyspace"
              rule: has(self.evict) == has(oldSelf.evict)
          status:
            default:
              conditions:
              - lastTransitionTime: "1970-01-01T00:00:00Z"
                message: no operator has looked at it yet
                reason: NotReconciled
                status: Unknown
                type: Ready
            description: What the operator says of a keyspace.
            nullable: true
            properties:
              conditions:
                default: []
                description: "`Ready`: whether the nodes have the keyspace as it is wanted."
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this status speaks of.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: KVKeyspace
        type: object
    served: true
    storage: true
    subresources:
      status: {}
