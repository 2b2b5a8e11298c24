//! A caller that takes no replies.

use std::time::Duration;

use annulus_proto::model::KeyspaceName;
use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_proto::peer::v1::{Request, RequestFrame, ScanHeads, request};
use annulus_replica::replica::HeadsWanted;
use annulus_ring::PartitionId;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::{eventually, greeting, start};

/// Returns a frame of listings, which take turns with all other listings of the node.
fn listings() -> RequestFrame {
    let request = Request {
        epoch: 1,
        deadline_ms: 30_000,
        body: Some(request::Body::ScanHeads(ScanHeads {
            keyspace: KeyspaceName::kv().to_string(),
            enough: 1,
            ..ScanHeads::default()
        })),
        ..Request::default()
    };
    RequestFrame {
        requests: vec![request; 256],
        ..RequestFrame::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_takes_no_replies_does_not_keep_its_turns() {
    let (document, servers) = start(3).await;
    let node = &servers[0].node;
    let scans_before = node.engine.scans();
    let address = format!("http://{}", document.nodes[0].addresses.peer);
    let endpoint = Endpoint::from_shared(address).unwrap();
    let endpoint = endpoint.initial_stream_window_size(256);
    let mut client = PeerClient::new(endpoint.connect().await.unwrap());
    let frames = stream::iter([greeting(&document)])
        .chain(stream::iter(vec![listings(); 16]))
        .chain(stream::pending());
    let _unread = client.exchange(frames).await.unwrap();
    eventually("it lists", async || node.engine.scans() > scans_before).await;

    for _ in 0..100 {
        let wanted = HeadsWanted {
            keyspace: KeyspaceName::kv(),
            prefix: Bytes::new(),
            after: None,
            enough: 1,
        };
        let page = node.replica.heads(PartitionId(0), wanted);
        let page = timeout(Duration::from_secs(15), page).await;
        page.expect("another listing gets its turn").unwrap();
    }
}
