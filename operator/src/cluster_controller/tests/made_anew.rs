//! Tests of clusters that are created again while objects of an earlier one are left.

use annulus_tls::{Credentials, Pem};
use k8s_openapi::api::core::v1::Secret;

use super::*;
use crate::crd::Encryption;

/// Kinds of objects that have the cluster as their owner.
const ORPHANED: [&str; 6] = [
    "kvrings",
    "kvnodes",
    "services",
    "configmaps",
    "serviceaccounts",
    "poddisruptionbudgets",
];

impl Lab {
    /// Deletes the cluster and creates it again at once, before anything is garbage-collected.
    fn make_anew(&self) {
        self.edit(|cluster| {
            cluster.metadata.uid = Some("22222222-2222-4222-8222-222222222222".into());
            cluster.status = None;
        });
        self.api.take_log();
    }

    /// Returns a cluster whose nodes encrypt, and whose pods are older than any later cluster.
    async fn long_encrypted() -> Self {
        let lab = Self::new(3);
        lab.encrypt(Encryption::Required, None);
        lab.run_until("Ready").await;
        lab.run().await.unwrap();
        for mut pod in lab.api.all::<Value>("pods") {
            pod["metadata"]["creationTimestamp"] = json!("1968-01-01T00:00:00Z");
            lab.api.put("pods", pod);
        }
        lab
    }

    /// Takes the owner from the cluster's objects, as `--cascade=orphan` does.
    pub(super) fn orphan(&self) {
        for kind in ORPHANED {
            for mut object in self.api.all::<Value>(kind) {
                object["metadata"]["ownerReferences"].take();
                self.api.put(kind, object);
            }
        }
    }

    /// Deletes the cluster with `--cascade=orphan`, and creates it again with this uid.
    fn orphan_and_make_anew(&self, uid: &str) {
        self.orphan();
        let mut cluster = self.api.get("kvclusters", "orders").unwrap();
        cluster["metadata"]["uid"] = json!(uid);
        cluster["metadata"]["creationTimestamp"] = json!("1969-01-01T00:00:00Z");
        self.api.put("kvclusters", cluster);
        self.edit(|cluster| cluster.status = None);
    }

    fn published_authority(&self) -> Value {
        self.api.get("configmaps", "orders-authority").unwrap()["data"].take()
    }

    /// Returns the clusters that the certificates of the nodes name.
    fn certified_clusters(&self) -> BTreeSet<String> {
        let secrets = self.api.all::<Secret>("secrets").into_iter();
        let files = secrets.filter_map(|secret| secret.data);
        let of_nodes = files.filter(|files| files.contains_key("tls.crt"));
        let named = of_nodes.map(|files| {
            let [certificate, key, authorities] =
                ["tls.crt", "tls.key", "ca.crt"].map(|file| files[file].0.clone());
            let shown = Credentials::read(&Pem {
                certificate,
                key,
                authorities,
            });
            shown.unwrap().identity().unwrap().cluster.clone()
        });
        named.collect()
    }
}

#[tokio::test]
async fn a_cluster_made_anew_over_orphaned_nodes_goes_on_with_their_certificates() {
    let lab = Lab::long_encrypted().await;
    let seen = || {
        (
            lab.uids(),
            lab.published_authority(),
            lab.certified_clusters(),
        )
    };
    let before = seen();
    for uid in [
        "22222222-2222-4222-8222-222222222222",
        "33333333-3333-4333-8333-333333333333",
    ] {
        lab.orphan_and_make_anew(uid);
        pass(31 * 24 * 3600); // so that certificates are renewed
        lab.run_until("Ready").await;
        assert_eq!(seen(), before, "{uid}");
    }
    lab.every_node(|node| node.is_silent = node.name.ends_with("-1"));
    let _ = lab.run().await;
    assert!(!lab.message("Stalled").contains("kubectl delete pod"));
}

#[tokio::test]
async fn copies_of_the_objects_of_a_cluster_do_not_get_its_authority() {
    let lab = Lab::long_encrypted().await;
    let before = lab.published_authority();
    lab.orphan_and_make_anew("22222222-2222-4222-8222-222222222222");
    let mut copy = lab.api.get("kvrings", "orders").unwrap();
    copy["metadata"]["uid"].take();
    lab.api.put("kvrings", copy);
    let _ = lab.run().await;
    assert_ne!(lab.published_authority(), before);
}

#[tokio::test]
async fn restored_nodes_of_an_earlier_cluster_do_not_change_whom_certificates_name() {
    let lab = Lab::long_encrypted().await;
    let before = lab.certified_clusters();
    for number in 0..4 {
        let mut node = lab.api.get("kvnodes", "orders-default-0").unwrap();
        node["spec"]["pool"] = json!("old");
        let meta = &mut node["metadata"];
        meta["name"] = json!(names::node("orders", "old", number));
        meta["uid"].take();
        meta["ownerReferences"].take();
        meta["annotations"][names::CERTIFIED_AS_ANNOTATION] =
            json!("22222222-2222-4222-8222-222222222222");
        lab.api.put("kvnodes", node);
    }
    pass(31 * 24 * 3600); // so that certificates are renewed
    for _ in 0..2 {
        let _ = lab.run().await;
    }
    assert_eq!(lab.certified_clusters(), before);
}

#[tokio::test]
async fn a_cluster_made_anew_waits_for_the_old_one_and_takes_up_what_was_kept() {
    let lab = Lab::ready(3).await;
    let before = lab.ring().unwrap().spec;
    let key = lab.api.get("secrets", "orders-context-key").unwrap();
    lab.make_anew();
    lab.run().await.unwrap();
    assert_eq!(
        lab.api.take_log(),
        ["PATCH kvclusters/orders"],
        "what is left of the old one is not touched"
    );
    let status = lab.cluster().status.unwrap();
    assert_eq!(status.ring_epoch, None, "that ring is the old cluster's");
    let waits = status.operation.unwrap().waiting_for.unwrap();
    assert!(waits.contains("KVRing orders"), "{waits}");

    lab.collect_garbage();
    assert!(lab.ring().is_none());
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec, before);
    assert_eq!(lab.api.get("secrets", "orders-context-key").unwrap(), key);
}

#[tokio::test]
async fn a_ring_without_owner_is_taken_up() {
    let lab = Lab::ready(3).await;
    let mut ring = lab.api.get("kvrings", "orders").unwrap();
    ring["metadata"]["ownerReferences"] = Value::Null;
    lab.api.put("kvrings", ring);
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), ["PUT kvrings/orders"]);
    assert!(lab.ring().unwrap().metadata.owner_references.is_some());
}

#[tokio::test]
async fn a_retained_disk_brings_its_ring_into_a_new_cluster() {
    let lab = Lab::ready(3).await;
    let before = lab.ring().unwrap().spec;
    lab.edit(|cluster| cluster.status = None);
    for plural in ["kvrings", "kvnodes", "pods", "services", "configmaps"] {
        for object in lab.api.all::<Value>(plural) {
            lab.api
                .remove(plural, object["metadata"]["name"].as_str().unwrap());
        }
    }
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec, before);
}

#[tokio::test]
async fn the_last_pods_of_the_old_cluster_make_the_new_one_neither_ready_nor_plain() {
    let lab = Lab::ready(3).await;
    let pods = lab.api.all::<Value>("pods");
    lab.make_anew();
    lab.edit(|cluster| cluster.spec.tls = None);
    lab.collect_garbage();
    for pod in pods {
        lab.api.put("pods", pod);
    }
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), ["PATCH kvclusters/orders"]);
    assert_ne!(lab.condition("Ready").0, "True");
    let accepted = lab.cluster().status.unwrap().accepted_spec.unwrap();
    assert_eq!(accepted["tls"]["clients"], "Authenticated");
}

#[tokio::test]
async fn a_run_for_the_old_cluster_gives_the_new_one_no_status() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.mending = 1); // so that the run has news
    let (old, context) = (Arc::new(lab.cluster()), Arc::new(lab.context()));
    lab.make_anew();
    let _ = reconcile(old, context).await;
    assert_eq!(lab.cluster().status, None);
}

#[tokio::test]
async fn a_run_that_has_missed_the_deletion_takes_no_orphan_back() {
    let lab = Lab::ready(3).await;
    let counts = || ORPHANED.map(|kind| (kind, lab.api.all::<Value>(kind).len()));
    let (before, old) = (counts(), Arc::new(lab.cluster()));
    let mut ending = lab.api.get("kvclusters", "orders").unwrap();
    ending["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    lab.api.put("kvclusters", ending);
    lab.orphan();
    let _ = Box::pin(reconcile(old.clone(), Arc::new(lab.context()))).await;
    lab.api.remove("kvclusters", "orders");
    let _ = Box::pin(reconcile(old, Arc::new(lab.context()))).await;
    lab.collect_garbage();
    assert_eq!(counts(), before);
}

impl Lab {
    /// Deletes the cluster, and later creates it again with this pool. Its claims are kept.
    fn make_anew_with(&self, pool: &str, nodes: i32) {
        for mut claim in self.api.all::<Value>("persistentvolumeclaims") {
            claim["metadata"]["creationTimestamp"] = json!("1968-01-01T00:00:00Z");
            self.api.put("persistentvolumeclaims", claim);
        }
        self.make_anew();
        self.edit(|cluster| cluster.spec.pools = vec![fixtures::pool(pool, nodes)]);
        let mut cluster = self.api.get("kvclusters", "orders").unwrap();
        cluster["metadata"]["creationTimestamp"] = json!("1969-01-01T00:00:00Z");
        self.api.put("kvclusters", cluster);
        self.collect_garbage();
        self.kubelet();
    }

    /// Returns a cluster that was made anew with another pool than its kept claims have, and its former ring.
    async fn beside_kept_claims() -> (Self, KVRing) {
        let lab = Self::ready(3).await;
        let before = lab.ring().unwrap();
        lab.make_anew_with("main", 3);
        lab.run_times(4).await;
        assert!(lab.ring().is_none(), "an empty ring was founded");
        (lab, before)
    }
}

#[tokio::test]
async fn no_ring_is_founded_beside_kept_claims_and_their_pool_brings_theirs_back() {
    let (lab, before) = Lab::beside_kept_claims().await;
    assert_eq!(lab.condition("Stalled").1, "ClaimsKept");
    let message = lab.message("Stalled");
    for words in ["orders-default-2", "pool default with 3 nodes", "delete"] {
        assert!(message.contains(words), "{message}");
    }
    lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("default", 3)]);
    lab.settle().await;
    assert_eq!(lab.ring().unwrap().spec, before.spec);
}

#[tokio::test]
async fn a_ring_is_founded_once_the_kept_claims_are_being_deleted() {
    let (lab, _) = Lab::beside_kept_claims().await;
    for number in 0..3 {
        let name = names::node("orders", "default", number);
        let mut claim = lab.api.get("persistentvolumeclaims", &name).unwrap();
        claim["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
        lab.api.put("persistentvolumeclaims", claim);
    }
    lab.run_until("Ready").await;
    assert_eq!(lab.members()[0], "orders-main-0");
}

#[tokio::test]
async fn the_kept_claim_of_a_node_that_left_does_not_hold_up_its_ring() {
    let lab = Lab::ready(4).await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    lab.settle().await;
    let before = lab.ring().unwrap().spec;
    lab.make_anew_with("default", 3);
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec, before);
}

impl Lab {
    /// Returns a cluster with few partitions, whose pool `default` has just been renamed to `fast`.
    async fn with_a_renamed_pool() -> Self {
        let lab = Self::new(3);
        lab.edit(|cluster| cluster.spec.partitions = 16);
        lab.run_until("Ready").await;
        lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("fast", 3)]);
        lab
    }

    /// Makes the cluster anew with three nodes in this pool, and runs until it has read the ring from their disks.
    async fn rebuild_from(&self, pool: &str) {
        self.make_anew_with(pool, 3);
        self.run_times(5).await;
        assert!(self.ring().is_some());
    }
}

#[tokio::test]
async fn a_cluster_made_anew_while_a_pool_leaves_asks_for_that_pool() {
    let lab = Lab::with_a_renamed_pool().await;
    lab.run_times(4).await;
    assert_eq!(lab.members().len(), 6);
    lab.rebuild_from("fast").await;
    assert_eq!(lab.condition("Stalled").1, "PoolMissing");
    let message = lab.message("Stalled");
    for words in ["pool default", "orders-default-2", "nodes: 0"] {
        assert!(message.contains(words), "{message}");
    }
    assert_eq!(lab.cluster().status.unwrap().ready, "3/6");
    assert!(lab.message("Degraded").contains("orders-default-2"));
    assert_eq!(lab.condition("DisruptionAllowed").0, "False");

    lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("default", 0)));
    lab.settle().await;
    assert!(lab.members().iter().all(|name| name.contains("fast")));
}

#[tokio::test]
async fn the_ring_on_the_disks_of_nodes_that_left_is_not_continued_and_gives_way_to_the_latest() {
    let lab = Lab::with_a_renamed_pool().await;
    lab.settle().await;
    let latest = lab.ring().unwrap().spec;
    lab.rebuild_from("default").await;
    assert!(lab.ring().unwrap().spec.epoch < latest.epoch);
    assert_eq!(lab.condition("Stalled").1, "PoolMissing");
    assert!(lab.message("Stalled").contains("pool fast"));

    lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("fast", 3)]);
    lab.settle().await;
    assert_eq!(lab.ring().unwrap().spec, latest);
}
