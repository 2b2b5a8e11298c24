//! The Redis protocol, so that existing Redis clients can be used: port 9604 for all of them, 9605 for Redis Cluster
//! clients.
//!
//! | module | owns |
//! |---|---|
//! | `decode`, `inline`, `reply` | parsing requests, and writing answers (no I/O) |
//! | `arguments`, `failure` | the words of a command; errors in Redis's form |
//! | `numbers`, `glob`, `cursor` | numbers, patterns and cursors of scans, in Redis's forms (no I/O) |
//! | `connection`, `waits`, `turns` | one client: concurrent commands, memory, timeouts |
//! | `output` | the bytes that a client has still to take |
//! | `session`, `clients`, `settings`, `info` | the client's settings, and information on the server |
//! | `cluster` | hash slots, and the nodes that clients are redirected to |
//! | `next` | the checks that a request passes before it may run |
//! | `call` | a running command on data |
//! | `running` | carrying out commands; the `GET`s of a pipeline are read together |
//! | `table` | all commands: their syntax, their keys, their functions |
//! | `channels`, `inbox` | pub/sub; the messages that wait for one client |
//! | `transactions`, `joint` | commands that wait for `EXEC`, and running them as one atomic update |
//! | `scripts` | the scripts of clients, and the Lua interpreter |
//! | `commands` | the commands on data |
//! | `shared_pops` | pops of members that must be read first, for many clients of one key together |
//! | `lines` | makes commands take turns that read and change the same part of a key |
//! | `store` | reads and writes of the data commands |
//!
//! Invariants: answers are sent in the order of their commands; commands that share a key run one after the other; a
//! slow or hostile client costs no more memory than one of HTTP.
//!
//! Leaves to others: encryption (`listener`), users, admission, deadlines, metrics (`client_edge`), the values
//! (`types`).
#![forbid(unsafe_code)]
// The iteration order of a hash map is random, which would break the repetition of a simulation from its seed.
#![warn(clippy::iter_over_hash_type)]

mod arguments;
mod call;
mod channels;
mod clients;
mod cluster;
mod commands;
mod connection;
mod cursor;
mod decode;
mod failure;
mod glob;
mod inbox;
mod info;
mod inline;
mod joint;
mod lines;
mod next;
mod numbers;
mod options;
mod output;
mod reply;
mod running;
mod scripts;
mod session;
mod settings;
mod shared_pops;
mod store;
mod table;
mod transactions;
mod turns;
mod waits;

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_cluster::net::Connection;
use annulus_proto::model::KeyspaceName;
use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use tokio::time::Instant;

pub use self::channels::Listeners;
use self::clients::Clients;
pub use self::cluster::Cluster;
use self::failure::Failure;
use self::lines::Lines;
pub use self::options::Options;
use self::scripts::Scripts;
use self::settings::Settings;
use self::shared_pops::SharedPops;
use annulus_edge::RequestMetrics;
use annulus_edge::client_edge::ClientEdge;
use annulus_edge::listener::{Listener, Stop};

/// Version of Redis whose commands and answers are implemented. Clients check it to know what is supported.
const VERSION: &str = "7.0.15";

/// State shared by all Redis clients of a port.
pub struct Door {
    edge: ClientEdge,
    clock: Arc<dyn Clock>,
    randomness: Arc<dyn Randomness>,
    cluster: Cluster,
    databases: BTreeMap<u32, KeyspaceName>,
    allow_flush: bool,
    clients: Clients,
    /// Pub/sub listeners of all Redis ports together.
    listeners: Arc<Listeners>,
    settings: Settings,
    scripts: Scripts,
    pops: SharedPops,
    lines: Lines,
    /// Held by the command that is admitted next.
    admission: tokio::sync::Mutex<()>,
    opened: Instant,
}

impl Door {
    /// Creates the state for a port without clients.
    pub fn new(
        edge: ClientEdge,
        (clock, randomness): (Arc<dyn Clock>, Arc<dyn Randomness>),
        cluster: Cluster,
        listeners: Arc<Listeners>,
        options: &Options,
    ) -> Self {
        let databases = options.databases.iter().filter_map(|(number, name)| {
            let name = KeyspaceName::new(name).ok()?; // was validated
            Some((*number, name))
        });
        Self {
            opened: clock.now(),
            databases: databases.collect(),
            allow_flush: options.allow_flush,
            clients: Clients::default(),
            listeners,
            settings: Settings::default(),
            scripts: Scripts::default(),
            pops: SharedPops::default(),
            lines: Lines::default(),
            admission: tokio::sync::Mutex::default(),
            edge,
            clock,
            randomness,
            cluster,
        }
    }

    /// Returns the name of the keyspace behind a database number. The keyspace may not exist yet.
    fn keyspace(&self, database: i64) -> Result<&KeyspaceName, Failure> {
        let number = u32::try_from(database).ok();
        let name = number.and_then(|number| self.databases.get(&number));
        name.ok_or(Failure::known("ERR DB index is out of range"))
    }

    /// Serves a port until `stop.drain`, and returns once every connection has ended.
    pub async fn serve(self, listener: Listener, metrics: RequestMetrics, stop: Stop) {
        let (door, way_in, drain) = (Arc::new(self), listener.door(), stop.drain.clone());
        let refusals = listener.refusal_log();
        let serve = |stream: Connection| {
            let (way_in, refusals) = (way_in.clone(), refusals.clone());
            connection::enter(stream, way_in, refusals, door.clone(), drain.clone())
        };
        let too_many = "max number of clients reached";
        let refuse = |stream: Connection| Some(connection::refuse(stream, too_many));
        let most = door.edge.limits().max_connections;
        listener.take(most, &metrics, &stop, serve, refuse).await;
    }
}
