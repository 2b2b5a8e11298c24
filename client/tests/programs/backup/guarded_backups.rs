//! Backups that are encrypted, and those that are read back before they count.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::{connect, flip_a_bit, is_there, largest, names, write};
use crate::dev_process::DevRing;

const KEYS: u32 = 100;
const OLD_KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const NEW_KEY: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

async fn filled(dir: &Path) -> DevRing {
    let ring = DevRing::start(dir, 1, &["--partitions", "8"]);
    let client = connect(&ring).await;
    for number in 0..KEYS {
        write(&client, number).await;
    }
    ring
}

/// Returns all files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(below).collect()
}

fn any_file_shows(place: &Path, text: &str) -> bool {
    let shows =
        |file: &PathBuf| String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(text);
    files(place).iter().any(shows)
}

fn is_all_new(answer: &Value) -> bool {
    answer["new_bytes"] == answer["bytes"]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_backup_shows_nothing_and_outlives_its_first_key() {
    let [old, new, backups, secrets] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let key_file = secrets.path().join("key");
    let with = |ring: &DevRing, keys: &str, args: &[&str]| {
        std::fs::write(&key_file, format!("{keys}\n")).unwrap();
        let common = [
            place,
            "-o",
            "json",
            "--key-file",
            key_file.to_str().unwrap(),
        ];
        ring.annulus(1, &[&["backup"], args, &common].concat())
    };
    let ring = filled(old.path()).await;
    let keyless = ring.annulus(1, &["backup", "create", place, "--encrypted"]);
    assert_eq!(keyless.code, 2, "{keyless:?}");
    assert_eq!(with(&ring, "hunter2", &["create"]).code, 2);

    let first = with(&ring, OLD_KEY, &["create", "--encrypted"]).ok().json();
    for text in ["value 1", "key-1", first["cluster_id"].as_str().unwrap()] {
        assert!(!any_file_shows(backups.path(), text), "{text}");
    }
    assert_eq!(
        with(&ring, OLD_KEY, &["create"]).ok().json()["new_bytes"],
        0
    );
    let before = files(backups.path()).len();
    for keys in ["none", NEW_KEY] {
        for action in ["create", "verify", "restore"] {
            let refused = with(&ring, keys, &[action]);
            let names_key = refused.stderr.contains(first["key"].as_str().unwrap());
            assert!(refused.code == 1 && names_key, "{refused:?}");
        }
    }
    assert_eq!(files(backups.path()).len(), before);
    let locked = with(&ring, NEW_KEY, &["list"]).ok().json();
    assert_eq!(locked["unreadable"][1], first["id"]);
    let slip = ring.annulus(1, &["backup", "list", place, "--key-file", OLD_KEY]);
    assert!(slip.code == 1 && !slip.stderr.contains(OLD_KEY), "{slip:?}");

    // Whoever can write to the place can make a backup without a key, and folders of any name.
    let plain = tempfile::tempdir().unwrap();
    let planted = [
        "backup",
        "create",
        plain.path().to_str().unwrap(),
        "-o",
        "json",
    ];
    let id = ring.annulus(1, &planted).ok().json()["id"].take();
    let planted = backups.path().join("backups/99991231T235959Z-0");
    std::fs::rename(
        plain.path().join("backups").join(id.as_str().unwrap()),
        &planted,
    )
    .unwrap();
    let file = planted.join("manifest.json");
    let mut manifest: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    manifest["id"] = "99991231T235959Z-0".into();
    manifest["seal"] = "0".repeat(64).into();
    manifest["seal"] = blake3::hash(manifest.to_string().as_bytes())
        .to_string()
        .into();
    std::fs::write(&file, manifest.to_string()).unwrap();
    for keys in [OLD_KEY.to_owned(), format!("{OLD_KEY},none")] {
        let refused = with(&ring, &keys, &["restore"]);
        assert!(refused.stderr.contains("is not encrypted"), "{refused:?}");
    }
    std::fs::remove_file(file).unwrap();

    let both = format!("{NEW_KEY},{OLD_KEY}");
    let last = with(&ring, &both, &["create", "--keep", "1"]).ok().json();
    assert!(is_all_new(&last) && last["not_removed"].is_null(), "{last}");
    assert!(!last["id"].as_str().unwrap().starts_with("9999"), "{last}");
    ring.kill_everything();
    let ring = DevRing::start(new.path(), 1, &[]);
    with(&ring, NEW_KEY, &["restore"]).ok();
    let client = connect(&ring).await;
    for number in 0..KEYS {
        assert!(is_there(&client, number).await, "{number}");
    }
    let objects = files(&backups.path().join("objects"));
    for object in &objects {
        flip_a_bit(object);
    }
    let verified = with(&ring, NEW_KEY, &["verify"]);
    assert!(
        objects.iter().any(|it| names(&verified, it)),
        "{verified:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_pushes_out_no_older_one_and_the_next_is_whole() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = filled(dir.path()).await;
    let create = |more: &[&str]| {
        let common = ["backup", "create", place, "-o", "json", "--keep", "2"];
        ring.annulus(1, &[&common, more].concat())
    };
    let listed = || {
        let list = ["backup", "list", place, "-o", "json"];
        ring.annulus(1, &list).ok().json()["backups"].clone()
    };
    let weekly = ["--verify-every", "7d"];
    let first = create(&weekly).ok().json();
    let second = create(&weekly).ok().json();
    assert!(first["verified"] == true && second["verified"] == false);

    let before = listed();
    let damaged = largest(backups.path(), second["id"].as_str().unwrap());
    flip_a_bit(&damaged);
    let failed = create(&["--verify-every", "1ms"]);
    assert!(names(&failed, &damaged), "{failed:?}");
    assert_eq!(listed(), before);

    let mended = create(&["--verify"]).ok().json();
    assert!(mended["new_bytes"] != 0 && !is_all_new(&mended), "{mended}");
    assert_eq!(listed()[0]["verified"], true);
    ring.annulus(1, &["backup", "verify", place]).ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_list_is_not_taken_over_into_the_next_backup() {
    let [data, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let ring = filled(data.path()).await;
    let create = [
        "backup",
        "create",
        backups.path().to_str().unwrap(),
        "-o",
        "json",
    ];
    let first = ring.annulus(1, &create).ok().json();
    assert!(!first["keys"].is_null());
    for was_interrupted in [false, true] {
        for file in files(&backups.path().join("backups")) {
            if file.parent().unwrap().ends_with("partitions") {
                let text = std::fs::read_to_string(&file).unwrap();
                std::fs::write(&file, text.replace("\"kv\"", "\"kw\"")).unwrap();
            } else if was_interrupted {
                std::fs::remove_file(&file).unwrap(); // a manifest
            }
        }
        let next = ring.annulus(1, &create).ok().json();
        assert_eq!(next["keys"], first["keys"], "{was_interrupted}");
    }
}

#[test]
fn a_restore_names_the_rules_that_it_does_not_bring_back() {
    let [old, new, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = DevRing::start(old.path(), 1, &["--partitions", "8"]);
    let set = ["keyspace", "set", "data", "--default-ttl", "2h"];
    ring.annulus(1, &set).ok();
    ring.annulus(1, &["backup", "create", place]).ok();
    let ring = DevRing::start(new.path(), 1, &["--partitions", "8"]);
    let said = ring.annulus(1, &["backup", "restore", place]).ok().stderr;
    assert!(said.contains("keyspace data keeps its rules"), "{said}");
    assert!(said.contains("default_ttl 7200"), "{said}");
    assert!(!said.contains("keyspace kv"), "{said}");
}
