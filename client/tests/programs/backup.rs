//! Backups of local rings, made and restored with the `annulus` command.

mod bucket_backups;
mod disturbed_backups;
mod guarded_backups;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::dev_process::{Answer, DevRing, eventually};
use annulus_client::{
    Client, ClientOptions, DeleteOptions, GetOptions, Key, KeyspaceName, KeyspaceRules, PutOptions,
    Reading, TimeToLive, Typed, TypesOptions,
};
use futures::stream::{self, StreamExt as _};
use nix::sys::signal::{Signal, kill};

const KEYS: u32 = 3000;

/// Number of concurrent requests.
const AT_ONCE: usize = 64;

async fn connect(ring: &DevRing) -> Client {
    let options = ClientOptions::default();
    Client::connect([ring.endpoint(1)], options).await.unwrap()
}

fn key(number: u32) -> Key {
    Key::new(format!("key-{number}")).unwrap()
}

fn is_deleted(number: u32) -> bool {
    number.is_multiple_of(7)
}

fn has_sibling(number: u32) -> bool {
    number.is_multiple_of(10)
}

fn expires(number: u32) -> bool {
    number.is_multiple_of(11)
}

async fn write(client: &Client, number: u32) {
    let hour = TimeToLive::from_seconds(3600).unwrap();
    let options = PutOptions {
        ttl: expires(number).then_some(hour),
        ..PutOptions::default()
    };
    let key = key(number);
    let value = format!("value {number}");
    client.put(&key, value, &options).await.unwrap();
    if has_sibling(number) {
        client.put(&key, "sibling", &options).await.unwrap();
    }
    if is_deleted(number) {
        let options = DeleteOptions::default();
        assert!(client.delete(&key, &options).await.unwrap().deleted);
    }
}

fn values(reading: &Reading) -> Vec<&[u8]> {
    let mut values: Vec<_> = reading.values.iter().map(|it| &it.value[..]).collect();
    values.sort_unstable();
    values
}

/// Returns whether the key exists with its original value.
async fn is_there(client: &Client, number: u32) -> bool {
    let options = GetOptions::default();
    let reading = client.get(&key(number), &options).await.unwrap();
    if reading.is_absent() {
        return is_deleted(number);
    }
    let value = format!("value {number}").into_bytes();
    let expected = if has_sibling(number) {
        vec![&b"sibling"[..], &value[..]]
    } else {
        vec![&value[..]]
    };
    assert!(!is_deleted(number), "{number} is back");
    assert_eq!(values(&reading), expected, "{number}");
    let lives_on = reading.values[0].ttl_seconds.is_none();
    assert_eq!(lives_on, !expires(number), "{number}");
    true
}

/// Returns how many keys are missing.
async fn missing(client: &Client) -> usize {
    let looks = (0..KEYS).map(|number| is_there(client, number));
    let looks = stream::iter(looks).buffer_unordered(AT_ONCE);
    looks
        .filter(|there| std::future::ready(!there))
        .count()
        .await
}

/// Writes one key again and again, with an increasing number.
async fn write_on(client: Client, acknowledged: Arc<AtomicU64>) {
    let (key, options) = (
        Key::new("busy").unwrap(),
        PutOptions::of(KeyspaceName::data()),
    );
    for number in 1..=u64::MAX {
        let value = number.to_string();
        client.put(&key, value, &options).await.unwrap();
        acknowledged.store(number, Ordering::Release);
    }
}

/// Returns the path of the largest object of a backup.
fn largest(place: &Path, backup: &str) -> PathBuf {
    let lists = place.join("backups").join(backup).join("partitions");
    let mut objects = Vec::new();
    for list in std::fs::read_dir(lists).unwrap() {
        let list = std::fs::read(list.unwrap().path()).unwrap();
        let list: serde_json::Value = serde_json::from_slice(&list).unwrap();
        for object in list["pages"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(objects_of)
        {
            let name = object["name"].as_str().unwrap().to_owned();
            objects.push((object["bytes"].as_u64().unwrap(), name));
        }
    }
    place
        .join("objects")
        .join(objects.into_iter().max().unwrap().1)
}

fn objects_of(page: &serde_json::Value) -> &Vec<serde_json::Value> {
    page["objects"].as_array().unwrap()
}

fn flip_a_bit(path: &Path) {
    let mut content = std::fs::read(path).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    std::fs::write(path, content).unwrap();
}

fn names(answer: &Answer, object: &Path) -> bool {
    let name = object.file_name().unwrap().to_str().unwrap();
    answer.code == 1 && answer.stderr.contains(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_ring_comes_back_in_another_size_and_a_damaged_object_does_not() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [old, new, backups] = dirs.each_ref().map(tempfile::TempDir::path);
    let place = backups.to_str().unwrap();
    let ring = DevRing::start(old, 3, &[]);
    let client = connect(&ring).await;
    let writes = (0..KEYS).map(|number| write(&client, number));
    let writes = stream::iter(writes).buffer_unordered(AT_ONCE);
    writes.collect::<Vec<()>>().await;
    let acknowledged = Arc::new(AtomicU64::new(0));
    let writing = tokio::spawn(write_on(client.clone(), acknowledged.clone()));
    let create = ["backup", "create", place, "-o", "json"];
    let first = ring.annulus(1, &create).ok().json();
    let before = acknowledged.load(Ordering::Acquire);
    let unreadable = backups.join("backups/20200101T000000Z-00000000");
    std::fs::create_dir(&unreadable).unwrap();
    std::fs::write(unreadable.join("manifest.json"), "{").unwrap();
    let keep = [&create[..], &["--keep", "7"]].concat();
    let second = ring.annulus(2, &keep).ok().json();
    let not_removed = second["not_removed"].as_str();
    assert!(
        not_removed.is_some_and(|why| why.contains("20200101")),
        "{second}"
    );
    writing.abort();
    let bytes = |answer: &serde_json::Value, field: &str| answer[field].as_u64().unwrap();
    assert_eq!(bytes(&first, "bytes"), bytes(&first, "new_bytes"));
    let again = bytes(&second, "new_bytes");
    assert!(again < bytes(&first, "bytes") / 4, "{again}: {first}");
    ring.kill_everything();

    let ring = DevRing::start(new, 2, &["--partitions", "16"]);
    let shown = ring.annulus(1, &["ring", "-o", "json"]).ok().json();
    assert_eq!(shown["owners"].as_array().unwrap().len(), 16);
    let damaged = largest(backups, second["id"].as_str().unwrap());
    let client = connect(&ring).await;
    flip_a_bit(&damaged);
    let verified = ring.annulus(1, &["backup", "verify", place]);
    assert!(names(&verified, &damaged), "{verified:?}");
    let restored = ring.annulus(1, &["backup", "restore", place]);
    assert!(names(&restored, &damaged), "{restored:?}");
    assert!(restored.stdout.contains("not all of them"), "{restored:?}");
    for command in [
        &["get", "key-1"][..],
        &["put", "key-1", "early"],
        &["status"],
    ] {
        let refused = ring.annulus(1, command);
        let said = refused.stderr + &refused.stdout;
        assert!(
            refused.code != 0 && said.contains("is being restored"),
            "{said}"
        );
    }
    let half = ring.annulus(1, &create);
    assert!(half.stderr.contains("not restored completely"), "{half:?}");

    flip_a_bit(&damaged);
    ring.annulus(1, &["backup", "verify", place]).ok();
    let refused = ring.annulus(1, &["backup", "restore", place]);
    assert_eq!(refused.code, 2, "{refused:?}");
    let go_on = ["backup", "restore", place, "--continue"];
    ring.annulus(2, &go_on).ok();
    assert_eq!(missing(&client).await, 0);
    let foreign = ring.annulus(1, &go_on);
    assert_eq!(foreign.code, 2, "it has other data by now: {foreign:?}");
    assert!(foreign.stderr.contains("it is complete"), "{foreign:?}");
    let busy = ["get", "busy", "--keyspace", "data"];
    let busy = ring.annulus(1, &busy).ok().stdout;
    assert!(busy.parse::<u64>().unwrap() >= before, "{busy}, {before}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_is_written_back_over_rubbish() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = DevRing::start(dir.path(), 2, &[]);
    let client = connect(&ring).await;
    for number in 0..30 {
        write(&client, number).await;
    }
    ring.annulus(1, &["backup", "create", place]).ok();
    let options = PutOptions::default();
    for number in 20..30 {
        let reading = client.get(&key(number), &GetOptions::default()).await;
        let context = reading.unwrap().context;
        let over = PutOptions {
            context,
            ..options.clone()
        };
        client.put(&key(number), "rubbish", &over).await.unwrap();
    }
    let reading = client.get(&key(2), &GetOptions::default()).await;
    let same_that_ends = PutOptions {
        context: reading.unwrap().context,
        ttl: Some(TimeToLive::from_seconds(3600).unwrap()),
        ..options
    };
    let written = client.put(&key(2), "value 2", &same_that_ends).await;
    written.unwrap();
    let deleted = client.delete(&key(1), &DeleteOptions::default()).await;
    assert!(deleted.unwrap().deleted);

    let whole = ring.annulus(1, &["backup", "restore", place]);
    assert_eq!(whole.code, 2, "old states would lose: {whole:?}");
    let restore = ["backup", "restore", place, "--keyspace", "kv", "-o", "json"];
    let gentle = ring.annulus(1, &restore).ok().json();
    // Of 30 keys, 0, 7, 14, 21 and 28 were deleted.
    assert_eq!(
        (&gentle["written"], &gentle["kept"]),
        (&1.into(), &8.into())
    );
    let firm = [&restore[..], &["--overwrite"]].concat();
    let firm = ring.annulus(1, &firm).ok().json();
    assert_eq!((&firm["written"], &firm["same"]), (&9.into(), &16.into()));
    for number in (0..30).filter(|number| !is_deleted(*number)) {
        assert!(is_there(&client, number).await, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_with_types_come_back_with_their_members() {
    let [old, new, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let tags = KeyspaceName::new("tags").unwrap();
    let ring = DevRing::start(old.path(), 2, &[]);
    let client = connect(&ring).await;
    let rules = KeyspaceRules {
        conflict: Some("types".to_owned()),
        ..KeyspaceRules::default()
    };
    client.create_keyspace(&tags, rules).await.unwrap();
    let options = TypesOptions {
        keyspace: tags,
        ..TypesOptions::default()
    };
    let types = client.types(options.clone());
    let added = types.insert(&key(1), ["a", "b", "c"]).await;
    assert_eq!(added.unwrap(), 3);
    assert_eq!(types.remove(&key(1), ["b"]).await.unwrap(), 1);
    types.add(&key(2), 5).await.unwrap();
    ring.annulus(1, &["backup", "create", place]).ok();
    ring.kill_everything();

    let ring = DevRing::start(new.path(), 2, &[]);
    let types = connect(&ring).await.types(options);
    ring.annulus(1, &["backup", "restore", place]).ok();
    let found = types.read(&key(1), None).await.unwrap();
    let Some(Typed::Members { members, .. }) = found else {
        panic!("it was a set");
    };
    let mut names: Vec<_> = members.into_iter().map(|(name, _)| name).collect();
    names.sort_unstable();
    assert_eq!(names, ["a", "c"]);
    // Each ring places names by its own hash seed.
    let added = types.insert(&key(1), ["a", "b"]).await;
    assert_eq!(added.unwrap(), 1);
    assert_eq!(types.add(&key(2), 1).await.unwrap(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn keyspaces_come_back_with_their_rules_and_without_what_an_earlier_one_had() {
    let [old, new, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let carts = KeyspaceName::new("carts").unwrap();
    let ring = DevRing::start(old.path(), 2, &[]);
    let client = connect(&ring).await;
    let siblings = KeyspaceRules::default();
    client.create_keyspace(&carts, siblings).await.unwrap();
    let options = PutOptions::of(carts.clone());
    client.put(&key(1), "before", &options).await.unwrap();
    client.delete_keyspace(&carts).await.unwrap();
    let lww = KeyspaceRules {
        conflict: Some("lww".to_owned()),
        ..KeyspaceRules::default()
    };
    client.create_keyspace(&carts, lww).await.unwrap();
    client.put(&key(2), "after", &options).await.unwrap();
    ring.annulus(1, &["backup", "create", place]).ok();
    ring.kill_everything();

    let ring = DevRing::start(new.path(), 2, &[]);
    let client = connect(&ring).await;
    let restore = || ring.annulus(1, &["backup", "restore", place]).code;
    for other in ["--conflict=siblings", "--evict=lru"] {
        ring.annulus(1, &["keyspace", "create", "carts", other])
            .ok();
        assert_ne!(restore(), 0, "{other}");
        eventually("the restore that failed leaves no mark", || {
            let there = ring.annulus(1, &["keyspace", "list"]).ok().stdout;
            !there.contains("restoring-")
        });
        client.delete_keyspace(&carts).await.unwrap();
    }
    eventually("the backup is restored", || restore() == 0);
    let read = GetOptions::of(carts);
    let [before, after] = [
        client.get(&key(1), &read).await,
        client.get(&key(2), &read).await,
    ];
    assert!(before.unwrap().is_absent());
    assert_eq!(values(&after.unwrap()), [&b"after"[..]]);
    let made = client.keyspaces().await.unwrap().into_iter();
    let rules: Vec<_> = made
        .filter_map(|it| (it.name == "carts").then_some(it.rules?.conflict))
        .collect();
    assert_eq!(rules, [Some("lww".to_owned())]);
}

#[test]
fn levels_that_are_numbers_are_judged_by_the_copies_of_the_new_ring() {
    let [old, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = DevRing::start(old.path(), 2, &[]);
    let levels = ["--read-consistency=one", "--write-consistency=2"];
    let create = [&["keyspace", "create", "carts"][..], &levels].concat();
    ring.annulus(1, &create).ok();
    ring.annulus(1, &["put", "k", "v", "--keyspace=carts"]).ok();
    ring.annulus(1, &["backup", "create", place]).ok();
    ring.kill_everything();

    let fewer = (1, "keyspace carts in the backup needs more replicas");
    let more = (3, "keyspace carts reads 1 and writes 2 of this cluster's 3");
    for (nodes, warning) in [fewer, more] {
        let new = tempfile::tempdir().unwrap();
        let ring = DevRing::start(new.path(), nodes, &[]);
        let restored = ring.annulus(1, &["backup", "restore", place]).ok();
        assert!(restored.stderr.contains(warning), "{restored:?}");
        ring.annulus(1, &["get", "k", "--keyspace=carts"]).ok();
        ring.kill_everything();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_keyspace_is_made_again_and_what_another_can_t_keep_is_told() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let [carts, last] = ["carts", "last"].map(|name| KeyspaceName::new(name).unwrap());
    let ring = DevRing::start(dir.path(), 2, &[]);
    let client = connect(&ring).await;
    let siblings = KeyspaceRules::default();
    client.create_keyspace(&carts, siblings).await.unwrap();
    let options = PutOptions::of(carts.clone());
    for value in ["one", "two"] {
        client.put(&key(1), value, &options).await.unwrap();
    }
    ring.annulus(1, &["backup", "create", place]).ok();
    client.delete_keyspace(&carts).await.unwrap();

    let restore = ["backup", "restore", place, "-o", "json", "--keyspace"];
    let restore = |more: &[&str]| ring.annulus(1, &[&restore[..], more].concat());
    let again = restore(&["carts"]).ok().json();
    assert_eq!((&again["written"], &again["cut"]), (&1.into(), &0.into()));
    let found = client.get(&key(1), &GetOptions::of(carts)).await.unwrap();
    assert_eq!(values(&found), [&b"one"[..], &b"two"[..]]);

    let lww = KeyspaceRules {
        conflict: Some("lww".to_owned()),
        default_ttl: Some(60),
        ..KeyspaceRules::default()
    };
    client.create_keyspace(&last, lww).await.unwrap();
    let one = restore(&["carts", "--as", "last"]).ok().json();
    assert_eq!((&one["written"], &one["cut"]), (&1.into(), &1.into()));
    let found = client.get(&key(1), &GetOptions::of(last)).await.unwrap();
    assert_eq!(values(&found), [&b"two"[..]]);
    let lives = found.values[0].ttl_seconds;
    assert!(lives > Some(3600), "it had no end: {lives:?}");
    assert_eq!(restore(&["cart"]).code, 2, "there was none of that name");
}

/// Starts three nodes, pauses the first, and creates the keyspace `missed` with one key at the others.
fn ring_whose_first_node_misses_a_keyspace(data: &std::path::Path) -> DevRing {
    let ring = DevRing::start(data, 3, &["--partitions", "8"]);
    kill(ring.pid(1).unwrap(), Signal::SIGSTOP).unwrap();
    // No message about the keyspace may wait for it in a socket.
    std::thread::sleep(Duration::from_secs(7)); // paced: a pause that outlasts its links
    ring.annulus(2, &["keyspace", "create", "missed"]).ok();
    ring.annulus(2, &["put", "k", "v", "--keyspace", "missed"])
        .ok();
    ring
}

/// Checks that the backup in this place has the key of the keyspace `missed`.
fn assert_has_the_missed_keyspace(ring: &DevRing, place: &str) {
    let restore = [
        "backup",
        "restore",
        place,
        "--keyspace",
        "missed",
        "--as",
        "kv",
    ];
    ring.annulus(2, &restore).ok();
    assert_eq!(ring.annulus(2, &["get", "k"]).ok().stdout.trim(), "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_that_the_endpoint_has_missed_is_in_the_backup() {
    let [data, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = ring_whose_first_node_misses_a_keyspace(data.path());
    let behind = ring.pid(1).unwrap();
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| ring.annulus(1, &["backup", "create", place]));
        std::thread::sleep(Duration::from_millis(300)); // paced: the backup asks before gossip does
        kill(behind, Signal::SIGCONT).unwrap();
        backup.join().unwrap().ok();
    });
    assert_has_the_missed_keyspace(&ring, place);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_nodes_that_know_of_more_keyspaces_than_the_endpoint() {
    let [data, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = ring_whose_first_node_misses_a_keyspace(data.path());
    let [behind, others @ ..] = [1, 2, 3].map(|node| ring.pid(node).unwrap());
    let tell_others = |signal| others.map(|pid| kill(pid, signal).unwrap());
    tell_others(Signal::SIGSTOP);
    kill(behind, Signal::SIGCONT).unwrap();
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| ring.annulus(1, &["backup", "create", place]));
        std::thread::sleep(Duration::from_secs(14)); // paced: longer than it waits for single nodes
        tell_others(Signal::SIGCONT);
        backup.join().unwrap().ok();
    });
    assert_has_the_missed_keyspace(&ring, place);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_more_values_than_can_be_written_is_named_and_stops_no_other() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = [&dirs[2], &dirs[3]].map(|dir| dir.path().to_str().unwrap());
    let start = |at: usize| DevRing::start(dirs[at].path(), 1, &["--partitions", "8"]);
    let rings = [0, 1].map(start);
    let options = PutOptions::default();
    for (side, ring) in rings.iter().enumerate() {
        let client = connect(ring).await;
        for number in 0..40 {
            let value = format!("{side} {number}");
            client.put(&key(1), value, &options).await.unwrap();
        }
    }
    // Merging the two gives the key 80 values, as the end of a split of the network does.
    let [other, ring] = &rings;
    let made = other.annulus(1, &["backup", "create", first, "-o", "json"]);
    let id = made.ok().json()["id"].as_str().unwrap().to_lowercase();
    let mark = format!("restoring-{id}");
    ring.annulus(1, &["keyspace", "create", &mark]).ok();
    let merge = ["backup", "restore", first, "--continue"];
    ring.annulus(1, &merge).ok();
    ring.annulus(1, &["put", "sound", "v"]).ok();
    ring.annulus(1, &["backup", "create", second]).ok();

    ring.annulus(1, &["keyspace", "create", "copy"]).ok();
    let restore = ["backup", "restore", second, "--keyspace=kv", "--as=copy"];
    let restore = |more: &[&str]| ring.annulus(1, &[&restore[..], &["-o", "json"], more].concat());
    let (gentle, firm) = (restore(&[]), restore(&["--overwrite"]));
    for (answer, sound) in [(gentle, "written"), (firm, "same")] {
        assert_eq!(answer.code, 1, "{answer:?}");
        assert!(answer.stderr.contains("key-1"), "{answer:?}");
        let counts = answer.json();
        assert!(counts["partial"] == 1 && counts[sound] == 1, "{counts}");
    }
}
