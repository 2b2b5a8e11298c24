//! Tests of what a simulated disk keeps.

use annulus_replica::storage::conformance;

use super::super::observer::Unobserved;
use super::*;

fn disk(seed: u64) -> SimDisk {
    let node = NodeId(uuid::Uuid::from_u128(1));
    SimDisk::new(node, Chance::new(seed, "disk"), Arc::new(Unobserved))
}

fn put(engine: &SimEngine, key: &str, persistence: Persistence) {
    let mut batch = Batch::new();
    batch.put(Space::Data, key.to_owned(), &b"value"[..]);
    engine.write(&batch, persistence).unwrap();
}

fn holds(engine: &SimEngine, key: &str) -> bool {
    engine.get(Space::Data, key.as_bytes()).unwrap().is_some()
}

#[test]
fn the_simulated_disk_keeps_the_promises_of_an_engine() {
    conformance::run(|| disk(1).open());
}

#[test]
fn a_crash_leaves_what_was_synced_and_a_first_part_of_the_rest() {
    let mut lost = 0;
    for seed in 0..100 {
        let disk = disk(seed);
        let engine = disk.open();
        put(&engine, "a", Persistence::Buffered);
        put(&engine, "b", Persistence::Synced);
        put(&engine, "c", Persistence::Buffered);
        put(&engine, "d", Persistence::Buffered);
        disk.crash();
        assert!(engine.get(Space::Data, b"a").is_err(), "that run is over");
        let engine = disk.open();
        assert!(holds(&engine, "a") && holds(&engine, "b"), "seed {seed}");
        assert!(holds(&engine, "c") || !holds(&engine, "d"), "seed {seed}");
        lost += u32::from(!holds(&engine, "d"));
    }
    assert!((20..90).contains(&lost), "{lost} of 100 lost something");
}

#[test]
fn what_a_failed_sync_covered_is_seen_and_not_on_the_platter() {
    let disk = disk(3);
    let engine = disk.open();
    disk.set_syncs_fail(true);
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"a"[..], &b"value"[..]);
    assert!(engine.write(&batch, Persistence::Synced).is_err());
    assert!(holds(&engine, "a"));
    disk.crash();
    assert!(!holds(&disk.open(), "a"));
}

#[test]
fn a_crash_leaves_no_hole_where_a_sync_has_failed() {
    for seed in 0..20 {
        let disk = disk(seed);
        let engine = disk.open();
        put(&engine, "a", Persistence::Buffered);
        disk.set_syncs_fail(true);
        assert!(engine.write(&Batch::new(), Persistence::Synced).is_err());
        put(&engine, "b", Persistence::Buffered);
        disk.crash();
        let engine = disk.open();
        assert!(holds(&engine, "a") || !holds(&engine, "b"), "seed {seed}");
    }
}
