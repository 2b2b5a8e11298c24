//! Backups and restores while the cluster changes, or lacks nodes.

use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::thread::{JoinHandle, spawn};

use annulus_client::{KeyspaceName, PutOptions};
use nix::fcntl::OFlag;
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{connect, flip_a_bit, key};
use crate::dev_process::{Answer, DevRing, annulus, eventually, program};

const SHAPE: [&str; 2] = ["--partitions", "16"];

/// Writes 200 keys of 1 KiB.
async fn fill(ring: &DevRing, keyspace: &str) {
    let client = connect(ring).await;
    let options = PutOptions::of(KeyspaceName::new(keyspace).unwrap());
    for number in 0..200 {
        let value = vec![b'x'; 1024];
        client.put(&key(number), value, &options).await.unwrap();
    }
}

/// Fills a keyspace, and begins a backup of about 10 s. Returns once a partition is copied.
async fn slow_backup(ring: &DevRing, keyspace: &str, place: &Path) -> JoinHandle<Answer> {
    fill(ring, keyspace).await;
    let (endpoint, to) = (ring.endpoint(1), place.to_str().unwrap().to_owned());
    let begun = || std::fs::read_dir(place.join("backups")).map_or(0, Iterator::count);
    let before = begun();
    let backup = spawn(move || annulus(&endpoint, &["backup", "create", &to, "--rate=20KiB"]));
    eventually("a partition is copied", || begun() > before);
    backup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_does_not_claim_a_keyspace_that_was_deleted_meanwhile() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    ring.annulus(1, &["keyspace", "create", "orders"]).ok();
    let place = backups.path().to_str().unwrap();
    ring.annulus(1, &["backup", "create", place]).ok();
    let backup = slow_backup(&ring, "orders", backups.path()).await;
    let delete = ["keyspace", "delete", "orders", "--yes"];
    ring.annulus(1, &delete).ok();
    let made = backup.join().unwrap();
    let is_named = made.stderr.contains("orders was deleted");
    assert!(made.code != 0 && is_named, "{made:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_lived_keyspace_does_not_cost_the_others_their_backup() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    ring.annulus(1, &["keyspace", "create", "scratch"]).ok();
    let backup = slow_backup(&ring, "scratch", backups.path()).await;
    let delete = ["keyspace", "delete", "scratch", "--yes"];
    ring.annulus(1, &delete).ok();
    let made = backup.join().unwrap();
    let is_named = made.stderr.contains("scratch was deleted");
    assert!(made.code == 0 && is_named, "{made:?}");

    let mut folders = std::fs::read_dir(backups.path().join("backups")).unwrap();
    let folder = folders.next().unwrap().unwrap().path();
    let manifest = std::fs::read_to_string(folder.join("manifest.json")).unwrap();
    assert!(!manifest.contains("scratch"), "{manifest}");
    let place = backups.path().to_str().unwrap();
    ring.annulus(1, &["backup", "verify", place]).ok();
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
    let mut again = Running::start(&ring.endpoint(1), &restore);
    again.waits_for("");
    again.0.kill().unwrap();
    again.0.wait().unwrap();
}

#[test]
fn a_whole_restore_takes_no_options_of_a_keyspace() {
    for option in ["--prefix=a", "--as=b", "--overwrite"] {
        let restore = ["backup", "restore", "nowhere", "--continue", option];
        let refused = annulus("127.0.0.1:1", &restore);
        assert!(refused.stderr.contains("cannot be used"), "{refused:?}");
    }
}

/// Backs up a ring with a filled keyspace `orders`, and returns an empty one with `nodes` nodes.
async fn backed_up([old, new, place]: [&Path; 3], nodes: u16) -> DevRing {
    let ring = DevRing::start(old, 1, &SHAPE);
    ring.annulus(1, &["keyspace", "create", "orders"]).ok();
    fill(&ring, "orders").await;
    ring.annulus(1, &["backup", "create", place.to_str().unwrap()])
        .ok();
    DevRing::start(new, nodes, &SHAPE)
}

/// Restores all partitions but one, and then damages those in the backup.
fn restore_all_but_one(ring: &DevRing, place: &Path) {
    let restore = ["backup", "restore", place.to_str().unwrap()];
    let inside = |folder: &Path| {
        let found = std::fs::read_dir(folder).unwrap();
        found.map(|it| it.unwrap().path()).collect::<Vec<_>>()
    };
    let lists = inside(&inside(&place.join("backups"))[0].join("partitions"));
    flip_a_bit(&lists[0]);
    assert_eq!(ring.annulus(1, &restore).code, 1);
    for list in &lists {
        flip_a_bit(list); // now only the first one can be read
    }
}

fn orders_in(ring: &DevRing) -> usize {
    let listed = ring.annulus(1, &["list", "--keyspace=orders"]);
    listed.stdout.lines().count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_goes_on_reads_no_finished_partition_again() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let dirs @ [.., place] = dirs.each_ref().map(tempfile::TempDir::path);
    let ring = backed_up(dirs, 1).await;
    let restore = ["backup", "restore", place.to_str().unwrap(), "--continue"];
    restore_all_but_one(&ring, place);
    ring.annulus(1, &restore).ok();
    assert_eq!(orders_in(&ring), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_goes_on_with_its_backup_after_a_newer_one_was_made() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [old, new, place] = dirs.each_ref().map(tempfile::TempDir::path);
    let (old, to) = (DevRing::start(old, 1, &SHAPE), place.to_str().unwrap());
    old.annulus(1, &["keyspace", "create", "orders"]).ok();
    fill(&old, "orders").await;
    let create = ["backup", "create", to, "--keep=1", "-o", "json"];
    let first = old.annulus(1, &create).ok().json();
    let new = DevRing::start(new, 1, &SHAPE);
    restore_all_but_one(&new, place);
    old.annulus(1, &create).ok();
    let go_on = ["backup", "restore", to, "--continue", "-o", "json"];
    assert_eq!(new.annulus(1, &go_on).ok().json()["id"], first["id"]);
    assert_eq!(orders_in(&new), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_claim_a_keyspace_that_was_made_again_meanwhile() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let dirs @ [.., place] = dirs.each_ref().map(tempfile::TempDir::path);
    let ring = backed_up(dirs, 1).await;
    let (endpoint, from) = (ring.endpoint(1), place.to_str().unwrap().to_owned());
    let slow = spawn(move || annulus(&endpoint, &["backup", "restore", &from, "--rate=20KiB"]));
    eventually("some partitions have their checkpoints", || {
        let all = ring.annulus(1, &["keyspace", "list"]).stdout;
        let mark = all
            .split_whitespace()
            .find(|it| it.starts_with("restoring-"));
        mark.is_some_and(|mark| {
            ring.annulus(1, &["list", "--keyspace", mark])
                .stdout
                .lines()
                .count()
                > 4
        })
    });
    ring.annulus(1, &["keyspace", "delete", "orders", "--yes"])
        .ok();
    ring.annulus(1, &["keyspace", "create", "orders"]).ok();
    let restored = slow.join().unwrap();
    assert_ne!(restored.code, 0, "{restored:?}");
    let restore = ["backup", "restore", place.to_str().unwrap(), "--continue"];
    ring.annulus(1, &restore).ok();
    assert_eq!(orders_in(&ring), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_goes_on_reads_everything_again_after_a_node_has_lost_its_database() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let dirs @ [_, new, place] = dirs.each_ref().map(tempfile::TempDir::path);
    let ring = backed_up(dirs, 3).await;
    restore_all_but_one(&ring, place);
    let port = ring.base_port;
    ring.stop();
    std::fs::remove_dir_all(new.join("node-3/data/rocksdb")).unwrap();
    let ring = DevRing::start_at(new, port, 3, &SHAPE);
    let restore = ["backup", "restore", place.to_str().unwrap(), "--continue"];
    let again = ring.annulus(1, &restore);
    assert_eq!(
        again.stderr.matches("gone or damaged").count(),
        15,
        "{again:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_not_complete_while_most_copies_wait_to_be_rebuilt() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let dirs @ [_, new, place] = dirs.each_ref().map(tempfile::TempDir::path);
    let ring = backed_up(dirs, 3).await;
    let port = ring.base_port;
    ring.stop();
    let ring = DevRing::start_at(new, port, 3, &["--respawn"]);
    for node in [2, 3] {
        kill(ring.pid(node).unwrap(), Signal::SIGSTOP).unwrap();
        let database = new.join(format!("node-{node}/data/rocksdb"));
        std::fs::rename(database, new.join(format!("lost-{node}"))).unwrap();
    }
    ring.kill_node(2);
    ring.kill_node(3);
    eventually("both are back without their data", || {
        let status = ring.annulus(1, &["status"]).stdout;
        status.matches("rebuilds 16 vnodes").count() == 2
    });
    let restore = ["backup", "restore", place.to_str().unwrap(), "--continue"];
    eventually("the restore names what can't be read", || {
        let restored = ring.annulus(1, &restore);
        assert_ne!(restored.code, 0, "{restored:?}");
        restored.stderr.contains("only 1 of its 3 replicas")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_whose_list_was_removed_meanwhile_is_not_complete() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    let backup = slow_backup(&ring, "kv", backups.path()).await;
    eventually("a list is removed", || {
        let mut begun = std::fs::read_dir(backups.path().join("backups")).unwrap();
        begun.any(|it| std::fs::remove_file(it.unwrap().path().join("partitions/0.json")).is_ok())
    });
    let made = backup.join().unwrap();
    let is_named = made.stderr.contains("0.json was removed");
    assert!(made.code != 0 && is_named, "{made:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ring_whose_nodes_have_just_started_is_not_taken_for_an_empty_one() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [old, new, place] = dirs.each_ref().map(tempfile::TempDir::path);
    let ring = DevRing::start(old, 1, &SHAPE);
    ring.annulus(1, &["backup", "create", place.to_str().unwrap()])
        .ok();
    let ring = DevRing::start(new, 3, &[&SHAPE[..], &["--respawn"]].concat());
    ring.annulus(1, &["put", "own", "data"]).ok();
    let listens =
        |node: u16| TcpStream::connect(("127.0.0.1", ring.base_port + 100 * node + 3)).is_ok();
    // Nodes show their copies only once others have vouched for their disks, which takes a moment.
    for _ in 0..3 {
        for node in 1..=3 {
            ring.kill_node(node);
        }
        eventually("all are back", || (1..=3).all(listens));
        eventually("the restore is refused", || {
            let restored = ring.annulus(1, &["backup", "restore", place.to_str().unwrap()]);
            let has_begun = restored.code == 0 || restored.stderr.contains("--continue");
            assert!(!has_begun, "{restored:?}");
            restored.stderr.contains("not empty")
        });
    }
}

#[test]
fn a_file_that_cannot_be_read_is_not_called_damaged_and_the_way_past_it_is_told() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    ring.annulus(1, &["put", "k", "v"]).ok();
    ring.annulus(1, &["backup", "create", place]).ok();
    let mut objects = std::fs::read_dir(backups.path().join("objects")).unwrap();
    let object = objects.next().unwrap().unwrap().path();
    std::fs::remove_file(&object).unwrap();
    std::fs::create_dir(&object).unwrap();
    let stopped = ring.annulus(1, &["backup", "verify", place]);
    assert_eq!(stopped.code, 1, "{stopped:?}");
    assert!(stopped.stderr.contains("move it away"), "{stopped:?}");
    assert!(!stopped.stderr.contains("damaged"), "{stopped:?}");

    std::fs::remove_dir(&object).unwrap();
    let passed = ring.annulus(1, &["backup", "verify", place]);
    assert!(passed.stderr.contains("is gone"), "{passed:?}");
}

/// A command that runs, and what it says.
struct Running(Child, Lines<BufReader<ChildStderr>>);

impl Running {
    fn start(endpoint: &str, args: &[&str]) -> Self {
        let mut command = Command::new(program());
        command.args(["--endpoint", endpoint]).args(args);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(child.stderr.take().unwrap()).lines();
        Self(child, said)
    }

    /// Returns once the command says that it waits, with these words. Fails if it ends before.
    fn waits_for(&mut self, words: &str) {
        let mut said = Vec::new();
        for line in self.1.by_ref().map(Result::unwrap) {
            if line.starts_with("waiting") && line.contains(words) {
                return;
            }
            said.push(line);
        }
        panic!("it has not waited: {said:?}");
    }

    fn succeeds(mut self) {
        let said: Vec<_> = self.1.map(Result::unwrap).collect();
        assert!(self.0.wait().unwrap().success(), "{said:?}");
    }
}

#[test]
fn a_backup_is_kept_while_it_is_verified_and_no_longer() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    ring.annulus(1, &["put", "k", "v"]).ok();
    let create = ["backup", "create", place, "--keep", "1", "-o", "json"];
    let first = ring.annulus(1, &create).ok().json();

    // A pipe in the place of an object holds the reader up.
    let mut objects = std::fs::read_dir(backups.path().join("objects")).unwrap();
    let object = objects.next().unwrap().unwrap().path();
    let content = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    mkfifo(&object, Mode::S_IRWXU).unwrap();
    let verify = Running::start(&ring.endpoint(1), &["backup", "verify", place]);
    let (mut if_read, mut pipe) = (OpenOptions::new(), None);
    if_read.write(true).custom_flags(OFlag::O_NONBLOCK.bits());
    eventually("the object is being read", || {
        pipe = if_read.open(&object).ok();
        pipe.is_some()
    });
    std::fs::remove_file(&object).unwrap();
    std::fs::write(&object, &content).unwrap();

    let second = ring.annulus(1, &create).ok().json();
    pipe.unwrap().write_all(&content).unwrap();
    verify.succeeds();
    assert_eq!(second["removed"], serde_json::json!([]));
    let third = ring.annulus(1, &create).ok().json();
    let both = serde_json::json!([second["id"], first["id"]]);
    assert_eq!(third["removed"], both);
}

/// Returns an address that leads to this one while its switch is on, and otherwise ends all connections.
async fn gate(to: String, is_open: bool) -> (String, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (switch, open) = watch::channel(is_open);
    tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let (to, mut open) = (to.clone(), open.clone());
            let closed = async move { open.wait_for(|open| !*open).await.is_ok() };
            let relay = async move {
                let mut node = tokio::net::TcpStream::connect(to).await?;
                copy_bidirectional(&mut from, &mut node).await
            };
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = closed => {}
                    _ = relay => {}
                }
            });
        }
    });
    (address, switch)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_an_endpoint_that_is_away_at_its_end() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let ring = DevRing::start(dir.path(), 1, &SHAPE);
    fill(&ring, "kv").await;
    let (endpoint, switch) = gate(ring.endpoint(1), true).await;
    let place = backups.path().to_str().unwrap();
    let mut backup = Running::start(&endpoint, &["backup", "create", place, "--rate=20KiB"]);
    let begun = || std::fs::read_dir(backups.path().join("backups")).map_or(0, Iterator::count);
    eventually("a partition is copied", || begun() > 0);
    switch.send_replace(false);
    backup.waits_for(&endpoint);
    switch.send_replace(true);
    backup.succeeds();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_wait_for_an_endpoint_that_does_not_admit_them_yet() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let dirs @ [.., place] = dirs.each_ref().map(tempfile::TempDir::path);
    let (ring, place) = (backed_up(dirs, 1).await, place.to_str().unwrap());
    for args in [
        &["backup", "restore", place, "--continue"][..],
        &["backup", "restore", place, "--keyspace=orders"],
        &["backup", "create", place],
    ] {
        let (endpoint, switch) = gate(ring.endpoint(1), false).await;
        let mut command = Running::start(&endpoint, args);
        command.waits_for("up to 10 s");
        switch.send_replace(true);
        command.succeeds();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_wait_for_a_node_that_does_not_answer_yet() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let dirs @ [.., place] = dirs.each_ref().map(tempfile::TempDir::path);
    let (ring, place) = (backed_up(dirs, 3).await, place.to_str().unwrap());
    let late = ring.pid(3).unwrap();
    for (action, words) in [
        ("restore", "all nodes have to"),
        ("create", "node-3 does not answer"),
    ] {
        kill(late, Signal::SIGSTOP).unwrap();
        let mut command = Running::start(&ring.endpoint(1), &["backup", action, place]);
        command.waits_for(words);
        kill(late, Signal::SIGCONT).unwrap();
        command.succeeds();
    }
    assert_eq!(orders_in(&ring), 200);
}
