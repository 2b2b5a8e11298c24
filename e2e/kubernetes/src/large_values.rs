//! Keys with values so large that moving them takes a while.

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use crate::{
    conditions::eventually,
    kvcluster::KvCluster,
    workload::{Attempt, HttpClient, STALL},
};

/// Size of each value, in bytes.
pub const VALUE_BYTES: usize = 100_000;
const AT_ONCE: usize = 8;

fn large(number: usize) -> (String, Value) {
    let letter = char::from(b'a' + u8::try_from(number % 26).expect("below 26"));
    let value = letter.to_string().repeat(VALUE_BYTES);
    (format!("large-{number}"), json!(value))
}

/// Writes `keys` keys with large values, through all nodes in turn. A write that fails is repeated: on a busy disk, one
/// may take longer than nodes allow.
pub async fn write_large_values(cluster: &KvCluster, keys: usize) -> Result<()> {
    let (http, nodes) = (&HttpClient::new()?, &cluster.endpoints().await?);
    ensure!(!nodes.is_empty(), "no node is ready");
    let writes = stream::iter(0..keys).map(|number| async move {
        let (key, value) = large(number);
        let node = &nodes[number % nodes.len()];
        eventually("the write is taken", STALL, || async {
            let written = http.put(node, &key, &value).await;
            ensure!(written == Attempt::Acknowledged, "{key}: {written:?}");
            Ok(())
        })
        .await
    });
    writes.buffer_unordered(AT_ONCE).try_collect().await
}

/// Reads and checks these keys, through all nodes in turn. A node that owns a key counts its own copy for the answer.
pub async fn read_large_values(cluster: &KvCluster, keys: usize) -> Result<()> {
    let (http, nodes) = (&HttpClient::new()?, &cluster.endpoints().await?);
    ensure!(!nodes.is_empty(), "no node is ready");
    let reads = stream::iter(0..keys).map(|number| async move {
        let (key, value) = large(number);
        let node = &nodes[number % nodes.len()];
        let read = http.first_answer(node, &key).await?;
        ensure!(read.as_ref() == Some(&value), "{key} is lost");
        Ok(())
    });
    reads.buffer_unordered(AT_ONCE).try_collect().await
}
