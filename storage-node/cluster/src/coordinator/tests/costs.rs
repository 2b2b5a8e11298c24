//! What requests cost the nodes' network, whatever the machine: messages, and bytes beside the values.

use annulus_proto::peer::v1::Request;

use super::cluster::{Ask, Cluster};

const VALUE_BYTES: usize = 1024;

/// Generous limit for the bytes of one message beside the value: headers, keys, clocks and the reply.
const BESIDE_BYTES: usize = 200;

#[tokio::test]
async fn a_write_goes_to_each_other_owner_once() {
    let cluster = Cluster::start(5).await;
    let value = "v".repeat(VALUE_BYTES);
    let ask = Ask::key("k").w("all");
    let (owners, others) = cluster.owners(&ask);
    // A node that does not own the key hands the write to one that does.
    for (node, expected) in [(owners[0], 2), (others[0], 3)] {
        cluster.take_traffic();
        let seen = cluster.nodes[node].get(&ask).await.unwrap().state.context();
        cluster.take_traffic();
        let write = ask.clone().context(&seen);
        cluster.nodes[node].put(&write, &value).await.unwrap();
        let (messages, bytes) = cluster.take_traffic();
        assert_eq!(messages, expected);
        assert!(
            bytes <= expected * (VALUE_BYTES + BESIDE_BYTES),
            "{bytes} bytes in {messages} messages"
        );
    }
}

#[tokio::test]
async fn a_read_moves_no_value_but_to_who_has_none() {
    let cluster = Cluster::start(5).await;
    let value = "v".repeat(VALUE_BYTES);
    let ask = Ask::key("k");
    let (owners, others) = cluster.owners(&ask);
    let write = ask.clone().w("all");
    cluster.nodes[owners[0]].put(&write, &value).await.unwrap();
    for (node, expected, values) in [(owners[0], 1, 0), (others[0], 2, 1)] {
        let reader = &cluster.nodes[node];
        cluster.take_traffic();
        assert_eq!(reader.values(&ask).await, std::slice::from_ref(&value));
        let (messages, bytes) = cluster.take_traffic();
        // On a busy machine an answer may take so long that one more owner is asked.
        let extra = reader.coordinator.0.metrics.speculative_reads.get();
        let extra = usize::try_from(extra).unwrap();
        assert!((expected..=expected + extra).contains(&messages));
        assert!(
            bytes <= (values + extra) * VALUE_BYTES + messages * BESIDE_BYTES,
            "{bytes} bytes in {messages} messages"
        );
    }
}

/// A future is as large as its largest branch, and is copied several times. Rare branches belong on the heap.
#[tokio::test]
async fn a_request_of_another_node_takes_little_memory() {
    let cluster = Cluster::start(3).await;
    let responder = &cluster.nodes[0].components.responder;
    let bytes = size_of_val(
        &responder.respond(annulus_ring::NodeId(uuid::Uuid::nil()), Request::default()),
    );
    assert!(bytes <= 3 << 10, "{bytes} bytes");
}
