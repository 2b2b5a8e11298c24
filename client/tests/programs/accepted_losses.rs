//! Two of three nodes lose their databases at once.

use serde_json::json;

use crate::dev_process::{DevRing, eventually};

#[test]
fn the_ring_serves_what_is_left_once_a_person_accepts_the_loss() {
    let dir = tempfile::tempdir().unwrap();
    let settings = dir.path().join("settings.yaml");
    std::fs::write(&settings, "limits: {max_request_timeout: 5s}").unwrap();
    let options = [
        "--partitions",
        "4",
        "--settings",
        settings.to_str().unwrap(),
    ];
    let data = dir.path().join("ring");
    let ring = DevRing::start(&data, 3, &options);
    let listed = |ring: &DevRing| {
        let listed = ring.annulus(3, &["accept-loss", "--dry-run", "-o", "json"]);
        (listed.code == 0).then(|| listed.json()["losses"].as_array().unwrap().clone())
    };
    ring.annulus(3, &["put", "k", "v", "--write-consistency", "all"])
        .ok();
    assert_eq!(listed(&ring), Some(Vec::new()));
    assert_eq!(ring.stop(), 0);
    for node in [1, 2] {
        std::fs::remove_dir_all(data.join(format!("node-{node}/data/rocksdb"))).unwrap();
    }

    let ring = DevRing::start(&data, 3, &options);
    eventually("both have read the third", || {
        listed(&ring).is_some_and(|losses| losses.len() == 8)
    });
    assert_eq!(ring.annulus(3, &["get", "k"]).code, 4);
    assert_eq!(
        ring.annulus(3, &["accept-loss"]).code,
        2,
        "nobody can confirm"
    );
    let unknown = ring.annulus(3, &["accept-loss", "--yes", "--gone", "node-9"]);
    assert_eq!(unknown.code, 2);
    ring.kill_node(2);
    let refused = ring.annulus(3, &["accept-loss", "--yes"]);
    assert!(refused.code == 1 && refused.stderr.contains("--gone"));
    assert_eq!(ring.annulus(3, &["get", "k"]).code, 4);

    let accept = ["accept-loss", "--yes", "--gone", "node-2", "-o", "json"];
    let accepted = ring.annulus(3, &accept).ok().json();
    let losses = accepted["losses"].as_array().unwrap();
    let doubtful: u64 = losses.iter().filter_map(|it| it["doubtful"].as_u64()).sum();
    assert_eq!((losses.len(), doubtful), (4, 1), "{accepted}");
    assert_eq!(losses[0]["silent"], json!(["node-2"]));
    assert_eq!(ring.annulus(3, &["get", "k"]).ok().stdout.trim(), "v");
}
