//! The clients connected to a port, as listed by `CLIENT LIST`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::reply::Protocol;

/// User name of a client that has not logged in.
pub(super) const DEFAULT_USER: &[u8] = b"default";

/// The clients of a port.
#[derive(Debug, Default)]
pub(super) struct Clients {
    connected: Mutex<BTreeMap<u64, Client>>,
    last_id: AtomicU64,
    /// Number of blocking commands that are waiting.
    waiting: AtomicUsize,
}

/// Counts a blocking command as waiting until this is dropped.
pub(super) struct Waiting<'clients>(&'clients AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What is known about one client.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) address: Option<SocketAddr>,
    pub(super) since: Instant,
    pub(super) database: i64,
    pub(super) protocol: Protocol,
    /// User name that the client has given. This and the next three are set by the client, without spaces.
    pub(super) user: Bytes,
    pub(super) name: Bytes,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
}

impl Clients {
    /// Adds a client, with the initial state of every connection.
    pub(super) fn enter(&self, address: Option<SocketAddr>, now: Instant) -> Client {
        let client = Client {
            id: self.last_id.fetch_add(1, Ordering::Relaxed) + 1,
            address,
            since: now,
            database: 0,
            protocol: Protocol::default(),
            user: Bytes::from_static(DEFAULT_USER),
            name: Bytes::new(),
            library: Bytes::new(),
            library_version: Bytes::new(),
        };
        self.update(&client);
        client
    }

    /// Updates the state of a client.
    pub(super) fn update(&self, client: &Client) {
        self.connected.lock().insert(client.id, client.clone());
    }

    pub(super) fn leave(&self, id: u64) {
        self.connected.lock().remove(&id);
    }

    pub(super) fn count(&self) -> usize {
        self.connected.lock().len()
    }

    pub(super) fn wait(&self) -> Waiting<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Waiting(&self.waiting)
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Returns one line for each client whose id is wanted.
    pub(super) fn list(&self, is_wanted: impl Fn(u64) -> bool, now: Instant) -> String {
        let clients = self.connected.lock();
        let wanted = clients.values().filter(|client| is_wanted(client.id));
        wanted.map(|client| client.describe(now)).collect()
    }
}

impl Client {
    /// Describes the client as a line of `CLIENT LIST`.
    pub(super) fn describe(&self, now: Instant) -> String {
        let address = self.address.map(|address| address.to_string());
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        format!(
            "id={} addr={} name={} age={} db={} user={} resp={} lib-name={} lib-ver={}\n",
            self.id,
            address.unwrap_or_default(),
            text(&self.name),
            (now - self.since).as_secs(),
            self.database,
            text(&self.user),
            self.protocol as u8,
            text(&self.library),
            text(&self.library_version),
        )
    }
}
