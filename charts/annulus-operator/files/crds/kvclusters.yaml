apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvclusters.annulus.dev
spec:
  group: annulus.dev
  names:
    categories:
    - annulus
    kind: KVCluster
    plural: kvclusters
    shortNames:
    - kvc
    singular: kvcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Nodes that serve, of all nodes
      jsonPath: .status.ready
      name: Ready
      type: string
    - description: The cluster's state in a word
      jsonPath: .status.summary
      name: Status
      type: string
    - description: Version number of the placement
      jsonPath: .status.ringEpoch
      name: Epoch
      type: integer
    - description: The operation in progress
      jsonPath: .status.operation.type
      name: Operation
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A replicated key-value store: pools of nodes on one ring."
        properties:
          spec:
            description: "A replicated key-value store: pools of nodes on one ring."
            properties:
              approval:
                default: Automatic
                description: |-
                  Whether data moves without approval. With `Manual` it moves after `status.operation.plan.id`
                  was written to the annotation `annulus.dev/approve`.
                enum:
                - Automatic
                - Manual
                type: string
              backup:
                description: Scheduled backups; none when absent.
                nullable: true
                properties:
                  encrypted:
                    description: >-
                      None is made without a key, which is `ANNULUS_BACKUP_KEY` in the Secret
                      `<cluster>-backup`.
                    type: boolean
                  keep:
                    description: How many are kept; 7 when absent.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  maxBytesPerSecond:
                    description: |-
                      Read rate limit per second for all nodes together, such as `50Mi`; unlimited when absent. Client requests have
                      priority.
                    nullable: true
                    pattern: ^[1-9][0-9]*(k|M|G|Ki|Mi|Gi)?$
                    type: string
                  resources:
                    description: >-
                      CPU and memory of the pod that makes one. A namespace with a quota refuses pods
                      without them.
                    nullable: true
                    properties:
                      limits:
                        additionalProperties:
                          pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)(([KMGTPE]i)|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                          x-kubernetes-int-or-string: true
                        description: Resource limits.
                        maxProperties: 16
                        type: object
                      requests:
                        additionalProperties:
                          pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)(([KMGTPE]i)|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                          x-kubernetes-int-or-string: true
                        description: Resource requests.
                        maxProperties: 16
                        type: object
                    type: object
                  schedule:
                    description: When one is made, in UTC and as in a CronJob; every night at two when absent.
                    maxLength: 100
                    minLength: 1
                    type: string
                  suspended:
                    description: Suspends the schedule.
                    type: boolean
                  to:
                    description: |-
                      Where they are kept, such as `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix`, or
                      `claim://name/folder` in a volume claim of the namespace.
                    maxLength: 512
                    pattern: ^(s3|gs|az|claim)://[^/]+(/.*)?$
                    type: string
                  verifyEvery:
                    description: >-
                      How often a new one is verified before it counts as complete, such as `7d`;
                      never when absent.
                    nullable: true
                    pattern: ^[1-9][0-9]{0,6}(s|m|h|d)$
                    type: string
                required:
                - to
                type: object
              consistency:
                default:
                  read: quorum
                  write: quorum
                description: "Default consistency levels: how many replicas answer a request that names none."
                properties:
                  read:
                    default: quorum
                    description: "Replicas that must answer a read: `one`, `quorum`, `all`, `local_quorum`, or a number."
                    maxLength: 12
                    maximum: 9.0
                    minimum: 1.0
                    nullable: true
                    pattern: ^(one|quorum|all|local_quorum|[1-9])$
                    x-kubernetes-int-or-string: true
                  write:
                    default: quorum
                    description: >-
                      Replicas that must have stored a write before it is acknowledged; values as for
                      `read`.
                    maxLength: 12
                    maximum: 9.0
                    minimum: 1.0
                    nullable: true
                    pattern: ^(one|quorum|all|local_quorum|[1-9])$
                    x-kubernetes-int-or-string: true
                type: object
              image:
                description: |-
                  Image of the nodes. Default: the one that the operator was installed with, kept by each
                  node until this field says otherwise.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                description: When a container's image is pulled.
                enum:
                - Always
                - IfNotPresent
                - Never
                nullable: true
                type: string
              inheritedMetadata:
                description: >-
                  Labels and annotations of all objects that the operator makes. Pods get them
                  when they are made.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations.
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels. Those that the operator sets itself are as it sets them.
                    type: object
                type: object
              machines:
                default: Preferred
                description: Whether two nodes may run on one machine.
                enum:
                - Preferred
                - Required
                type: string
              nodes:
                description: |-
                  Number of nodes of the only pool that has any: what `kubectl scale` reads and sets. The operator keeps it as `pools[].nodes`
                  says. Where they differ, the one that changed later counts.
                format: int32
                maximum: 1000.0
                minimum: 1.0
                nullable: true
                type: integer
              partitions:
                default: 256
                description: "Number of partitions of the ring: a power of two, well above the number of nodes. Immutable."
                format: int32
                maximum: 16384.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: partitions must be a power of two from 1 to 16384
                  rule: self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 8192, 16384]
                - message: partitions is immutable
                  rule: self == oldSelf
              paused:
                description: "Makes the operator change nothing until it is unset: it only reports, and tells nodes about their users."
                type: boolean
              podTemplate:
                description: >-
                  What all pods have beside what the operator gives them; `pools[].podTemplate`
                  is laid over it.
                nullable: true
                properties:
                  affinity:
                    description: |-
                      Where pods run, more exactly: `kubectl explain pod.spec.affinity`. Its `podAntiAffinity` takes the place of the
                      operator's, by which nodes keep apart: see `machines`.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  imagePullSecrets:
                    description: Secrets with which the image is pulled.
                    items:
                      description: >-
                        LocalObjectReference contains enough information to let you locate the
                        referenced object inside the same namespace.
                      properties:
                        name:
                          description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                          type: string
                      required:
                      - name
                      type: object
                    nullable: true
                    type: array
                  metadata:
                    description: Labels and annotations.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels. Those that the operator sets itself are as it sets them.
                        type: object
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of the machines that the pods may run on.
                    nullable: true
                    type: object
                  priorityClassName:
                    description: Priority class.
                    nullable: true
                    type: string
                  schedulerName:
                    description: Scheduler; the cluster's default when absent.
                    nullable: true
                    type: string
                  securityContext:
                    description: |-
                      Security context of the pod: `kubectl explain pod.spec.securityContext`. It takes the place of user and group 65532:
                      `{}` has Kubernetes choose them, as OpenShift wants it. Pods never run as root all the same.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  tolerations:
                    description: Taints of machines that the pods tolerate.
                    items:
                      description: >-
                        The pod this Toleration is attached to tolerates any taint that matches the
                        triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: >-
                            Effect indicates the taint effect to match. Empty means match all taint
                            effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: >-
                            Key is the taint key that the toleration applies to. Empty means match all
                            taint keys. If the key is empty, operator must be Exists; this combination means to
                            match all values and all keys.
                          type: string
                        operator:
                          description: >-
                            Operator represents a key's relationship to the value. Valid operators are
                            Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                            that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: >-
                            TolerationSeconds represents the period of time the toleration (which must be
                            of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                            default, it is not set, which means tolerate the taint forever (do not evict). Zero
                            and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: >-
                            Value is the taint value the toleration matches to. If the operator is Exists,
                            the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    nullable: true
                    type: array
                type: object
              pools:
                description: Groups of identical nodes.
                items:
                  description: A group of identical nodes.
                  properties:
                    capacity:
                      description: "Weight on the ring: a node of capacity 2 holds twice as many partitions as one of 1, the default."
                      format: int32
                      maximum: 1000.0
                      minimum: 1.0
                      type: integer
                    name:
                      default: default
                      description: "Part of the nodes' names: `<cluster>-<pool>-<n>`."
                      maxLength: 20
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    nodes:
                      description: "Number of nodes. With 0 the pool is emptied: its data moves to the others. A pool that is taken out is emptied, too."
                      format: int32
                      maximum: 1000.0
                      minimum: 0.0
                      type: integer
                    podTemplate:
                      description: What the pods have beside what the operator gives them.
                      nullable: true
                      properties:
                        affinity:
                          description: |-
                            Where pods run, more exactly: `kubectl explain pod.spec.affinity`. Its `podAntiAffinity` takes the place of the
                            operator's, by which nodes keep apart: see `machines`.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        imagePullSecrets:
                          description: Secrets with which the image is pulled.
                          items:
                            description: >-
                              LocalObjectReference contains enough information to let you locate the
                              referenced object inside the same namespace.
                            properties:
                              name:
                                description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                type: string
                            required:
                            - name
                            type: object
                          nullable: true
                          type: array
                        metadata:
                          description: Labels and annotations.
                          nullable: true
                          properties:
                            annotations:
                              additionalProperties:
                                type: string
                              description: Annotations.
                              type: object
                            labels:
                              additionalProperties:
                                type: string
                              description: Labels. Those that the operator sets itself are as it sets them.
                              type: object
                          type: object
                        nodeSelector:
                          additionalProperties:
                            type: string
                          description: Labels of the machines that the pods may run on.
                          nullable: true
                          type: object
                        priorityClassName:
                          description: Priority class.
                          nullable: true
                          type: string
                        schedulerName:
                          description: Scheduler; the cluster's default when absent.
                          nullable: true
                          type: string
                        securityContext:
                          description: |-
                            Security context of the pod: `kubectl explain pod.spec.securityContext`. It takes the place of user and group 65532:
                            `{}` has Kubernetes choose them, as OpenShift wants it. Pods never run as root all the same.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        tolerations:
                          description: Taints of machines that the pods tolerate.
                          items:
                            description: >-
                              The pod this Toleration is attached to tolerates any taint that matches the
                              triple <key,value,effect> using the matching operator <operator>.
                            properties:
                              effect:
                                description: >-
                                  Effect indicates the taint effect to match. Empty means match all taint
                                  effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                                type: string
                              key:
                                description: >-
                                  Key is the taint key that the toleration applies to. Empty means match all
                                  taint keys. If the key is empty, operator must be Exists; this combination means to
                                  match all values and all keys.
                                type: string
                              operator:
                                description: >-
                                  Operator represents a key's relationship to the value. Valid operators are
                                  Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                                  that a pod can tolerate all taints of a particular category.
                                type: string
                              tolerationSeconds:
                                description: >-
                                  TolerationSeconds represents the period of time the toleration (which must be
                                  of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                                  default, it is not set, which means tolerate the taint forever (do not evict). Zero
                                  and negative values will be treated as 0 (evict immediately) by the system.
                                format: int64
                                type: integer
                              value:
                                description: >-
                                  Value is the taint value the toleration matches to. If the operator is Exists,
                                  the value should be empty, otherwise just a regular string.
                                type: string
                            type: object
                          nullable: true
                          type: array
                      type: object
                    resources:
                      description: CPU and memory of each node.
                      properties:
                        limits:
                          additionalProperties:
                            pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)(([KMGTPE]i)|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                            x-kubernetes-int-or-string: true
                          description: Resource limits.
                          maxProperties: 16
                          type: object
                        requests:
                          additionalProperties:
                            pattern: ^([0-9]+(\.[0-9]*)?|\.[0-9]+)(([KMGTPE]i)|[numkMGTPE]|[eE][+-]?[0-9]+)?$
                            x-kubernetes-int-or-string: true
                          description: Resource requests.
                          maxProperties: 16
                          type: object
                      type: object
                    storage:
                      description: Disk of each node.
                      properties:
                        autoGrow:
                          description: >-
                            Expands the pool's disks automatically when they fill up; never, when absent.
                            `size` stays as it is.
                          nullable: true
                          properties:
                            at:
                              description: How full the fullest disk of the pool is when they grow; `80%` when absent.
                              pattern: ^([1-8][0-9]|90)%$
                              type: string
                            by:
                              description: By how much of their size they grow, one step at a time; `20%` when absent.
                              pattern: ^([1-9][0-9]?|100)%$
                              type: string
                            max:
                              description: The size that they never grow beyond, such as `1Ti`.
                              pattern: ^[0-9]+(\.[0-9]+)?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                              type: string
                          required:
                          - max
                          type: object
                        size:
                          description: |-
                            Size of the claim; `10Gi` when absent. It can grow where the storage class allows it, and be set
                            back to what the claims have (`status.pools`), never below.
                          maxLength: 24
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: size must be a quantity above 0, such as 10Gi
                            rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                        storageClassName:
                          description: >-
                            Storage class of the claim; the cluster's default class when absent. Immutable
                            once the pool has disks.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        whenDeleted:
                          description: What becomes of the claims when the KVCluster is deleted; `Retain` when absent.
                          enum:
                          - Retain
                          - Delete
                          type: string
                        whenScaled:
                          description: What becomes of a claim when its node is scaled away; `Retain` when absent.
                          enum:
                          - Retain
                          - Delete
                          type: string
                      type: object
                    zones:
                      description: >-
                        Values of `topology.kubernetes.io/zone` that the nodes may run in; empty for
                        all.
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                      maxItems: 64
                      type: array
                      x-kubernetes-list-type: set
                  required:
                  - nodes
                  type: object
                maxItems: 64
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              rebalance:
                default:
                  maxBytesPerSecond: 50Mi
                  streamsPerNode: 2
                description: Limits of moving partitions between nodes.
                properties:
                  maxBytesPerSecond:
                    default: 50Mi
                    description: Bytes that a node sends or receives per second at most, such as `50Mi`.
                    maxLength: 24
                    minLength: 1
                    pattern: ^[0-9]+(\.[0-9]+)?(k|M|G|T|Ki|Mi|Gi|Ti)?$
                    type: string
                  streamsPerNode:
                    default: 2
                    description: Partitions that a node sends or receives at the same time at most.
                    format: int32
                    maximum: 64.0
                    minimum: 1.0
                    type: integer
                type: object
              redis:
                description: What Redis clients find; only database 0, the keyspace `types`, when absent.
                nullable: true
                properties:
                  databases:
                    description: The keyspaces that `SELECT` leads to. Database 0 is `types` if it is not listed.
                    items:
                      description: One database.
                      properties:
                        keyspace:
                          description: "The keyspace: one with `conflict: types` or `conflict: strong`."
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        number:
                          description: The number that `SELECT` takes.
                          format: int32
                          maximum: 1023.0
                          minimum: 0.0
                          type: integer
                      required:
                      - keyspace
                      - number
                      type: object
                    maxItems: 64
                    minItems: 1
                    type: array
                    x-kubernetes-list-map-keys:
                    - number
                    x-kubernetes-list-type: map
                required:
                - databases
                type: object
              replaceAfter:
                default: 15m
                description: |-
                  How long a node may be missing before it is given up, such as `15m`: one whose disk is lost
                  is replaced then.
                maxLength: 12
                minLength: 2
                pattern: ^[0-9]+(s|m|h|d)$
                type: string
              replicationFactor:
                default: 3
                description: >-
                  Replicas of every key (N), each on another node. When it changes, replicas are
                  added or removed.
                format: int32
                maximum: 9.0
                minimum: 1.0
                type: integer
              restore:
                description: >-
                  A backup to fill the cluster with when its ring is founded. A cluster that has
                  a ring already ignores it.
                nullable: true
                properties:
                  from:
                    description: Where the backups are, written as `backup.to` is.
                    maxLength: 512
                    pattern: ^(s3|gs|az|claim)://[^/]+(/.*)?$
                    type: string
                  id:
                    description: Which backup, as `annulus backup list` shows it; the newest when absent.
                    maxLength: 64
                    nullable: true
                    pattern: ^[0-9][-0-9A-Za-z]*$
                    type: string
                required:
                - from
                type: object
              rollout:
                default:
                  paused: false
                description: "How a change of the pods (image, resources, consistency) reaches nodes that run: one at a time."
                properties:
                  paused:
                    default: false
                    description: "Pauses the rollout: no further pod is recreated. A node that stops by itself comes back as it was."
                    type: boolean
                  restart:
                    description: Any text. Changing it restarts all nodes, one at a time.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  stopDelaySeconds:
                    description: >-
                      Seconds for which a stopping node still takes new connections, until load
                      balancers send none; 3 when absent.
                    format: int64
                    maximum: 600.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              service:
                description: |-
                  The Service for clients, which has the cluster's name. By default it can't be reached from outside the
                  Kubernetes cluster.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations, such as those that configure a load balancer.
                    type: object
                  ipFamilies:
                    description: "`IPv4` and `IPv6`, the preferred one first; as the Kubernetes cluster has them when absent."
                    items:
                      pattern: ^IPv[46]$
                      type: string
                    maxItems: 2
                    type: array
                  ipFamilyPolicy:
                    description: "`SingleStack`, `PreferDualStack` or `RequireDualStack`; the Kubernetes cluster's default when absent."
                    nullable: true
                    pattern: ^(SingleStack|PreferDualStack|RequireDualStack)$
                    type: string
                  loadBalancerClass:
                    description: Who provides the load balancer; the Kubernetes cluster's default when absent.
                    maxLength: 317
                    minLength: 1
                    nullable: true
                    type: string
                  type:
                    default: ClusterIP
                    description: From where clients reach the nodes.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
              sites:
                description: Other clusters that hold the same keyspaces; none when absent.
                nullable: true
                properties:
                  homes:
                    description: |-
                      Keyspaces that one site serves for all, such as those for locks. The others refuse their requests, and say where
                      to go.
                    items:
                      description: The one site that serves a keyspace.
                      properties:
                        address:
                          description: Where clients reach that site, such as `orders.fra.example:9600`.
                          maxLength: 259
                          pattern: ^.+:[0-9]+$
                          type: string
                        keyspace:
                          description: The keyspace, which must not be a shared one.
                          maxLength: 63
                          minLength: 1
                          type: string
                        site:
                          description: The name of this site, or of one of the others.
                          maxLength: 63
                          minLength: 1
                          type: string
                      required:
                      - address
                      - keyspace
                      - site
                      type: object
                    maxItems: 256
                    type: array
                  join:
                    description: "This cluster is new: it refuses requests in shared keyspaces until another site has sent it all data."
                    type: boolean
                  keyspaces:
                    description: The keyspaces that all of them hold; `kv` when absent.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 256
                    minItems: 1
                    type: array
                  name:
                    description: What the others call this one.
                    maxLength: 63
                    minLength: 1
                    pattern: ^[-a-zA-Z0-9]+$
                    type: string
                  others:
                    description: The others.
                    items:
                      description: Another cluster.
                      properties:
                        addresses:
                          description: Where its nodes answer, such as `orders.ams.example:9606`.
                          items:
                            maxLength: 259
                            pattern: ^.+:[0-9]+$
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        authority:
                          description: "The CA that signs its certificates, as PEM: `ca.crt` of the ConfigMap `<cluster>-authority` there."
                          maxLength: 65536
                          minLength: 1
                          type: string
                        name:
                          description: What it calls itself.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[-a-zA-Z0-9]+$
                          type: string
                      required:
                      - addresses
                      - authority
                      - name
                      type: object
                    maxItems: 16
                    minItems: 1
                    type: array
                  service:
                    description: >-
                      The Service `<cluster>-sites`, by which the others reach the nodes. It has the
                      same fields as that for clients.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations, such as those that configure a load balancer.
                        type: object
                      ipFamilies:
                        description: "`IPv4` and `IPv6`, the preferred one first; as the Kubernetes cluster has them when absent."
                        items:
                          pattern: ^IPv[46]$
                          type: string
                        maxItems: 2
                        type: array
                      ipFamilyPolicy:
                        description: "`SingleStack`, `PreferDualStack` or `RequireDualStack`; the Kubernetes cluster's default when absent."
                        nullable: true
                        pattern: ^(SingleStack|PreferDualStack|RequireDualStack)$
                        type: string
                      loadBalancerClass:
                        description: Who provides the load balancer; the Kubernetes cluster's default when absent.
                        maxLength: 317
                        minLength: 1
                        nullable: true
                        type: string
                      type:
                        default: ClusterIP
                        description: From where clients reach the nodes.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                required:
                - name
                - others
                type: object
              tls:
                description: >-
                  Which connections are encrypted. In a new cluster all are by default, and
                  clients have to log in.
                nullable: true
                properties:
                  authority:
                    description: >-
                      Any text. Changing it rotates the cluster's certificate authority, and all
                      certificates with it.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  clientSecret:
                    description: |-
                      A Secret beside the cluster with `tls.crt` and `tls.key` for clients, made by cert-manager, say. By default
                      nodes present the same certificate as to each other, which the CA in the ConfigMap `<cluster>-authority` has
                      signed.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  clients:
                    description: >-
                      Whether clients' connections are encrypted, and whether clients must
                      authenticate.
                    enum:
                    - Disabled
                    - Optional
                    - Required
                    - Authenticated
                    nullable: true
                    type: string
                  keepFormerAuthority:
                    description: |-
                      While true, a rotation of the certificate authority pauses after its first step: users' Secrets have the new one
                      and new passwords, and the former ones stay valid. Restart applications then, and remove this field.
                    type: boolean
                  nodes:
                    description: Whether connections are encrypted.
                    enum:
                    - Disabled
                    - Optional
                    - Required
                    nullable: true
                    type: string
                type: object
              traces:
                description: Where nodes send the spans of requests that clients trace; nowhere when absent.
                nullable: true
                properties:
                  endpoint:
                    description: The OTLP/gRPC endpoint, such as `http://collector.monitoring:4317`.
                    maxLength: 300
                    pattern: ^http://([-.0-9A-Za-z]+|\[[:0-9A-Fa-f]+\])(:[0-9]{1,5})?/?$
                    type: string
                required:
                - endpoint
                type: object
            required:
            - pools
            type: object
            x-kubernetes-validations:
            - message: replicationFactor must not exceed the number of nodes in all pools
              rule: >-
                self.pools.map(p, p.nodes).sum() >= self.replicationFactor || (has(self.nodes)
                && self.nodes >= self.replicationFactor && self.pools.exists(p, p.nodes > 0))
            - message: replicationFactor must not exceed the number of nodes in all pools
              rule: >-
                (self.pools.map(p, p.nodes).sum() >= self.replicationFactor ||
                self.pools.map(p, p.nodes).sum() == oldSelf.pools.map(p, p.nodes).sum()) && (!has(self.nodes) ||
                self.nodes >= self.replicationFactor || (has(oldSelf.nodes) && self.nodes ==
                oldSelf.nodes))
            - message: "nodes, which kubectl scale sets, is for exactly one pool with nodes: write as many into pools[].nodes"
              rule: "!has(self.nodes) || size(self.pools.filter(p, p.nodes > 0)) == 1 || (has(oldSelf.nodes) && self.nodes == oldSelf.nodes && (size(oldSelf.pools.filter(o, o.nodes > 0)) > 1 || oldSelf.pools.exists(o, o.nodes == self.nodes) || self.pools.map(p, p.nodes).sum() >= self.nodes))"
            - message: service.loadBalancerClass is for service.type LoadBalancer
              rule: "!has(self.service) || !has(self.service.loadBalancerClass) || self.service.type == 'LoadBalancer'"
            - message: "tls.clients Authenticated needs tls.nodes Required: who reaches the nodes' other ports would need no password"
              rule: "!has(self.tls) || !has(self.tls.clients) || !has(self.tls.nodes) || self.tls.clients != 'Authenticated' || self.tls.nodes == 'Required'"
            - message: "sites needs tls.nodes Optional or Required: other sites know nodes by certificates"
              rule: "!has(self.sites) || !has(self.tls) || !has(self.tls.nodes) || self.tls.nodes != 'Disabled'"
            - message: >-
                redis.databases[].keyspace must be one with conflict types or strong, which kv
                and data are not
              rule: "!has(self.redis) || self.redis.databases.all(d, !(d.keyspace in ['kv', 'data']))"
            - message: consistency.read must not exceed replicationFactor
              rule: "!string(self.consistency.read).matches('^[0-9]+$') || int(self.consistency.read) <= self.replicationFactor"
            - message: consistency.write must not exceed replicationFactor
              rule: "!string(self.consistency.write).matches('^[0-9]+$') || int(self.consistency.write) <= self.replicationFactor"
          status:
            default:
              conditions:
              - lastTransitionTime: "1970-01-01T00:00:00Z"
                message: no operator has looked at it yet
                reason: NotReconciled
                status: Unknown
                type: Ready
            description: What the operator observed, as of `observedGeneration`.
            nullable: true
            properties:
              acceptedSpec:
                description: |-
                  The spec that is carried out: `spec`, but for the parts that cannot be. Those are as they were
                  before, and named in the condition `Stalled`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              backupDueSince:
                description: Since when a scheduled backup has been due, and none has succeeded.
                format: date-time
                nullable: true
                type: string
              conditions:
                default: []
                description: One condition of each type, in a fixed order.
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
              nodes:
                default: 0
                description: Number of nodes.
                format: int32
                type: integer
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this status speaks of.
                format: int64
                type: integer
              operation:
                description: The operation in progress.
                nullable: true
                properties:
                  bytesDone:
                    description: Bytes moved.
                    format: int64
                    nullable: true
                    type: integer
                  bytesTotal:
                    description: Bytes to move.
                    format: int64
                    nullable: true
                    type: integer
                  cancellable:
                    default: false
                    description: Whether changing the spec back ends it without harm.
                    type: boolean
                  eta:
                    description: When it will probably end.
                    format: date-time
                    nullable: true
                    type: string
                  partitionsDone:
                    description: Partitions that are done.
                    format: int64
                    nullable: true
                    type: integer
                  partitionsTotal:
                    description: Partitions to do.
                    format: int64
                    nullable: true
                    type: integer
                  phase:
                    description: How far it is.
                    type: string
                  plan:
                    description: What is to move; absent where nothing is.
                    nullable: true
                    properties:
                      bytes:
                        description: Bytes to copy.
                        format: int64
                        nullable: true
                        type: integer
                      id:
                        default: ""
                        description: "Name of the plan: the same for as long as the same nodes, weights and replicas are desired."
                        type: string
                      moves:
                        description: Moves of one replica of one partition each.
                        format: int64
                        nullable: true
                        type: integer
                      pairs:
                        description: From which node to which, and how many; the largest only.
                        items:
                          type: string
                        type: array
                      seconds:
                        description: Seconds that copying takes at least.
                        format: int64
                        nullable: true
                        type: integer
                    type: object
                  started:
                    description: When it started.
                    format: date-time
                    nullable: true
                    type: string
                  type:
                    description: What is done.
                    enum:
                    - Founding
                    - ScaleOut
                    - ScaleIn
                    - Replace
                    - Drain
                    - ChangeReplicationFactor
                    - Rebalance
                    type: string
                  updated:
                    description: When the figures were renewed.
                    format: date-time
                    nullable: true
                    type: string
                  waitingFor:
                    description: What it waits for at the moment.
                    nullable: true
                    type: string
                required:
                - phase
                - type
                type: object
              pools:
                description: What the pools have. Those without a disk are not listed.
                items:
                  description: What a pool has.
                  properties:
                    diskSize:
                      description: "Size that all of its disks have: `storage.size` can be set back to it, but not below."
                      maxLength: 24
                      type: string
                    name:
                      description: Name of the pool.
                      maxLength: 20
                      type: string
                  required:
                  - diskSize
                  - name
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              ready:
                default: ""
                description: "`<readyNodes>/<nodes>`."
                type: string
              readyNodes:
                default: 0
                description: Number of nodes that serve.
                format: int32
                type: integer
              ringEpoch:
                description: Version number of the placement; absent before the ring is founded.
                format: int64
                nullable: true
                type: integer
              selector:
                default: ""
                description: Label selector of the pods.
                type: string
              summary:
                default: ""
                description: The cluster's state in a word.
                type: string
            type: object
        required:
        - spec
        title: KVCluster
        type: object
        x-kubernetes-validations:
        - message: "the name must be at most 36 characters long: pods are named <cluster>-<pool>-<n>"
          rule: size(self.metadata.name) <= 36
        - message: "the name must start with a letter and hold only a-z, 0-9 and '-': it is a Service's name"
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: "the name must not end in '-peers': <cluster>-peers is the Service between nodes"
          rule: "!self.metadata.name.endsWith('-peers')"
        - message: "pools[].storage.size cannot shrink below what the claims have: see status.pools"
          rule: >-
            self.spec.pools.all(p, !has(p.storage) || !has(p.storage.size) ||
            !isQuantity(p.storage.size) || oldSelf.spec.pools.exists(o, o.name == p.name && has(o.storage)
            && has(o.storage.size) && isQuantity(o.storage.size) &&
            quantity(p.storage.size).compareTo(quantity(o.storage.size)) >= 0) || !has(self.status) ||
            !has(self.status.pools) || self.status.pools.all(d, d.name != p.name || !isQuantity(d.diskSize)
            || quantity(p.storage.size).compareTo(quantity(d.diskSize)) >= 0))
        - message: "pools[].storage.size is 10Gi when absent, and cannot shrink below what the claims have: see status.pools"
          rule: >-
            self.spec.pools.all(p, (has(p.storage) && has(p.storage.size)) ||
            oldSelf.spec.pools.all(o, o.name != p.name || !has(o.storage) || !has(o.storage.size) ||
            !isQuantity(o.storage.size) || quantity(o.storage.size).compareTo(quantity('10Gi')) <=
            0) || !has(self.status) || !has(self.status.pools) || self.status.pools.all(d,
            d.name != p.name || !isQuantity(d.diskSize) ||
            quantity(d.diskSize).compareTo(quantity('10Gi')) <= 0))
        - message: "storageClassName is immutable once the pool has disks: add a pool with the other class, then empty this one"
          rule: "self.spec.pools.all(p, oldSelf.spec.pools.all(o, o.name != p.name || (has(o.storage) && has(o.storage.storageClassName) ? o.storage.storageClassName : '') == (has(p.storage) && has(p.storage.storageClassName) ? p.storage.storageClassName : '')) || !has(self.status) || !has(self.status.pools) || self.status.pools.all(d, d.name != p.name))"
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.nodes
        statusReplicasPath: .status.nodes
      status: {}
