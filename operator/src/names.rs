//! Names, labels and ports of a cluster's objects. Users and tools depend on them.

use std::collections::BTreeMap;

use annulus_ring::NodeAddresses;
pub(crate) use annulus_ring_control::NO_ZONE;
use annulus_tls::SITE_HOST;
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::Pod;

/// Port for clients that speak gRPC.
pub const GRPC_PORT: i32 = 9600;
/// Port for clients that speak HTTP.
pub const HTTP_PORT: i32 = 9601;
/// Port for traffic between nodes.
pub const PEER_PORT: i32 = 9602;
/// Port for admin gRPC, metrics and probes.
pub const ADMIN_PORT: i32 = 9603;
/// Port for clients that speak Redis.
pub const REDIS_PORT: i32 = 9604;
/// Port for Redis clients that support Redis Cluster.
pub const REDIS_CLUSTER_PORT: i32 = 9605;

/// Port for nodes of other sites.
pub const SITES_PORT: i32 = 9606;

/// Field manager of everything that the operator applies.
pub const FIELD_MANAGER: &str = "annulus-operator";

/// Label with the name of the KVCluster.
pub const CLUSTER_LABEL: &str = "annulus.dev/cluster";
/// Label with the name of the pool.
pub const POOL_LABEL: &str = "annulus.dev/pool";
/// Label with the name of the KVNode.
pub const NODE_LABEL: &str = "annulus.dev/node";
/// Label by which the operator finds its own objects. All its watches are limited to it.
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// Annotation of a pod and label of a ConfigMap: the revision that the pod is made from. Annotation of a CronJob
/// or a Job: a checksum of what the operator asks of it.
pub const REVISION: &str = "annulus.dev/revision";

/// Annotation of a claim: the size and the storage class that the operator asked for, before admission changed them.
pub const ASKED: &str = "annulus.dev/asked";

/// Name of the node's container. Webhooks may put others before it.
pub(crate) const CONTAINER: &str = "node";

/// Label of a ConfigMap with a revision: the spec named no image when the revision was made.
pub const DEFAULT_IMAGE: &str = "annulus.dev/default-image";

/// Annotation of a KVCluster: the identifier of the plan that a person has approved. If plans need approval, the
/// operator removes it when the cluster is at rest.
pub const APPROVE_ANNOTATION: &str = "annulus.dev/approve";
/// Annotation of a KVCluster: the identities of disks that never return, separated by commas. The operator takes out
/// those of members that answer.
pub const DESTROYED_ANNOTATION: &str = "annulus.dev/destroyed-disks";
/// Annotation of a KVCluster for the operator's own use: the number of nodes in the only pool that has any, when
/// `spec.nodes` was last the same.
pub const POOL_NODES_ANNOTATION: &str = "annulus.dev/pool-nodes";
/// Annotation of a KVNode for the operator's own use: the uid by which certificates name the cluster.
pub(crate) const CERTIFIED_AS_ANNOTATION: &str = "annulus.dev/certified-as";
/// Annotation of a KVNode for the operator's own use: the uid of a claim with a foreign disk, and the ring that was
/// found there.
pub(crate) const FOREIGN_DISK_ANNOTATION: &str = "annulus.dev/foreign-disk";
/// Annotation of a pod: the cluster id of the only ring that its node may serve.
pub(crate) const CLUSTER_ID_ANNOTATION: &str = "annulus.dev/cluster-id";
/// Annotation of a KVRing for the operator's own use: it was founded for `spec.restore`, which has not ended yet.
pub(crate) const AWAITS_RESTORE_ANNOTATION: &str = "annulus.dev/awaits-restore";
/// Annotation of a claim for the operator's own use: the uid of the KVCluster that has used it last.
pub(crate) const USED_BY_ANNOTATION: &str = "annulus.dev/used-by";
/// Label of a volume that the operator retains until its replicas are rebuilt: the uid of the KVCluster.
pub(crate) const RETAINED_FOR_LABEL: &str = "annulus.dev/retained-for";
/// Annotation of a KVNode: the value `true` has its data moved away.
pub const DRAIN_ANNOTATION: &str = "annulus.dev/drain";

/// Finalizer of a KVCluster whose claims are deleted with it.
pub(crate) const CLAIMS_FINALIZER: &str = "annulus.dev/claims";
/// Finalizer of a KVKeyspace whose keyspace is deleted with it.
pub(crate) const KEYSPACE_FINALIZER: &str = "annulus.dev/keyspace";
/// Finalizer of the RoleBinding that lets the operator remove the two others.
pub(crate) const RIGHTS_FINALIZER: &str = "annulus.dev/rights";

/// Number of characters of a uid that are used in names. They are its first group, which is enough to tell objects of
/// the same name apart.
const UID_PART: usize = 8;

/// Ending of the names of Secrets with context keys.
pub(crate) const CONTEXT_KEY_ENDING: &str = "-context-key";

/// Default DNS domain of a Kubernetes cluster.
const CLUSTER_DOMAIN: &str = "cluster.local";

/// Label that tells the pods of nodes from those of backups.
pub(crate) const COMPONENT_LABEL: &str = "app.kubernetes.io/component";

/// Returns the label selector of the operator's watches.
pub(crate) fn own_objects_selector() -> String {
    format!("{MANAGED_BY_LABEL}={FIELD_MANAGER}")
}

/// Returns the labels of every object of a cluster.
pub(crate) fn cluster_labels(cluster: &str) -> BTreeMap<String, String> {
    labels(&[
        ("app.kubernetes.io/name", "annulus"),
        ("app.kubernetes.io/instance", cluster),
        (MANAGED_BY_LABEL, FIELD_MANAGER),
        (CLUSTER_LABEL, cluster),
    ])
}

/// Returns the annotations of objects that outlive their cluster. Argo CD takes an object without an owner for its own
/// if its label `app.kubernetes.io/instance` names an Application, and deletes it because it is not in Git.
pub(crate) fn never_pruned() -> BTreeMap<String, String> {
    labels(&[
        (
            "argocd.argoproj.io/sync-options",
            "Prune=false,Delete=false",
        ),
        ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ])
}

/// Returns the labels of the objects that belong to one node.
pub(crate) fn node_labels(cluster: &str, pool: &str, node: &str) -> BTreeMap<String, String> {
    let mut all = cluster_labels(cluster);
    all.extend(pod_selector(cluster));
    all.extend(labels(&[(POOL_LABEL, pool), (NODE_LABEL, node)]));
    all
}

/// Returns the labels that select the pods of a cluster.
pub(crate) fn pod_selector(cluster: &str) -> BTreeMap<String, String> {
    labels(&[(CLUSTER_LABEL, cluster), (COMPONENT_LABEL, "node")])
}

/// Returns [`pod_selector`] as text, which is the form that the `scale` subresource needs.
pub(crate) fn pod_selector_text(cluster: &str) -> String {
    as_selector(&pod_selector(cluster))
}

/// Returns the selector of the pods that have the [`backup_labels`].
pub(crate) fn backup_selector_text(cluster: &str) -> String {
    as_selector(&backup_labels(cluster))
}

fn as_selector(labels: &BTreeMap<String, String>) -> String {
    let pairs = labels.iter();
    pairs.map(|(key, value)| format!("{key}={value}")).join(",")
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

/// Returns the name of the headless Service for traffic between nodes.
pub(crate) fn peers_service(cluster: &str) -> String {
    format!("{cluster}-peers")
}

/// Returns the name of the Service for other sites.
pub(crate) fn sites_service(cluster: &str) -> String {
    format!("{cluster}-sites")
}

/// Returns the name of the ConfigMap that pods of this revision are made from.
pub(crate) fn revision(cluster: &str, pool: &str, revision: &str) -> String {
    format!("{cluster}-{pool}-{revision}")
}

/// Returns the name of the Secret with the key that contexts are signed with.
pub(crate) fn context_key_secret(cluster: &str) -> String {
    format!("{cluster}{CONTEXT_KEY_ENDING}")
}

/// Returns the name of the Secret with a node's certificate. `uid` is that of the KVNode.
pub(crate) fn certificate_secret(name: &str, uid: &str) -> String {
    let part = uid.get(..UID_PART).unwrap_or(uid);
    format!("{name}-tls-{part}")
}

/// Returns the name of the ConfigMap with the authorities that clients are to trust.
pub(crate) fn authority_map(cluster: &str) -> String {
    format!("{cluster}-authority")
}

/// Returns the audience that tokens must have to count in a cluster.
pub(crate) fn token_audience(cluster: &str, namespace: &str) -> String {
    format!("annulus.dev/{namespace}/{cluster}")
}

/// Returns the name of the user that the operator creates, and of the Secret for applications.
pub(crate) fn first_user(cluster: &str) -> String {
    format!("{cluster}-app")
}

/// Returns the name of the Secret with a cluster's authorities, in the operator's own namespace.
pub(crate) fn authorities_secret(cluster_uid: &str) -> String {
    format!("annulus-authorities-{cluster_uid}")
}

/// Returns the name of the Secret that says which cluster had a KVRing last, in the operator's own namespace.
pub(crate) fn ring_secret(ring_uid: &str) -> String {
    format!("annulus-ring-{ring_uid}")
}

/// Returns the name of the nodes' service account.
pub(crate) fn service_account(cluster: &str) -> String {
    format!("{cluster}-node")
}

/// Returns the name of the CronJob for backups, and of the Secret with the credentials to write them.
pub(crate) fn backups(cluster: &str) -> String {
    format!("{cluster}-backup")
}

/// Returns the name of the Job for `spec.restore`.
pub(crate) fn restore(cluster: &str) -> String {
    format!("{cluster}-restore")
}

/// Returns the labels of the pods that make backups.
pub(crate) fn backup_labels(cluster: &str) -> BTreeMap<String, String> {
    labels(&[
        ("app.kubernetes.io/name", "annulus"),
        ("app.kubernetes.io/instance", cluster),
        (COMPONENT_LABEL, "backup"),
    ])
}

/// Returns the name of a KVNode, and of its pod and its claim.
pub(crate) fn node(cluster: &str, pool: &str, ordinal: i32) -> String {
    format!("{cluster}-{pool}-{ordinal}")
}

/// Returns the pool and the number of the node with this name; `None` if it is not one of the cluster's.
pub(crate) fn pool_and_ordinal<'a>(cluster: &str, node: &'a str) -> Option<(&'a str, i32)> {
    let (pool, ordinal) = node
        .strip_prefix(cluster)?
        .strip_prefix('-')?
        .rsplit_once('-')?;
    Some((pool, ordinal.parse().ok()?))
}

/// Returns the address of a node's admin service; `None` if its pod does not run.
pub(crate) fn admin_address(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let running = status.phase.as_deref() == Some("Running");
    let ip = status
        .pod_ip
        .as_deref()
        .filter(|ip| running && !ip.is_empty())?;
    let host = if ip.contains(':') {
        format!("[{ip}]")
    } else {
        ip.to_owned()
    };
    Some(format!("{host}:{ADMIN_PORT}"))
}

/// Returns the stable DNS name of a node.
pub(crate) fn node_host(cluster: &str, namespace: &str, node: &str) -> String {
    format!("{node}.{}.{namespace}.svc", peers_service(cluster))
}

/// Returns all names and addresses that a node is reached at: its own, those of both Services, those of a forwarded
/// port, and the name that other sites look for.
pub(crate) fn hosts(cluster: &str, namespace: &str, node: &str) -> Vec<String> {
    let peers = peers_service(cluster);
    let spellings = |name: String| {
        let full = format!("{name}.{namespace}.svc");
        [
            format!("{full}.{CLUSTER_DOMAIN}"),
            full,
            format!("{name}.{namespace}"),
            name,
        ]
    };
    let names = [format!("{node}.{peers}"), cluster.to_owned(), peers];
    let mut hosts: Vec<String> = names.into_iter().flat_map(spellings).collect();
    hosts.extend(["localhost", "127.0.0.1", "::1", SITE_HOST].map(str::to_owned));
    hosts
}

/// Returns the addresses of the services of the node with this name.
pub(crate) fn node_addresses(cluster: &str, namespace: &str, node: &str) -> NodeAddresses {
    let host = node_host(cluster, namespace, node);
    let address = |port: i32| format!("{host}:{port}");
    NodeAddresses {
        grpc: address(GRPC_PORT),
        http: address(HTTP_PORT),
        peer: address(PEER_PORT),
        admin: address(ADMIN_PORT),
    }
}

/// Returns the name and the cluster of the node with this address, in any namespace; `None` if the address is not one
/// of [`node_host`]'s.
pub(crate) fn of_node_address(address: &str) -> Option<(&str, &str)> {
    let mut labels = address.split('.');
    let (node, service) = (labels.next()?, labels.next()?);
    Some((node, service.strip_suffix("-peers")?))
}
