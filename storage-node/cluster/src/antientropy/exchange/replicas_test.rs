//! Two replicas, compared step by step.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::hash_tree::Way;
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::{KeyAddress, Merge, Replica, Write};
use annulus_replica::storage::Sum;
use annulus_ring::{PartitionId, Placement, RingEpoch};
use bytes::Bytes;

use super::{Exchange, Outcome, RoundLimit, Step};
use crate::placement::examples::{memory_replica, placement_of};

const PARTITION: PartitionId = PartitionId(3);
const PATIENCE: Duration = Duration::from_secs(60);

/// A node's replica of all data.
struct Copy {
    replica: Replica,
    placement: Placement,
    keyspace: Arc<Keyspace>,
}

impl Copy {
    async fn new() -> Self {
        let (replica, placement) = (memory_replica(), placement_of(1, 1));
        let all = placement.partitions().ids().collect();
        replica.own(all, RingEpoch::FIRST).await.unwrap();
        let keyspace = Keyspace::new(KeyspaceName::kv(), ConflictPolicy::Siblings);
        Self {
            replica,
            placement,
            keyspace: Arc::new(keyspace),
        }
    }

    fn at(&self, key: &Key) -> KeyAddress {
        KeyAddress::of(&self.placement, self.keyspace.clone(), key.clone())
    }

    async fn put(&self, key: &Key) {
        let write = Write {
            address: self.at(key),
            content: Some(Bytes::from_static(b"value")),
            context: VersionVector::new(),
            ttl: None,
            request_id: None,
            retry_since_ms: None,
            deadline: SystemClock.now() + PATIENCE,
            fence: RingEpoch::FIRST,
        };
        let minted = self.replica.write(write).await.unwrap();
        minted.durable.await.unwrap();
    }

    /// Merges what another replica has of a key. Returns whether that changed anything.
    async fn take(&self, key: &Key, from: &Self) -> bool {
        let state = from.replica.read(&from.at(key)).await.unwrap();
        let merge = Merge {
            address: self.at(key),
            state: state.unwrap(),
            deadline: SystemClock.now() + PATIENCE,
            fence: RingEpoch::FIRST,
        };
        self.replica.merge(merge).await.unwrap().changed
    }

    async fn root(&self) -> Sum {
        self.replica.tree_root(PARTITION).await.unwrap()
    }
}

/// Compares two replicas of a partition, and repairs the differences.
async fn compare(mine: &Copy, theirs: &Copy) -> Outcome {
    let confirm_after = Duration::from_millis(1);
    let (mut exchange, mut step) = Exchange::begin(RoundLimit::default(), confirm_after);
    let (one, other) = (&mine.replica, &theirs.replica);
    let count = mine.placement.partitions();
    loop {
        step = match step {
            Step::Compare(blocks) => exchange.compared(
                &one.tree_blocks(PARTITION, blocks.clone()).await.unwrap(),
                &other.tree_blocks(PARTITION, blocks).await.unwrap(),
            ),
            Step::List(leaves) => {
                let listed = one.leaf_keys(count, PARTITION, leaves.clone()).await;
                let theirs = other.leaf_keys(count, PARTITION, leaves).await;
                exchange.listed(listed.unwrap(), theirs.unwrap())
            }
            Step::Wait(_) => exchange.waited(),
            Step::Move(moves) => {
                for each in moves {
                    let (from, to) = match each.way {
                        Way::Pull => (theirs, mine),
                        Way::Push => (mine, theirs),
                        Way::Both => panic!("nobody wrote concurrently"),
                    };
                    assert!(to.take(&each.key, from).await, "needless");
                }
                exchange.moved(0)
            }
            Step::End(outcome) => return outcome,
        };
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_differing_keys_cost_few_blocks_and_ten_moves() {
    let (one, other) = (Copy::new().await, Copy::new().await);
    let keys = (0..).map(|number| Key::new(format!("key-{number}")).unwrap());
    let in_partition = keys.filter(|key| one.at(key).partition() == PARTITION);
    for (number, key) in in_partition.take(3000).enumerate() {
        if number % 300 == 7 {
            // Each of the two replicas lacks five keys that the other has.
            let owner = if number % 600 == 7 { &one } else { &other };
            owner.put(&key).await;
            continue;
        }
        one.put(&key).await;
        assert!(other.take(&key, &one).await);
    }
    let outcome = compare(&one, &other).await;
    assert_eq!((outcome.keys, outcome.suspects), (10, 10));
    assert!(outcome.blocks <= 25, "{} blocks", outcome.blocks);
    let (mine, theirs) = (one.root().await, other.root().await);
    assert_eq!((mine, mine.keys), (theirs, 3000));
    let again = compare(&one, &other).await;
    assert_eq!((again.blocks, again.keys), (1, 0));
}
