//! Tests of what is deleted with a cluster.

use super::*;
use crate::crd::KVUser;

const CLAIMS: &str = "persistentvolumeclaims";

impl Lab {
    /// Returns a ready cluster with users, whose claims are to be deleted with it.
    async fn disposable(nodes: i32) -> Self {
        let lab = Self::new(nodes);
        lab.edit(|cluster| cluster.spec.tls = None);
        lab.when_deleted(RetentionPolicy::Delete);
        lab.run_until("Ready").await;
        lab
    }

    fn when_deleted(&self, policy: RetentionPolicy) {
        self.edit(|cluster| cluster.spec.pools[0].storage.when_deleted = policy);
    }

    fn mark_deleted(&self) {
        let mut cluster = self.api.get("kvclusters", "orders").unwrap();
        cluster["metadata"]["deletionTimestamp"] = json!(CLOCK.get().to_string());
        self.api.put("kvclusters", cluster);
    }

    /// Deletes the cluster, and lets the operator and garbage collection finish. Returns the number of claims left.
    async fn delete_cluster(&self) -> usize {
        self.mark_deleted();
        self.run().await.unwrap();
        assert_eq!(self.cluster().finalizers(), [""; 0]);
        self.api.remove("kvclusters", "orders");
        self.collect_garbage();
        self.api.all::<Value>(CLAIMS).len()
    }

    fn create_again(&self) {
        let mut cluster = fixtures::cluster(3);
        (cluster.metadata.uid, cluster.spec.tls) = (Some("second".into()), None);
        self.api.put("kvclusters", json!(cluster));
    }
}

#[tokio::test]
async fn claims_and_the_first_user_go_with_a_cluster_that_says_so() {
    let lab = Lab::disposable(4).await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    lab.settle().await;
    assert_eq!(lab.api.all::<Value>(CLAIMS).len(), 4);
    assert_eq!(lab.delete_cluster().await, 0);
    assert!(lab.api.all::<KVUser>("kvusers").is_empty());
}

#[tokio::test]
async fn the_last_spec_decides_although_no_operator_has_seen_it_in_time() {
    let edits: [fn(&Lab); 2] = [
        |lab| lab.when_deleted(RetentionPolicy::Retain),
        |lab| lab.edit(|cluster| cluster.spec.pools[0].name = "other".into()),
    ];
    for edit in edits {
        let lab = Lab::disposable(3).await;
        lab.mark_deleted();
        let lagging = Arc::new(lab.cluster());
        edit(&lab);
        reconcile(lagging, Arc::new(lab.context())).await.unwrap();
        assert_eq!(lab.delete_cluster().await, 3);
        assert_eq!(lab.api.all::<KVUser>("kvusers").len(), 1);
    }
}

#[tokio::test]
async fn a_cluster_has_the_finalizer_only_while_a_pool_asks_for_it() {
    let lab = Lab::disposable(3).await;
    assert_eq!(lab.cluster().finalizers(), [names::CLAIMS_FINALIZER]);
    lab.when_deleted(RetentionPolicy::Retain);
    lab.run().await.unwrap();
    assert_eq!(lab.cluster().finalizers(), [""; 0]);
}

#[tokio::test]
async fn orphans_keep_their_claims_before_and_after_kubernetes_has_released_them() {
    let lab = Lab::disposable(3).await;
    lab.edit(|cluster| cluster.finalizers_mut().push("orphan".into()));
    lab.mark_deleted();
    lab.run().await.unwrap();
    assert_eq!(lab.api.all::<Value>(CLAIMS).len(), 3);

    let lab = Lab::disposable(3).await;
    lab.orphan();
    assert_eq!(lab.delete_cluster().await, 3);
}

#[tokio::test]
async fn a_claim_that_only_an_earlier_cluster_has_used_stays() {
    let lab = Lab::disposable(3).await;
    let mut kept = lab.api.get(CLAIMS, "orders-default-0").unwrap();
    kept["metadata"]["name"] = json!("orders-default-7");
    kept["metadata"]["annotations"][names::USED_BY_ANNOTATION] = json!("earlier");
    lab.api.put(CLAIMS, kept);
    assert_eq!(lab.delete_cluster().await, 1);
}

#[tokio::test]
async fn an_operator_that_is_killed_while_it_deletes_goes_on() {
    for writes in 0..5 {
        let lab = Lab::disposable(3).await;
        lab.mark_deleted();
        lab.api.limit_writes(Some(writes));
        lab.run().await.unwrap_err();
        lab.api.limit_writes(None);
        assert_eq!(lab.delete_cluster().await, 0, "{writes}");
    }
}

#[tokio::test]
async fn objects_that_the_cluster_owns_are_released_without_a_restart() {
    for (policy, left) in [(RetentionPolicy::Retain, 3), (RetentionPolicy::Delete, 0)] {
        let lab = Lab::disposable(3).await;
        let owners =
            lab.api.get("kvrings", "orders").unwrap()["metadata"]["ownerReferences"].take();
        for kind in [CLAIMS, "kvusers"] {
            for mut object in lab.api.all::<Value>(kind) {
                object["metadata"]["ownerReferences"] = owners.clone();
                object["metadata"]["annotations"] = json!({});
                lab.api.put(kind, object);
            }
        }
        lab.edit(|cluster| cluster.metadata.finalizers = None);
        lab.when_deleted(policy);
        let pods = lab.uids();
        lab.run_times(2).await;
        assert_eq!(lab.uids(), pods);
        assert_eq!(lab.delete_cluster().await, left);
        assert_eq!(lab.api.all::<KVUser>("kvusers").len(), left.min(1));
    }
}

#[tokio::test]
async fn a_cluster_made_anew_on_kept_data_widens_no_rights() {
    let lab = Lab::disposable(3).await;
    lab.when_deleted(RetentionPolicy::Retain);
    let mut user = lab.api.get("kvusers", "orders-app").unwrap();
    user["spec"]["access"] = json!([{"keyspaces": ["kv"], "rights": ["Read"]}]);
    lab.api.put("kvusers", user);
    lab.delete_cluster().await;
    lab.create_again();
    lab.run_until("Ready").await;
    lab.run_times(2).await;
    lab.every_node(|node| {
        let grants = &node.access.as_ref().unwrap().users[0].grants;
        assert!(grants[0].keyspaces == ["kv"] && !grants[0].write);
    });
}

#[tokio::test]
async fn a_cluster_made_anew_takes_up_no_ring_from_disks_that_are_being_deleted() {
    let lab = Lab::disposable(3).await;
    let before = lab.ring().unwrap().spec.nodes;
    let ending = [CLAIMS, "pods"].map(|kind| (kind, lab.api.all::<Value>(kind)));
    lab.delete_cluster().await;
    for (kind, objects) in &ending {
        for mut object in objects.clone() {
            object["metadata"]["deletionTimestamp"] = json!(CLOCK.get().to_string());
            lab.api.put(kind, object);
        }
    }
    lab.create_again();
    lab.run_times(2).await;
    assert!(lab.ring().is_none() && lab.api.all::<KVNode>("kvnodes").is_empty());
    for name in lab.pods() {
        lab.delete_pod_and_claim(&name);
    }
    lab.run_until("Ready").await;
    let after = lab.ring().unwrap().spec.nodes;
    assert!(
        after
            .iter()
            .all(|new| before.iter().all(|old| old.id != new.id))
    );
}
