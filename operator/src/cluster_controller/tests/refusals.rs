//! Tests that a refused write or spec never ends healing.

use annulus_ring::{Placement, PlacementDocument, RingEpoch};
use kube::Api;

use super::*;
use crate::cluster_controller::writes::apply::{delete, delete_unchanged};
use crate::fake_api;

const POD: &str = "orders-default-1";

/// A change of the spec.
type Wish = fn(&mut KVCluster);

impl Lab {
    /// Deletes a pod, and checks that it comes back and serves.
    async fn heals(&self, why: &str) {
        self.api.remove("pods", POD);
        for _ in 0..4 {
            let _ = self.run().await;
        }
        assert!(self.api.get("pods", POD).is_some(), "{why}: no pod");
        let ready = self.cluster().status.unwrap().ready;
        assert_eq!(ready, "3/3", "{why}");
    }

    pub(super) fn size(&self, size: &str) {
        self.edit(|cluster| cluster.spec.pools[0].storage.size = size.into());
    }

    pub(super) fn message(&self, kind: &str) -> String {
        let mut conditions = self.cluster().status.unwrap().conditions.into_iter();
        conditions.find(|it| it.type_ == kind).unwrap().message
    }
}

#[tokio::test]
async fn an_invalid_spec_stalls_and_touches_nothing() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.replication_factor = 9);
    lab.run().await.unwrap();
    assert_eq!(
        lab.condition("Stalled"),
        ("True".into(), "InvalidSpec".into())
    );
    assert_eq!(lab.condition("Available").0, "True");
    assert_eq!(lab.cluster().status.unwrap().ready, "3/3");
    assert_eq!(lab.api.take_log(), ["PATCH kvclusters/orders"]);
}

#[tokio::test]
async fn an_object_that_is_refused_stalls_with_the_servers_words() {
    let lab = Lab::new(3);
    lab.api.refuse("pods", 403);
    lab.run().await.unwrap();
    assert_eq!(
        lab.condition("Stalled"),
        ("True".into(), "ObjectRefused".into())
    );
    assert!(
        lab.api.get("services", "orders").is_some(),
        "the others are made all the same"
    );
}

#[tokio::test]
async fn objects_of_somebody_else_are_left_alone() {
    for (plural, name, label) in [
        ("services", "orders", None),
        ("pods", "orders-default-0", None),
        ("kvnodes", "orders-default-0", Some("orders-default")),
        (
            "persistentvolumeclaims",
            "orders-default-0",
            Some("orders-default"),
        ),
    ] {
        let lab = Lab::ready(3).await;
        let mut theirs = lab.api.get(plural, name).unwrap();
        theirs["metadata"]["labels"] =
            label.map_or_else(|| json!({}), |label| json!(names::cluster_labels(label)));
        theirs["metadata"]["ownerReferences"] = Value::Null;
        theirs["metadata"]["uid"] = json!("uid-1000");
        lab.api.put(plural, theirs);
        let theirs = lab.api.get(plural, name);
        lab.run_without_kubelet().await;
        assert_eq!(lab.api.get(plural, name), theirs, "{plural}/{name}");
        assert_eq!(
            lab.condition("Stalled"),
            ("True".into(), "ObjectRefused".into()),
            "{plural}/{name}"
        );
    }
}

#[tokio::test]
async fn a_disk_that_cannot_grow_keeps_no_pod_away_and_the_wish_can_be_taken_back() {
    let lab = Lab::ready(3).await;
    lab.api.refuse("persistentvolumeclaims", 403);
    lab.size("20Gi");
    lab.heals("a claim is refused").await;
    assert_eq!(
        lab.condition("Stalled"),
        ("True".into(), "ObjectRefused".into())
    );
    let message = lab.message("Stalled");
    assert!(message.contains("PersistentVolumeClaim"), "{message}");
    lab.size("10Gi");
    lab.run_until("Ready").await;
}

#[tokio::test]
async fn a_claim_that_has_more_keeps_it() {
    let lab = Lab::ready(3).await;
    let mut claim = lab.api.get("persistentvolumeclaims", POD).unwrap();
    claim["spec"]["resources"]["requests"]["storage"] = json!("20Gi");
    claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "20Gi"}});
    lab.api.put("persistentvolumeclaims", claim);
    lab.run().await.unwrap();
    let statuses = ["PATCH kvnodes/orders-default-1", "PATCH kvclusters/orders"];
    assert_eq!(lab.api.take_log(), statuses);
    let pools = lab.cluster().status.unwrap().pools;
    assert_eq!(pools[0].disk_size, "20Gi");
    lab.size("30Gi");
    lab.run().await.unwrap();
    let claim = lab.api.get("persistentvolumeclaims", POD).unwrap();
    let asked = &claim["spec"]["resources"]["requests"]["storage"];
    assert_eq!(asked, "30Gi");
}

#[tokio::test]
async fn a_wish_that_cannot_be_carried_out_changes_nothing_else() {
    let wishes: [(&str, Wish); 6] = [
        ("maxBytesPerSecond", |c| {
            c.spec.rebalance.max_bytes_per_second = "0".into();
        }),
        ("replaceAfter", |c| c.spec.replace_after = "soon".into()),
        ("consistency.write", |c| {
            c.spec.consistency.write = "7".into();
        }),
        ("replicationFactor", |c| c.spec.replication_factor = 9),
        ("partitions", |c| c.spec.partitions = 100),
        (names::DESTROYED_ANNOTATION, |c| {
            let note = (names::DESTROYED_ANNOTATION.to_owned(), "seven".to_owned());
            c.metadata.annotations = Some(BTreeMap::from([note]));
        }),
    ];
    for (field, wish) in wishes {
        let lab = Lab::ready(3).await;
        let before = lab.cluster();
        lab.edit(wish);
        lab.heals(field).await;
        assert_eq!(
            lab.condition("Stalled"),
            ("True".into(), "InvalidSpec".into())
        );
        let message = lab.message("Stalled");
        assert!(message.contains(field), "{message}");
        lab.edit(|cluster| {
            cluster.spec = before.spec;
            cluster.metadata.annotations = None;
        });
        lab.run_until("Ready").await;
    }
}

#[tokio::test]
async fn moves_go_on_as_they_were_last_asked_for() {
    let lab = Lab::new(3);
    lab.edit(|c| c.spec.rebalance.max_bytes_per_second = "10Mi".into());
    lab.run_until("Ready").await;
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    lab.run().await.unwrap();
    lab.edit(|cluster| {
        cluster.spec.rebalance.max_bytes_per_second = "0".into();
        cluster.spec.replication_factor = 9;
    });
    let mut rates = BTreeSet::new();
    for _ in 0..80 {
        let _ = lab.run().await;
        rates.extend(lab.nodes.0.lock().values().map(|node| node.rate));
        pass(1);
    }
    assert_eq!(rates, BTreeSet::from([0, 10 << 20]), "as it was before");
    let ring = lab.ring().unwrap().spec;
    assert_eq!((ring.nodes.len(), ring.moves.len()), (4, 0));
    let status = lab.cluster().status.unwrap();
    assert_eq!((status.ready.as_str(), status.operation), ("4/4", None));
}

#[tokio::test]
async fn no_refused_object_keeps_the_others_from_healing() {
    let kinds = [
        "kvnodes",
        "kvnodes/status",
        "persistentvolumeclaims",
        "services",
        "configmaps",
        "poddisruptionbudgets",
        "serviceaccounts",
        "secrets",
    ];
    for (kind, code) in kinds
        .into_iter()
        .flat_map(|kind| [(kind, 403), (kind, 500)])
    {
        let lab = Lab::ready(4).await;
        lab.api.refuse(kind, code);
        // Makes a change necessary for every kind of object.
        lab.edit(|cluster| {
            cluster.spec.nodes = Some(3);
            cluster.spec.image = Some("node:2".into());
            cluster.spec.consistency.read = "one".into();
            cluster.spec.pools[0].storage.size = "20Gi".into();
        });
        for plural in ["services", "serviceaccounts", "poddisruptionbudgets"] {
            let name = if plural == "serviceaccounts" {
                "orders-node"
            } else {
                "orders"
            };
            lab.api.remove(plural, name);
        }
        lab.api.remove("pods", POD);
        for _ in 0..60 {
            let _ = lab.run().await;
            pass(1);
        }
        assert!(lab.api.get("pods", POD).is_some(), "{kind} {code}: no pod");
        let ring = lab.ring().unwrap().spec;
        assert_eq!(ring.nodes.len(), 3, "{kind} {code}: the fourth has left");
        let status = lab.cluster().status.unwrap();
        assert_eq!(status.ready_nodes, 3, "{kind} {code}");
        lab.api.refuse_nothing();
        for _ in 0..4 {
            let _ = lab.run().await;
            lab.collect_garbage();
        }
        assert_eq!(lab.condition("Stalled").0, "False", "{kind} {code}");
    }
}

#[tokio::test]
async fn a_write_that_always_fails_holds_no_replacement_up() {
    let lab = Lab::ready(4).await;
    lab.api.refuse("services", 500);
    lab.api.remove("services", "orders");
    lab.delete_pod_and_claim(POD);
    let lost = lab.ring().unwrap().spec.nodes;
    for _ in 0..80 {
        let _ = lab.run().await;
        pass(30);
    }
    let members = lab.ring().unwrap().spec.nodes;
    let replaced = |node: &&crate::crd::RingNode| lost.iter().all(|old| old.id != node.id);
    assert_eq!(members.iter().filter(replaced).count(), 1);
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_secret_that_is_there_and_would_be_refused_is_no_matter() {
    let lab = Lab::ready(3).await;
    lab.api.refuse("secrets", 403);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True");
    lab.heals("a secret is refused").await;
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn a_claim_made_beforehand_is_taken_up() {
    let lab = Lab::new(3);
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "orders-default-1", "uid": "uid-500"}
    });
    lab.api.put("persistentvolumeclaims", claim);
    lab.run_until("Ready").await;
    let claim = lab
        .api
        .get("persistentvolumeclaims", "orders-default-1")
        .unwrap();
    assert_eq!(claim["metadata"]["uid"], "uid-500");
    assert_eq!(claim["metadata"]["labels"]["annulus.dev/cluster"], "orders");
}

#[tokio::test]
async fn a_claim_of_another_application_is_left_alone_and_no_pod_uses_it() {
    let lab = Lab::new(3);
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": POD, "uid": "uid-500", "labels": {"app": "postgres"}}
    });
    lab.api.put("persistentvolumeclaims", claim);
    let before = lab.api.get("persistentvolumeclaims", POD);
    let _ = lab.run().await;
    assert_eq!(lab.api.get("persistentvolumeclaims", POD), before);
    assert!(lab.api.get("pods", POD).is_none());
    assert_eq!(
        lab.condition("Stalled"),
        ("True".into(), "ObjectRefused".into())
    );
}

#[tokio::test]
async fn a_pod_in_which_nothing_runs_follows_the_spec() {
    let waiting = json!({"image": "nod:2", "imageID": "", "name": "node", "ready": false,
        "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
    for status in [
        json!({"phase": "Pending"}),
        json!({"phase": "Running", "containerStatuses": [waiting]}),
    ] {
        let lab = Lab::new(3);
        lab.edit(|cluster| cluster.spec.image = Some("nod:2".into()));
        lab.run().await.unwrap();
        let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
        pod["status"] = status;
        lab.api.put("pods", pod);
        lab.edit(|cluster| cluster.spec.image = Some("node:2".into()));
        lab.run_without_kubelet().await;
        assert!(lab.api.get("pods", "orders-default-0").is_none());
        assert!(
            lab.api.get("pods", "orders-default-1").is_some(),
            "one that runs is not touched"
        );
        lab.run().await.unwrap();
        let pod = lab.api.get("pods", "orders-default-0").unwrap();
        assert_eq!(pod["spec"]["containers"][0]["image"], "node:2");
    }
}

#[tokio::test]
async fn a_pod_that_runs_by_now_does_not_go_for_what_was_seen_before() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.image = Some("nod:2".into()));
    lab.run().await.unwrap();
    let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
    pod["status"] = json!({"phase": "Pending"});
    lab.api.put("pods", pod.clone());
    lab.edit(|cluster| cluster.spec.image = Some("node:2".into()));
    let (cluster, context) = (Arc::new(lab.cluster()), Arc::new(lab.context()));
    pod["status"] = json!({"phase": "Running"});
    lab.api.put("pods", pod);
    let _ = reconcile(cluster, context).await;
    assert!(lab.api.get("pods", "orders-default-0").is_some());
}

#[tokio::test]
async fn a_pod_that_its_machine_refuses_is_replaced_after_a_while() {
    let lab = Lab::ready(3).await;
    let mut pod = lab.api.get("pods", POD).unwrap();
    pod["metadata"]["creationTimestamp"] = json!("1970-01-01T00:00:00Z");
    pod["status"] = json!({"phase": "Failed", "reason": "OutOfcpu", "message": "too many pods"});
    lab.api.put("pods", pod);
    for (seconds, is_there) in [(29, true), (1, false)] {
        pass(seconds);
        lab.run_without_kubelet().await;
        assert_eq!(lab.api.get("pods", POD).is_some(), is_there);
        let message = lab.message("Degraded");
        assert!(message.contains("OutOfcpu: too many pods"), "{message}");
    }
}

#[tokio::test]
async fn an_operator_installed_anew_without_an_image_goes_by_the_nodes_that_run() {
    let lab = Lab::ready(3).await;
    lab.api.remove("pods", POD);
    let defaults = NodeDefaults {
        image: None,
        ..fixtures::defaults()
    };
    let context = Context {
        defaults,
        ..lab.context()
    };
    let _ = reconcile(Arc::new(lab.cluster()), Arc::new(context)).await;
    let pod = lab.api.get("pods", POD).unwrap();
    assert_eq!(pod["spec"]["containers"][0]["image"], "node:1");
    assert_eq!(lab.condition("Stalled").0, "False");
}

#[tokio::test]
async fn a_placement_with_a_node_that_nobody_has_is_not_recorded_although_most_hold_it() {
    let lab = Lab::ready(3).await;
    let held = lab
        .nodes
        .0
        .lock()
        .values()
        .next()
        .unwrap()
        .placement
        .clone();
    let mut document = PlacementDocument::from(&held.unwrap());
    document.epoch = RingEpoch(2);
    document.fingerprint = None;
    document.nodes[0].name = "orders-default-9".into();
    let forged = Placement::try_from(document).unwrap();
    lab.every_node(|node| {
        if !node.name.ends_with("-2") {
            node.placement = Some(forged.clone());
        }
    });
    for _ in 0..3 {
        let _ = lab.run().await;
    }
    assert_eq!(
        lab.condition("Stalled"),
        ("True".into(), "PlacementUnconfirmed".into())
    );
    let message = lab.message("Stalled");
    assert!(message.contains("orders-default-9"), "{message}");
    assert_eq!(lab.ring().unwrap().spec.epoch, 1);
    let honest = lab
        .nodes
        .0
        .lock()
        .values()
        .find(|node| node.name.ends_with("-2"))
        .cloned();
    assert_eq!(
        honest.unwrap().placement.unwrap().epoch(),
        RingEpoch(1),
        "nor handed on"
    );
}

#[tokio::test]
async fn a_cluster_whose_kvring_is_unreadable_or_missing_is_not_said_to_be_unfounded() {
    let faults: [fn(&Lab); 2] = [
        |lab| {
            let mut ring = lab.api.get("kvrings", "orders").unwrap();
            ring["spec"]["epoch"] = json!(-1);
            lab.api.put("kvrings", ring);
        },
        |lab| {
            lab.api.remove("kvrings", "orders");
            lab.api.refuse("kvrings", 500);
        },
    ];
    for spoil in faults {
        let lab = Lab::ready(3).await;
        spoil(&lab);
        let _ = lab.run().await;
        assert_eq!(lab.condition("Available").0, "Unknown");
        let status = lab.cluster().status.unwrap();
        assert_eq!(status.operation, None);
        assert_ne!(status.summary, "Founding");
        for condition in status.conditions {
            assert!(!condition.reason.contains("Found"), "{condition:?}");
        }
        lab.api.refuse_nothing();
        lab.api.remove("kvrings", "orders");
        lab.run_until("Ready").await;
    }
}

#[tokio::test]
async fn only_a_claim_that_was_to_grow_is_told_to_be_set_back() {
    let lab = Lab::ready(3).await;
    lab.api.refuse("persistentvolumeclaims", 403);
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    lab.run().await.unwrap();
    let new = lab.message("Stalled");
    assert!(new.contains("LimitRanges"), "{new}");
    assert!(
        !new.contains("storage.size") && !new.contains("Pending"),
        "{new}"
    );
    lab.size("20Gi");
    pass(60);
    lab.run().await.unwrap();
    let grown = lab.message("Stalled");
    assert!(grown.contains("set storage.size back"), "{grown}");
}

#[tokio::test]
async fn a_cluster_that_can_not_be_observed_has_no_conditions_in_the_metrics() {
    let lab = Lab::ready(3).await;
    let (cluster, context) = (Arc::new(lab.cluster()), Arc::new(lab.context()));
    let run = || Box::pin(reconcile(cluster.clone(), context.clone()));
    let is_reported = || context.metrics.text().contains("kvcluster=\"orders\"");
    run().await.unwrap();
    assert!(is_reported());
    let unwritten = ReconcileError::Retrying("a write failed".to_owned());
    on_error(cluster.clone(), &unwritten, context.clone());
    assert!(is_reported(), "that run has seen the cluster");
    lab.api.hide("kvrings");
    let blind = run().await.unwrap_err();
    on_error(cluster.clone(), &blind, context.clone());
    assert!(!is_reported(), "it would look healthy for ever");
}

/// The claim of a lost machine is deleted only after its pod.
#[tokio::test]
async fn a_deletion_that_a_proxy_answers_has_not_happened() {
    let mut pod = Pod::default();
    pod.metadata.name = Some(POD.to_owned());
    let pods = Api::default_namespaced(fake_api::not_found("404 page not found"));
    assert!(delete_unchanged(&pods, &pod).await.is_err());
    assert!(delete(&pods, &pod).await.is_err());
    let pods = Api::default_namespaced(FakeApi::default().client());
    assert!(delete_unchanged(&pods, &pod).await.unwrap());
    delete(&pods, &pod).await.unwrap();
}
