//! Tests of the cost of operations in the engine, independent of the machine: lookups, log writes, changes and bytes.

use annulus_proto::model::KeyspaceName;
use bytes::Bytes;
use futures::future::join_all;

use super::fixture::{Fixture, write};
use crate::replica::{HeadsWanted, Write};

const VALUE_BYTES: usize = 1024;

/// Most bytes that a write adds to its value: keys, headers, clocks, and changes of the hash tree.
const BESIDE_BYTES: usize = 250;

#[tokio::test]
async fn writes_at_the_same_time_share_a_log_write_and_cost_three_changes_each() {
    const WRITES: usize = 64;
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let first = write(&fixture.data("first"), "v");
    let first = fixture.replica.write(first).await.unwrap();
    let (reads, syncs) = (fixture.engine.reads(), fixture.engine.syncs());
    let (changes, bytes) = fixture.engine.changed();
    let writes = (0..WRITES).map(|number| {
        let address = fixture.data(&format!("k{number}"));
        fixture.replica.write(Write {
            content: Some(Bytes::from(vec![b'v'; VALUE_BYTES])),
            ..write(&address, "")
        })
    });
    let mut writes: Vec<_> = writes.map(Box::pin).collect();
    for minting in &mut writes {
        assert!(futures::poll!(minting).is_pending(), "the log is busy");
    }
    fixture.engine.release();
    first.durable.await.unwrap();
    for minted in join_all(writes).await {
        minted.unwrap().durable.await.unwrap();
    }
    assert_eq!(fixture.engine.reads() - reads, WRITES);
    let syncs = fixture.engine.syncs() - syncs;
    assert!(syncs <= 2, "{syncs} log writes for {WRITES} writes");
    let (all, all_bytes) = fixture.engine.changed();
    let (changes, bytes) = (all - changes, all_bytes - bytes);
    assert!(changes <= 3 * (WRITES + 1), "{changes} changes");
    let most = (WRITES + 1) * (VALUE_BYTES + BESIDE_BYTES);
    assert!(bytes <= most, "{bytes} bytes");
}

#[tokio::test]
async fn a_small_page_of_a_listing_passes_many_records_that_do_not_match() {
    let fixture = Fixture::new().await;
    let partition = fixture.kv("0").partition();
    let keys = (0..).map(|number: u32| fixture.kv(&number.to_string()));
    for key in keys.filter(|key| key.partition() == partition).take(2000) {
        fixture.put(&key, "v").await;
    }
    let wanted = HeadsWanted {
        keyspace: KeyspaceName::data(),
        prefix: Bytes::new(),
        after: None,
        enough: 10,
    };
    let page = fixture.replica.heads(partition, wanted).await.unwrap();
    assert_eq!((page.states.len(), page.last), (0, None));
}
