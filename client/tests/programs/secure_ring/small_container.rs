//! Clients stall at a node whose container has little memory.

use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;

use annulus_proto::kv::v1::batch_request::Request;
use annulus_proto::kv::v1::{BatchRequest, GetRequest};
use axum::body::Body;
use axum::http::Method;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use prost::Message as _;

use super::calls::{endpoint, get, http, put, put_of, target, until};
use super::ring::{Port, Ring};

const MIB: usize = 1 << 20;

/// A control group with a memory limit, below that of this process. It needs root.
struct Container(PathBuf);

impl Container {
    fn of(bytes: usize) -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let first_version = groups.lines().find_map(|it| it.split_once(":memory:"));
        let (parent, limit) = match first_version {
            Some((_, own)) => (format!("memory{own}"), "memory.limit_in_bytes"),
            // In the second version, a group that has processes can't have limited groups below it.
            None => (String::new(), "memory.max"),
        };
        let name = format!(
            "/sys/fs/cgroup/{parent}/annulus-test-{}",
            std::process::id()
        );
        let group = PathBuf::from(name);
        fs::create_dir(&group).expect("this test needs root, for a control group");
        fs::write(group.join(limit), bytes.to_string()).unwrap();
        Self(group)
    }

    /// Runs `start`, so that the processes that it starts are in this group.
    fn around<T>(&self, start: impl FnOnce() -> T) -> T {
        fs::write(self.0.join("cgroup.procs"), "0").unwrap();
        let started = start();
        fs::write(self.0.with_file_name("cgroup.procs"), "0").unwrap();
        started
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0); // a failed test may leave processes in it
    }
}

/// Returns a read of a batch, as it is sent. Its key is padded with a field that no version knows.
fn batched_read(padding: usize) -> Bytes {
    let get = GetRequest {
        key: "medium".into(),
        ..GetRequest::default()
    };
    let request = BatchRequest {
        request: Some(Request::Get(get)),
        ..BatchRequest::default()
    };
    let mut message = request.encode_to_vec();
    prost::encoding::bytes::encode(999, &vec![0_u8; padding], &mut message);
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], &message].concat().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_streams_and_uploads_take_neither_its_memory_nor_that_of_others() {
    let container = Container::of(1 << 30);
    let ring = container.around(|| Ring::start(1));
    let (pids, login) = (ring.pids(), ring.login());
    let other = ring.channel(1, Port::Grpc);
    let written = put(&other, &login, put_of("medium", vec![b'x'; 8 << 10]));
    written.await.unwrap();

    // Each has a connection of its own, whose window for answers is closed.
    let stall = |port, call, parts: Vec<Bytes>| {
        let address = ring.address(1, port);
        let closed = endpoint(&address).initial_stream_window_size(0);
        let channel = ring.nobody().connect_lazy(&closed, target(&address));
        let parts = stream::iter(parts).map(Ok::<_, Infallible>);
        let (body, login) = (Body::from_stream(parts.chain(stream::pending())), &login);
        async move { (http(&channel, Some(login), call, body).await, channel) }
    };
    let (read, part) = (batched_read(8 << 10), Bytes::from(vec![b' '; MIB]));
    let batch = (Method::POST, "/annulus.kv.v1.KeyValue/Batch");
    let streams = (0..500).map(|_| stall(Port::Grpc, batch.clone(), vec![read.clone(); 600]));
    let upload = (Method::PUT, "/v1/data/stalled");
    let uploads = (0..200).map(|_| stall(Port::Http, upload.clone(), vec![part.clone()]));
    let streams = join_all(streams).await;
    let others = until(
        "another client writes and reads a large value",
        async || {
            let written = put(&other, &login, put_of("large", vec![b'x'; MIB])).await;
            written.is_ok() && get(&other, &login, "large").await.is_ok()
        },
    );
    let (_uploads, ()) = tokio::join!(join_all(uploads), others);

    let open = streams
        .iter()
        .filter(|(answer, _)| answer.is_some())
        .count();
    println!(
        "{open} streams were open; the node took {} MiB",
        ring.peak_mib(1)
    );
    assert!(open > 450 && ring.peak_mib(1) < 700);
    assert_eq!(ring.pids(), pids);
    get(&other, &login, "medium").await.unwrap();
}
