# Egress policies for the cluster `orders` in the namespace `shop`, if that namespace denies outgoing connections.
# Without DNS or port 9602 the pods run, but the cluster stays at `Connecting` and then `NodesDisconnected`.
#
# Put in the addresses of your bucket and of your API server (`kubectl get endpointslice kubernetes -n default`).
# Check the labels of your DNS pods. On OpenShift they are in the namespace `openshift-dns` and listen on port 5353.
# A DNS cache on each machine needs an `ipBlock` instead. If the operator finds the API server by name, it needs DNS, too.
#
# Add rules for what else you use:
# - nodes to other sites, usually port 9606
# - nodes to the collector in `spec.traces`
# - backup Jobs without access keys to the identity service; for EKS Pod Identity, port 80 at 169.254.170.23
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: orders-egress, namespace: shop}
spec:
  podSelector: # nodes and backup Jobs
    matchLabels: {app.kubernetes.io/name: annulus, app.kubernetes.io/instance: orders}
  policyTypes: [Egress]
  egress:
    - to:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: kube-system}
          podSelector:
            matchLabels: {k8s-app: kube-dns}
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - to:
        - podSelector:
            matchLabels: {annulus.dev/cluster: orders, app.kubernetes.io/component: node}
      ports: [{port: 9600}, {port: 9602}, {port: 9603}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: orders-backup-egress, namespace: shop}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/instance: orders, app.kubernetes.io/component: backup}
  policyTypes: [Egress]
  egress:
    - to: [{ipBlock: {cidr: 203.0.113.0/24}}] # the bucket's endpoint
      ports: [{port: 443}]
---
# Only if the operator's namespace denies egress, too.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: annulus-operator-egress, namespace: annulus-system}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: annulus-operator}
  policyTypes: [Egress]
  egress:
    - to: [{ipBlock: {cidr: 192.0.2.1/32}}] # the API server's endpoints, not the address of its Service
      ports: [{port: 443}, {port: 6443}]
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {app.kubernetes.io/name: annulus, app.kubernetes.io/component: node}
      ports: [{port: 9603}]
