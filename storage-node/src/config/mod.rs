//! The node's configuration: one typed value, read once at start.
//!
//! Owns: all settings with their defaults, and their validation, whose errors name the field's path. A YAML file is
//! read first; environment variables and flags (`args.rs`) override it.
//!
//! Invariant: an unknown field is refused, never ignored.
//!
//! ```yaml
//! name: orders-default-0            # or $ANNULUS_NODE_NAME
//! data_dir: /var/lib/annulus
//! context_key_file: /etc/annulus/context-key
//! listen: {grpc: "[::]:9600", http: "[::]:9601", peer: "[::]:9602", admin: "[::]:9603", redis: "[::]:9604"}
//! consistency: {read: quorum, write: quorum}
//! keyspaces:
//!   sessions: {conflict: lww, default_ttl: 3600, durability: async}
//! ```

mod anti_entropy;
mod context_key;
mod gossip;
mod hints;
mod keyspaces;
mod limits;
mod moves;
mod reaping;
mod redis;
mod sites;
mod storage;

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_cluster::antientropy;
use annulus_cluster::components::ComponentSettings;
use annulus_cluster::membership::GossipOptions;
use http::Uri;
use serde::Deserialize;
use uuid::Uuid;

pub use moves::Moves;
pub use reaping::Reaping;
pub use sites::Sites;
pub use storage::{EngineKind, Rebuild, Storage};

pub use annulus_cluster::hints::HintLimits;
pub use annulus_edge::Limits;
pub use annulus_redis::Options as Redis;
use annulus_replica::config_fields as fields;
pub use annulus_replica::keyspace::{KeyspaceRules, Levels};

/// Most bytes in a node's name: the limit for names of Kubernetes objects.
const MAX_NAME_BYTES: usize = 253;

/// Most bytes in a cluster's name: room for a Kubernetes namespace and an object's name.
const MAX_CLUSTER_NAME_BYTES: usize = 400;

/// The node's configuration.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's name for humans: that of its `KVNode` resource, or `node-<i>` in a local ring.
    #[serde(default)]
    pub name: String,
    /// The name of the cluster that the node runs for, such as `shop/orders`: nodes of clusters with different names
    /// never talk to each other, even if the disks of one are copies of the other's. Default: none.
    #[serde(default)]
    pub cluster_name: String,
    /// The cluster id of the ring that the node runs for. A node whose disk holds another ring serves no clients.
    /// Default: none, and the node serves the ring that it finds.
    #[serde(default)]
    pub cluster_id: Option<Uuid>,
    /// Directory for all data that must survive a restart.
    #[serde(default)]
    pub data_dir: PathBuf,
    /// File with the secret key that signs causal contexts: 32 bytes, raw or as 64 hexadecimal digits. It must be the
    /// same on every node, or a context from one node is refused by another. If the file holds two keys, the first one
    /// signs and both are accepted.
    #[serde(default)]
    pub context_key_file: PathBuf,
    /// Directory with `tls.crt`, `tls.key` and `ca.crt`, by which nodes and the operator authenticate each other; files
    /// that change are read again. Default: none, and nothing is encrypted.
    #[serde(default)]
    pub tls_dir: PathBuf,
    /// Directory with another `tls.crt` and `tls.key`, used towards clients. Default: none, and clients are shown the
    /// certificate in `tls_dir`.
    #[serde(default)]
    pub client_tls_dir: PathBuf,
    /// Addresses to listen on. A node without certificates (`tls_dir`) may only listen on loopback, unless `open` is
    /// set.
    #[serde(default)]
    pub listen: Listen,
    /// Whether a node without certificates may be reached from other machines. It then trusts everyone who connects.
    /// Default false.
    #[serde(default)]
    pub open: bool,
    /// Number of processor cores that the node can count on, if known. It comes from `--cores` or the machine, not from the
    /// file.
    #[serde(skip)]
    pub cores: Option<NonZeroUsize>,
    /// Default consistency levels for all keyspaces.
    #[serde(default)]
    pub consistency: Levels,
    /// Limits on connections, requests, memory and timeouts.
    #[serde(default)]
    pub limits: Limits,
    /// Hints: writes kept for owners that are unreachable.
    #[serde(default)]
    pub hints: HintLimits,
    /// Storage engine and how it is tuned.
    #[serde(default)]
    pub storage: Storage,
    /// Gossip and failure detection between nodes.
    #[serde(default)]
    pub gossip: GossipOptions,
    /// Anti-entropy: how owners compare and repair their copies.
    #[serde(default)]
    pub anti_entropy: antientropy::Settings,
    /// When tombstones of deleted keys and expired values are removed.
    #[serde(default)]
    pub reaping: Reaping,
    /// How fast partitions move between nodes.
    #[serde(default)]
    pub moves: Moves,
    /// What Redis clients can use.
    #[serde(default)]
    pub redis: Redis,
    /// Clusters at other sites that hold the same keyspaces.
    #[serde(default)]
    pub sites: Sites,
    /// Keyspaces of a new ring, in addition to `kv`, `data` and `types`, or other rules for these three. Used only when
    /// the ring is created: later the ring's own keyspace document counts, and this field is ignored.
    #[serde(default)]
    pub keyspaces: BTreeMap<String, KeyspaceRules>,
    /// Whether the HTTP port for clients also serves the console, pages for browsers. Default true.
    #[serde(default = "default_console")]
    pub console: bool,
    /// Log level and format.
    #[serde(default)]
    pub log: Log,
    /// Export of traces.
    #[serde(default)]
    pub traces: Traces,
    /// How long a stopping node may take to finish the requests that it has begun. Default 20s.
    #[serde(
        default = "default_drain_timeout",
        deserialize_with = "fields::duration"
    )]
    pub drain_timeout: Duration,
}

/// Addresses to listen on. Port 0 takes a free one; `[::]` means all addresses, of IPv6 and of IPv4.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Listen {
    /// Address for gRPC clients. Default `[::]:9600`.
    pub grpc: SocketAddr,
    /// Address for HTTP clients. Default `[::]:9601`.
    pub http: SocketAddr,
    /// Address for other nodes. Default `[::]:9602`.
    pub peer: SocketAddr,
    /// Address for the admin API and metrics, used by the operator. Default `[::]:9603`.
    pub admin: SocketAddr,
    /// Address for Redis clients. Default `[::]:9604`.
    pub redis: SocketAddr,
    /// Address for Redis clients that speak the Redis Cluster protocol: they are told which node holds a key. Default
    /// `[::]:9605`.
    pub redis_cluster: SocketAddr,
}

impl Default for Listen {
    fn default() -> Self {
        let any = |port: u16| SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        Self {
            grpc: any(9600),
            http: any(9601),
            peer: any(9602),
            admin: any(9603),
            redis: any(9604),
            redis_cluster: any(9605),
        }
    }
}

impl Listen {
    /// Returns the setting of the first address that other machines can reach.
    fn beyond_loopback(&self) -> Option<&'static str> {
        let ports = [
            ("listen.grpc", self.grpc),
            ("listen.http", self.http),
            ("listen.peer", self.peer),
            ("listen.admin", self.admin),
            ("listen.redis", self.redis),
            ("listen.redis_cluster", self.redis_cluster),
        ];
        let is_reached =
            |(_, address): &(_, SocketAddr)| !address.ip().to_canonical().is_loopback();
        ports.into_iter().find(is_reached).map(|(path, _)| path)
    }
}

/// Log level and format.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// Log level, or directives such as `info,annulus_cluster::coordinator=debug`. Default `info`.
    pub level: String,
    /// Format of log lines. Default `text`.
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            level: "info".to_owned(),
            format: LogFormat::Text,
        }
    }
}

/// The log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Export of traces.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Traces {
    /// Address of the collector that takes traces by OTLP over gRPC, such as `http://collector:4317`. Default: none,
    /// and no traces are recorded.
    pub endpoint: String,
}

impl Traces {
    fn validate(&self) -> Result<(), ConfigError> {
        let is_http = |uri: &Uri| uri.scheme_str() == Some("http") && uri.host().is_some();
        if self.endpoint.is_empty() || self.endpoint.parse::<Uri>().is_ok_and(|uri| is_http(&uri)) {
            return Ok(());
        }
        let endpoint = &self.endpoint;
        let reason = format!("{endpoint:?} is not an address such as http://collector:4317");
        refuse("traces.endpoint", reason)
    }
}

/// Why the configuration can't be used. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("read configuration file {path:?}")]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: std::io::Error,
    },
    /// The text is not a valid configuration.
    #[error("configuration: {0}")]
    Parse(String),
    /// A field's value can't be used.
    #[error("configuration: {path}: {reason}")]
    Field {
        /// Path of the field, such as `limits.max_connections`.
        path: String,
        /// What is wrong and what is allowed.
        reason: String,
    },
}

impl ConfigError {
    pub(crate) fn field(path: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Field {
            path: path.into(),
            reason: reason.into(),
        }
    }
}

/// Fails the validation because of the field at this path.
fn refuse<T>(path: impl Into<String>, reason: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError::field(path, reason))
}

impl Config {
    /// Returns the settings of the node's components.
    pub(crate) fn components(&self) -> ComponentSettings {
        let limits = &self.limits;
        let longest_request = self.sites.longest_request(limits);
        ComponentSettings {
            gossip: self.gossip.clone(),
            rebuild: self.storage.rebuild_options(longest_request),
            slow_disk: self.storage.slow_disk,
            anti_entropy: self.anti_entropy,
            moves: self.moves.options(&self.anti_entropy, longest_request),
            move_rate: self.moves.bytes_per_second,
            reaping: self.reaping.pace(limits),
        }
    }

    /// Reads a configuration file without validating it: flags may still fill in what it leaves out.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        Self::parse(&annulus_tls::text_of(&bytes))
    }

    /// Parses YAML without validating the values.
    pub fn parse(yaml: &str) -> Result<Self, ConfigError> {
        let yaml = if yaml.trim().is_empty() { "{}" } else { yaml };
        // What is written as JSON has the numbers of Redis's databases in quotes, and templates quote more.
        let options = serde_saphyr::options! { coerce_quoted_scalars: true };
        serde_saphyr::from_str_with_options(yaml, options)
            .map_err(|error| ConfigError::Parse(error.to_string()))
    }

    /// Checks all values, and the rules that span several fields.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.name.is_empty() || self.name.len() > MAX_NAME_BYTES || !is_plain(&self.name) {
            let reason = "must be 1 to 253 letters, digits, '-', '_' or '.'; \
                          give it in the file or as ANNULUS_NODE_NAME";
            return refuse("name", reason);
        }
        if self.cluster_name.len() > MAX_CLUSTER_NAME_BYTES
            || !self.cluster_name.split('/').all(is_plain)
        {
            let reason = "must be up to 400 letters, digits, '-', '_', '.' or '/'";
            return refuse("cluster_name", reason);
        }
        for (path, value) in [
            ("data_dir", &self.data_dir),
            ("context_key_file", &self.context_key_file),
        ] {
            if value.as_os_str().is_empty() {
                return refuse(path, "must be given");
            }
        }
        limits::validate(&self.limits)?;
        hints::validate(&self.hints)?;
        self.storage.validate()?;
        gossip::validate(&self.gossip)?;
        anti_entropy::validate(&self.anti_entropy)?;
        self.moves.validate()?;
        self.reaping.validate(&self.limits, &self.hints)?;
        redis::validate(&self.redis)?;
        self.sites.validate(&self.tls_dir)?;
        self.traces.validate()?;
        self.first_keyspaces()?;
        self.keep_strangers_out()
    }

    /// Refuses a configuration under which anyone on the network may command the node, unless `open` asks for it:
    /// forgetting a setting must not lead to that.
    fn keep_strangers_out(&self) -> Result<(), ConfigError> {
        let is_meant = self.open || !self.tls_dir.as_os_str().is_empty();
        match self.listen.beyond_loopback() {
            Some(path) if !is_meant => refuse(
                path,
                "other machines reach this address, and a node without certificates authenticates \
                 nobody: give it some (tls_dir), have it listen on 127.0.0.1, or say `open: true` \
                 (--open) where the network keeps strangers out",
            ),
            _ => Ok(()),
        }
    }
}

/// Whether a name is safe to use in headers, labels and names of Kubernetes objects.
fn is_plain(name: &str) -> bool {
    name.bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
}

fn default_console() -> bool {
    true
}

fn default_drain_timeout() -> Duration {
    Duration::from_secs(20)
}

#[cfg(test)]
mod tests;
