//! Tests of damage and full disks: a damaged record is `unavailable`, never absent; a full disk still accepts
//! deletes.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_causality::KeyState;
use annulus_proto::model::{ErrorCode, Outcome};

use super::fixture::{Fixture, merge, write};
use crate::replica::{KeyAddress, ReplicaError, Write};
use crate::storage::free_space::FreeSpace;

/// Writes a tombstone without a context, and waits until it is on disk.
async fn delete(fixture: &Fixture, key: &KeyAddress) {
    let delete = Write {
        content: None,
        ..write(key, "")
    };
    let minted = fixture.replica.write(delete).await.unwrap();
    minted.durable.await.unwrap();
}

#[tokio::test]
async fn a_damaged_record_answers_unavailable_to_everything_and_is_not_overwritten() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "some value").await;
    fixture.engine.damage_the_only_record();
    answers_unavailable(&fixture, &key).await;
    fixture.engine.make_cold();
    answers_unavailable(&fixture, &key).await;
    assert_eq!(fixture.engine.writes().len(), 1);
    fixture.put(&fixture.kv("other"), "fine").await;
}

async fn answers_unavailable(fixture: &Fixture, key: &KeyAddress) {
    let errors = [
        fixture.replica.read(key).await.unwrap_err(),
        fixture.replica.digest(key).await.unwrap_err(),
        fixture.replica.write(write(key, "new")).await.unwrap_err(),
        fixture
            .replica
            .merge(merge(key, &KeyState::new()))
            .await
            .unwrap_err(),
        fixture
            .replica
            .digests(key.partition(), None)
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, ReplicaError::Corrupt { .. }), "{error}");
        assert_eq!(
            (error.code(), error.outcome()),
            (ErrorCode::Unavailable, Outcome::Rejected)
        );
    }
}

#[tokio::test]
async fn a_nearly_full_disk_refuses_values_but_takes_deletes_and_reads() {
    let [fixture, roomy] = [
        Fixture::on_disk(FreeSpace::probed(|| Some(4))).await,
        Fixture::new().await,
    ];
    let key = fixture.kv("k");
    roomy.put(&key, "v").await;
    let state = roomy.replica.read(&key).await.unwrap().unwrap();
    let errors = [
        fixture.replica.write(write(&key, "v")).await.unwrap_err(),
        fixture
            .replica
            .merge(merge(&key, &state))
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert_eq!(
            (error.code(), error.outcome()),
            (ErrorCode::DiskFull, Outcome::Rejected)
        );
    }
    delete(&fixture, &key).await;
    assert!(fixture.values(&key).await.is_empty());
}

/// Deletes bring states whose values the disk already has.
/// Examples are the unchanged record of a list with a pop, or a sibling that a delete has left.
#[tokio::test]
async fn a_nearly_full_disk_takes_states_whose_values_it_has() {
    static FREE_PERCENT: AtomicU64 = AtomicU64::new(50);
    let space = FreeSpace::probed(|| Some(FREE_PERCENT.load(Ordering::Relaxed)));
    let [fixture, roomy] = [Fixture::on_disk(space).await, Fixture::new().await];
    let (key, single) = (fixture.kv("k"), fixture.data("k"));
    let spread = async |key| {
        let state = roomy.replica.read(key).await.unwrap().unwrap();
        let merged = fixture.replica.merge(merge(key, &state)).await;
        merged.map(|it| it.changed).map_err(|error| error.code())
    };
    for key in [&key, &single] {
        roomy.put(key, "v").await;
        spread(key).await.unwrap();
    }
    FREE_PERCENT.store(4, Ordering::Relaxed);
    fixture.until_full().await;

    assert_eq!(spread(&key).await, Ok(false));
    delete(&roomy, &key).await;
    assert_eq!(spread(&key).await, Ok(true));
    roomy.put(&key, "v").await;
    assert_eq!(
        spread(&key).await,
        Err(ErrorCode::DiskFull),
        "one more sibling"
    );
    roomy.put(&single, "v").await; // as a change of the expiry does
    assert_eq!(spread(&single).await, Ok(true));
    roomy.put(&single, "new").await;
    assert_eq!(spread(&single).await, Err(ErrorCode::DiskFull));
}
