//! Tests of keyspaces that outlive their objects.

use super::*;

#[tokio::test]
async fn keys_stay_unless_the_last_spec_says_otherwise() {
    let unsaid = json!({"cluster": "orders", "whenDeleted": null});
    for is_deleted_first in [false, true] {
        let lab = Lab::new();
        lab.run().await;
        if is_deleted_first {
            lab.delete();
            lab.run().await;
        }
        let deleted = json!(is_deleted_first.then_some("1969-12-31T00:00:00Z"));
        lab.put(&unsaid, &deleted);
        pass(30);
        assert_eq!(lab.run().await.0, json!([]));
        lab.delete_fully("sessions").await;
        assert_eq!(lab.node.keyspaces.lock().len(), 1);
    }
}

#[tokio::test]
async fn only_an_object_that_has_managed_retained_keys_deletes_them() {
    let lab = Lab::new();
    lab.put(
        &json!({"cluster": "orders", "whenDeleted": "Retain"}),
        &Value::Null,
    );
    lab.run().await;
    let spec = json!({"cluster": "orders", "name": "sessions"});
    lab.add("second", &spec);
    let (finalizers, condition) = lab.run_for("second").await;
    assert_eq!(
        (finalizers, &condition["reason"]),
        (Value::Null, &json!("Refused"))
    );
    lab.delete_fully("sessions").await;
    lab.delete_fully("second").await;
    assert_eq!(lab.node.keyspaces.lock().len(), 1);

    lab.add("third", &spec);
    assert_eq!(lab.run_for("third").await.1["status"], "True");
    lab.delete_fully("third").await;
    assert_eq!(*lab.node.keyspaces.lock(), []);
}

#[tokio::test]
async fn each_step_of_a_deletion_is_an_event() {
    let lab = Lab::new();
    lab.run().await;
    lab.run().await;
    lab.delete_fully("sessions").await;
    let events = lab.api.take_events();
    let reasons = events.iter().filter_map(|it| it.split(':').next());
    assert_eq!(Vec::from_iter(reasons), ["AsWanted", "Deleting"]);
}

#[tokio::test]
async fn a_renamed_object_hands_its_keyspace_over() {
    let lab = Lab::new();
    lab.run().await;
    let manager = lab.node.keyspaces.lock()[0].managed_by.clone();
    for (old, new, ttl) in [("sessions", "second", 60), ("second", "third", 90)] {
        let spec = json!({"cluster": "orders", "name": "sessions", "defaultTtlSeconds": ttl});
        lab.add(new, &spec);
        lab.delete_fully(old).await;
        assert_eq!(lab.node.keyspaces.lock().len(), 1, "the keys are gone");
        assert_eq!(lab.run_for(new).await.1["status"], "True");
        assert_eq!(lab.rules().default_ttl, Some(ttl));
        let asked_as = lab.node.keyspaces.lock()[0].managed_by.clone();
        assert_eq!(asked_as, manager, "nodes refuse another manager");
    }
    lab.add(
        "elsewhere",
        &json!({"cluster": "carts", "name": "sessions"}),
    );
    lab.add("other", &json!({"cluster": "orders"}));
    lab.delete_fully("third").await;
    assert_eq!(*lab.node.keyspaces.lock(), []);
}

#[tokio::test]
async fn a_rename_that_is_taken_back_soon_keeps_the_keys() {
    let lab = Lab::new();
    lab.run().await;
    let spec = json!({"cluster": "orders", "name": "sessions"});
    lab.add("second", &spec);
    lab.mark_deleted("sessions");
    // As long as the old object is there, the rollback can't create it again.
    assert_eq!(lab.run().await.0, json!([]));
    lab.api.remove("kvkeyspaces", "sessions");
    assert_eq!(lab.run_for("second").await.1["status"], "True");
    pass(20);
    lab.add("sessions", &spec);
    lab.delete_fully("second").await;
    assert_eq!(lab.node.keyspaces.lock().len(), 1, "the keys are gone");
    assert_eq!(lab.run().await.1["status"], "True");
}
