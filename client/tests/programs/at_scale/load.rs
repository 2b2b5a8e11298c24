//! Clients of a ring: many keys at once over `Batch`, and single writes at a steady pace.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::admin::v1::ListVnodesRequest;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::kv::v1::batch_request::Request;
use annulus_proto::kv::v1::batch_response::Response;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::{BatchRequest, DeleteRequest, GetRequest, PutRequest};
use annulus_proto::model::Outcome;
use annulus_proto::read_status;
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::time::{Instant, interval, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::dev_process::DevRing;

pub(crate) const VALUE_BYTES: usize = 1_000;

/// Number of requests that are under way at a time.
const AT_ONCE: usize = 128;

pub(crate) type Door = KeyValueClient<Channel>;

pub(crate) async fn door(ring: &DevRing, node: u16) -> Door {
    let address = format!("http://{}", ring.endpoint(node));
    KeyValueClient::connect(address).await.unwrap()
}

pub(crate) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns a folder that stands for another machine's disk. It is in memory, where the system has such a place.
pub(crate) fn other_disk() -> TempDir {
    let in_memory = tempfile::tempdir_in("/dev/shm");
    in_memory.or_else(|_| tempfile::tempdir()).unwrap()
}

pub(crate) fn key(number: u32) -> Bytes {
    format!("key-{number}").into()
}

/// Returns a key's value, which can't be compressed.
pub(crate) fn value(number: u32) -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.finalize_xof().fill(&mut value);
    value.into()
}

pub(crate) fn put(keyspace: &str, number: u32, value: Bytes) -> PutRequest {
    PutRequest {
        keyspace: keyspace.to_owned(),
        key: key(number),
        value,
        ..PutRequest::default()
    }
}

pub(crate) fn get(keyspace: &str, number: u32) -> GetRequest {
    GetRequest {
        keyspace: keyspace.to_owned(),
        key: key(number),
        ..GetRequest::default()
    }
}

pub(crate) fn delete(keyspace: &str, number: u32) -> Request {
    Request::Delete(DeleteRequest {
        keyspace: keyspace.to_owned(),
        key: key(number),
        ..DeleteRequest::default()
    })
}

/// Sends a write, again for as long as it is rejected for now.
pub(crate) async fn insist(door: &mut Door, write: PutRequest) {
    while let Err(status) = door.put(write.clone()).await {
        let error = read_status(&status);
        assert!(
            error.is_retryable() && error.outcome == Outcome::Rejected,
            "{error}"
        );
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns whether a request does the same twice as once: a write where the last one wins.
fn may_be_repeated(request: &Request) -> bool {
    matches!(request, Request::Put(put) if put.keyspace == "data")
}

/// Sends a request for each number, again if it failed for now. Returns for how many the answer is right.
pub(crate) async fn batch(
    mut door: Door,
    numbers: impl IntoIterator<Item = u32>,
    ask: impl Fn(u32) -> Request + Copy + Send + 'static,
    is_right: impl Fn(u32, &Response) -> bool,
) -> usize {
    let (mut left, mut right) = (Vec::from_iter(numbers), 0);
    while !left.is_empty() {
        let (count, room) = (left.len(), Arc::new(Semaphore::new(AT_ONCE)));
        let rooms = stream::repeat(room.clone());
        let requests = stream::iter(std::mem::take(&mut left)).zip(rooms);
        let requests = requests.then(move |(number, room)| async move {
            room.acquire().await.unwrap().forget();
            let (id, request) = (number.into(), Some(ask(number)));
            BatchRequest {
                id,
                request,
                timeout_ms: 0,
                sent_ms: 0,
            }
        });
        let mut answers = door.batch(requests).await.unwrap().into_inner();
        for _ in 0..count {
            let answer = answers.message().await.unwrap().unwrap();
            room.add_permits(1);
            let number = u32::try_from(answer.id).unwrap();
            match answer.response.unwrap() {
                Response::Error(it)
                    if it.retryable
                        && (it.outcome == "rejected" || may_be_repeated(&ask(number))) =>
                {
                    left.push(number);
                }
                response => right += usize::from(is_right(number, &response)),
            }
        }
    }
    right
}

/// Sends a write or a delete for each number. All must succeed.
pub(crate) async fn change(
    door: Door,
    numbers: impl IntoIterator<Item = u32>,
    ask: impl Fn(u32) -> Request + Copy + Send + 'static,
) {
    let succeeds = |number, answer: &Response| match answer {
        Response::Error(error) => panic!("{number}: {error:?}"),
        _ => true,
    };
    batch(door, numbers, ask, succeeds).await;
}

/// Writes the usual values of keys into `data`.
pub(crate) async fn fill(door: Door, numbers: impl IntoIterator<Item = u32>) {
    change(door, numbers, |it| Request::Put(put("data", it, value(it)))).await;
}

/// Returns how many of these keys of a keyspace have the values that are expected, in the order of their bytes.
pub(crate) async fn count(
    door: Door,
    (keyspace, keys): (&'static str, Range<u32>),
    expected: impl Fn(u32) -> Vec<Bytes>,
) -> u32 {
    let is_right = |number, answer: &Response| match answer {
        Response::Get(found) => {
            let mut values: Vec<_> = found.values.iter().map(|it| it.value.clone()).collect();
            values.sort();
            values == expected(number)
        }
        Response::Error(error) => error.code == "not_found" && expected(number).is_empty(),
        _ => false,
    };
    let right = batch(
        door,
        keys,
        move |it| Request::Get(get(keyspace, it)),
        is_right,
    );
    right.await.try_into().unwrap()
}

/// Returns whether the first keys of `data` all have their usual values.
pub(crate) async fn has_all(door: Door, keys: u32) -> bool {
    count(door, ("data", 0..keys), |it| vec![value(it)]).await == keys
}

/// Returns how many records all copies of a ring have together, deleted keys included.
pub(crate) async fn records(ring: &DevRing) -> u64 {
    let mut records = 0;
    for node in 1..=ring.nodes {
        let address = format!("http://127.0.0.1:{}", ring.base_port + 100 * node + 3);
        let mut admin = AdminClient::connect(address).await.unwrap();
        let vnodes = admin.list_vnodes(ListVnodesRequest {}).await.unwrap();
        let vnodes = vnodes.into_inner().vnodes.into_iter();
        records += vnodes.map(|it| u64::from(it.tree_keys)).sum::<u64>();
    }
    records
}

/// Sends `rate` requests a second while `work` runs.
/// Returns the result of each, which gets its number and when it was due.
pub(crate) async fn steadily<T: Send + 'static, F: Future<Output = T> + Send + 'static, W>(
    rate: u32,
    ask: impl Fn(u32, Instant) -> F + Send + 'static,
    work: impl Future<Output = W>,
) -> (Vec<T>, W) {
    let end = CancellationToken::new();
    let due = stream::unfold(interval(seconds(1) / rate), async |mut pace| {
        Some((pace.tick().await, pace))
    });
    let due = due
        .take_until(end.clone().cancelled_owned())
        .zip(stream::iter(0..));
    let asked = due.map(move |(due, number)| ask(number, due));
    let results = tokio::spawn(asked.buffer_unordered(8 * AT_ONCE).collect());
    let done = work.await;
    end.cancel();
    (results.await.unwrap(), done)
}

/// Number of the first key that [`times_beside`] writes. Nothing else uses the keys from here on.
pub(crate) const FIRST_STEADY: u32 = 4_000_000_000;

/// Writes the usual values at a steady pace while `work` runs, over 10,000 keys. Returns how long each write took from
/// when it was due.
pub(crate) async fn times_beside<W>(
    (door, rate): (&Door, u32),
    work: impl Future<Output = W>,
) -> (Vec<Duration>, W) {
    let door = door.clone();
    let write = move |number, due: Instant| {
        let (mut door, own) = (door.clone(), FIRST_STEADY + number % 10_000);
        async move {
            door.put(put("data", own, value(own))).await.unwrap();
            due.elapsed()
        }
    };
    steadily(rate, write, work).await
}

pub(crate) fn p99(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() * 99 / 100]
}

/// Waits until something holds, and returns how long that took. Fails if it takes longer than `limit`.
pub(crate) async fn within(
    limit: Duration,
    what: &str,
    mut holds: impl AsyncFnMut() -> bool,
) -> Duration {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < limit, "not within {limit:?}: {what}");
        sleep(Duration::from_millis(200)).await;
    }
    assert!(began.elapsed() < limit, "not within {limit:?}: {what}");
    began.elapsed()
}
