//! Tests of restarts: which data is kept, and which is distrusted.

use std::collections::HashSet;
use std::pin::pin;

use annulus_causality::{KeyState, VnodeRecord};
use annulus_ring::PartitionId;

use super::fixture::{EPOCH, Fixture, merge, partitions, write};
use crate::replica::{KeyAddress, Origin, ReplicaError, ReplicaOptions, VnodeIds};
use crate::storage::{Batch, Engine as _, Persistence, Space, recovery};

#[tokio::test]
async fn a_clean_restart_goes_on_under_the_same_epochs() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    let (before, generation) = (fixture.replica.vnodes(), fixture.replica.generation());
    fixture.replica.stop().await.unwrap();
    let refused = fixture.replica.write(write(&key, "w")).await.unwrap_err();
    assert_eq!(refused, ReplicaError::Stopped { applied: false });
    let fixture = fixture.restart().await;
    assert_eq!(fixture.replica.vnodes(), before);
    assert_eq!(fixture.replica.generation(), generation + 1);
    assert_eq!(fixture.values(&key).await, ["v"]);
}

#[tokio::test]
async fn a_clean_end_waits_for_no_compaction() {
    let fixture = Fixture::new().await;
    fixture.engine.hold_compactions();
    let replica = fixture.replica.clone();
    let compacting = tokio::spawn(async move { replica.give_space_back().await });
    while !fixture.engine.compacts() {
        tokio::task::yield_now().await;
    }
    fixture.replica.stop().await.unwrap();
    compacting.await.unwrap();
}

#[tokio::test]
async fn a_deleted_copy_takes_space_across_restarts_until_it_is_given_back() {
    let fixture = Fixture::new().await;
    fixture.replica.own(Vec::new(), EPOCH).await.unwrap();
    assert_eq!(fixture.replica.erase(PartitionId(3)).await, Ok(true));
    let fixture = fixture.restart().await;
    assert_eq!(*fixture.replica.shared.erased.lock(), [PartitionId(3)]);
    fixture.replica.give_space_back().await;
    assert_eq!(fixture.restart().await.replica.taking_space(), 0);
}

#[tokio::test]
async fn a_crash_ends_all_epochs_but_not_the_identity_of_a_vnode() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    let before = fixture.replica.vnodes();
    let fixture = fixture.restart().await;
    for (before, after) in before.iter().zip(fixture.replica.vnodes()) {
        assert_eq!(before.vnode_id, after.vnode_id);
        assert!(after.min_valid_epoch > before.min_valid_epoch);
    }
    let minted = fixture.replica.write(write(&key, "w")).await.unwrap();
    let epochs: Vec<_> = minted
        .state
        .siblings()
        .iter()
        .map(|s| s.dot.actor.epoch)
        .collect();
    assert!(
        epochs[0] < epochs[1],
        "the new dot is of a fresh epoch: {epochs:?}"
    );
}

#[tokio::test]
async fn vnodes_have_different_identities() {
    let fixture = Fixture::new().await;
    let vnodes = fixture.replica.vnodes();
    let ids: HashSet<_> = vnodes.iter().map(|vnode| vnode.vnode_id).collect();
    assert_eq!((vnodes.len(), ids.len()), (8, 8));
}

#[tokio::test]
async fn a_node_that_ends_while_it_doubts_its_disk_goes_on_with_that() {
    let fixture = Fixture::new().await;
    let all = partitions().len();
    let replica = fixture.replica.clone();
    // Only two writes succeed: the mark that the disk is in doubt, and the first vnode's new id.
    fixture.engine.hold_after(2);
    {
        let mut doubting = pin!(replica.doubt_disk());
        while replica.unsound().is_empty() {
            let polled = futures::poll!(doubting.as_mut());
            assert!(polled.is_pending(), "it has more than one copy");
            tokio::task::yield_now().await;
        }
    }
    assert!(replica.unsound().len() < all);
    fixture.engine.release();
    drop(replica);
    let fixture = fixture.restart().await;
    assert!(fixture.replica.log_was_cut(), "the next start has to know");
    fixture.replica.doubt_disk().await.unwrap();
    assert_eq!(fixture.replica.unsound().len(), all);
    let fixture = fixture.restart().await;
    assert!(!fixture.replica.log_was_cut());
}

#[tokio::test]
async fn an_older_disk_may_have_lost_partitions_that_it_knows_nothing_of() {
    let fixture = Fixture::new().await;
    let replica = &fixture.replica;
    replica.own(Vec::new(), EPOCH).await.unwrap();
    assert_eq!(replica.erase(PartitionId(3)).await, Ok(true));
    replica.doubt_disk().await.unwrap();
    replica.own(vec![PartitionId(3)], EPOCH).await.unwrap();
    let rebuilding = replica.unsound().remove(0).rebuilding.unwrap();
    assert_eq!(rebuilding.origin, Origin::Older);
}

/// Replaces a vnode's record by one with this next key epoch, and restarts.
async fn with_record(fixture: Fixture, partition: PartitionId, next_key_epoch: u32) -> Fixture {
    let vnode = fixture.replica.vnode(partition).unwrap();
    let record = VnodeRecord {
        vnode_id: vnode.vnode_id,
        next_key_epoch,
        lease_end: next_key_epoch,
        min_valid_epoch: 1,
    };
    let mut batch = Batch::new();
    let key = [&b"vnode/"[..], &partition.0.to_be_bytes()].concat();
    batch.put(Space::Meta, key, record.encode());
    fixture.engine.write(&batch, Persistence::Synced).unwrap();
    fixture.restart().await
}

/// Returns a replica whose disk has forgotten a key that it minted, and that key with its state.
async fn rolled_back() -> (Fixture, KeyAddress, KeyState) {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    let state = fixture.replica.read(&key).await.unwrap().unwrap();
    let mut batch = Batch::new();
    batch.delete(Space::Data, key.stored().clone());
    fixture.engine.write(&batch, Persistence::Synced).unwrap();
    let fixture = with_record(fixture, key.partition(), 1).await;
    (fixture, key, state)
}

fn is_to_be_rebuilt(fixture: &Fixture, partition: PartitionId) -> bool {
    let unsound = fixture.replica.unsound();
    unsound
        .iter()
        .any(|vnode| vnode.partition == partition && vnode.is_damaged)
}

#[tokio::test]
async fn a_vnode_that_has_used_up_its_key_epochs_is_to_be_rebuilt() {
    let fixture = Fixture::new().await;
    let partition = fixture.kv("k").partition();
    let fixture = with_record(fixture, partition, u32::MAX - 4).await;
    let status = fixture.replica.vnode(partition).unwrap();
    assert_eq!(status.epochs_left, 4, "people can see it come");
    let keys = (0..).map(|number| fixture.kv(&format!("k{number}")));
    for key in keys.filter(|key| key.partition() == partition).take(10) {
        if let Err(error) = fixture.replica.write(write(&key, "v")).await {
            assert!(
                matches!(error, ReplicaError::VnodeUnsound { .. }),
                "{error}"
            );
            assert!(is_to_be_rebuilt(&fixture, partition));
            return;
        }
    }
    panic!("there is no end of key epochs");
}

#[tokio::test]
async fn a_vnode_with_few_key_epochs_goes_on_under_a_new_id_with_its_data() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    let fixture = with_record(fixture, key.partition(), u32::MAX - 4).await;
    let replica = &fixture.replica;
    let minted = replica.write(write(&key, "v")).await.unwrap();
    let before = replica.vnodes();
    replica.rename_spent_vnodes().await.unwrap();
    for (before, after) in before.iter().zip(replica.vnodes()) {
        assert_eq!(
            before.vnode_id != after.vnode_id,
            after.partition == key.partition()
        );
    }
    let others = (0..).map(|number| fixture.kv(&format!("k{number}")));
    for other in others
        .filter(|it| it.partition() == key.partition())
        .take(10)
    {
        replica.write(write(&other, "v")).await.unwrap();
    }
    assert_eq!(
        replica.read(&key).await.unwrap().as_ref(),
        Some(&*minted.state)
    );
    assert!(replica.unsound().is_empty());
}

#[tokio::test]
async fn a_vnode_whose_record_was_rolled_back_is_to_be_rebuilt() {
    let (fixture, key, state) = rolled_back().await;
    let refused = fixture
        .replica
        .merge(merge(&key, &state))
        .await
        .unwrap_err();
    assert!(
        matches!(refused, ReplicaError::VnodeUnsound { .. }),
        "{refused}"
    );
    assert!(is_to_be_rebuilt(&fixture, key.partition()));
}

#[tokio::test]
async fn an_older_disk_waits_with_events_that_it_has_forgotten_until_it_has_new_ids() {
    let (fixture, key, state) = rolled_back().await;
    fixture.replica.set_vouches(false);
    let refused = fixture.replica.merge(merge(&key, &state)).await;
    let is_unrecognised = matches!(refused, Err(ReplicaError::Unrecognised { .. }));
    assert!(is_unrecognised, "{refused:?}");
    fixture.replica.rename_vnodes().await.unwrap();
    fixture.replica.merge(merge(&key, &state)).await.unwrap();
    assert!(fixture.replica.unsound().is_empty());
}

#[tokio::test]
async fn renamed_vnodes_keep_their_data_and_their_new_ids() {
    let ids = |fixture: &Fixture| -> HashSet<_> {
        let vnodes = fixture.replica.vnodes();
        vnodes.iter().map(|vnode| vnode.vnode_id).collect()
    };
    let options = ReplicaOptions {
        has_sites: true,
        ..ReplicaOptions::default()
    };
    let fixture = Fixture::with(options).await;
    let (key, before) = (fixture.kv("k"), ids(&fixture));
    fixture.put(&key, "v").await;
    assert_eq!(fixture.replica.renamed_at_ms(), 0);
    fixture.replica.rename_vnodes().await.unwrap();
    let first = fixture.replica.renamed_at_ms();
    fixture.replica.rename_vnodes().await.unwrap();
    let after = ids(&fixture);
    assert!(after.is_disjoint(&before));
    let fixture = fixture.restart().await;
    assert_eq!(ids(&fixture), after);
    assert_eq!(fixture.values(&key).await, ["v"]);
    let last = fixture.replica.renamed_at_ms();
    assert!(last > first, "it grows although the clock stands still");
}

#[tokio::test]
async fn ids_stay_in_question_until_a_run_has_settled_them_also_without_sites() {
    let alone = Fixture::new().await.restart().await;
    assert_eq!(alone.replica.ids_at_start(), VnodeIds::NeedAnswers);
    alone.replica.rename_vnodes().await.unwrap();
    let alone = alone.restart().await;
    assert_eq!(alone.replica.ids_at_start(), VnodeIds::NeedAnswers);
    let options = ReplicaOptions {
        has_sites: true,
        ..ReplicaOptions::default()
    };
    let fixture = Fixture::with(options).await;
    assert_eq!(fixture.replica.ids_at_start(), VnodeIds::Safe);
    // No later start is told of sites.
    let fixture = fixture.restart().await;
    assert_eq!(fixture.replica.ids_at_start(), VnodeIds::NeedWitness);
    fixture.replica.confirm_ids().await.unwrap();
    let fixture = fixture.restart().await;
    assert_eq!(fixture.replica.ids_at_start(), VnodeIds::NeedWitness);
    let fixture = fixture.restart().await;
    assert_eq!(fixture.replica.ids_at_start(), VnodeIds::Suspect);
    fixture.replica.rename_vnodes().await.unwrap();
    let fixture = fixture.restart().await;
    assert_eq!(fixture.replica.ids_at_start(), VnodeIds::NeedWitness);
}

#[tokio::test]
async fn gaps_in_the_log_make_scrubs_due_because_trees_lack_changes() {
    let (fixture, partition) = (Fixture::new().await, PartitionId(3));
    let replica = &fixture.replica;
    replica.set_scrubbed_at_ms(partition, 77).await.unwrap();
    replica.doubt_disk().await.unwrap();
    assert_eq!(replica.scrubbed_at_ms(partition).await, Ok(Some(77)));
    recovery::note_gaps(fixture.engine.as_ref()).unwrap();
    replica.doubt_disk().await.unwrap();
    assert_eq!(replica.scrubbed_at_ms(partition).await, Ok(Some(0)));
}
