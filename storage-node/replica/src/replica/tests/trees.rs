//! Tests of stored hash trees: they change together with the data, and are built for data that has none.

use annulus_causality::KeyState;
use annulus_ring::{PartitionCount, PartitionId};

use super::fixture::{Fixture, merge, partitions, write};
use crate::hash_tree as tree;
use crate::replica::{ReplicaError, stored_tree};
use crate::storage::{
    Batch, Engine, KeyRange, Persistence, ScanLimit, Space, Sum, SumBlock, key_encoding, sum_block,
};

const ALL: ScanLimit = ScanLimit::ALL;

fn count() -> PartitionCount {
    PartitionCount::new(8).unwrap()
}

impl Fixture {
    /// Checks that the tree of every vnode, in memory and on disk, matches the data. Returns the number of keys.
    pub(super) async fn check_trees(&self) -> u32 {
        let mut keys = 0;
        for partition in partitions() {
            let range = key_encoding::partition_range(partition);
            let recomputed = stored_tree::recompute(self.engine.as_ref(), count(), &range);
            let recomputed = recomputed.unwrap();
            assert_eq!(recomputed.unreadable, 0);
            let right = recomputed.tree;
            let mut blocks = right.blocks();
            let range = tree::tree_range(partition);
            for entry in self.engine.scan(Space::Tree, &range, ALL).unwrap() {
                let (_, block) = tree::Block::of_stored_key(&entry.key).unwrap();
                let right = blocks.remove(&block).unwrap_or_default();
                assert_eq!(SumBlock::decode(&entry.value), right, "{block:?}");
            }
            assert!(blocks.is_empty(), "missing: {:?}", blocks.keys());
            let root = self.replica.tree_root(partition).await.unwrap();
            assert_eq!(root, right.root().total(), "{partition}");
            keys += root.keys;
        }
        keys
    }

    async fn fill(&self, keys: std::ops::Range<u32>) {
        for key in keys {
            self.put(&self.kv(&format!("key-{key}")), "value").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tree_is_that_of_the_data_whatever_wrote_it() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.check_trees().await, 0, "and is in memory from here");
    fixture.fill(0..20).await;
    fixture.put(&fixture.kv("key-1"), "again").await;
    fixture.put(&fixture.fast("async"), "value").await;
    fixture.put(&fixture.data("last writer"), "one").await;
    fixture.put(&fixture.data("last writer"), "two").await;
    let delete = crate::replica::Write {
        content: None,
        ..write(&fixture.kv("key-2"), "")
    };
    let minted = fixture.replica.write(delete).await.unwrap();
    minted.durable.await.unwrap();
    let elsewhere = Fixture::new().await;
    elsewhere.fill(10..30).await;
    for key in 10..30 {
        let address = elsewhere.kv(&format!("key-{key}"));
        let state = elsewhere.replica.read(&address).await.unwrap().unwrap();
        fixture
            .replica
            .merge(merge(&address, &state))
            .await
            .unwrap();
    }
    assert_eq!(fixture.check_trees().await, 32);
    let fixture = fixture.restart().await;
    fixture
        .put(&fixture.kv("before anybody looked"), "value")
        .await;
    assert_eq!(fixture.check_trees().await, 33);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_a_program_that_kept_no_trees_gets_them() {
    let fixture = Fixture::new().await;
    fixture.fill(0..50).await;
    let mut batch = Batch::new();
    for entry in fixture
        .engine
        .scan(Space::Tree, &KeyRange::default(), ALL)
        .unwrap()
    {
        batch.delete(Space::Tree, entry.key);
    }
    batch.delete(Space::Meta, &b"trees"[..]);
    fixture.engine.write(&batch, Persistence::Synced).unwrap();
    let fixture = fixture.restart().await;
    fixture.replica.keep_trees(count()).await.unwrap();
    assert_eq!(fixture.check_trees().await, 50);
    fixture.replica.keep_trees(count()).await.unwrap();
    assert_eq!(fixture.check_trees().await, 50, "only once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vnode_gives_up_its_tree_with_its_data_and_gets_one_as_it_is_filled() {
    let fixture = Fixture::new().await;
    fixture.fill(0..50).await;
    assert_eq!(
        fixture.check_trees().await,
        50,
        "and is in memory from here"
    );
    let key = fixture.kv("key-7");
    let partition = key.partition();
    let replica = &fixture.replica;
    let states = replica.states(partition, None, usize::MAX).await.unwrap();
    replica.give_up(partition, 1).await.unwrap();
    let blocks = fixture
        .engine
        .scan(Space::Tree, &tree::tree_range(partition), ALL);
    assert!(blocks.unwrap().is_empty());
    let refused = [
        replica.tree_root(partition).await.err(),
        replica
            .tree_blocks(partition, vec![tree::Block::ROOT])
            .await
            .err(),
        replica
            .leaf_keys(count(), partition, Vec::new())
            .await
            .err(),
    ];
    for refused in refused {
        let refused = refused.expect("nobody compares with a vnode that lacks its data");
        assert!(
            matches!(refused, ReplicaError::Rebuilding { .. }),
            "{refused}"
        );
    }
    for stored in &states.states {
        let address = fixture.kv(&stored.key.to_string());
        let state = KeyState::decode(&stored.state).unwrap();
        replica.merge(merge(&address, &state)).await.unwrap();
    }
    replica.serve(partition, 2).await.unwrap();
    assert_eq!(fixture.check_trees().await, 50);
    let fixture = fixture.restart().await;
    assert_eq!(fixture.check_trees().await, 50, "and on disk");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_met_by_a_scrub_or_a_comparison_is_noted() {
    for scrubbed in [true, false] {
        let fixture = Fixture::new().await;
        let key = fixture.kv("k");
        fixture.put(&key, "v").await;
        fixture.engine.damage_the_only_record();
        let replica = &fixture.replica;
        if scrubbed {
            let mut next = Some(0);
            while let Some(first) = next {
                let part = replica.scrub(count(), key.partition(), first).await;
                next = part.unwrap().next;
            }
        } else {
            let leaves = vec![key.leaf()];
            let keys = replica.leaf_keys(count(), key.partition(), leaves).await;
            assert!(keys.unwrap()[0].keys.is_none());
        }
        let unsound = replica.unsound();
        assert!(unsound[0].is_damaged && unsound[0].partition == key.partition());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_block_keeps_no_other_leaf_from_being_compared() {
    let fixture = Fixture::new().await;
    let key = fixture.kv("k");
    fixture.put(&key, "v").await;
    fixture.engine.damage_block_of(key.stored());
    let neighbour = tree::Leaf::new(key.leaf().number() ^ 1).unwrap();
    let (replica, leaves) = (&fixture.replica, vec![key.leaf(), neighbour]);
    let listed = replica.leaf_keys(count(), key.partition(), leaves).await;
    let keys: Vec<_> = listed.unwrap().into_iter().map(|leaf| leaf.keys).collect();
    assert_eq!(keys, [None, Some(Vec::new())]);
    assert!(replica.unsound()[0].is_damaged);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_finds_wrong_sums_and_puts_them_right() {
    let fixture = Fixture::new().await;
    fixture.fill(0..500).await;
    assert_eq!(fixture.check_trees().await, 500);
    let scrub = async || {
        let mut all = crate::replica::Scrubbed::default();
        for partition in partitions() {
            let mut next = Some(0);
            while let Some(first) = next {
                let part = fixture
                    .replica
                    .scrub(count(), partition, first)
                    .await
                    .unwrap();
                all.bytes += part.bytes;
                all.wrong += part.wrong;
                next = part.next;
            }
        }
        all
    };
    let scans = fixture.engine.scans();
    let clean = scrub().await;
    let scans = (fixture.engine.scans() - scans) / 8;
    assert!(scans <= 2 * 64, "{scans} scans for a vnode of 64 parts");
    assert_eq!(clean.wrong, 0);
    assert!(clean.bytes > 500 * 20, "{clean:?}");
    // Makes two checksums wrong: one of a leaf, and one of level 1 in another partition.
    let mut batch = Batch::new();
    let by = sum_block::change(9, Sum { hash: 77, keys: 1 });
    let (leaves, above) = (tree::Block::new(65).unwrap(), tree::Block::new(3).unwrap());
    batch.combine(leaves.stored_key(PartitionId(2)), by.clone());
    batch.combine(above.stored_key(PartitionId(5)), by);
    fixture.engine.write(&batch, Persistence::Synced).unwrap();
    assert_eq!(scrub().await.wrong, 2);
    assert_eq!(scrub().await.wrong, 0);
    let fixture = fixture.restart().await;
    assert_eq!(fixture.check_trees().await, 500);
}
