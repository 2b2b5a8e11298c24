//! Backups into a real S3 server, while the command, a node or the server is killed, and files are damaged.
//!
//! The server is MinIO: `minio` in the `PATH`, as conda-forge's `minio-server` brings it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::SystemTime;

use annulus_test_support::ports::free_base_port;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::sleep;

use super::load::{door, fill, has_all, other_disk, records, seconds};
use crate::dev_process::{DevRing, eventually, program};

const KEYS: u32 = 10_000;
const BUCKET: &str = "s3://backups/orders";

/// User and password of the server.
const USER: &str = "only-for-tests";

const KEY: &str = "YSBrZXkgb2YgdGhpcnR5LXR3byBieXRlcywgdGVzdHM=";
const OTHER_KEY: &str = "YW5vdGhlciBvbmUgb2YgdGhlIHNhbWUgbGVuZ3RoLi4=";

/// Arguments with which a backup of all keys takes five seconds.
const SLOWLY: [&str; 2] = ["--rate", "2MiB"];

/// A process that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended
        let _ = self.0.wait();
    }
}

/// A ring with keys, and the place and key of its backups.
struct Bench {
    ring: DevRing,
    dir: TempDir,
    place: String,
    /// Address of the S3 server.
    server: String,
    key: Option<&'static str>,
}

impl Bench {
    async fn new(place: Option<&str>, key: Option<&'static str>) -> Self {
        let dir = other_disk();
        let ring = DevRing::start(&dir.path().join("ring"), 3, &["--respawn"]);
        fill(door(&ring, 1).await, 0..KEYS).await;
        let folder = dir.path().join("place").display().to_string();
        let place = place.map_or(folder, str::to_owned);
        let server = format!("127.0.0.1:{}", free_base_port(1) + 100);
        Self {
            ring,
            dir,
            place,
            server,
            key,
        }
    }

    fn start_server(&self) -> Running {
        let data = self.dir.path().join("s3");
        fs::create_dir_all(data.join("backups")).unwrap();
        let mut minio = Command::new("minio");
        minio
            .args(["server", "--quiet", "--address", &self.server])
            .arg(data);
        minio.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", USER)]);
        minio.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
        let running = minio.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let running = Running(running.expect("start `minio`, as from conda-forge's minio-server"));
        eventually("the server listens", || {
            TcpStream::connect(&self.server).is_ok()
        });
        running
    }

    fn command(&self, ring: &DevRing, verb: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.args([
            "--endpoint",
            &ring.endpoint(1),
            "-o",
            "json",
            "backup",
            verb,
            &self.place,
        ]);
        command.envs([("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", USER)]);
        command.env("AWS_ENDPOINT", format!("http://{}", self.server));
        command.envs(self.key.map(|key| ("ANNULUS_BACKUP_KEY", key)));
        command
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs a command. Returns its answer, or what it said when it failed.
    fn run(&self, verb: &str, arguments: &[&str]) -> Result<Value, String> {
        ended(self.command(&self.ring, verb, arguments).spawn().unwrap())
    }

    /// Changes all keys, and returns a backup that is in the midst of copying them.
    async fn in_the_midst(&self, more: &[&str]) -> Child {
        fill(door(&self.ring, 1).await, 0..KEYS).await;
        let mut create = self.command(&self.ring, "create", &[&SLOWLY, more].concat());
        let mut running = create.spawn().unwrap();
        sleep(seconds(2)).await;
        assert!(
            running.try_wait().unwrap().is_none(),
            "{:?}",
            ended(running)
        );
        running
    }

    /// Returns the names of the complete backups, the newest first.
    fn complete(&self) -> Vec<String> {
        let listed = self.run("list", &[]).unwrap();
        let all = listed["backups"].as_array().unwrap().iter();
        all.map(|it| it["id"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Restores a backup into a new ring, and compares every value.
    async fn restore(&self, id: &str) -> Result<(), String> {
        let dir = other_disk();
        let ring = DevRing::start(dir.path(), 1, &[]);
        let restore = self.command(&ring, "restore", &["--backup", id]).spawn();
        if let Err(said) = ended(restore.unwrap()) {
            return Err(format!("{} keys; {said}", records(&ring).await));
        }
        assert!(has_all(door(&ring, 1).await, KEYS).await);
        Ok(())
    }

    fn objects(&self) -> Vec<PathBuf> {
        files_in(&Path::new(&self.place).join("objects"))
    }
}

fn ended(command: Child) -> Result<Value, String> {
    let output = command.wait_with_output().unwrap();
    let answer = output
        .status
        .success()
        .then(|| serde_json::from_slice(&output.stdout).unwrap());
    answer.ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and needs an S3 server"]
async fn whoever_is_killed_a_backup_ends_or_says_why_not_and_the_older_one_counts_meanwhile() {
    let bench = Bench::new(Some(BUCKET), Some(KEY)).await;
    let server = bench.start_server();
    bench.run("create", &[]).unwrap();
    let older = bench.complete();
    drop(Running(bench.in_the_midst(&[]).await));
    assert_eq!(bench.complete(), older);
    let resumed = bench.run("create", &[]).unwrap();
    assert!(resumed["new_bytes"].as_u64() < resumed["bytes"].as_u64());

    let (older, running) = (bench.complete(), bench.in_the_midst(&[]).await);
    bench.ring.kill_node(2);
    assert_eq!(bench.complete(), older);
    ended(running).unwrap();

    let (older, running) = (bench.complete(), bench.in_the_midst(&[]).await);
    drop(server);
    let said = ended(running).unwrap_err();
    println!("without its server a backup says: {}", said.trim());
    assert!(said.contains("refused"));
    let _server = bench.start_server();
    assert_eq!(bench.complete(), older);
    bench.run("create", &["--verify"]).unwrap();
    bench.restore(&bench.complete()[0]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn damage_is_named_and_replaced_and_a_wrong_key_restores_nothing() {
    let mut bench = Bench::new(None, Some(KEY)).await;
    bench.run("create", &[]).unwrap();
    let objects = bench.objects();
    let mut flipped = fs::read(&objects[0]).unwrap();
    flipped[1_000] ^= 1;
    fs::write(&objects[0], flipped).unwrap();
    fs::remove_file(&objects[1]).unwrap();
    let said = bench.run("verify", &[]).unwrap_err();
    assert!(said.contains(name(&objects[0])) && said.contains(name(&objects[1])));
    bench.run("create", &[]).unwrap();
    let said = bench.run("verify", &[]).unwrap_err();
    assert!(said.contains(name(&objects[0])) && !said.contains(name(&objects[1])));
    let newest = bench.complete().remove(0);
    bench.key = Some(OTHER_KEY);
    let said = bench.restore(&newest).await.unwrap_err();
    assert!(said.starts_with("0 keys") && said.contains("key"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn failed_backups_push_out_no_good_ones_and_nothing_old_is_left_without_use() {
    const KEEP: [&str; 2] = ["--keep", "2"];
    let (bench, long_ago) = (
        Bench::new(None, None).await,
        SystemTime::now() - seconds(200_000),
    );
    for _ in 0..3 {
        fill(door(&bench.ring, 1).await, 0..KEYS).await;
        bench.run("create", &KEEP).unwrap();
        for object in bench.objects() {
            File::open(object).unwrap().set_modified(long_ago).unwrap();
        }
    }
    for _ in 0..2 {
        drop(Running(bench.in_the_midst(&KEEP).await));
    }
    let (complete, mut lists) = (bench.complete(), BTreeSet::new());
    assert_eq!(complete.len(), 2);
    for id in &complete {
        bench.restore(id).await.unwrap();
        let folder = Path::new(&bench.place).join(format!("backups/{id}/partitions"));
        lists.extend(
            files_in(&folder)
                .iter()
                .map(|it| fs::read_to_string(it).unwrap()),
        );
    }
    for object in bench.objects() {
        let is_old = object.metadata().unwrap().modified().unwrap() < long_ago + seconds(60);
        assert!(!is_old || lists.iter().any(|list| list.contains(name(&object))));
    }
}
