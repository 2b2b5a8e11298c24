{{- /*
Kubernetes deletes the claims that a KVCluster owns, whatever its spec says by then. So a deletion must not overtake a
change of `whenDeleted` to `Retain`. A finalizer can't prevent that for a deletion in the foreground, and would hold up
all deletions while the operator is away. This policy refuses only those that would take claims which are to stay.
A pool that has left the spec counts as `Retain`, here and in the operator.
*/}}
{{- if and .Values.crds.install .Values.crds.deletionGuard }}
{{- $name := "deletion-guard.annulus.dev" }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [annulus.dev]
        apiVersions: [v1alpha1]
        resources: [kvclusters]
        operations: [DELETE]
  matchConditions:
    - name: owns-claims
      expression: has(oldObject.status) && has(oldObject.status.poolsWithOwnedClaims)
    # The garbage collector deletes an object once more to end a deletion that has begun.
    - name: has-not-begun
      expression: "!has(oldObject.metadata.deletionTimestamp)"
    - name: takes-what-it-owns
      expression: >-
        request.?options.?propagationPolicy.orValue('') != 'Orphan' && !request.?options.?orphanDependents.orValue(false)
  variables:
    - name: endangered
      expression: >-
        oldObject.status.poolsWithOwnedClaims.filter(owned, !oldObject.spec.pools.exists(pool, pool.name == owned
        && pool.?storage.?whenDeleted.orValue('Retain') == 'Delete')).map(owned, string(owned))
  validations:
    # A namespace takes its claims in any case.
    - expression: size(variables.endangered) == 0 || namespaceObject.status.phase == 'Terminating'
      reason: Forbidden
      messageExpression: >-
        'the claims of the pool "' + variables.endangered[0] + '" would be deleted with the cluster, because the operator
        has not carried out whenDeleted: Retain yet, which also holds for a pool that was removed. Try again in a few
        seconds. If it lasts, check that the operator runs and that the cluster is not Stalled. To delete the claims
        after all, list the pool in spec.pools with storage.whenDeleted: Delete'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
