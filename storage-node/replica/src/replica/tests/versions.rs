//! Tests of the states and versions that result from writes and merges.

use annulus_causality::{HlcStamp, KeyState, MintError, SIBLINGS_MAX};
use annulus_proto::model::{ErrorCode, Outcome, TimeToLive};
use bytes::Bytes;

use super::fixture::{EPOCH, Fixture, NOW_MS, merge, request, write};
use crate::replica::{
    KeyAddress, Reclaim, ReclaimStep, Reclaimed, ReplicaError, Write, version_of,
};

#[tokio::test]
async fn blind_writes_are_siblings_and_a_context_replaces_what_it_saw() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let first = fixture.put(&key, "a").await;
    fixture.put(&key, "b").await;
    assert_eq!(fixture.values(&key).await, ["a", "b"]);
    let next = Write {
        context: first,
        ..write(&key, "c")
    };
    fixture
        .replica
        .write(next)
        .await
        .unwrap()
        .durable
        .await
        .unwrap();
    assert_eq!(
        fixture.values(&key).await,
        ["b", "c"],
        "b was never seen, so it stays"
    );
}

#[tokio::test]
async fn last_writer_wins_with_a_version_that_grows_even_if_the_wall_clock_goes_back() {
    let fixture = Fixture::new().await;
    let key = fixture.data("k");
    let mut last = 0;
    for step in 0..5000 {
        if step == 2500 {
            fixture.clock.set_wall_ms(NOW_MS - 400);
        }
        let minted = fixture.replica.write(write(&key, "v")).await.unwrap();
        assert!(minted.version > last, "step {step}");
        assert_eq!(minted.version, version_of(&minted.state));
        assert_eq!(minted.state.siblings().len(), 1);
        last = minted.version;
    }
}

#[tokio::test]
async fn a_retry_gets_its_first_answer_and_makes_no_sibling() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let send = |number| Write {
        request_id: Some(request(number)),
        ..write(&key, "v")
    };
    let first = fixture.replica.write(send(1)).await.unwrap();
    let retry = fixture.replica.write(send(1)).await.unwrap();
    assert!(retry.replayed && !first.replayed);
    assert_eq!((&retry.clock, retry.version), (&first.clock, first.version));
    assert_eq!(fixture.values(&key).await, ["v"]);
    // A retry that arrives after the value was replaced does not bring the old value back.
    let replace = Write {
        context: first.clock.clone(),
        ..write(&key, "w")
    };
    fixture
        .replica
        .write(replace)
        .await
        .unwrap()
        .durable
        .await
        .unwrap();
    let late = fixture.replica.write(send(1)).await.unwrap();
    assert_eq!((late.replayed, late.version), (true, first.version));
    late.durable.await.unwrap();
    assert_eq!(fixture.values(&key).await, ["w"]);
}

#[tokio::test]
async fn a_delete_leaves_a_tombstone_also_when_it_is_repeated() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let seen = fixture.put(&key, "v").await;
    let delete = Write {
        content: None,
        context: seen,
        ..write(&key, "")
    };
    let deleted = fixture.replica.write(delete.clone()).await.unwrap();
    let again = fixture
        .replica
        .write(Write {
            context: deleted.clock,
            ..delete
        })
        .await
        .unwrap();
    again.durable.await.unwrap();
    assert!(fixture.values(&key).await.is_empty());
    assert!(
        fixture.replica.read(&key).await.unwrap().is_some(),
        "the clock stays"
    );
}

#[tokio::test]
async fn time_to_live_is_absolute_and_hides_the_value_when_over() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let ttl = Some(TimeToLive::from_seconds(60).unwrap());
    let minted = fixture
        .replica
        .write(Write {
            ttl,
            ..write(&key, "v")
        })
        .await
        .unwrap();
    assert_eq!(
        minted.state.siblings()[0].expires_at_ms,
        Some(NOW_MS + 60_000)
    );
    let digest = minted.state.digest();
    minted.durable.await.unwrap();
    assert_eq!(fixture.values(&key).await, ["v"]);
    fixture.clock.set_wall_ms(NOW_MS + 60_000);
    assert!(fixture.values(&key).await.is_empty());
    assert_eq!(
        fixture.replica.digest(&key).await.unwrap(),
        Some(digest),
        "expiry changes no digest"
    );
}

#[tokio::test]
async fn too_many_siblings_are_refused_by_the_minter_but_never_by_a_merge() {
    let fixture = Fixture::new().await;
    let [full, empty] = ["full", "empty"].map(|key| fixture.kv(key));
    for _ in 0..SIBLINGS_MAX {
        fixture.put(&full, "v").await;
    }
    let refused = fixture.replica.write(write(&full, "v")).await.unwrap_err();
    assert!(matches!(
        refused,
        ReplicaError::NotMinted(MintError::SiblingLimit { .. })
    ));
    assert_eq!(
        (refused.code(), refused.outcome()),
        (ErrorCode::Conflict, Outcome::Rejected)
    );
    let state = fixture.replica.read(&full).await.unwrap().unwrap();
    assert_eq!(state.siblings().len(), SIBLINGS_MAX, "nothing was added");
    fixture.replica.merge(merge(&empty, &state)).await.unwrap();
}

#[tokio::test]
async fn a_merge_says_whether_it_changed_anything_and_whether_more_is_known_here() {
    let [fixture, other] = [Fixture::new().await, Fixture::new().await];
    let key = fixture.kv("k");
    other.put(&key, "theirs").await;
    let theirs = other.replica.read(&key).await.unwrap().unwrap();
    let answers = |merged: crate::replica::Merged| (merged.changed, merged.differs);
    let merged = fixture.replica.merge(merge(&key, &theirs)).await.unwrap();
    assert_eq!(answers(merged), (true, false));
    let merged = fixture.replica.merge(merge(&key, &theirs)).await.unwrap();
    assert_eq!(
        answers(merged),
        (false, false),
        "the same again changes nothing"
    );
    assert_eq!(fixture.engine.writes().len(), 1, "and is not written");
    fixture.put(&key, "ours").await;
    let merged = fixture.replica.merge(merge(&key, &theirs)).await.unwrap();
    assert_eq!(answers(merged), (false, true));
    assert_eq!(fixture.values(&key).await, ["ours", "theirs"]);
}

#[tokio::test]
async fn a_stamp_from_the_future_is_refused_and_leaves_nothing() {
    let [fixture, ahead] = [Fixture::new().await, Fixture::new().await];
    let key = fixture.data("k");
    ahead.clock.set_wall_ms(NOW_MS + 10_000);
    ahead.put(&key, "future").await;
    let poison = ahead.replica.read(&key).await.unwrap().unwrap();
    assert!(poison.max_stamp() >= Some(HlcStamp::at_ms(NOW_MS + 10_000)));
    let refused = fixture
        .replica
        .merge(merge(&key, &poison))
        .await
        .unwrap_err();
    assert!(matches!(refused, ReplicaError::ClockSkew(_)), "{refused}");
    assert_eq!(refused.outcome(), Outcome::Rejected);
    assert_eq!(fixture.replica.read(&key).await, Ok(None));
}

#[tokio::test]
async fn a_remembered_request_from_the_future_is_refused_as_well() {
    let [ahead, right, other] = [
        Fixture::new().await,
        Fixture::new().await,
        Fixture::new().await,
    ];
    let key = ahead.kv("k");
    ahead.clock.set_wall_ms(NOW_MS + 3_600_000);
    let named = Write {
        request_id: Some(request(1)),
        ..write(&key, "future")
    };
    let future = ahead.replica.write(named).await.unwrap();
    // Another replica, which does not have this value, overwrites it. Only the remembered request of the old write
    // remains.
    let over = Write {
        context: future.clock.clone(),
        ..write(&key, "now")
    };
    let mut state = KeyState::clone(&right.replica.write(over).await.unwrap().state);
    state.sync(&future.state);
    assert_eq!(state.max_stamp(), Some(HlcStamp::at_ms(NOW_MS)));
    let refused = other.replica.merge(merge(&key, &state)).await.unwrap_err();
    assert!(matches!(refused, ReplicaError::ClockSkew(_)), "{refused}");
}

#[tokio::test]
async fn clocks_that_were_all_set_back_keep_nobody_from_writing() {
    let [fixture, other] = [Fixture::new().await, Fixture::new().await];
    let key = fixture.data("k");
    let hour = 3_600_000;
    for replica in [&fixture, &other] {
        replica.clock.set_wall_ms(NOW_MS + hour);
    }
    fixture.put(&key, "an hour ahead").await;
    let state = fixture.replica.read(&key).await.unwrap().unwrap();
    other.replica.merge(merge(&key, &state)).await.unwrap();
    for replica in [&fixture, &other] {
        replica.clock.set_wall_ms(NOW_MS);
    }
    fixture.put(&key, "set right").await;
    let state = fixture.replica.read(&key).await.unwrap().unwrap();
    other.replica.merge(merge(&key, &state)).await.unwrap();
    assert_eq!(other.values(&key).await, ["set right"]);
    let fresh = fixture.data("another");
    let minted = fixture.replica.write(write(&fresh, "v")).await.unwrap();
    let stamp = minted.state.max_stamp();
    assert_eq!(stamp, Some(HlcStamp::at_ms(NOW_MS)), "not ahead of it");
}

#[tokio::test]
async fn who_doubts_its_clock_stamps_nothing_drops_nothing_and_takes_what_others_wrote() {
    let [fixture, other] = [Fixture::new().await, Fixture::new().await];
    let key = fixture.data("k");
    let ttl = Some(TimeToLive::from_seconds(60).unwrap());
    let short = Write {
        ttl,
        ..write(&key, "v")
    };
    let minted = other.replica.write(short).await.unwrap();
    fixture.clock.set_doubtful(true);
    fixture
        .replica
        .merge(merge(&key, &minted.state))
        .await
        .unwrap();
    let refused = fixture.replica.write(write(&key, "w")).await.unwrap_err();
    assert!(
        matches!(refused, ReplicaError::ClockInDoubt(_)),
        "{refused}"
    );
    assert_eq!(
        (refused.code(), refused.outcome()),
        (ErrorCode::Unavailable, Outcome::Rejected),
        "the next owner may take it"
    );
    fixture.clock.set_wall_ms(NOW_MS + 86_400_000);
    let refused = fixture.replica.reclaim(drop_expired(&key)).await;
    assert!(matches!(refused, Err(ReplicaError::ClockInDoubt(_))));
    fixture.clock.set_doubtful(false);
    let dropped = fixture.replica.reclaim(drop_expired(&key)).await;
    assert_eq!(
        dropped,
        Ok(Reclaimed::Dropped {
            values: 1,
            bytes: 1
        })
    );
}

fn drop_expired(key: &KeyAddress) -> Reclaim {
    Reclaim {
        address: key.clone(),
        through: None,
        step: ReclaimStep::DropExpired,
        deadline: tokio::time::Instant::now() + std::time::Duration::from_secs(9),
        fence: EPOCH,
    }
}

#[tokio::test]
async fn a_clock_that_leaps_between_two_readings_stamps_no_write() {
    for readings in 0..6 {
        let fixture = Fixture::new().await;
        fixture.clock.leap_after(readings);
        match fixture.replica.write(write(&fixture.data("k"), "v")).await {
            Ok(minted) => assert_eq!(minted.state.max_stamp(), Some(HlcStamp::at_ms(NOW_MS))),
            Err(error) => assert!(matches!(error, ReplicaError::ClockInDoubt(_)), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_clock_that_leaps_between_two_readings_drops_no_value() {
    for readings in 0..6 {
        let fixture = Fixture::new().await;
        let key = fixture.data("k");
        let short = Write {
            ttl: Some(TimeToLive::from_seconds(60).unwrap()),
            ..write(&key, "v")
        };
        fixture.replica.write(short).await.unwrap();
        fixture.clock.leap_after(readings);
        let reclaimed = fixture.replica.reclaim(drop_expired(&key)).await;
        let is_dropped = matches!(reclaimed, Ok(Reclaimed::Dropped { values: 1.., .. }));
        assert!(!is_dropped, "after {readings} readings");
    }
}

#[tokio::test]
async fn digests_list_every_key_of_a_partition_in_the_order_of_their_hashes() {
    let fixture = Fixture::new().await;
    let mut expected = 0;
    for number in 0..40 {
        let key = fixture.kv(&format!("key-{number}"));
        fixture.put(&key, "v").await;
        expected += usize::from(key.partition().0 == 3);
    }
    let partition = annulus_ring::PartitionId(3);
    let page = fixture.replica.digests(partition, None).await.unwrap();
    assert_eq!(page.digests.len(), expected);
    for listed in &page.digests {
        let key = fixture.kv(std::str::from_utf8(listed.key.as_bytes()).unwrap());
        assert_eq!(
            fixture.replica.digest(&key).await.unwrap(),
            Some(listed.digest)
        );
    }
    let rest = fixture.replica.digests(partition, page.next).await.unwrap();
    assert_eq!((rest.digests.len(), rest.next), (0, None));
}

#[tokio::test]
async fn what_is_sent_to_other_owners_is_the_resulting_state() {
    let fixture = Fixture::new().await;
    let minted = fixture
        .replica
        .write(write(&fixture.kv("k"), "v"))
        .await
        .unwrap();
    assert_eq!(
        KeyState::decode(&minted.encoded).as_ref(),
        Ok(&*minted.state)
    );
    let value = minted
        .state
        .live(NOW_MS)
        .next()
        .and_then(|sibling| sibling.value(NOW_MS).cloned());
    assert_eq!(value, Some(Bytes::from_static(b"v")));
}

#[tokio::test]
async fn keys_that_left_memory_are_read_from_the_disk() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "a").await;
    fixture.engine.make_cold();
    fixture.put(&key, "b").await;
    assert_eq!(fixture.values(&key).await, ["a", "b"]);
    assert_eq!(fixture.replica.read(&fixture.kv("other")).await, Ok(None));
}

#[tokio::test]
async fn what_concurrent_values_began_with_outlives_other_writes() {
    let fixture = Fixture::new().await;
    let (torn, calm) = (fixture.kv("torn"), fixture.kv("calm"));
    for key in [&torn, &calm] {
        fixture.put(key, "first").await;
    }
    fixture.put(&torn, "second").await;
    assert_eq!(fixture.replica.ancestries(&torn).len(), 2);
    assert_eq!(fixture.replica.ancestries(&calm).len(), 1);
    for number in 0..2000 {
        let other = fixture.kv(&format!("other-{number}"));
        fixture.replica.write(write(&other, "v")).await.unwrap();
    }
    let remembered = fixture.replica.ancestries(&torn);
    let found = remembered.iter().map(|write| write.found.is_some());
    assert_eq!(found.collect::<Vec<_>>(), [false, true]);
    assert_eq!(fixture.replica.ancestries(&calm), []);
}

#[tokio::test]
async fn large_values_are_not_remembered_after_they_were_replaced() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let large = Write {
        content: Some(Bytes::from(vec![b'v'; 100_000])),
        ..write(&key, "")
    };
    fixture.replica.write(large).await.unwrap();
    fixture.put(&key, "small").await;
    assert_eq!(fixture.replica.ancestries(&key).len(), 1);
}
