//! Backups and restores while the cluster changes, or lacks nodes.

use std::path::Path;
use std::thread::{JoinHandle, spawn};

use annulus_client::{KeyspaceName, PutOptions};
use nix::sys::signal::{Signal, kill};

use crate::dev_process::{Answer, DevRing, annulus, eventually};
use crate::{connect, key};

const SHAPE: [&str; 2] = ["--partitions", "16"];

/// Fills a keyspace, and begins a backup of about 10 s. Returns once a partition is copied.
async fn slow_backup(ring: &DevRing, keyspace: &str, place: &Path) -> JoinHandle<Answer> {
    let client = connect(ring).await;
    let options = PutOptions::of(KeyspaceName::new(keyspace).unwrap());
    for number in 0..200 {
        let value = vec![b'x'; 1024];
        client.put(&key(number), value, &options).await.unwrap();
    }
    let (endpoint, to) = (ring.endpoint(1), place.to_str().unwrap().to_owned());
    let backup = spawn(move || annulus(&endpoint, &["backup", "create", &to, "--rate=20KiB"]));
    eventually("a partition is copied", || place.join("backups").exists());
    backup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_does_not_claim_a_keyspace_that_was_deleted_meanwhile() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    ring.annulus(1, &["keyspace", "create", "orders"]).ok();
    let backup = slow_backup(&ring, "orders", backups.path()).await;
    let delete = ["keyspace", "delete", "orders", "--yes"];
    ring.annulus(1, &delete).ok();
    let made = backup.join().unwrap();
    let is_named = made.stderr.contains("orders was deleted");
    assert!(made.code != 0 && is_named, "{made:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_does_not_go_on_with_another_cluster() {
    let [old, new, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let ring = DevRing::start(old.path(), 1, &SHAPE);
    let backup = slow_backup(&ring, "kv", backups.path()).await;
    let port = ring.base_port;
    ring.kill_everything();
    let _ring = DevRing::start_at(new.path(), port, 1, &SHAPE);
    let made = backup.join().unwrap();
    assert_ne!(made.code, 0, "{made:?}");
}

#[test]
fn one_copy_does_not_decide_that_a_key_needs_no_restore() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = DevRing::start(dir.path(), 3, &SHAPE);
    let create = ["keyspace", "create", "fast", "--read-consistency=one"];
    ring.annulus(1, &create).ok();
    let put = [
        "put",
        "k",
        "v",
        "--keyspace=fast",
        "--write-consistency=all",
    ];
    ring.annulus(1, &put).ok();
    ring.annulus(1, &["backup", "create", place]).ok();
    let restore = ["backup", "restore", place, "--keyspace=fast", "--overwrite"];
    ring.annulus(1, &restore).ok();
    for node in [2, 3] {
        kill(ring.pid(node).unwrap(), Signal::SIGKILL).unwrap();
    }
    let done = ring.annulus(1, &restore);
    assert_ne!(done.code, 0, "{done:?}");
}

#[test]
fn a_whole_restore_takes_no_options_of_a_keyspace() {
    for option in ["--prefix=a", "--as=b", "--overwrite"] {
        let restore = ["backup", "restore", "nowhere", "--continue", option];
        let refused = annulus("127.0.0.1:1", &restore);
        assert!(refused.stderr.contains("cannot be used"), "{refused:?}");
    }
}
