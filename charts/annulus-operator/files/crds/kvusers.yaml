apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvusers.annulus.dev
spec:
  group: annulus.dev
  names:
    categories:
    - annulus
    kind: KVUser
    plural: kvusers
    shortNames:
    - kvu
    singular: kvuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.ready
      name: Ready
      type: boolean
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.problem
      name: Problem
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A user of a KVCluster of the same namespace. A Secret of its name has all that
          applications need to connect.
        properties:
          spec:
            description: A user of a cluster, with its permissions.
            properties:
              access:
                description: "What the user may do: all of this together. Nothing by default."
                items:
                  description: Some rights in some keyspaces.
                  properties:
                    keyspaces:
                      description: Names of the keyspaces. One that ends with `*` stands for all that begin so.
                      items:
                        type: string
                      minItems: 1
                      type: array
                    rights:
                      description: What may be done there.
                      items:
                        description: What may be done in a keyspace.
                        enum:
                        - Read
                        - Write
                        type: string
                      minItems: 1
                      type: array
                  required:
                  - keyspaces
                  - rights
                  type: object
                type: array
              certificate:
                default: false
                description: |-
                  Whether the user has a certificate to log in with. It is in the Secret, is valid for a year, and is renewed
                  there each month.
                type: boolean
              cluster:
                description: Name of the KVCluster.
                type: string
              password:
                default: true
                description: Whether the user has a password. It is in the Secret.
                type: boolean
              rotation:
                default: 0
                description: |-
                  A higher number makes another password and certificate. Those of the number before stay valid, so that
                  applications can switch; after a leak, raise it by two. The number cannot go down.
                maximum: 4294967295.0
                minimum: 0.0
                type: integer
              serviceAccounts:
                description: >-
                  ServiceAccounts whose tokens log in as this user, if these are for the audience
                  `annulus.dev/<namespace>/<cluster>`.
                items:
                  description: A ServiceAccount.
                  properties:
                    name:
                      description: Name of the ServiceAccount.
                      maxLength: 253
                      pattern: ^[a-z0-9][-.a-z0-9]*$
                      type: string
                    namespace:
                      description: Namespace of the ServiceAccount; by default that of the user.
                      maxLength: 63
                      nullable: true
                      pattern: ^[a-z0-9][-a-z0-9]*$
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 64
                type: array
            required:
            - cluster
            type: object
          status:
            default:
              conditions:
              - lastTransitionTime: "1970-01-01T00:00:00Z"
                message: no operator has looked at it yet
                reason: NotReconciled
                status: Unknown
                type: Ready
            description: What became of a user.
            nullable: true
            properties:
              conditions:
                default: []
                description: "`Ready`: the same, as tools read it."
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
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this status speaks of.
                format: int64
                type: integer
              problem:
                description: What is missing, in words.
                nullable: true
                type: string
              ready:
                default: false
                description: The Secret is there, and all nodes that serve know the user as the spec has it.
                type: boolean
              secret:
                description: "What the Secret was made from: if that changes, it is rewritten."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: KVUser
        type: object
        x-kubernetes-validations:
        - message: "spec.rotation cannot go down, and is 0 when absent: an earlier number would make revoked passwords and certificates valid again"
          rule: self.spec.rotation >= oldSelf.spec.rotation
    served: true
    storage: true
    subresources:
      status: {}
