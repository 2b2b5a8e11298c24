//! Tests of the record cache. What another thread would do meanwhile happens within the call to the engine.

use proptest::prelude::*;

use super::*;

fn cache() -> RecordCache {
    RecordCache::new(1 << 20)
}

fn put(key: &str, record: &str) -> Change {
    Change::Put(Space::Data, key.to_owned().into(), record.to_owned().into())
}

fn delete_range(start: &'static str, end: &'static str) -> Change {
    Change::DeleteRange(Space::Data, start.into(), end.into())
}

fn write_while(cache: &RecordCache, change: Change, meanwhile: impl FnOnce()) {
    let write = || {
        meanwhile();
        Ok::<_, ()>(())
    };
    cache.write(&[change], write).unwrap();
}

fn write(cache: &RecordCache, change: Change) {
    write_while(cache, change, || ());
}

/// Reads the key `a`, for which the engine returns `old`.
fn read_while(cache: &RecordCache, meanwhile: impl FnOnce()) {
    let read = || {
        meanwhile();
        Ok::<_, ()>(Some("old".into()))
    };
    assert_eq!(cache.read(b"a", read), Ok(Some("old".into())));
}

/// Returns what the cache knows without the engine.
fn kept(cache: &RecordCache, key: &str) -> Option<Bytes> {
    cache.read(key.as_bytes(), || Err(())).ok().flatten()
}

#[test]
fn what_was_read_or_written_needs_no_engine_until_it_is_deleted() {
    let cache = cache();
    read_while(&cache, || ());
    assert_eq!(kept(&cache, "a"), Some("old".into()));
    write(&cache, put("a", "new"));
    write(&cache, Change::Put(Space::Meta, "a".into(), "meta".into()));
    assert_eq!(kept(&cache, "a"), Some("new".into()));
    write(&cache, Change::Delete(Space::Data, "a".into()));
    assert_eq!(kept(&cache, "a"), None);
}

#[test]
fn the_engine_answers_for_a_key_while_it_is_written() {
    for change in [put("a", "new"), delete_range("a", "b")] {
        let cache = cache();
        write(&cache, put("a", "old"));
        write_while(&cache, change, || assert_eq!(kept(&cache, "a"), None));
    }
}

#[test]
fn a_read_that_a_write_overtakes_leaves_nothing_behind() {
    for change in [put("a", "new"), delete_range("a", "b")] {
        let cache = cache();
        read_while(&cache, || write(&cache, change));
        assert_ne!(kept(&cache, "a"), Some("old".into()));
    }
}

#[test]
fn of_two_writes_at_once_neither_is_kept() {
    let changes = [put("a", "new"), delete_range("a", "b")];
    for (outer, inner) in [(0, 0), (0, 1), (1, 0)] {
        let cache = cache();
        write(&cache, put("a", "old"));
        let meanwhile = || write(&cache, changes[inner].clone());
        write_while(&cache, changes[outer].clone(), meanwhile);
        assert_eq!(kept(&cache, "a"), None, "{inner} within {outer}");
    }
}

#[test]
fn of_a_keys_changes_in_one_batch_the_last_is_kept() {
    let (cache, delete) = (cache(), Change::Delete(Space::Data, "b".into()));
    let batch = [put("a", "1"), put("b", "1"), put("a", "2"), delete];
    cache.write(&batch, || Ok::<_, ()>(())).unwrap();
    assert_eq!(kept(&cache, "a"), Some("2".into()));
    assert_eq!(kept(&cache, "b"), None);
}

#[test]
fn a_failed_write_leaves_neither_record() {
    let cache = cache();
    write(&cache, put("a", "old"));
    assert_eq!(cache.write(&[put("a", "new")], || Err(())), Err(()));
    assert_eq!(kept(&cache, "a"), None);
}

#[test]
fn a_record_without_room_still_removes_the_one_before() {
    for (room, record) in [(1 << 20, MAX_RECORD_BYTES + 1), (SHARDS * 1024, 2048)] {
        let cache = RecordCache::new(room);
        write(&cache, put("a", "old"));
        assert!(kept(&cache, "a").is_some());
        write(&cache, put("a", &"x".repeat(record)));
        assert_eq!(kept(&cache, "a"), None);
    }
}

#[test]
fn a_deleted_range_takes_only_its_own_keys() {
    let (cache, keys) = (cache(), ["a", "b", "b1", "c"]);
    for key in keys {
        write(&cache, put(key, "1"));
    }
    write_while(&cache, delete_range("b", "c"), || {
        write(&cache, put("a", "2"));
        assert_eq!(kept(&cache, "a"), Some("2".into()), "also meanwhile");
    });
    let left = keys.map(|key| kept(&cache, key).is_some());
    assert_eq!(left, [true, false, false, true]);
}

#[test]
fn a_key_is_kept_again_after_its_range_was_deleted() {
    let cache = cache();
    write(&cache, put("a", "1"));
    write(&cache, delete_range("a", "b"));
    read_while(&cache, || ());
    assert_eq!(kept(&cache, "a"), Some("old".into()));
    write(&cache, delete_range("a", "b"));
    assert_eq!(kept(&cache, "a"), None);
}

/// With a look at each entry, this would take 4 × 10⁹ steps, and the run of the tests would time out.
#[test]
fn deleting_a_range_does_not_pass_the_entries() {
    let cache = RecordCache::new(1 << 30);
    for key in 0..200_000 {
        write(&cache, put(&key.to_string(), "1"));
    }
    for _ in 0..20_000 {
        write(&cache, delete_range("12", "13"));
    }
    assert_eq!(
        [kept(&cache, "123"), kept(&cache, "13")],
        [None, Some("1".into())]
    );
}

proptest! {
    #[test]
    fn a_range_has_the_prefixes_of_all_its_keys(
        mut keys in prop::array::uniform3(prop::collection::vec(prop::sample::select(&[0_u8, 1, 255][..]), 0..4)),
    ) {
        keys.sort();
        let [start, key, end] = keys.map(Bytes::from);
        let prefixes = prefixes_in(&(start..end.clone()));
        prop_assert!(key == end || prefixes.contains(&prefix_of(&key)));
    }
}

#[test]
fn it_stays_within_its_size() {
    let cache = cache();
    for key in 0..10_000 {
        write(&cache, put(&key.to_string(), &"x".repeat(500)));
    }
    assert!((1 << 19..=1 << 20).contains(&cache.bytes()));
}
