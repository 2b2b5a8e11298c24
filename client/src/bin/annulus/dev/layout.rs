//! Layout of a local ring: its files, its ports, and the configuration of each node. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use annulus_ring::{Node, NodeAddresses, Placement, Zone};
use serde::Serialize;
use serde_json::{Map, Value, json};

/// Largest number of nodes of a local ring.
pub(crate) const MAX_NODES: u16 = 64;

/// Distance between the ports of two consecutive nodes.
const PORTS_APART: u16 = 100;

/// Default base port of a new ring. The ports of the i-th node, counted from 1, start 100·i above it.
pub(crate) const DEFAULT_BASE_PORT: u16 = 9600;

/// Directory and ports of a local ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layout {
    dir: PathBuf,
    base_port: u16,
    is_encrypted: bool,
    /// Further fields of each node's configuration.
    settings: Map<String, Value>,
}

/// Index of a node, counted from 0. People see its [`number`], counted from 1.
pub(crate) type NodeOrdinal = u16;

/// Content of a node's configuration file.
#[derive(Debug, Serialize)]
pub(crate) struct NodeConfig {
    name: String,
    data_dir: PathBuf,
    context_key_file: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_dir: Option<PathBuf>,
    listen: Value,
    storage: Value,
    redis: Redis,
    /// Keyspaces of a new ring besides the built-in ones.
    keyspaces: Value,
    #[serde(flatten)]
    more: Map<String, Value>,
}

#[derive(Debug, Serialize)]
struct Redis {
    databases: BTreeMap<u32, &'static str>,
    allow_flush: bool,
}

/// Share of free disk space below which a node of a local ring accepts no more vnodes, in percent.
pub(crate) const ENOUGH_SPACE_PERCENT: u64 = 4;

impl Layout {
    /// Creates a layout. Fails if `nodes` nodes would need ports that don't exist.
    pub(crate) fn new(dir: &Path, base_port: u16, nodes: u16) -> Result<Self, String> {
        let last = u32::from(base_port) + u32::from(PORTS_APART) * u32::from(nodes) + 6;
        if last > u32::from(u16::MAX) {
            return Err(format!(
                "{nodes} nodes from port {base_port} on would need port {last}; \
                 give a lower --base-port"
            ));
        }
        Ok(Self {
            base_port,
            ..Self::of_files(dir)
        })
    }

    /// Creates a layout for the names of a ring's files; one of these files says which ports the ring has.
    pub(crate) fn of_files(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            base_port: DEFAULT_BASE_PORT,
            is_encrypted: false,
            settings: Map::new(),
        }
    }

    /// Returns the layout with certificates for its nodes.
    pub(crate) fn encrypted(self) -> Self {
        Self {
            is_encrypted: true,
            ..self
        }
    }

    /// Returns the layout with further fields for each node's configuration. Fails for those that it sets itself.
    pub(crate) fn with(self, settings: Map<String, Value>) -> Result<Self, String> {
        let own = serde_json::to_value(self.clone().encrypted().config(0)).unwrap_or_default();
        match settings.keys().find(|field| own.get(field).is_some()) {
            Some(field) => Err(format!("--settings: a local ring sets `{field}` itself")),
            None => Ok(Self { settings, ..self }),
        }
    }

    /// Returns the ring's directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the cluster's secret for contexts.
    pub(crate) fn context_key_file(&self) -> PathBuf {
        self.dir.join("context-key")
    }

    /// Returns the path of the file with the environment variables that a client of an encrypted ring needs.
    pub(crate) fn client_file(&self) -> PathBuf {
        self.dir.join("client.env")
    }

    /// Returns the path of the certificate of an encrypted ring's authority.
    pub(crate) fn authority_file(&self) -> PathBuf {
        self.dir.join("ca.crt")
    }

    /// Returns the path of the private key of an encrypted ring's authority.
    pub(crate) fn authority_key_file(&self) -> PathBuf {
        self.dir.join("ca.key")
    }

    /// Returns the path of the placement.
    pub(crate) fn ring_file(&self) -> PathBuf {
        self.dir.join("ring.json")
    }

    /// Returns the path of the file with the nodes that the ring should have.
    pub(crate) fn wanted_file(&self) -> PathBuf {
        self.dir.join("wanted.json")
    }

    /// Returns the path of the file with the nodes that the ring had when it last reached its goal.
    pub(crate) fn reached_file(&self) -> PathBuf {
        self.dir.join("reached.json")
    }

    /// Returns the path of the file that says why the requested change is impossible, if it is.
    pub(crate) fn refused_file(&self) -> PathBuf {
        self.dir.join("refused")
    }

    /// Returns the path of the lock file, which is locked while a ring runs in this directory.
    pub(crate) fn lock_file(&self) -> PathBuf {
        self.dir.join("lock")
    }

    /// Returns the directory of everything that belongs to one node.
    pub(crate) fn node_dir(&self, node: NodeOrdinal) -> PathBuf {
        self.dir.join(node_name(node))
    }

    /// Returns a node's data directory.
    pub(crate) fn data_dir(&self, node: NodeOrdinal) -> PathBuf {
        self.node_dir(node).join("data")
    }

    /// Returns the directory of a node's certificate in an encrypted ring.
    pub(crate) fn tls_dir(&self, node: NodeOrdinal) -> PathBuf {
        self.node_dir(node).join("tls")
    }

    /// Returns the path of the file with a running node's process id.
    pub(crate) fn pid_file(&self, node: NodeOrdinal) -> PathBuf {
        self.node_dir(node).join("pid")
    }

    /// Returns the path of a node's log.
    pub(crate) fn log_file(&self, node: NodeOrdinal) -> PathBuf {
        self.node_dir(node).join("log")
    }

    /// Returns the path of a node's configuration file.
    pub(crate) fn config_file(&self, node: NodeOrdinal) -> PathBuf {
        self.node_dir(node).join("config.yaml")
    }

    /// Returns the content of a node's configuration file.
    pub(crate) fn config(&self, node: NodeOrdinal) -> NodeConfig {
        let [grpc, http, peer, admin, redis, redis_cluster] = self.ports(node).map(on_loopback);
        let mut more = self.settings.clone();
        if let Some(Value::Object(sites)) = more.get_mut("sites") {
            let port = self.sites_port(node);
            sites.insert("listen".to_owned(), on_loopback(port).into());
        }
        NodeConfig {
            more,
            name: node_name(node),
            data_dir: self.data_dir(node),
            context_key_file: self.context_key_file(),
            tls_dir: self.is_encrypted.then(|| self.tls_dir(node)),
            listen: json!({
                "grpc": grpc, "http": http, "peer": peer, "admin": admin,
                "redis": redis, "redis_cluster": redis_cluster,
            }),
            // A developer's disk is shared with everything else and often nearly full, and the data is small. So nodes react
            // later than nodes of a cluster, which do so at 20, 10, 5 and 3 % free space.
            storage: json!({"free_space": {
                "warn_percent": ENOUGH_SPACE_PERCENT, "background_percent": 3, "values_percent": 2,
                "reserve_percent": 1, "reserve_bytes": 16 << 20,
            }}),
            redis: Redis {
                databases: BTreeMap::from([(0, "types"), (1, "locks")]),
                allow_flush: true,
            },
            keyspaces: json!({"locks": {"conflict": "strong"}}),
        }
    }

    /// Returns whether a node's port numbers are valid.
    pub(crate) fn has_ports(&self, node: NodeOrdinal) -> bool {
        Self::new(&self.dir, self.base_port, number(node)).is_ok()
    }

    /// Returns a node's ports: client gRPC, client HTTP, peer, admin, Redis, Redis Cluster.
    pub(crate) fn ports(&self, node: NodeOrdinal) -> [u16; 6] {
        let first = self.base_port + PORTS_APART * number(node);
        [0, 1, 2, 3, 4, 5].map(|port| first + port)
    }

    /// Returns all ports that a node needs: with sites, one more than [`Self::ports`].
    pub(crate) fn needed_ports(&self, node: NodeOrdinal) -> impl Iterator<Item = u16> + use<> {
        let has_sites = self.settings.contains_key("sites");
        let for_sites = has_sites.then(|| self.sites_port(node));
        self.ports(node).into_iter().chain(for_sites)
    }

    fn sites_port(&self, node: NodeOrdinal) -> u16 {
        self.ports(node)[5].saturating_add(1)
    }

    /// Returns the addresses at which a node listens.
    pub(crate) fn addresses(&self, node: NodeOrdinal) -> NodeAddresses {
        let [grpc, http, peer, admin, ..] = self.ports(node).map(on_loopback);
        NodeAddresses {
            peer,
            grpc,
            http,
            admin,
        }
    }
}

fn on_loopback(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns the base port that the ring had when it last ran.
pub(crate) fn base_port_of(ring: &Placement) -> Option<u16> {
    let node = ring.nodes().first()?;
    let (_, port) = node.addresses.grpc.rsplit_once(':')?;
    let above = PORTS_APART * number(ordinal_of(&node.name)?);
    port.parse::<u16>().ok()?.checked_sub(above)
}

/// Returns a node's number, counted from 1, which is part of its name and ports.
fn number(node: NodeOrdinal) -> u16 {
    node + 1
}

/// Returns a node's name.
pub(crate) fn node_name(node: NodeOrdinal) -> String {
    format!("node-{}", number(node))
}

/// Returns the index of the node with this name, if it is a name of a local ring.
pub(crate) fn ordinal_of(name: &str) -> Option<NodeOrdinal> {
    let number: u16 = name.strip_prefix("node-")?.parse().ok()?;
    (1..=MAX_NODES).contains(&number).then(|| number - 1)
}

/// Returns a node's entry in the placement, if it is a member.
pub(crate) fn member(ring: &Placement, node: NodeOrdinal) -> Option<&Node> {
    let name = node_name(node);
    ring.nodes().iter().find(|member| member.name == name)
}

/// Returns a node's zone; nodes are distributed round-robin over `zones` zones.
pub(crate) fn zone(node: NodeOrdinal, zones: u16) -> Zone {
    Zone(format!("z{}", node % zones + 1))
}

#[cfg(test)]
mod tests {
    use annulus_ring::PlacementDocument;

    use super::*;
    use crate::dev::fixtures::founded;

    #[test]
    fn nodes_are_numbered_from_one_and_node_i_s_ports_are_moved_up_by_i_hundred() {
        let layout = Layout::new(Path::new("/d"), 9600, 3).unwrap();
        assert_eq!(layout.ports(0), [9700, 9701, 9702, 9703, 9704, 9705]);
        assert_eq!(layout.ports(2)[0], 9900);
        assert_eq!(layout.addresses(0).admin, "127.0.0.1:9703");
        assert_eq!(layout.pid_file(0), Path::new("/d/node-1/pid"));
        assert_eq!(layout.config(2).name, "node-3");
        assert_eq!(ordinal_of("node-3"), Some(2));
        for other in ["node-0", "node-65", "node-x", "orders-1"] {
            assert_eq!(ordinal_of(other), None, "{other}");
        }
    }

    #[test]
    fn a_ring_knows_its_base_port_whoever_has_left() {
        let mut document = PlacementDocument::from(&founded(4));
        assert_eq!(base_port_of(&founded(4)), Some(9600));
        let layout = Layout::new(Path::new("/d"), 20_000, 4).unwrap();
        for (node, ordinal) in document.nodes.iter_mut().zip([1, 2, 3, 0]) {
            (node.name, node.addresses) = (node_name(ordinal), layout.addresses(ordinal));
        }
        document.fingerprint = None;
        let moved: Placement = document.try_into().unwrap();
        assert_eq!(base_port_of(&moved), Some(20_000));
    }

    #[test]
    fn ports_that_do_not_exist_are_refused() {
        assert!(Layout::new(Path::new("/d"), 65_229, 3).is_ok());
        assert!(Layout::new(Path::new("/d"), 65_230, 3).is_err());
    }

    #[test]
    fn zones_take_turns() {
        let zones: Vec<String> = (0..4).map(|node| zone(node, 3).0).collect();
        assert_eq!(zones, ["z1", "z2", "z3", "z1"]);
    }

    #[test]
    fn settings_add_fields_and_each_node_has_its_own_port_for_sites() {
        let with = |text| {
            let layout = Layout::new(Path::new("ring"), 9600, 3).unwrap();
            layout.with(serde_json::from_str(text).unwrap())
        };
        let config = with(r#"{"sites": {"name": "fra"}}"#).unwrap().config(1);
        assert_eq!(config.more["sites"]["listen"], "127.0.0.1:9806");
        assert!(with(r#"{"tls_dir": "x"}"#).unwrap_err().contains("tls_dir"));
    }
}
