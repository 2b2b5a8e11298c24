//! A key whose clock contains more than a thousand unclean starts of its owners can be written like any other.

use std::time::{SystemTime, UNIX_EPOCH};

use annulus_proto::admin::v1::copies_client::CopiesClient;
use annulus_proto::admin::v1::{KeyRecord, MergeStatesRequest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::trio::Trio;

use annulus_test_support::long_clock::{ACTORS, written_by};

#[tokio::test(flavor = "multi_thread")]
async fn a_key_takes_the_context_that_it_gave_after_a_thousand_crashes() {
    let trio = Trio::start().await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now_ms = u64::try_from(now.as_millis()).unwrap();
    let record = KeyRecord {
        keyspace: "kv".to_owned(),
        key: "k".into(),
        state: written_by(ACTORS, now_ms).encode(),
        ..KeyRecord::default()
    };
    for node in 0..3 {
        let admin = format!("http://{}", trio.addresses(node).admin);
        let brought = MergeStatesRequest {
            source_cluster_id: String::new(),
            epoch: 1,
            records: vec![record.clone()],
        };
        let mut copies = CopiesClient::connect(admin).await.unwrap();
        let merged = copies.merge_states(brought).await.unwrap();
        assert_eq!(merged.into_inner().changed, 1);
    }
    let url = |node: usize| format!("http://{}/kv/k", trio.addresses(node).http);
    let read = async |node| -> Value {
        let answer = trio.http.get(url(node)).send().await.unwrap();
        answer.json().await.unwrap()
    };
    let context = read(0).await["context"].take();
    let actors = context["vector_clock"].as_object().unwrap().len();
    assert!(actors as u64 >= ACTORS, "{actors}");
    let body = json!({"value": STANDARD.encode("new"), "context": context});
    let put = trio.http.put(url(1)).body(body.to_string());
    assert_eq!(put.send().await.unwrap().status(), 201);
    let found = read(2).await;
    let values = found["values"].as_array().unwrap();
    assert_eq!(values.len(), 1, "it replaced what was read");
    assert_eq!(values[0]["value"], STANDARD.encode("new"));
}
