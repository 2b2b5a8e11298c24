//! Tests of keyspaces that are caches: which keys are evicted, which stay, and that nothing else is affected.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use annulus_proto::model::KeyspaceName;

use super::fixture::{Fixture, merge, write};
use crate::clock::Clock as _;
use crate::entropy::{Randomness as _, SeededRandomness};
use crate::keyspace::{ConflictPolicy, Durability, Eviction, Keyspace};
use crate::replica::{KeyAddress, ReplicaOptions, Write};

const VALUE: &str = "a value that takes some room: \
    0123456789012345678901234567890123456789012345678901234567890123456789";

fn cache(evict: Eviction) -> Arc<Keyspace> {
    let name = KeyspaceName::new("pages").unwrap();
    Arc::new(Keyspace {
        evict: Some(evict),
        durability: Durability::Async,
        ..Keyspace::new(name, ConflictPolicy::Lww)
    })
}

/// Writes ten times as much as the cache may hold, while it reads `hot` again and again. Returns whether `hot` is
/// still there.
async fn is_kept(fixture: &Fixture, hot: &KeyAddress) -> bool {
    fixture.replica.bound_caches(20_000).await.unwrap();
    fixture.put(hot, VALUE).await;
    for number in 0..1000 {
        let other = fixture.at(hot.keyspace(), &format!("other-{number}"));
        fixture.put(&other, VALUE).await;
        if number % 5 == 0 {
            fixture.replica.read(hot).await.unwrap();
        }
    }
    !fixture.values(hot).await.is_empty()
}

#[tokio::test]
async fn what_is_read_stays_and_what_nobody_reads_goes() {
    for evict in [Eviction::Lru, Eviction::Lfu] {
        let fixture = Fixture::new().await;
        let pages = cache(evict);
        fixture.put(&fixture.kv("kept"), VALUE).await;
        assert!(is_kept(&fixture, &fixture.at(&pages, "hot")).await);
        let first = fixture.at(&pages, "other-0");
        assert!(fixture.values(&first).await.is_empty());
        let last = fixture.at(&pages, "other-999");
        assert_eq!(fixture.values(&last).await.len(), 1);
        assert_eq!(fixture.values(&fixture.kv("kept")).await.len(), 1);
    }
}

#[tokio::test]
async fn what_is_written_while_the_old_value_is_read_stays() {
    let fixture = Fixture::new().await;
    let pages = cache(Eviction::Lru);
    fixture.replica.bound_caches(5_000).await.unwrap();
    for round in 0..50 {
        let key = fixture.at(&pages, &format!("k{round}"));
        fixture.put(&key, "old").await;
        for other in 0..15 {
            let other = fixture.at(&pages, &format!("other-{other}"));
            fixture.put(&other, VALUE).await;
        }
        let (_, read) = tokio::join!(fixture.put(&key, "new"), fixture.replica.read(&key));
        read.unwrap();
        fixture.put(&key, "newest").await; // behind whatever the read asked for
        assert_eq!(fixture.values(&key).await, ["newest"], "round {round}");
    }
}

/// Writes, deletes and reads a few keys, most of which are evicted again and again.
#[tokio::test]
async fn a_key_shows_its_last_value_or_none() {
    const KEYS: u64 = 40;
    let fixture = Fixture::new().await;
    let (pages, randomness) = (cache(Eviction::Lru), SeededRandomness::new(7));
    fixture.replica.bound_caches(3_000).await.unwrap();
    let mut last: BTreeMap<u64, &str> = BTreeMap::new();
    let (mut found, mut missed) = (0, 0);
    for _ in 0..5_000 {
        let (number, what) = (randomness.u64() % KEYS, randomness.u64() % 8);
        let key = fixture.at(&pages, &format!("k{number}"));
        if let Some(value) = ["1", "22", VALUE]
            .get(usize::try_from(what).unwrap())
            .copied()
        {
            fixture.put(&key, value).await;
            last.insert(number, value);
        } else if what == 3 {
            let delete = Write {
                content: None,
                ..write(&key, "")
            };
            let deleted = fixture.replica.write(delete).await.unwrap();
            deleted.durable.await.unwrap();
            last.remove(&number);
        } else {
            let shown = fixture.values(&key).await;
            match (&shown[..], last.get(&number)) {
                ([], None) => {}
                ([], Some(_)) => missed += 1,
                ([shown], Some(value)) if shown == value.as_bytes() => found += 1,
                wrong => panic!("k{number}: {wrong:?}"),
            }
        }
    }
    assert!(
        found > 100 && missed > 100,
        "{found} found, {missed} missed"
    );
}

#[tokio::test]
async fn trees_know_nothing_of_caches_and_others_keep_what_they_have() {
    let fixture = Fixture::new().await;
    let (cached, data) = (fixture.at(&cache(Eviction::Lru), "k"), fixture.data("k"));
    fixture.put(&data, "data").await;
    let root = fixture.replica.tree_root(cached.partition()).await.unwrap();
    fixture.put(&cached, "cached").await;
    let after = fixture.replica.tree_root(cached.partition()).await.unwrap();
    assert_eq!(root, after);
    let partition = cached.partition();
    fixture.replica.forget_caches(partition).await.unwrap();
    assert!(fixture.values(&cached).await.is_empty());
    assert_eq!(fixture.values(&data).await, ["data"]);
}

#[tokio::test]
async fn after_a_crash_caches_are_empty_and_nothing_else_is() {
    let fixture = Fixture::new().await;
    let (cached, data) = (fixture.at(&cache(Eviction::Lru), "k"), fixture.data("k"));
    fixture.put(&cached, "cached").await;
    fixture.put(&data, "data").await;
    let fixture = fixture.restart().await;
    assert!(fixture.values(&cached).await.is_empty());
    assert_eq!(fixture.values(&data).await, ["data"]);
}

/// Number of records that fit into the cache.
const ROOM: usize = 500;

/// Returns keys to read, by rank: the n-th key is read 1/n as often as the first (a Zipf distribution), over five
/// times as many keys as fit into the cache.
fn wanted() -> Vec<usize> {
    let mut sums = vec![0.0];
    for rank in 1..=5 * ROOM {
        sums.push(sums[rank - 1] + 1.0 / rank as f64);
    }
    let randomness = SeededRandomness::new(1);
    let draw = |_| {
        let share = f64::from(u32::try_from(randomness.u64() >> 32).unwrap()) / 2_f64.powi(32);
        sums.partition_point(|sum| *sum <= share * sums[5 * ROOM])
    };
    (0..30_000).map(draw).collect()
}

/// Returns the share of reads that find their key in a full cache with this eviction policy. A missing key is written
/// again.
async fn found_by(evict: Eviction, wanted: &[usize]) -> f64 {
    let fixture = Fixture::in_tasks(ReplicaOptions::default()).await;
    let pages = cache(evict);
    let at = |rank: usize| fixture.at(&pages, &format!("{rank:05}"));
    for rank in 1..=ROOM {
        fixture.put(&at(rank), VALUE).await;
    }
    let room = fixture.replica.estimates().cache_bytes;
    fixture.replica.bound_caches(room).await.unwrap();
    let mut found = 0_u32;
    for (turn, rank) in wanted.iter().enumerate() {
        let key = at(*rank);
        if fixture.values(&key).await.is_empty() {
            fixture.put(&key, VALUE).await;
        } else if turn >= wanted.len() / 3 {
            found += 1;
        }
    }
    f64::from(found) / (wanted.len() - wanted.len() / 3) as f64
}

/// Returns the same share for an ideal cache, which always evicts exactly the least recently used key.
fn found_in_order(wanted: &[usize]) -> f64 {
    let (mut last, mut by_age) = (HashMap::new(), BTreeMap::new());
    let mut found = 0_u32;
    for (turn, rank) in wanted.iter().enumerate() {
        if let Some(before) = last.insert(*rank, turn) {
            by_age.remove(&before);
            found += u32::from(turn >= wanted.len() / 3);
        }
        by_age.insert(turn, *rank);
        if by_age.len() > ROOM
            && let Some((_, oldest)) = by_age.pop_first()
        {
            last.remove(&oldest);
        }
    }
    f64::from(found) / (wanted.len() - wanted.len() / 3) as f64
}

#[tokio::test]
async fn caches_keep_nearly_what_an_exact_order_would() {
    let wanted = wanted();
    let exact = found_in_order(&wanted);
    let lru = found_by(Eviction::Lru, &wanted).await;
    let lfu = found_by(Eviction::Lfu, &wanted).await;
    println!("least recently used, exactly: {exact:.3}; lru: {lru:.3}; lfu: {lfu:.3}");
    assert!(lru > exact - 0.03, "{lru} of {exact}");
    assert!(lfu > exact - 0.03, "{lfu} of {exact}");
}

#[tokio::test]
async fn a_late_hint_does_not_bring_back_what_a_cache_has_forgotten() {
    let (fixture, other) = (Fixture::new().await, Fixture::new().await);
    let cached = fixture.at(&cache(Eviction::Lru), "k");
    let old = other.replica.write(write(&cached, "old")).await.unwrap();
    let later_ms = fixture.clock.wall_ms() + 100;
    fixture.clock.set_wall_ms(later_ms);
    other.clock.set_wall_ms(later_ms);
    let replica = &fixture.replica;
    replica.forget_caches(cached.partition()).await.unwrap();
    replica.merge(merge(&cached, &old.state)).await.unwrap();
    assert!(fixture.values(&cached).await.is_empty());
    let new = other.replica.write(write(&cached, "new")).await.unwrap();
    replica.merge(merge(&cached, &new.state)).await.unwrap();
    assert_eq!(fixture.values(&cached).await, ["new"]);
}

#[tokio::test]
async fn a_damaged_cache_does_not_cost_the_database_after_a_crash() {
    let fixture = Fixture::new().await;
    let (cached, data) = (fixture.at(&cache(Eviction::Lru), "k"), fixture.data("k"));
    fixture.put(&cached, "cached").await;
    fixture.put(&data, "data").await;
    fixture.engine.damage_caches();
    let fixture = fixture.restart().await;
    assert!(fixture.values(&cached).await.is_empty());
    assert_eq!(fixture.values(&data).await, ["data"]);
}

#[tokio::test]
async fn a_late_hint_does_not_bring_back_a_value_whose_successor_is_gone() {
    for crashes in [false, true] {
        let (mut fixture, other) = (Fixture::new().await, Fixture::new().await);
        let pages = cache(Eviction::Lru);
        let cached = fixture.at(&pages, "k");
        fixture.replica.bound_caches(3_000).await.unwrap();
        let old = other.replica.write(write(&cached, "old")).await.unwrap();
        fixture.clock.set_wall_ms(fixture.clock.wall_ms() + 60_000);
        fixture.put(&cached, "new").await;
        if crashes {
            fixture = fixture.restart().await;
        } else {
            push_out(&fixture, &cached).await;
        }
        let hint = merge(&cached, &old.state);
        fixture.replica.merge(hint).await.unwrap();
        assert!(fixture.values(&cached).await.is_empty(), "{crashes}");
    }
}

/// Writes enough other keys that a cache of a few thousand bytes evicts this one.
async fn push_out(fixture: &Fixture, key: &KeyAddress) {
    for number in 0..50 {
        let other = fixture.at(key.keyspace(), &format!("other-{number}"));
        fixture.put(&other, VALUE).await;
    }
    assert!(fixture.values(key).await.is_empty());
}

#[tokio::test]
async fn a_key_that_its_writer_loses_again_and_again_keeps_a_short_clock() {
    let (keeper, writer) = (Fixture::new().await, Fixture::new().await);
    let cached = keeper.at(&cache(Eviction::Lru), "k");
    for value in ["a", "b"].repeat(100) {
        let now_ms = keeper.clock.wall_ms() + 1_000;
        keeper.clock.set_wall_ms(now_ms);
        writer.clock.set_wall_ms(now_ms);
        let partition = cached.partition();
        writer.replica.forget_caches(partition).await.unwrap();
        let minted = writer.replica.write(write(&cached, value)).await.unwrap();
        let sent = merge(&cached, &minted.state);
        keeper.replica.merge(sent).await.unwrap();
        assert_eq!(keeper.values(&cached).await, [value]);
    }
    let held = keeper.replica.read(&cached).await.unwrap().unwrap();
    assert!(held.clock().len() < 100, "{}", held.clock().len());
}
