//! Tests of the removal of tombstones and expired values, and of what must be on disk before it is decided.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Content, Cut, HlcStamp, KeyState, Setting, Sight, VnodeClock, VnodeId};
use annulus_proto::model::{Key, KeyspaceName, TimeToLive};
use annulus_ring::{HashSeed, PartitionId, RingEpoch};
use bytes::Bytes;
use tokio::time::Instant;

use super::fixture::{EPOCH, Fixture, NOW_MS, merge, partitions, soon, write};
use crate::keyspace::{ConflictPolicy, Keyspace};
use crate::replica::{
    Applied, Apply, Crowd, KeyAddress, Merge, PlacedStep, Reclaim, ReclaimStep, Reclaimed,
    ReplicaError, Seen, TombstoneFound, Write,
};
use crate::storage::{Batch, Engine as _, Persistence, Space};
use crate::types::{
    Change, Expiry, Kind, MemberChange, MemberWrite, Only, Refusal, Scalar, Step, Whole,
    member_named,
};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Number of records in a page that holds a whole partition.
const ALL: usize = usize::MAX;

fn reclaim(address: &KeyAddress, step: ReclaimStep) -> Reclaim {
    Reclaim {
        address: address.clone(),
        through: None,
        step,
        deadline: soon(),
        fence: EPOCH,
    }
}

impl Fixture {
    /// Writes a value and deletes it. Returns the state of the tombstone.
    async fn deleted(&self, address: &KeyAddress) -> KeyState {
        let context = self.put(address, "v").await;
        let delete = Write {
            content: None,
            context,
            ..write(address, "")
        };
        let minted = self.replica.write(delete).await.unwrap();
        minted.durable.await.unwrap();
        self.replica.read(address).await.unwrap().unwrap()
    }

    async fn step(&self, address: &KeyAddress, step: ReclaimStep) -> Reclaimed {
        self.replica.reclaim(reclaim(address, step)).await.unwrap()
    }

    /// Returns the number of keys with a value, whether it is exact, and the number of tombstones.
    async fn counted(&self) -> (u64, bool, u64) {
        let counted = self.replica.count_keys(Duration::from_secs(10)).await;
        let (keys, is_exact) = counted.unwrap();
        let deleted = partitions().into_iter();
        let deleted = deleted.map(|partition| self.replica.deleted(partition).keys);
        (keys, is_exact, deleted.sum())
    }

    /// Scans the next page of a partition. Returns the key after which the next one begins.
    async fn page(&self, partition: PartitionId, after: Option<Bytes>) -> Option<Bytes> {
        self.scan(partition, after, ALL).await.next
    }

    /// Returns the keys without members that a scan finds at this time, in pages of at most `entries` records.
    async fn emptied(&self, now_ms: u64, entries: usize) -> Vec<Key> {
        self.clock.set_wall_ms(now_ms);
        let pages = self.scan_all(entries).await.into_iter();
        let emptied = pages.flat_map(|page| page.emptied);
        emptied.map(|(_, key)| key).collect()
    }

    fn vnode(&self, address: &KeyAddress) -> VnodeId {
        let vnodes = self.replica.vnodes();
        let own = vnodes
            .iter()
            .find(|vnode| vnode.partition == address.partition());
        own.unwrap().vnode_id
    }
}

#[tokio::test]
async fn keys_are_counted_at_once_without_the_deleted_ones() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.counted().await, (0, true, 0));
    for key in ["a", "b", "c"] {
        fixture.put(&fixture.kv(key), "v").await;
    }
    for key in ["gone", "back"] {
        fixture.deleted(&fixture.kv(key)).await;
    }
    assert_eq!(fixture.counted().await, (3, true, 2));
    fixture.put(&fixture.kv("back"), "again").await;
    assert_eq!(fixture.counted().await, (4, true, 1));

    // After a restart a scan counts the tombstones again, even if keys are deleted during the scan.
    let fixture = fixture.restart().await;
    assert_eq!(fixture.counted().await, (5, false, 0));
    for partition in partitions() {
        let mut after = fixture.page(partition, None).await;
        if partition == fixture.kv("a").partition() {
            let known = fixture.replica.read(&fixture.kv("a")).await.unwrap();
            let delete = Write {
                content: None,
                context: known.unwrap().context(),
                ..write(&fixture.kv("a"), "")
            };
            let minted = fixture.replica.write(delete).await.unwrap();
            minted.durable.await.unwrap();
        }
        while after.is_some() {
            after = fixture.page(partition, after).await;
        }
    }
    assert_eq!(fixture.counted().await, (3, true, 2));
}

#[tokio::test]
async fn a_tombstone_goes_in_two_steps_and_the_key_can_be_written_again() {
    let fixture = Fixture::new().await;
    let keys = [fixture.kv("k"), fixture.data("k"), fixture.fast("k")];
    // Timestamps never go back, so each key must start at a later time than the previous one ended.
    for (number, key) in (0..).zip(keys) {
        let begins_ms = NOW_MS + 2 * number * DAY_MS;
        fixture.clock.set_wall_ms(begins_ms);
        let digest = fixture.deleted(&key).await.record_digest();
        let vnode = fixture.vnode(&key);
        let confirm = ReclaimStep::Confirm { digest };
        assert_eq!(
            fixture.step(&key, confirm).await,
            Reclaimed::Other,
            "it is young"
        );
        fixture.clock.set_wall_ms(begins_ms + DAY_MS + 1);
        assert_eq!(fixture.step(&key, confirm).await, Reclaimed::Same { vnode });
        let remove = ReclaimStep::Remove { digest, vnode };
        assert_eq!(fixture.step(&key, remove).await, Reclaimed::Same { vnode });
        assert_eq!(fixture.replica.read(&key).await, Ok(None));
        assert_eq!(
            fixture.step(&key, remove).await,
            Reclaimed::Absent { vnode }
        );
        fixture.put(&key, "again").await;
        assert_eq!(fixture.values(&key).await, ["again"]);
    }
}

#[tokio::test]
async fn what_has_changed_since_it_was_confirmed_stays() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let digest = fixture.deleted(&key).await.record_digest();
    let vnode = fixture.vnode(&key);
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS + 1);
    let confirm = ReclaimStep::Confirm { digest };
    assert_eq!(fixture.step(&key, confirm).await, Reclaimed::Same { vnode });
    fixture.put(&key, "new").await;
    let remove = ReclaimStep::Remove { digest, vnode };
    assert_eq!(fixture.step(&key, remove).await, Reclaimed::Other);
    assert_eq!(fixture.values(&key).await, ["new"]);
}

#[tokio::test]
async fn in_one_group_a_write_after_a_removal_finds_nothing_and_one_before_it_is_found() {
    let fixture = Fixture::new().await;
    let (first, second) = (fixture.kv("first"), fixture.kv("second"));
    let digests = [
        fixture.deleted(&first).await.record_digest(),
        fixture.deleted(&second).await.record_digest(),
    ];
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS + 1);
    let remove = |key: &KeyAddress, digest| {
        let vnode = fixture.vnode(key);
        let step = ReclaimStep::Remove { digest, vnode };
        fixture.replica.reclaim(reclaim(key, step))
    };
    fixture.engine.hold();
    let held_up = fixture
        .replica
        .write(write(&fixture.kv("other"), "v"))
        .await
        .unwrap();
    let (mut gone, mut kept) = (
        Box::pin(remove(&first, digests[0])),
        Box::pin(fixture.replica.write(write(&second, "before"))),
    );
    assert!(futures::poll!(&mut gone).is_pending());
    assert!(futures::poll!(&mut kept).is_pending());
    let (mut after, mut changed) = (
        Box::pin(fixture.replica.write(write(&first, "after"))),
        Box::pin(remove(&second, digests[1])),
    );
    assert!(futures::poll!(&mut after).is_pending());
    assert!(futures::poll!(&mut changed).is_pending());
    fixture.engine.release();
    held_up.durable.await.unwrap();
    let same = Reclaimed::Same {
        vnode: fixture.vnode(&first),
    };
    assert_eq!(gone.await, Ok(same));
    let after = after.await.unwrap();
    assert_eq!(after.state.siblings().len(), 1, "the tombstone was gone");
    after.durable.await.unwrap();
    kept.await.unwrap().durable.await.unwrap();
    assert_eq!(changed.await, Ok(Reclaimed::Other));
    assert_eq!(fixture.values(&first).await, ["after"]);
    assert_eq!(fixture.values(&second).await, ["before"]);
}

#[tokio::test]
async fn what_is_confirmed_is_on_disk_whatever_the_keyspace_asks_for() {
    let fixture = Fixture::new().await;
    let key = fixture.fast("k");
    let digest = fixture.deleted(&key).await.record_digest();
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS + 1);
    let before = fixture.engine.syncs();
    fixture.step(&key, ReclaimStep::Confirm { digest }).await;
    assert_eq!(fixture.engine.syncs(), before + 1);
    fixture.engine.fail_writes();
    let confirm = reclaim(&key, ReclaimStep::Confirm { digest });
    let failed = fixture.replica.reclaim(confirm).await;
    assert!(
        matches!(failed, Err(ReplicaError::LogFailed(_))),
        "{failed:?}"
    );
}

#[tokio::test]
async fn an_older_placement_or_a_passed_deadline_removes_nothing() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let digest = fixture.deleted(&key).await.record_digest();
    let vnode = fixture.vnode(&key);
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS + 1);
    let remove = reclaim(&key, ReclaimStep::Remove { digest, vnode });
    let stale = Reclaim {
        fence: RingEpoch(EPOCH.0 - 1),
        ..remove.clone()
    };
    let late = Reclaim {
        deadline: Instant::now(),
        ..remove
    };
    let refused = fixture.replica.reclaim(stale).await;
    assert!(
        matches!(refused, Err(ReplicaError::StaleEpoch { .. })),
        "{refused:?}"
    );
    assert_eq!(
        fixture.replica.reclaim(late).await,
        Err(ReplicaError::DeadlinePassed)
    );
    assert!(fixture.replica.read(&key).await.unwrap().is_some());
}

#[tokio::test]
async fn a_merge_that_waited_past_its_deadline_is_refused() {
    let fixture = Fixture::new().await;
    let (key, other) = (fixture.kv("k"), fixture.kv("other"));
    let state = fixture.deleted(&key).await;
    // A write is delayed in the log, and the merge waits behind it.
    fixture.engine.hold();
    let held_up = fixture.replica.write(write(&other, "v")).await.unwrap();
    let deadline = Instant::now() + Duration::from_millis(50);
    let late = fixture.kv("late");
    let mut merged = Box::pin(fixture.replica.merge(Merge {
        deadline,
        ..merge(&late, &state)
    }));
    assert!(futures::poll!(&mut merged).is_pending());
    tokio::time::sleep_until(deadline).await;
    fixture.engine.release();
    assert_eq!(merged.await, Err(ReplicaError::DeadlinePassed));
    held_up.durable.await.unwrap();
    assert_eq!(fixture.replica.read(&late).await, Ok(None));
}

#[tokio::test]
async fn an_expired_value_leaves_its_dot_and_a_late_copy_does_not_bring_it_back() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let ttl = Some(TimeToLive::from_seconds(60).unwrap());
    let minted = fixture.replica.write(Write {
        ttl,
        ..write(&key, "value")
    });
    let minted = minted.await.unwrap();
    let whole = KeyState::clone(&minted.state);
    minted.durable.await.unwrap();
    let drop = ReclaimStep::DropExpired;
    let nothing = Reclaimed::Dropped {
        values: 0,
        bytes: 0,
    };
    fixture.clock.set_wall_ms(NOW_MS + 61_000);
    assert_eq!(fixture.step(&key, drop).await, nothing, "clocks may differ");
    fixture.clock.set_wall_ms(NOW_MS + 60_000 + 600_001);
    let (values, bytes) = (1, 5);
    let dropped = Reclaimed::Dropped { values, bytes };
    assert_eq!(fixture.step(&key, drop).await, dropped);
    let kept = fixture.replica.read(&key).await.unwrap().unwrap();
    assert_eq!((kept.digest(), kept.value_bytes()), (whole.digest(), 0));
    let merged = fixture.replica.merge(merge(&key, &whole)).await.unwrap();
    assert!(!merged.changed && !merged.differs);
    assert_eq!(fixture.replica.read(&key).await, Ok(Some(kept)));
    assert_eq!(fixture.step(&key, drop).await, nothing);
}

#[tokio::test]
async fn a_scan_finds_what_can_be_reclaimed_page_by_page() {
    let fixture = Fixture::new().await;
    let partition = fixture.kv("deleted").partition();
    let mut deleted = 0;
    for number in 0..40 {
        let key = fixture.kv(&format!("k{number}"));
        if number % 2 == 0 {
            fixture.deleted(&key).await;
            deleted += usize::from(key.partition() == partition);
        } else {
            fixture.put(&key, "live").await;
        }
    }
    let (mut found, mut pages, mut cursor) = (0, 0, None);
    loop {
        let page = fixture.scan(partition, cursor, 2).await;
        found += page.findings.len();
        pages += 1;
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(found, deleted);
    assert!(deleted == 0 || pages > 1, "{pages} pages");
}

/// Returns the own record of a set that was last written at `NOW_MS`.
fn own_record(expires_at_ms: Option<u64>) -> KeyState {
    let mut clock = VnodeClock::create(VnodeId(1));
    let lease = clock.needs_lease().unwrap();
    clock.lease_granted(&lease);
    let setting = Setting {
        content: Content::Value(Whole::Members(Kind::Set).encode()),
        stamp: HlcStamp::at_ms(NOW_MS),
        expires_at_ms,
        cut: Some(Cut::default()),
        goes_on: false,
    };
    let sight = Sight {
        cut: &Cut::default(),
        now_ms: NOW_MS,
    };
    clock.set(None, setting, sight).unwrap()
}

#[tokio::test]
async fn a_scan_finds_sets_whose_last_member_went_long_ago() {
    let fixture = Fixture::new().await;
    let types = Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types);
    let types = Arc::new(types);
    let member = member_named(HashSeed(1), Kind::Set, b"member");
    let expires_at_ms = Some(NOW_MS + 9 * DAY_MS);
    for (address, state) in [
        (fixture.at(&types, "emptied"), own_record(None)),
        (fixture.at(&types, "expires"), own_record(expires_at_ms)),
        (fixture.at(&types, "full"), own_record(None)),
        // What the member's record holds makes no difference.
        (
            fixture.at(&types, "full").with_member(member),
            own_record(None),
        ),
    ] {
        fixture
            .replica
            .merge(merge(&address, &state))
            .await
            .unwrap();
    }
    // A plain value with the bytes of a set's own record.
    fixture.put(&fixture.kv("plain"), "\u{2}").await;
    let emptied = Key::new("emptied".to_owned()).unwrap();
    for entries in [1, usize::MAX] {
        let early = fixture.emptied(NOW_MS + DAY_MS - 1, entries).await;
        assert!(early.is_empty(), "{early:?}");
        let found = fixture.emptied(NOW_MS + DAY_MS, entries).await;
        assert_eq!(found, std::slice::from_ref(&emptied));
    }
}

/// Makes changes of a set of which a read quorum has just found no members.
async fn change_emptied(
    fixture: &Fixture,
    set: &KeyAddress,
    steps: Vec<(Change, Vec<KeyAddress>)>,
) -> Applied {
    let mut seen = Seen::default();
    seen.record(set);
    seen.members(set, Crowd::default());
    let steps = steps.into_iter().map(|(change, members)| PlacedStep {
        address: set.clone(),
        change,
        expiry: Expiry::Keep,
        members,
        lot: 0,
    });
    let apply = Apply {
        steps: steps.collect(),
        seen,
        deadline: soon(),
        fence: EPOCH,
    };
    fixture.replica.apply(apply).await.unwrap()
}

#[tokio::test]
async fn an_emptied_set_is_deleted_unless_a_member_has_come_meanwhile() {
    let fixture = Fixture::new().await;
    let types = Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types);
    let types = Arc::new(types);
    let [set, emptied] = ["set", "emptied"].map(|key| fixture.at(&types, key));
    for own in [&set, &emptied].map(|set| merge(set, &own_record(None))) {
        fixture.replica.merge(own).await.unwrap();
    }
    let member = MemberChange {
        name: Bytes::from_static(b"member"),
        to: MemberWrite::Put(Scalar::Text(Bytes::new())),
        only: Only::Always,
    };
    let place = member_named(HashSeed(1), Kind::Set, &member.name);
    let place = set.clone().with_member(place);
    let add = Change::Members {
        kind: Kind::Set,
        changes: vec![member],
    };
    let delete = || {
        let steps = Step::delete_emptied(set.key()).into_iter();
        steps.map(|step| (step.change, Vec::new())).collect()
    };
    let added = change_emptied(&fixture, &set, vec![(add, vec![place])]).await;
    assert!(matches!(added, Applied::Done { .. }), "{added:?}");
    let refused = change_emptied(&fixture, &set, delete()).await;
    assert!(
        matches!(
            refused,
            Applied::Refused {
                why: Refusal::NotMet,
                ..
            }
        ),
        "{refused:?}"
    );
    assert!(fixture.replica.is_counted(&set));
    let deleted = change_emptied(&fixture, &emptied, delete()).await;
    assert!(matches!(deleted, Applied::Done { .. }), "{deleted:?}");
    let is_counted = fixture.replica.is_counted(&emptied);
    assert!(!is_counted, "it would take the place of another key");
}

#[tokio::test]
async fn a_damaged_record_is_told_from_an_absent_one_and_does_not_stop_the_others() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let digest = fixture.deleted(&key).await.record_digest();
    fixture.engine.damage_the_only_record();
    let step = ReclaimStep::Confirm { digest };
    let steps = vec![reclaim(&key, step), reclaim(&fixture.kv("none"), step)];
    let found = fixture.replica.reclaim_all(steps).await.unwrap().found;
    assert_eq!(found, [TombstoneFound::Damaged, TombstoneFound::Absent]);
}

#[tokio::test]
async fn a_removal_takes_the_key_out_of_the_hash_tree_in_the_same_write() {
    let fixture = Fixture::new().await;
    let (gone, dropped, kept) = (
        fixture.kv("gone"),
        fixture.kv("dropped"),
        fixture.fast("kept"),
    );
    fixture.put(&kept, "value").await;
    let mut expiring = write(&dropped, "value");
    expiring.ttl = Some(TimeToLive::from_seconds(1).unwrap());
    let minted = fixture.replica.write(expiring).await.unwrap();
    minted.durable.await.unwrap();
    let digest = fixture.deleted(&gone).await.record_digest();
    assert_eq!(fixture.check_trees().await, 3, "and is in memory from here");
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS / 2);
    fixture.step(&dropped, ReclaimStep::DropExpired).await;
    assert_eq!(fixture.check_trees().await, 3, "expiry changes no hash");
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS + 1);
    let vnode = fixture.vnode(&gone);
    let remove = ReclaimStep::Remove { digest, vnode };
    assert_eq!(fixture.step(&gone, remove).await, Reclaimed::Same { vnode });
    assert_eq!(fixture.check_trees().await, 2);
    fixture.put(&gone, "again").await;
    assert_eq!(fixture.check_trees().await, 3);
}

#[tokio::test]
async fn a_vnode_that_lacks_its_data_confirms_nothing_and_under_its_new_id_removes_nothing() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let state = fixture.deleted(&key).await;
    fixture.clock.set_wall_ms(NOW_MS + DAY_MS + 1);
    let digest = state.record_digest();
    let confirm = ReclaimStep::Confirm { digest };
    let before = fixture.vnode(&key);
    let vnode = before;
    assert_eq!(fixture.step(&key, confirm).await, Reclaimed::Same { vnode });
    let replica = &fixture.replica;
    replica.give_up(key.partition(), 1).await.unwrap();
    replica.merge(merge(&key, &state)).await.expect("filled");
    let remove = ReclaimStep::Remove { digest, vnode };
    for step in [confirm, remove, ReclaimStep::DropExpired] {
        let refused = replica.reclaim(reclaim(&key, step)).await;
        assert!(
            matches!(refused, Err(ReplicaError::Rebuilding { .. })),
            "{refused:?}"
        );
        let all = replica.reclaim_all(vec![reclaim(&key, step)]).await;
        assert!(all.is_err(), "{all:?}");
    }
    let incarnation = replica.unsound()[0].incarnation;
    replica.serve(key.partition(), incarnation).await.unwrap();
    assert_eq!(fixture.step(&key, remove).await, Reclaimed::Other);
    let vnode = fixture.vnode(&key);
    assert_ne!(vnode, before);
    assert_eq!(fixture.step(&key, confirm).await, Reclaimed::Same { vnode });
}

#[tokio::test]
async fn damage_that_the_scan_meets_is_noted() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    fixture.engine.damage_the_only_record();
    assert_eq!(fixture.scan(key.partition(), None, ALL).await.damaged, 1);
    assert_eq!(fixture.replica.unsound().len(), 1);
}

#[tokio::test]
async fn the_scan_does_not_take_a_newer_programs_record_for_damage() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let (stored, format) = (key.stored_bytes(), &[2_u8][..]);
    let checksum = crc32c::crc32c(&[format, &stored[..]].concat()).to_le_bytes();
    let record = [format, &checksum[..]].concat();
    let mut batch = Batch::new();
    batch.put(Space::Data, stored.clone(), record);
    fixture.engine.write(&batch, Persistence::Synced).unwrap();
    assert_eq!(fixture.scan(key.partition(), None, ALL).await.damaged, 0);
    assert!(fixture.replica.unsound().is_empty());
}
