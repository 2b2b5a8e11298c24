# -- Overrides the chart's name in the names of objects.
nameOverride: ""
# -- Overrides the names of objects altogether.
fullnameOverride: ""

image:
  # -- The operator's image.
  repository: annulus-operator
  # -- Tag; the chart's appVersion when empty.
  tag: ""
  # -- Digest (sha256:…); overrides the tag.
  digest: ""
  # -- When it is pulled.
  pullPolicy: IfNotPresent

nodeImage:
  # -- Image of the nodes of a KVCluster that names none.
  repository: annulus-node
  # -- Tag; the chart's appVersion when empty.
  tag: ""
  # -- Digest (sha256:…); overrides the tag.
  digest: ""
  # -- When nodes pull it, where the KVCluster does not say.
  pullPolicy: IfNotPresent

# -- Secrets to pull the operator's image with.
imagePullSecrets: []

# -- Replicas; one works, the others wait for its lease.
replicaCount: 1

leaderElection:
  # -- Work only while holding a Lease. Needed with more than one replica, and during updates.
  enabled: true

# -- Namespaces to look after; name them in production. Empty: all, with ClusterRoles; else Roles in
# these namespaces.
watchNamespaces: []

rbac:
  # -- Create the roles and bindings.
  create: true
  # -- Give the operator ClusterRoles even when watchNamespaces is set: to read machines (Nodes), and
  # to retain the volumes of lost ones. Without them all nodes of a KVCluster count as one zone, a
  # disk that went with its machine is not replaced by itself, and finalizers hold up the deletion
  # of a watched namespace.
  nodeReader: true
  # -- Let holders of the built-in view, edit and admin roles use KVClusters.
  aggregateClusterRoles: true

crds:
  # -- Install and update the CRDs. They stay when the chart is uninstalled.
  install: true

serviceAccount:
  # -- Create the service account.
  create: true
  # -- Its name; made from the release's name when empty. Required if create is false.
  name: ""
  # -- Annotations of it.
  annotations: {}

# -- CPU and memory.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 512Mi

log:
  # -- A level, or directives such as info,annulus_operator=debug.
  level: info
  # -- text or json.
  format: json

metrics:
  service:
    # -- Create a Service for the metrics port.
    enabled: false
    # -- Its port.
    port: 8080
    # -- Annotations of it.
    annotations: {}

monitoring:
  # -- Create alerts (PrometheusRule), what collects metrics (PodMonitors), and a dashboard for Grafana. Needs the
  # Prometheus operator.
  enabled: false
  # -- Labels by which your Prometheus finds its rules and monitors, such as release: kube-prometheus-stack.
  labels: {}
  # -- Labels by which Grafana finds its dashboards.
  dashboardLabels:
    grafana_dashboard: "1"
  # -- Base URL of these docs, such as https://docs.example: alerts link to operations/alerts.md
  # there. No links when it is no such address.
  docs: ""

podDisruptionBudget:
  # -- Create a PodDisruptionBudget (with more than one replica).
  enabled: false

# -- Labels of all objects.
commonLabels: {}
# -- Annotations of the pods.
podAnnotations: {}
# -- Labels of the pods.
podLabels: {}
# -- Machines to run on.
nodeSelector: {}
# -- Taints to accept. An operator on a machine that is lost starts elsewhere after half a minute, not after five.
tolerations:
  - key: node.kubernetes.io/unreachable
    operator: Exists
    effect: NoExecute
    tolerationSeconds: 30
  - key: node.kubernetes.io/not-ready
    operator: Exists
    effect: NoExecute
    tolerationSeconds: 30
# -- Affinity.
affinity: {}
# -- Spread of the replicas.
topologySpreadConstraints: []
# -- Priority class of the pods.
priorityClassName: ""
# -- More environment variables.
extraEnv: []
# -- More arguments.
extraArgs: []

# -- Pod security; meets the restricted standard. The user is the image's, 65532: OpenShift refuses
# a pod that names one outside the range of its namespace.
podSecurityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
# -- Container security; meets the restricted standard.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  capabilities:
    drop: [ALL]
