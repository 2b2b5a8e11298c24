//! Tests of group commit: order, grouping, limits, and the shutdown after a failed log write.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use annulus_causality::EPOCH_LEASE;
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::fixture::{Fixture, merge, request, write};
use crate::keyspace::{Durability, Keyspace};
use crate::replica::{ReplicaError, ReplicaOptions, SideRecords, TombstoneRule, Write};
use crate::storage::high_water::HighWater;
use crate::storage::{Engine as _, Persistence, Space, Store};

const ONE_COMMITTER: ReplicaOptions = ReplicaOptions {
    committers: 1,
    queue_operations: 3,
    queue_bytes: 1 << 20,
    group_operations: 100,
    group_bytes: 1 << 20,
    io: crate::storage::io_pool::IoPoolOptions {
        threads: 1,
        queue_jobs: 8,
    },
    tombstones: TombstoneRule {
        age: Duration::from_secs(60),
        max_clock_skew: Duration::ZERO,
    },
    has_sites: false,
};

/// Polls a future once, so that its operation is queued.
async fn begin<F: Future + Unpin>(future: &mut F) {
    assert!(futures::poll!(future).is_pending());
}

#[tokio::test]
async fn a_write_is_handed_out_before_the_log_and_held_only_after_it() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let minted = fixture
        .replica
        .write(write(&fixture.kv("k"), "v"))
        .await
        .unwrap();
    let mut durable = minted.durable;
    begin(&mut durable).await;
    assert!(fixture.engine.writes().is_empty());
    fixture.engine.release();
    durable.await.unwrap();
    assert_eq!(fixture.engine.writes(), [(1, Persistence::Synced)]);
}

/// Counts how often it is woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn the_writes_of_a_group_are_handed_out_together_after_its_last_operation() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let first = write(&fixture.kv("other"), "v");
    let first = fixture.replica.write(first).await.unwrap();
    let key = fixture.kv("k");
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    let mut minting = Box::pin(fixture.replica.write(write(&key, "v")));
    let polled = minting.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(polled.is_pending(), "the log is busy");
    let seen = wakes.clone();
    let looks = move |_: &mut SideRecords<'_>| Ok(seen.0.load(Ordering::SeqCst));
    let aside = fixture
        .replica
        .write_aside(key.partition(), (0, false), looks);
    let mut aside = Box::pin(aside);
    begin(&mut aside).await;
    fixture.engine.release();
    assert_eq!(aside.await, Ok(0), "the write was handed out alone");
    assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
    minting.await.unwrap().durable.await.unwrap();
    first.durable.await.unwrap();
}

#[tokio::test]
async fn who_looks_at_a_vnode_does_not_wait_for_a_disk_that_hangs() {
    let fixture = Fixture::new().await;
    let partition = fixture.kv("k").partition();
    let keys = (0..).map(|number| fixture.kv(&format!("k{number}")));
    let mut keys = keys.filter(|key| key.partition() == partition);
    // The next new key needs another lease of key epochs, which must be on disk first: every second epoch starts a
    // new key.
    let used = usize::try_from(EPOCH_LEASE).unwrap() * 3 / 8 + 1;
    for key in keys.by_ref().take(used) {
        fixture.put(&key, "v").await;
    }
    fixture.engine.hold();
    let minted = fixture.replica.write(write(&keys.next().unwrap(), "v"));
    let minted = timeout(Duration::from_millis(50), minted).await;
    let replica = fixture.replica.clone();
    #[expect(clippy::disallowed_methods, reason = "it would wait for a lock")]
    let looks = tokio::task::spawn_blocking(move || replica.vnodes().len());
    let seen = timeout(Duration::from_secs(10), looks).await;
    fixture.engine.release();
    assert!(minted.is_err(), "it waits for the lease");
    assert_eq!(seen.expect("it waits, too").unwrap(), 8);
}

#[tokio::test]
async fn what_a_write_found_in_its_group_is_remembered_without_the_rest_of_the_request() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let other = write(&fixture.kv("other"), "v");
    let other = fixture.replica.write(other).await.unwrap();
    let (key, message) = (fixture.kv("k"), Bytes::from(vec![b'v'; 1 << 20]));
    let first = Write {
        content: Some(message.slice(..1)),
        ..write(&key, "")
    };
    let mut both = [first, write(&key, "next")].map(|it| Box::pin(fixture.replica.write(it)));
    for minting in &mut both {
        begin(minting).await;
    }
    fixture.engine.release();
    other.durable.await.unwrap();
    for minting in both {
        minting.await.unwrap().durable.await.unwrap();
    }
    let remembered = fixture.replica.ancestries(&key);
    let found = remembered[1].found.as_deref().unwrap();
    let value = found.siblings()[0].value(0).unwrap();
    assert_eq!(&value[..], b"v");
    assert!(!message.as_ptr_range().contains(&value.as_ptr()));
}

#[tokio::test]
async fn what_gathers_during_one_fsync_shares_the_next_and_sees_each_other() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let first = fixture
        .replica
        .write(write(&fixture.kv("other"), "v"))
        .await
        .unwrap();
    let key = fixture.data("k");
    let mut later: Vec<_> = (0..5)
        .map(|_| Box::pin(fixture.replica.write(write(&key, "v"))))
        .collect();
    for minting in &mut later {
        begin(minting).await;
    }
    fixture.engine.release();
    first.durable.await.unwrap();
    let mut versions = Vec::new();
    for minting in later {
        let minted = minting.await.unwrap();
        versions.push(minted.version);
        minted.durable.await.unwrap();
    }
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert_eq!(
        fixture.engine.writes(),
        [(1, Persistence::Synced), (5, Persistence::Synced)]
    );
    let state = fixture.replica.read(&key).await.unwrap().unwrap();
    let events: u64 = state.clock().iter().map(|(_, counter)| counter).sum();
    assert_eq!((state.siblings().len(), events), (1, 5));
}

#[tokio::test]
async fn a_write_or_a_merge_looks_its_key_up_once() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    let state = fixture.replica.read(&key).await.unwrap().unwrap();
    let before = fixture.engine.reads();
    fixture.put(&key, "w").await;
    assert_eq!(fixture.engine.reads(), before + 1);
    fixture.replica.merge(merge(&key, &state)).await.unwrap();
    assert_eq!(fixture.engine.reads(), before + 2);
}

#[tokio::test]
async fn others_do_not_wait_for_the_disk_with_a_key_that_left_memory() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    fixture.engine.make_cold();
    fixture.engine.hold_reads(true);
    let before = fixture.engine.reads();
    let replica = fixture.replica.clone();
    let cold = tokio::spawn(async move { replica.write(write(&key, "w")).await });
    while fixture.engine.reads() < before + 2 {
        tokio::task::yield_now().await; // in memory first, then on the disk
    }
    fixture.engine.make_warm();
    fixture.put(&fixture.kv("other"), "v").await;
    assert!(!cold.is_finished());
    fixture.engine.hold_reads(false);
    cold.await.unwrap().unwrap().durable.await.unwrap();
}

#[tokio::test]
async fn an_async_keyspace_asks_for_no_fsync() {
    let fixture = Fixture::new().await;
    fixture.put(&fixture.fast("k"), "v").await;
    assert_eq!(fixture.engine.writes(), [(1, Persistence::Buffered)]);
}

#[tokio::test]
async fn writes_keep_their_order_while_the_durability_of_their_keyspace_changes() {
    let fixture = Fixture::new().await;
    let synced = fixture.data("k");
    let rules = Keyspace {
        durability: Durability::Async,
        ..Keyspace::clone(synced.keyspace())
    };
    let buffered = fixture.at(&rules.into(), "k");
    fixture.engine.hold();
    let first = write(&fixture.kv("other"), "v");
    let first = fixture.replica.write(first).await.unwrap();
    let writes = [
        write(&buffered, "before"),
        write(&synced, "synced"),
        write(&buffered, "after"),
    ];
    let mut group = writes.map(|write| Box::pin(fixture.replica.write(write)));
    for minting in &mut group {
        begin(minting).await;
    }
    fixture.engine.release();
    first.durable.await.unwrap();
    for minting in group {
        minting.await.unwrap().durable.await.unwrap();
    }
    let buffered_first = [
        (1, Persistence::Synced),
        (1, Persistence::Buffered),
        (2, Persistence::Synced),
    ];
    assert_eq!(fixture.engine.writes(), buffered_first);
    assert_eq!(fixture.values(&synced).await, ["after"]);
}

#[tokio::test]
async fn what_was_written_without_an_fsync_gets_one_before_it_counts_as_synced() {
    for is_retry in [false, true] {
        let fixture = Fixture::new().await;
        let synced = fixture.data("k");
        let rules = Keyspace {
            durability: Durability::Async,
            ..Keyspace::clone(synced.keyspace())
        };
        let put = async |address| {
            let write = Write {
                request_id: Some(request(1)),
                ..write(address, "v")
            };
            let minted = fixture.replica.write(write).await.unwrap();
            minted.durable.await.unwrap();
            minted.state
        };
        let buffered = fixture.at(&rules.into(), "k");
        let state = put(&buffered).await;
        let syncs = fixture.engine.syncs();
        for _ in 0..2 {
            if is_retry {
                put(&synced).await;
            } else {
                let merged = fixture.replica.merge(merge(&synced, &state)).await;
                assert!(!merged.unwrap().changed);
            }
            assert_eq!(fixture.engine.syncs(), syncs + 1, "the first time only");
        }
    }
}

#[tokio::test]
async fn concurrent_writers_of_one_key_lose_nothing() {
    let fixture = Fixture::with(ReplicaOptions::default()).await;
    let key = fixture.kv("k");
    let mut writers = JoinSet::new();
    for _ in 0..50 {
        let (replica, write) = (fixture.replica.clone(), write(&key, "v"));
        writers.spawn(async move {
            let minted = replica.write(write).await.unwrap();
            minted.durable.await.unwrap();
        });
    }
    writers.join_all().await;
    let state = fixture.replica.read(&key).await.unwrap().unwrap();
    let dots: HashSet<_> = state.siblings().iter().map(|sibling| sibling.dot).collect();
    assert_eq!(dots.len(), 50);
}

#[tokio::test]
async fn a_full_queue_answers_at_once_that_nothing_happened() {
    let fixture = Fixture::with(ONE_COMMITTER).await;
    fixture.engine.hold();
    let blocking = fixture
        .replica
        .write(write(&fixture.kv("k"), "v"))
        .await
        .unwrap();
    let mut queued: Vec<_> = (0..3)
        .map(|_| Box::pin(fixture.replica.write(write(&fixture.kv("k"), "v"))))
        .collect();
    for minting in &mut queued {
        begin(minting).await;
    }
    let refused = fixture
        .replica
        .write(write(&fixture.kv("k"), "v"))
        .await
        .unwrap_err();
    let error = RequestError::from(refused);
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::Overloaded, Outcome::Rejected)
    );
    assert!(error.retry_after.is_some());
    fixture.engine.release();
    blocking.durable.await.unwrap();
    for minting in queued {
        minting.await.unwrap().durable.await.unwrap();
    }
    assert_eq!(fixture.values(&fixture.kv("k")).await.len(), 4);
}

#[tokio::test]
async fn what_nobody_waits_for_any_more_or_comes_too_late_is_not_begun() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let blocking = fixture
        .replica
        .write(write(&fixture.kv("other"), "v"))
        .await
        .unwrap();
    let mut abandoned = Box::pin(fixture.replica.write(write(&fixture.kv("k"), "abandoned")));
    begin(&mut abandoned).await;
    drop(abandoned);
    let deadline = Instant::now() + Duration::from_millis(1);
    let late = Write {
        deadline,
        ..write(&fixture.kv("k"), "late")
    };
    let mut late = Box::pin(fixture.replica.write(late));
    begin(&mut late).await;
    tokio::time::sleep_until(deadline).await;
    fixture.engine.release();
    let refused = late.await.unwrap_err();
    assert_eq!(refused, ReplicaError::DeadlinePassed);
    assert_eq!(
        (refused.code(), refused.outcome()),
        (ErrorCode::Timeout, Outcome::Rejected)
    );
    blocking.durable.await.unwrap();
    assert_eq!(fixture.replica.read(&fixture.kv("k")).await, Ok(None));
}

#[tokio::test]
async fn after_a_failed_log_write_nothing_is_acknowledged_any_more() {
    let fixture = Fixture::new().await;
    let (key, other) = (fixture.kv("k"), fixture.kv("other"));
    fixture.put(&other, "before").await;
    let state = fixture.replica.read(&other).await.unwrap().unwrap();
    fixture.engine.fail_writes();
    let minted = fixture.replica.write(write(&key, "v")).await.unwrap();
    let error = minted.durable.await.unwrap_err();
    assert_eq!(
        (error.code(), error.outcome()),
        (ErrorCode::Unavailable, Outcome::Unknown)
    );
    assert!(fixture.replica.fatal().await.contains("fsync failed"));
    let later = fixture.replica.write(write(&key, "w")).await.unwrap_err();
    assert_eq!(later, ReplicaError::Stopped { applied: false });
    let later = fixture
        .replica
        .merge(merge(&key, &state))
        .await
        .unwrap_err();
    assert_eq!(later.outcome(), Outcome::Rejected);
    let read = fixture.replica.read(&other).await.unwrap_err();
    assert_eq!(read, ReplicaError::Stopped { applied: false });
    assert!(
        fixture.replica.stop().await.is_err(),
        "this is no clean end"
    );
}

#[tokio::test]
async fn a_merge_whose_log_write_failed_is_unknown() {
    let [fixture, other] = [Fixture::new().await, Fixture::new().await];
    let key = fixture.kv("k");
    other.put(&key, "v").await;
    let state = other.replica.read(&key).await.unwrap().unwrap();
    fixture.engine.fail_writes();
    let error = fixture
        .replica
        .merge(merge(&key, &state))
        .await
        .unwrap_err();
    assert!(matches!(error, ReplicaError::LogFailed(_)), "{error}");
    assert_eq!(error.outcome(), Outcome::Unknown);
}

/// A node ends if it can't note what others know of its disk. Trimming the log brings `async` writes to the disk.
#[tokio::test]
async fn notes_about_the_disk_wait_while_too_many_reads_do() {
    let fixture = Fixture::with(ONE_COMMITTER).await;
    let (replica, before) = (&fixture.replica, fixture.engine.reads());
    fixture.engine.hold_reads(true);
    let mut reads = Vec::new();
    for _ in 0..=ONE_COMMITTER.io.queue_jobs {
        let engine = fixture.engine.clone();
        let mut read = Box::pin(replica.on_disk(move || engine.get(Space::Data, b"k").is_ok()));
        begin(&mut read).await;
        reads.push(read);
        // The first one takes the only thread, and the others fill the queue.
        while fixture.engine.reads() == before {
            tokio::task::yield_now().await;
        }
    }
    let mut noting = Box::pin(futures::future::try_join5(
        replica.set_scrub_position(fixture.kv("k").partition(), 1),
        replica.trim_log(),
        replica.raise_generation(9),
        replica.confirm_ids(),
        replica.doubt_disk(),
    ));
    let early = futures::poll!(&mut noting);
    fixture.engine.hold_reads(false);
    assert!(early.is_pending(), "{early:?}");
    noting.await.unwrap();
}

/// Starts a replica with two committers, and with a high-water mark in this directory.
async fn with_a_mark(directory: &tempfile::TempDir) -> Fixture {
    let high_water = Some(HighWater::open(&directory.path().join("mark"), 0).unwrap());
    let fixture = Fixture::with_store(|store| Store {
        high_water,
        ..store
    });
    fixture.await
}

/// Other nodes recognise a snapshot of this run by the mark, so it must not stand still while nobody asks for an fsync.
#[tokio::test]
async fn async_writes_reach_the_disk_and_the_mark_when_the_log_is_next_trimmed() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = with_a_mark(&directory).await;
    fixture.put(&fixture.fast("k"), "v").await;
    let written = fixture.engine.sequence();
    assert!(fixture.replica.written() < written);
    let syncs = fixture.engine.syncs();

    fixture.replica.trim_log().await.unwrap();
    assert_eq!(fixture.replica.written(), written);
    assert_eq!(fixture.engine.syncs(), syncs + 1);
    fixture.replica.trim_log().await.unwrap();
    assert_eq!(fixture.engine.syncs(), syncs + 1, "an idle disk rests");
}

#[tokio::test]
async fn the_mark_reaches_writes_that_two_committers_made_at_the_same_time() {
    for second_of in [Fixture::fast, Fixture::kv] {
        let directory = tempfile::tempdir().unwrap();
        let fixture = with_a_mark(&directory).await;
        let first = fixture.kv("k");
        let mut others = (0..100).map(|number| second_of(&fixture, &number.to_string()));
        let second = others.find(|it| it.partition().0 % 2 != first.partition().0 % 2);
        let begun = fixture.engine.writes_begun();
        fixture.engine.hold();
        let both = futures::future::join3(
            fixture.put(&first, "v"),
            fixture.put(second.as_ref().unwrap(), "v"),
            async {
                while fixture.engine.writes_begun() < begun + 2 {
                    tokio::task::yield_now().await;
                }
                fixture.engine.release();
            },
        );
        both.await;

        fixture.replica.trim_log().await.unwrap();
        assert_eq!(fixture.replica.written(), fixture.engine.sequence());
    }
}
