//! Pool of connections to nodes: opened at first use, shared by all requests, limited in number. It also remembers
//! which nodes to avoid for a while because they could not be reached.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use crate::batch::Batching;
use crate::connecting::{self, NotConnected};
use crate::error::ClientError;
use crate::options::ClientOptions;
use crate::route::Address;
use crate::tls::Tls;

/// Largest number of nodes with open connections; beyond it, the least recently used node's are closed.
const MAX_POOLED_NODES: usize = 256;

/// Largest number of connections to one node.
const MAX_CONNECTIONS_PER_NODE: usize = 64;

/// Time for which a node that could not be reached is tried last.
const AVOID_FOR: Duration = Duration::from_secs(2);

/// Time without any answer after which a connection is replaced, once a request on it has timed out.
const REPLACE_AFTER: Duration = Duration::from_secs(1);

/// Time after which a silent connection is probed. It is closed if the probe is not answered within
/// `KEEP_ALIVE_TIMEOUT`.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// HTTP/2 flow control windows: bytes that may be in flight to this client, per answer and per connection.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Pool of connections to nodes. All methods are quick and never block on the network.
pub(crate) struct Pool {
    connect_timeout: Duration,
    connections_per_node: usize,
    tls: Option<Tls>,
    nodes: Mutex<HashMap<Address, Pooled>>,
}

/// A connection to a node.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    pub(crate) batching: Batching,
    not_connected: NotConnected,
    /// Time from which it counts as silent: a while after its last answer, or else when it must have been made.
    silent_from: Mutex<Instant>,
}

impl Connection {
    /// Notes that the node has answered a request, even if with an error.
    pub(crate) fn note_answer(&self, now: Instant) {
        *self.silent_from.lock() = now + REPLACE_AFTER;
    }
}

struct Pooled {
    connections: Vec<Arc<Connection>>,
    turn: usize,
    last_used: Instant,
    avoid_until: Option<Instant>,
}

impl Pool {
    pub(crate) fn new(options: &ClientOptions) -> Self {
        let connections = options.connections_per_node;
        Self {
            connect_timeout: options.connect_timeout,
            connections_per_node: connections.clamp(1, MAX_CONNECTIONS_PER_NODE),
            tls: options.tls.clone(),
            nodes: Mutex::new(HashMap::new()),
        }
    }

    /// Returns a connection to the node; its first request sets it up.
    pub(crate) fn connection(
        &self,
        address: &Address,
        now: Instant,
    ) -> Result<Arc<Connection>, ClientError> {
        let mut nodes = self.nodes.lock();
        if !nodes.contains_key(address) {
            make_room(&mut nodes);
            let connections = (0..self.connections_per_node).map(|_| self.open(address, now));
            let node = Pooled {
                connections: connections.collect::<Result<_, _>>()?,
                turn: 0,
                last_used: now,
                avoid_until: None,
            };
            nodes.insert(address.clone(), node);
        }
        let node = nodes
            .get_mut(address)
            .expect("inserted above if it was missing");
        node.last_used = now;
        // This request finds out whether the node is back. If all did, a node that hangs would use up the retry budget.
        node.avoid_until = node.avoid_until.map(|_| now + AVOID_FOR);
        node.turn = (node.turn + 1) % node.connections.len();
        let connection = &mut node.connections[node.turn];
        if connection.not_connected.get().is_some() {
            *connection = self.open(address, now)?;
        }
        Ok(connection.clone())
    }

    /// Replaces a connection on which a request has timed out, if it brings no other answers either.
    ///
    /// Its other end may be gone, while the address leads to another node or machine by now. Probes take longer to find
    /// that out than a request or a lock has. Requests that are under way keep the old connection.
    pub(crate) fn replace_if_silent(&self, address: &Address, old: &Arc<Connection>, now: Instant) {
        if now >= *old.silent_from.lock()
            && let Some(node) = self.nodes.lock().get_mut(address)
            && let Some(place) = node.connections.iter_mut().find(|it| Arc::ptr_eq(it, old))
            && let Ok(new) = self.open(address, now)
        {
            *place = new;
        }
    }

    /// Closes all connections, each once its requests have ended. New ones look their names up again.
    pub(crate) fn close_all(&self) {
        self.nodes.lock().clear();
    }

    /// Marks a node that could not be reached or did not answer, so that it is tried last for a while.
    pub(crate) fn avoid(&self, address: &Address, now: Instant) {
        if let Some(node) = self.nodes.lock().get_mut(address) {
            node.avoid_until = Some(now + AVOID_FOR);
        }
    }

    /// Clears the mark of a node that has answered.
    pub(crate) fn welcome(&self, address: &Address) {
        if let Some(node) = self.nodes.lock().get_mut(address) {
            node.avoid_until = None;
        }
    }

    /// Returns whether the node should be tried last.
    pub(crate) fn is_avoided(&self, address: &Address, now: Instant) -> bool {
        let nodes = self.nodes.lock();
        nodes
            .get(address)
            .and_then(|node| node.avoid_until)
            .is_some_and(|until| now < until)
    }

    fn open(&self, address: &Address, now: Instant) -> Result<Arc<Connection>, ClientError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| {
                ClientError::invalid(format!(
                    "{address:?} is not an address of a node ({error}); give HOST:PORT"
                ))
            })?
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let (tls, time) = (self.tls.as_ref(), self.connect_timeout);
        let (channel, not_connected) = connecting::channel((&endpoint, address), tls, time);
        Ok(Arc::new(Connection {
            channel,
            batching: Batching::default(),
            not_connected,
            silent_from: Mutex::new(now + time.min(KEEP_ALIVE_INTERVAL)),
        }))
    }
}

fn make_room(nodes: &mut HashMap<Address, Pooled>) {
    if nodes.len() < MAX_POOLED_NODES {
        return;
    }
    let oldest = nodes
        .iter()
        .min_by_key(|(_, node)| node.last_used)
        .map(|(a, _)| a.clone());
    if let Some(oldest) = oldest {
        nodes.remove(&oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    fn pool() -> Pool {
        Pool::new(&ClientOptions::default())
    }

    #[tokio::test]
    async fn the_number_of_nodes_with_connections_is_bounded() {
        let pool = pool();
        for number in 0..MAX_POOLED_NODES + 10 {
            pool.connection(&format!("host-{number}:1").into(), clock::now())
                .unwrap();
        }
        assert_eq!(pool.nodes.lock().len(), MAX_POOLED_NODES);
    }

    #[tokio::test]
    async fn a_node_is_avoided_until_its_time_is_over_or_it_answers() {
        let (pool, node, now) = (pool(), Address::from("host:1"), clock::now());
        pool.connection(&node, now).unwrap();
        pool.avoid(&node, now);
        assert!(pool.is_avoided(&node, now));
        assert!(!pool.is_avoided(&node, now + AVOID_FOR));
        pool.welcome(&node);
        assert!(!pool.is_avoided(&node, now));
    }

    #[tokio::test]
    async fn one_request_finds_out_whether_an_avoided_node_is_back() {
        let (pool, node, now) = (pool(), Address::from("host:1"), clock::now());
        pool.connection(&node, now).unwrap();
        pool.avoid(&node, now);
        let later = now + AVOID_FOR;
        pool.connection(&node, later).unwrap();
        assert!(pool.is_avoided(&node, later), "the others go elsewhere");
        pool.welcome(&node);
        pool.connection(&node, later).unwrap();
        assert!(!pool.is_avoided(&node, later));
    }

    #[tokio::test]
    async fn only_a_connection_that_brings_no_answers_is_replaced() {
        let (pool, node, now) = (pool(), Address::from("host:1"), clock::now());
        let first = pool.connection(&node, now).unwrap();
        let stays = |now| {
            pool.replace_if_silent(&node, &first, now);
            Arc::ptr_eq(&first, &pool.connection(&node, now).unwrap())
        };
        let later = now + pool.connect_timeout / 2;
        assert!(stays(later), "it may still be being made");
        first.note_answer(later);
        assert!(stays(later), "other requests are answered");
        assert!(!stays(later + REPLACE_AFTER));
    }

    #[tokio::test]
    async fn what_is_no_address_is_refused() {
        let error = pool()
            .connection(&"not an address".into(), clock::now())
            .unwrap_err();
        assert_eq!(error.code, annulus_proto::model::ErrorCode::InvalidArgument);
    }
}
