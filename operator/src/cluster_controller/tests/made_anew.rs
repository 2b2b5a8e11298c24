//! Tests of clusters that are created again while objects of an earlier one are left.

use super::*;

impl Lab {
    /// Deletes the cluster and creates it again at once, before anything is garbage-collected.
    fn make_anew(&self) {
        self.edit(|cluster| {
            cluster.metadata.uid = Some("22222222-2222-4222-8222-222222222222".into());
            cluster.status = None;
        });
        self.api.take_log();
    }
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
async fn a_cluster_made_anew_without_keeping_its_disks_is_founded_anew() {
    let lab = Lab::new(3);
    lab.edit(|c| c.spec.pools[0].storage.when_deleted = RetentionPolicy::Delete);
    lab.run_until("Ready").await;
    let before = lab.ring().unwrap().spec;
    lab.make_anew();
    lab.run().await.unwrap();
    lab.collect_garbage();
    assert!(lab.api.all::<Value>("persistentvolumeclaims").is_empty());
    lab.run_until("Ready").await;
    let after = lab.ring().unwrap().spec;
    assert_eq!(after.epoch, 1);
    assert!(
        after
            .nodes
            .iter()
            .all(|node| before.nodes.iter().all(|old| old.id != node.id))
    );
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
