apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvnodes.annulus.dev
spec:
  group: annulus.dev
  names:
    categories:
    - annulus
    kind: KVNode
    plural: kvnodes
    shortNames:
    - kvn
    singular: kvnode
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.ringEpoch
      name: Epoch
      type: integer
    - jsonPath: .spec.zone
      name: Zone
      type: string
    - jsonPath: .status.vnodes
      name: Vnodes
      type: integer
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .spec.machine
      name: Machine
      priority: 1
      type: string
    - jsonPath: .spec.nodeId
      name: Id
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.problem
      name: Problem
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One node of a KVCluster. Written by the operator.
        properties:
          spec:
            description: One node of a cluster.
            properties:
              capacity:
                description: Weight on the ring.
                format: int32
                type: integer
              claim:
                description: Uid of the claim that it was reported from.
                nullable: true
                type: string
              cluster:
                description: Name of the KVCluster.
                type: string
              desiredState:
                description: What the operator wants of the node.
                enum:
                - Active
                - Draining
                - Gone
                type: string
              image:
                description: Image that the node's next pod will run.
                type: string
              machine:
                description: Machine that its pod runs on, or ran on last.
                nullable: true
                type: string
              nodeId:
                description: Identity of the node's disk, a UUID; known once it reports for the first time.
                nullable: true
                type: string
              ordinal:
                description: Number within the pool, from 0.
                format: int32
                type: integer
              pool:
                description: Name of the pool.
                type: string
              revision:
                description: "What the node's pods are made from: the label `annulus.dev/revision` of a ConfigMap."
                nullable: true
                type: string
              zone:
                description: Zone of the machine that it runs on; known once its pod is scheduled.
                nullable: true
                type: string
            required:
            - capacity
            - cluster
            - desiredState
            - image
            - ordinal
            - pool
            type: object
          status:
            description: What the operator saw of a node.
            nullable: true
            properties:
              address:
                default: ""
                description: Stable DNS name of the node.
                type: string
              certificates:
                description: |-
                  The certificate and the TLS settings that it was given last: how it connects, which CAs it trusts, and since
                  when, in seconds since 1970.
                nullable: true
                type: string
              certificatesUsed:
                description: >-
                  The certificate and the TLS settings that it last reported to use, in the same
                  form as `certificates`.
                nullable: true
                type: string
              dataBytes:
                default: 0
                description: Bytes of data on its disk, rounded to whole 64 MiB.
                format: int64
                type: integer
              diskBytes:
                description: >-
                  Size of its disk in bytes. It stays when the disk is lost, so that `autoGrow`
                  makes the next one as large.
                format: int64
                nullable: true
                type: integer
              diskFreeBytes:
                default: 0
                description: Free bytes of its disk, rounded to whole GiB.
                format: int64
                type: integer
              generation:
                default: 0
                description: "Restart count: it rises whenever the node opens its data directory, and by much after a lost or restored disk."
                format: int64
                type: integer
              machineGoneSince:
                description: Since when Kubernetes has not had the machine that the node's disk is on.
                format: date-time
                nullable: true
                type: string
              missingSince:
                description: >-
                  Since when the ring's node of this name has not answered, or another disk has
                  in its place.
                format: date-time
                nullable: true
                type: string
              phase:
                default: Unreachable
                description: What the node is doing.
                enum:
                - Unreachable
                - Starting
                - WaitingForPlacement
                - Serving
                - Draining
                type: string
              problem:
                description: What is wrong with it, in words. Absent where nothing is known to be.
                nullable: true
                type: string
              repairsFewest:
                description: The lowest that their number has fallen to; absent until it falls.
                format: int64
                nullable: true
                type: integer
              repairsNeeded:
                default: 0
                description: >-
                  Anti-entropy comparisons with other owners that it needs, because it lacks
                  writes for which there are no hints.
                format: int64
                type: integer
              repairsSince:
                description: >-
                  Since when it has needed such comparisons, or since when their number has not
                  fallen to a new low.
                format: date-time
                nullable: true
                type: string
              ringEpoch:
                default: 0
                description: Epoch of the placement that the node holds; 0 for none.
                format: int64
                type: integer
              servedRevision:
                description: >-
                  The revision with which it served last; empty once it has tried another. A
                  rollout is not over while `spec.revision` differs.
                nullable: true
                type: string
              silentSince:
                description: Since when it has not answered the operator, though its pod is ready.
                format: date-time
                nullable: true
                type: string
              version:
                default: ""
                description: Version of the program that it runs.
                type: string
              vnodes:
                default: 0
                description: Partitions that it holds a replica of.
                format: int64
                type: integer
              vnodesUnsound:
                default: 0
                description: >-
                  Number of the node's replicas that are being rebuilt or repaired, and do not
                  answer for all of their keys.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: KVNode
        type: object
    served: true
    storage: true
    subresources:
      status: {}
