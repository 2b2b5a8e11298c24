//! Carries out the commands of a connection. `GET`s, of which pipelines mostly consist, are read together if they have
//! arrived together, and each of their keys once.

use std::collections::HashMap;
use std::sync::Arc;

use annulus_cluster::access::Right;
use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use super::Door;
use super::arguments::Arguments;
use super::call::{Call, OnData};
use super::reply::Reply;
use super::store::Store;
use super::transactions::Queue;
use annulus_edge::answer_bytes::AnswerRoom;
use annulus_edge::client_edge::ClientEdge;

/// A command on data that has begun, and what it holds of its connection until it is done.
pub(super) struct Begun {
    /// Number of the command among all of the connection.
    pub(super) number: usize,
    pub(super) keys: Vec<Bytes>,
    pub(super) bytes: usize,
}

/// The `GET`s that have arrived together, each with its key.
#[derive(Default)]
pub(super) struct Gets(Vec<(Begun, Key)>);

impl Gets {
    pub(super) fn push(&mut self, get: Begun, key: Key) {
        self.0.push((get, key));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them has these keys.
    pub(super) fn has(&self, keys: &[Bytes]) -> bool {
        self.0.iter().any(|(get, _)| get.keys == keys)
    }

    /// Returns the different keys, and for each `GET` the place of its key among them.
    fn distinct(&self) -> (Vec<Key>, Vec<usize>) {
        let (mut keys, mut known) = (Vec::new(), HashMap::with_capacity(self.0.len()));
        let places = self.0.iter().map(|(_, key)| {
            *known.entry(key).or_insert_with(|| {
                keys.push(key.clone());
                keys.len() - 1
            })
        });
        let places = places.collect();
        (keys, places)
    }
}

/// A command that has been carried out.
pub(super) type Done = (Begun, Answer);

pub(super) struct Answer {
    pub(super) reply: Reply,
    /// Memory reserved for the answer's values, held until the client has the answer.
    pub(super) rooms: Vec<AnswerRoom>,
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        let rooms = Vec::new();
        Self { reply, rooms }
    }
}

/// Runs a data command in the keyspace with this name.
pub(super) async fn carry_out(
    (door, edge): (Arc<Door>, ClientEdge),
    (keyspace, right): (KeyspaceName, Right),
    (words, is_left, queue): (Arguments, CancellationToken, Arc<Queue>),
    run: OnData,
) -> Answer {
    let mut store = match Store::open(door, edge, (&keyspace, right)).await {
        Ok(store) => store,
        Err(failure) => return Reply::from(failure).into(),
    };
    if queue.watches() {
        store.read_for(queue.clone());
    }
    let call = Call {
        words,
        store,
        is_left,
        queue,
    };
    let answered = run(&call).await;
    let reply = answered.unwrap_or_else(|failure| call.store.explain(failure).into());
    let rooms = call.store.into_rooms();
    Answer { reply, rooms }
}

/// Reads the strings at the keys of several `GET`s.
pub(super) async fn read_together(
    (door, edge): (Arc<Door>, ClientEdge),
    keyspace: KeyspaceName,
    gets: Gets,
) -> Vec<Done> {
    let (keys, places) = gets.distinct();
    let (replies, rooms): (Vec<Reply>, _) =
        match Store::open(door, edge, (&keyspace, Right::Read)).await {
            Ok(store) => {
                let texts = store.texts(&keys).await.into_iter();
                let replies = texts.map(|text| text.map_or_else(Reply::from, Reply::found));
                (replies.collect(), store.into_rooms())
            }
            Err(failure) => (vec![Reply::from(failure); keys.len()], Vec::new()),
        };
    let answers = places.into_iter().map(|at| replies[at].clone().into());
    let gets = gets.0.into_iter().map(|(get, _)| get);
    let mut done: Vec<Done> = gets.zip(answers).collect();
    if let Some((_, last)) = done.last_mut() {
        last.rooms = rooms;
    }
    done
}
