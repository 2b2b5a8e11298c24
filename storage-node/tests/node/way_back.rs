//! An older release must leave the data of a newer one unchanged.

use std::path::Path;

use annulus_node::config::EngineKind;
use annulus_replica::storage::mirrored_file;
use annulus_replica::storage::{Batch, Engine as _, Persistence, RocksEngine, RocksOptions, Space};
use serde_json::Value;

use crate::cluster::{Cluster, is_held, until};

/// Changes the format version in the record which says that hash trees are kept.
async fn set_format(data_dir: &Path, format: u8) {
    let mut opened = None;
    until(async || {
        match RocksEngine::open(&data_dir.join("rocksdb"), &RocksOptions::default()) {
            Ok(engine) => opened = Some(engine),
            Err(error) => assert!(is_held(&error.to_string()), "{error}"),
        }
        opened.is_some()
    })
    .await;
    let engine = opened.unwrap();
    let mut record = engine.get(Space::Meta, b"trees").unwrap().unwrap().to_vec();
    record[0] = format;
    let mut batch = Batch::new();
    batch.put(Space::Meta, &b"trees"[..], record);
    engine.write(&batch, Persistence::Synced).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_program_refuses_newer_data_and_changes_nothing() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let written = ring.put_kv(0, "/kv/key?w=all", "v", &Value::Null).await;
    assert_eq!(written.status, 201);
    ring.stop(2).await;
    let data_dir = ring.data_dir(2).to_owned();
    set_format(&data_dir, 2).await;
    for _ in 0..2 {
        let refused = ring.start_again(2).await.unwrap_err().to_string();
        assert!(refused.contains("start the newer program"), "{refused}");
        let names = std::fs::read_dir(&data_dir).unwrap();
        let mut names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        assert!(
            names.all(|name| !name.contains("damaged")),
            "nothing is set aside, nor to be"
        );
    }
    set_format(&data_dir, 1).await;
    ring.restart(2).await;
    ring.until_connected(2).await;
    assert_eq!(ring.get(2, "/kv/key?r=all").await.values(), ["v"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_says_who_opened_it_and_a_newer_one_is_refused_unopened() {
    let mut ring = Cluster::start(1, EngineKind::Rocksdb).await;
    ring.stop(0).await;
    let identity = ring.data_dir(0).join("identity.json");
    let text = String::from_utf8(mirrored_file::read(&identity).unwrap().unwrap()).unwrap();
    let mut newer: Value = serde_json::from_str(&text).unwrap();
    assert!(newer["rocksdb"].is_string(), "{text}");
    newer["format_version"] = 99.into();
    newer["program"] = "9.9.9".into();
    std::fs::write(&identity, newer.to_string()).unwrap();
    let refused = ring.start_again(0).await.unwrap_err().to_string();
    assert!(
        refused.contains("9.9.9") && refused.contains("start the newer program"),
        "{refused}"
    );
    std::fs::write(&identity, text).unwrap();
    ring.restart(0).await;
}
