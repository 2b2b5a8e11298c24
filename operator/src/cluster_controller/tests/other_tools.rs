//! Tests beside other programs that change, delete or restore the operator's objects.

use k8s_openapi::api::core::v1::Secret;

use super::*;
use crate::cluster_controller::writes::secrets;
use crate::crd::Encryption;

const CLAIMS: &str = "persistentvolumeclaims";

#[tokio::test]
async fn what_outlives_the_cluster_is_not_pruned_by_argo_cd() {
    let lab = Lab::ready(3).await;
    for object in [CLAIMS, "secrets"]
        .into_iter()
        .flat_map(|it| lab.api.all::<Value>(it))
    {
        let options = &object["metadata"]["annotations"]["argocd.argoproj.io/sync-options"];
        assert_eq!(options, "Prune=false,Delete=false", "{object}");
    }
}

#[tokio::test]
async fn a_claim_that_admission_has_changed_is_made_anew_only_for_another_spec() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.pools[0].storage.storage_class_name = Some("fast".into()));
    lab.run().await.unwrap();
    for mut claim in lab.api.all::<Value>(CLAIMS) {
        claim["spec"]["resources"]["requests"]["storage"] = json!("20Gi");
        claim["spec"]["storageClassName"] = json!("fast-encrypted");
        claim["status"] = json!({"phase": "Pending"});
        lab.api.put(CLAIMS, claim);
    }
    let admitted = lab.api.all::<Value>(CLAIMS);
    lab.run().await.unwrap();
    assert_eq!(lab.api.all::<Value>(CLAIMS), admitted);
    lab.size("30Gi");
    let _ = lab.run().await;
    assert_eq!(lab.api.all::<Value>(CLAIMS).len(), 0);
}

/// Returns a cluster whose pods have lost their owners.
async fn with_restored_pods(encryption: Encryption) -> Lab {
    let lab = Lab::new(3);
    lab.encrypt(encryption, None);
    lab.run_until("Ready").await;
    for mut pod in lab.api.all::<Value>("pods") {
        pod["metadata"]["ownerReferences"].take();
        lab.api.put("pods", pod);
    }
    lab
}

#[tokio::test]
async fn restored_pods_that_answer_are_replaced_one_at_a_time() {
    let lab = with_restored_pods(Encryption::Disabled).await;
    let pods = || lab.api.all::<Pod>("pods").into_iter();
    for _ in 0..20 {
        lab.run().await.unwrap();
        assert!(pods().len() >= 2);
    }
    assert!(pods().all(|pod| pod.owner_references().len() == 1));
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn restored_pods_that_refuse_the_operator_go_at_once_unless_they_wait_for_their_files() {
    let lab = with_restored_pods(Encryption::Required).await;
    lab.nodes
        .0
        .lock()
        .values_mut()
        .for_each(|node| node.is_silent = true);
    let mut waiting = lab.api.get("pods", "orders-default-0").unwrap();
    waiting["status"] = json!({"phase": "Pending"});
    lab.api.put("pods", waiting);
    let _ = lab.run().await;
    let left: Vec<_> = lab
        .api
        .all::<Pod>("pods")
        .iter()
        .map(Pod::name_any)
        .collect();
    assert_eq!(left, ["orders-default-0"]);
}

#[tokio::test]
async fn restored_revisions_get_their_owner_back() {
    let lab = Lab::ready(3).await;
    let mut map = lab.api.all::<Value>("configmaps").remove(0);
    let owners = map["metadata"]["ownerReferences"].take();
    lab.api.put("configmaps", map);
    lab.run().await.unwrap();
    let map = lab.api.all::<Value>("configmaps").remove(0);
    assert_eq!(map["metadata"]["ownerReferences"], owners);
}

#[tokio::test]
async fn a_secret_that_is_forbidden_in_whatever_words_is_tried_once_more() {
    let lab = Lab::ready(3).await;
    let secrets = kube::Api::namespaced(lab.api.client(), "shop");
    let secret = lab.api.all("secrets").remove(0);
    lab.api.take_requests();
    for (code, tries) in [(403, 2), (422, 1)] {
        lab.api.refuse("secrets", code);
        assert!(secrets::replace(&secrets, &secret).await.is_err());
        assert_eq!(lab.api.take_requests().len(), tries, "{code}");
    }
}

/// Returns a Secret that a KVUser owns.
fn owned_secret(password: &str) -> Value {
    let owner = json!({"apiVersion": "v1", "kind": "KVUser", "name": "app", "uid": "uid-9"});
    let metadata = json!({"name": "app", "ownerReferences": [owner]});
    json!({"metadata": metadata, "stringData": {"password": password}})
}

/// Overwrites that Secret with the password `new`. Returns whether that succeeded, and what is stored afterwards.
async fn overwrite(api: &FakeApi) -> (bool, Value) {
    let secrets = kube::Api::namespaced(api.client(), "shop");
    let secret: Secret = serde_json::from_value(owned_secret("new")).unwrap();
    let written = secrets::replace(&secrets, &secret).await;
    (written.is_ok(), api.get("secrets", "app").unwrap())
}

#[tokio::test]
async fn a_secret_that_is_forbidden_for_a_moment_keeps_its_owner() {
    for requests in 1..5 {
        let api = FakeApi::default();
        api.put("secrets", owned_secret("old"));
        api.forbid_next("secrets", requests);
        let (is_written, stored) = overwrite(&api).await;
        let owner = &stored["metadata"]["ownerReferences"][0];
        assert_eq!(owner["name"], "app", "{requests} forbidden");
        assert_eq!(stored["stringData"]["password"] == "new", is_written);
    }
}

#[tokio::test]
async fn a_restored_secret_that_may_get_no_owner_is_written_without_one() {
    let api = FakeApi::default();
    let mut restored = owned_secret("old");
    restored["metadata"]["ownerReferences"].take();
    api.put("secrets", restored);
    api.guard_owners();
    let (is_written, stored) = overwrite(&api).await;
    assert!(is_written);
    assert_eq!(stored["stringData"]["password"], "new");
}

/// Changes an object of a ready cluster. Checks that one run sets it back, and that the next one leaves it alone.
async fn is_set_back(plural: &str, name: &str, change: fn(&mut Value)) {
    let lab = Lab::ready(3).await;
    lab.run().await.unwrap();
    let before = lab.api.get(plural, name).unwrap();
    let mut changed = before.clone();
    change(&mut changed["spec"]);
    lab.api.put(plural, changed);
    lab.run().await.unwrap();
    let after = lab.api.get(plural, name).unwrap();
    assert_eq!(after["spec"], before["spec"], "{plural}/{name}");
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    assert_eq!(lab.condition("Stalled").0, "False");
    lab.api.take_requests();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_requests(), ["get kvrings"]);
}

#[tokio::test]
async fn what_is_added_to_a_selector_is_taken_out() {
    for name in ["orders", "orders-peers"] {
        is_set_back("services", name, |spec| spec["selector"]["x"] = json!("y")).await;
    }
    let narrow = |spec: &mut Value| spec["selector"]["matchLabels"]["x"] = json!("y");
    is_set_back("poddisruptionbudgets", "orders", narrow).await;
}

#[tokio::test]
async fn changes_that_an_apply_clashes_with_are_set_back() {
    for name in ["orders", "orders-peers"] {
        is_set_back("services", name, |spec| {
            spec["ports"][0]["port"] = json!(80);
        })
        .await;
    }
    let turn_round = |spec: &mut Value| {
        spec["minAvailable"].take();
        spec["maxUnavailable"] = json!(3);
    };
    is_set_back("poddisruptionbudgets", "orders", turn_round).await;
}

#[tokio::test]
async fn a_pod_that_has_lost_a_label_is_named_with_the_way_back() {
    for (label, value) in [
        (names::CLUSTER_LABEL, "orders"),
        (names::MANAGED_BY_LABEL, names::FIELD_MANAGER),
        ("app.kubernetes.io/component", "node"),
        (NODE_LABEL, "orders-default-0"),
    ] {
        let lab = Lab::ready(3).await;
        let before = lab.api.get("pods", "orders-default-0").unwrap();
        let mut pod = before.clone();
        let labels = pod["metadata"]["labels"].as_object_mut().unwrap();
        labels.remove(label);
        lab.api.put("pods", pod);
        let _ = lab.run().await;
        let told = lab.message("Stalled");
        let way_back = format!("kubectl label pod orders-default-0 --overwrite {label}={value}`");
        assert!(told.contains(&way_back), "{label}: {told}");
        lab.api.put("pods", before);
        lab.run_until("Ready").await;
    }
}

#[tokio::test]
async fn what_a_webhook_has_changed_is_written_again_only_after_another_change() {
    let lab = Lab::new(3);
    lab.api.mutate("cronjobs", |job| {
        let pod = &mut job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
        pod["containers"][0]["image"] = json!("mirror/node:1");
    });
    lab.api.mutate("poddisruptionbudgets", |budget| {
        budget["spec"]["unhealthyPodEvictionPolicy"] = json!("IfHealthyBudget");
    });
    let back_up = |to: &str| {
        let backup = serde_json::from_value(json!({"to": to})).unwrap();
        lab.edit(|cluster| cluster.spec.backup = backup);
    };
    back_up("s3://backups");
    lab.run_until("Ready").await;
    lab.run().await.unwrap();
    lab.api.take_log();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new());

    let job = || lab.api.get("cronjobs", "orders-backup").unwrap();
    let mut by_hand = job();
    by_hand["spec"]["suspend"] = json!(true);
    lab.api.put("cronjobs", by_hand);
    lab.run().await.unwrap();
    assert_eq!(job()["spec"]["suspend"], false);
    back_up("s3://elsewhere");
    lab.run().await.unwrap();
    assert!(job().to_string().contains("s3://elsewhere"));
}
