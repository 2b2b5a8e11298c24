//! Checks the spec, and translates it into the form that the operator works with. Pure.
//!
//! CEL rules in the CRD have refused most mistakes already. This step repeats the checks that the other steps rely on,
//! because an older CRD may be installed, and adds those that no rule on a single object can make.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_ring::NodeId;
use kube::ResourceExt;
use thiserror::Error;

use crate::cluster_controller::spec::connections::Connections;
use crate::cluster_controller::spec::pod_templates;
use crate::cluster_controller::spec::units::{bytes, duration};
use crate::cluster_controller::writes::sites::valid_sites;
use crate::crd::{
    Approval, Backups, ClientEncryption, ClientService, Consistency, ImagePullPolicy, KVCluster,
    MAX_NODES_PER_POOL, Machines, Marks, Pool, Redis, Restore, Rollout, Sites, Traces, int64,
};
use crate::names;

/// Most characters in the name of a cluster.
const MAX_CLUSTER_NAME: usize = 36;
/// Most characters in the name of a pool.
const MAX_POOL_NAME: usize = 20;
/// Largest number of partitions of a ring.
const MAX_PARTITIONS: i32 = 16_384;
/// Largest number of nodes of a ring.
const MAX_NODES: usize = annulus_ring::MAX_NODES;

/// Reason why a spec cannot be carried out. Nothing was changed; the user must change the spec.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum InvalidSpec {
    /// The object has no namespace or uid: it did not come from an API server.
    #[error("the object has no namespace or no uid")]
    Incomplete,
    /// The name of a cluster or pool is too long for the names of pods, or is not a DNS name.
    #[error("the name {name:?} must be at most {max} characters of a-z, 0-9 and '-'")]
    Name {
        /// The cluster's or the pool's name.
        name: String,
        /// Most characters that it may have.
        max: usize,
    },
    /// Neither the spec nor the operator's installation names an image.
    #[error("no image: set spec.image, or the operator's --node-image")]
    NoImage,
    /// Two pools share a name.
    #[error("the pool {0:?} is there twice")]
    DuplicatePool(String),
    /// A number is out of its range.
    #[error("{field} is {value}, but must be {expected}")]
    Number {
        /// Path in the spec.
        field: &'static str,
        /// The invalid value.
        value: i64,
        /// Description of the valid values.
        expected: &'static str,
    },
    /// There are fewer nodes than copies of each partition.
    #[error("replicationFactor {factor} needs as many nodes, but there are {nodes}")]
    TooFewNodes {
        /// Replication factor (N).
        factor: i32,
        /// Number of nodes in all pools together.
        nodes: usize,
    },
    /// The value is not a valid consistency level of this cluster.
    #[error(
        "consistency.{field} is {value:?}: use one, quorum, all, local_quorum or a number up to replicationFactor"
    )]
    Consistency {
        /// Name of the field: `read` or `write`.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
    /// A text is not a valid quantity, duration or name.
    #[error("{field} is {value:?}: write {expected}")]
    Text {
        /// Path in the spec, or name of the annotation.
        field: &'static str,
        /// The invalid value.
        value: String,
        /// Description of the valid form.
        expected: &'static str,
    },
}

impl InvalidSpec {
    /// Returns the error for a text that does not have the expected form.
    pub(crate) fn text(field: &'static str, value: &str, expected: &'static str) -> Self {
        Self::Text {
            field,
            value: value.to_owned(),
            expected,
        }
    }
}

/// Defaults from the operator's installation, for nodes whose cluster does not specify them.
#[derive(Clone, Debug)]
pub(crate) struct NodeDefaults {
    /// Image of the nodes.
    pub(crate) image: Option<String>,
    /// Policy for pulling the image.
    pub(crate) pull_policy: ImagePullPolicy,
}

/// A spec that can be carried out.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ValidCluster {
    /// Name of the cluster.
    pub(crate) name: String,
    /// Namespace of the cluster.
    pub(crate) namespace: String,
    /// Uid of the KVCluster.
    pub(crate) uid: String,
    /// Uid by which certificates name the cluster. This does not follow from the spec alone: see `orphaned_pods`.
    pub(crate) certified_as: String,
    /// Sizes of the claims that replace lost disks, by node. They take the place of their pool's size: see `auto_grow`.
    pub(crate) replacing_sizes: BTreeMap<String, String>,
    /// Whether the status says that a ring was founded for the cluster before.
    pub(crate) founded_before: bool,
    /// Image that the user asks for; `None` if the spec names none.
    pub(crate) image: Option<String>,
    /// Image of nodes that have none yet, if the spec names none.
    pub(crate) default_image: String,
    /// Policy for pulling images.
    pub(crate) image_pull_policy: ImagePullPolicy,
    /// Policy for pulling images in the spec; `None` if it has none.
    pub(crate) asked_pull_policy: Option<ImagePullPolicy>,
    /// Settings for the rollout of changes to running nodes.
    pub(crate) rollout: Rollout,
    /// Whether two nodes may run on one machine.
    pub(crate) machines: Machines,
    /// Labels and annotations that users ask for on all objects.
    pub(crate) marks: Marks,
    /// Settings of the Service for clients.
    pub(crate) service: Option<ClientService>,
    /// Settings of encryption.
    pub(crate) tls: Connections,
    /// Whether pods are to have a certificate. This does not follow from the spec alone: see `certify`.
    pub(crate) is_certified: bool,
    /// Other clusters that hold the same keyspaces.
    pub(crate) sites: Option<Sites>,
    /// Settings of backups; `None` if there are to be none.
    pub(crate) backup: Option<Backups>,
    /// The backup that a new ring is filled with, if any.
    pub(crate) restore: Option<Restore>,
    /// Settings of tracing; `None` if no traces are sent.
    pub(crate) traces: Option<Traces>,
    /// Settings for Redis clients; `None` for the nodes' defaults.
    pub(crate) redis: Option<Redis>,
    /// Replication factor (N).
    pub(crate) replication_factor: u8,
    /// Number of partitions (Q).
    pub(crate) partitions: u32,
    /// Default consistency levels of reads and writes.
    pub(crate) consistency: Consistency,
    /// Pools by name. Each has its pod template completed with the cluster's.
    pub(crate) pools: BTreeMap<String, Pool>,
    /// The nodes that the spec asks for, by name.
    pub(crate) nodes: BTreeMap<String, NodeSeat>,
    /// Most bytes per second that a node sends, and most that it receives, for moves.
    pub(crate) bytes_per_second: u64,
    /// Number of partitions that a node sends or receives at the same time.
    pub(crate) streams_per_node: i32,
    /// Time that a node may be missing before it is given up.
    pub(crate) replace_after: Duration,
    /// Whether moves begin without a person's approval.
    pub(crate) approval: Approval,
    /// Identifier of the plan that a person has approved.
    pub(crate) approved: Option<String>,
    /// Identities of disks that a person has declared lost for ever.
    pub(crate) destroyed: BTreeSet<NodeId>,
}

/// Position of a node in the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSeat {
    /// Name of the node's pool.
    pub(crate) pool: String,
    /// Number of the node within its pool.
    pub(crate) ordinal: i32,
    /// Weight by which the node gets its share of the vnodes.
    pub(crate) capacity: u32,
}

impl ValidCluster {
    /// Returns the position of the node with this name, whether or not the spec asks for it now; `None` if the name
    /// does not belong to any of the cluster's pools.
    pub(crate) fn seat_of(&self, node: &str) -> Option<NodeSeat> {
        if let Some(seat) = self.nodes.get(node) {
            return Some(seat.clone());
        }
        let (pool, ordinal) = names::pool_and_ordinal(&self.name, node)?;
        let capacity = u32::try_from(self.pools.get(pool)?.capacity).ok()?;
        Some(NodeSeat {
            pool: pool.to_owned(),
            ordinal,
            capacity,
        })
    }

    /// Returns the pool of the node with this name; `None` if it belongs to none.
    pub(crate) fn pool_of(&self, node: &str) -> Option<&Pool> {
        self.pools.get(&self.seat_of(node)?.pool)
    }

    /// Returns the name of the Secret with the certificate for connections of clients, if users provide one.
    pub(crate) fn client_secret(&self) -> Option<&str> {
        let secret = self.tls.client_secret.as_deref();
        secret.filter(|_| self.tls.clients != ClientEncryption::Disabled)
    }

    /// Whether data must outlive the KVCluster, and the context key with it.
    pub(crate) fn keeps_data(&self) -> bool {
        self.pools
            .values()
            .any(|pool| pool.storage.when_deleted == crate::crd::RetentionPolicy::Retain)
    }
}

/// Checks a cluster's spec, and returns it in the form that the other steps read.
pub(crate) fn validate(
    cluster: &KVCluster,
    defaults: &NodeDefaults,
) -> Result<ValidCluster, InvalidSpec> {
    let (spec, name) = (&cluster.spec, cluster.name_any());
    check_name(&name, MAX_CLUSTER_NAME)?;
    let (Some(namespace), Some(uid)) = (cluster.namespace(), cluster.uid()) else {
        return Err(InvalidSpec::Incomplete);
    };
    let image = spec.image.clone().filter(|image| !image.is_empty());
    let default_image = image
        .clone()
        .or_else(|| defaults.image.clone())
        .ok_or(InvalidSpec::NoImage)?;
    let mut pools = valid_pools(spec.pools.as_slice(), spec.nodes)?;
    pod_templates::lay_over(&mut pools, spec.pod_template.as_ref())?;
    let marks = spec.inherited_metadata.clone().unwrap_or_default();
    pod_templates::check_marks("inheritedMetadata", &marks)?;
    let nodes = seats(&name, &pools);
    let (replication_factor, partitions) = valid_ring(cluster, nodes.len())?;
    copies("read", &spec.consistency.read, replication_factor)?;
    copies("write", &spec.consistency.write, replication_factor)?;
    let tls = Connections::of(spec.tls.as_ref(), cluster.accepted_spec().as_ref())?;
    Ok(ValidCluster {
        name,
        namespace,
        certified_as: uid.clone(),
        replacing_sizes: BTreeMap::new(),
        uid,
        founded_before: cluster.was_founded(),
        image,
        default_image,
        image_pull_policy: spec.image_pull_policy.unwrap_or(defaults.pull_policy),
        asked_pull_policy: spec.image_pull_policy,
        rollout: spec.rollout.clone(),
        machines: spec.machines,
        marks,
        service: spec.service.clone(),
        sites: valid_sites(spec.sites.as_ref(), tls.nodes)?,
        tls,
        is_certified: false,
        backup: spec.backup.clone(),
        restore: spec.restore.clone(),
        traces: spec.traces.as_ref().map(valid_traces).transpose()?,
        redis: spec.redis.clone(),
        replication_factor,
        partitions,
        consistency: spec.consistency.clone(),
        pools,
        nodes,
        bytes_per_second: rate(&spec.rebalance.max_bytes_per_second)?,
        streams_per_node: spec.rebalance.streams_per_node,
        replace_after: duration(&spec.replace_after).ok_or_else(|| {
            let expected = "a number and s, m, h or d, such as 15m";
            InvalidSpec::text("replaceAfter", &spec.replace_after, expected)
        })?,
        approval: spec.approval,
        approved: cluster
            .annotations()
            .get(names::APPROVE_ANNOTATION)
            .cloned(),
        destroyed: destroyed(cluster)?,
    })
}

fn rate(text: &str) -> Result<u64, InvalidSpec> {
    let rate = bytes(text).filter(|bytes| *bytes > 0);
    let expected = "bytes above 0, such as 50Mi";
    rate.ok_or_else(|| InvalidSpec::text("rebalance.maxBytesPerSecond", text, expected))
}

fn valid_traces(traces: &Traces) -> Result<Traces, InvalidSpec> {
    let (endpoint, expected) = (&traces.endpoint, "an address such as http://collector:4317");
    match endpoint.parse::<http::Uri>() {
        Ok(_) => Ok(traces.clone()),
        Err(_) => Err(InvalidSpec::text("traces.endpoint", endpoint, expected)),
    }
}

/// Returns the disks that a person has named as destroyed.
pub(crate) fn destroyed(cluster: &KVCluster) -> Result<BTreeSet<NodeId>, InvalidSpec> {
    let Some(text) = cluster.annotations().get(names::DESTROYED_ANNOTATION) else {
        return Ok(BTreeSet::new());
    };
    let ids = text.split(',').map(str::trim).filter(|id| !id.is_empty());
    let expected = "identities of nodes (spec.nodes of the KVRing), separated by commas";
    let invalid = |id| InvalidSpec::text(names::DESTROYED_ANNOTATION, id, expected);
    ids.map(|id| id.parse().map_err(|_| invalid(id))).collect()
}

fn check_name(name: &str, max: usize) -> Result<(), InvalidSpec> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if name.is_empty() || name.len() > max || !name.chars().all(plain) {
        return Err(InvalidSpec::Name {
            name: name.to_owned(),
            max,
        });
    }
    Ok(())
}

/// Returns the pools by name. If only one pool has nodes and `spec.nodes` is set, that number counts.
fn valid_pools(asked: &[Pool], nodes: Option<i32>) -> Result<BTreeMap<String, Pool>, InvalidSpec> {
    let mut pools = BTreeMap::new();
    for pool in asked {
        check_name(&pool.name, MAX_POOL_NAME)?;
        if pools.insert(pool.name.clone(), pool.clone()).is_some() {
            return Err(InvalidSpec::DuplicatePool(pool.name.clone()));
        }
    }
    let mut with_nodes = pools.values_mut().filter(|pool| pool.nodes > 0);
    if let (Some(nodes), Some(pool), None) = (nodes, with_nodes.next(), with_nodes.next()) {
        pool.nodes = nodes;
    }
    for pool in pools.values() {
        let fits = (0..=MAX_NODES_PER_POOL).contains(&pool.nodes);
        require(fits, "pools[].nodes", pool.nodes, "from 0 to 1000")?;
        let fits = (1..=1000).contains(&pool.capacity);
        require(fits, "pools[].capacity", pool.capacity, "from 1 to 1000")?;
    }
    Ok(pools)
}

fn valid_ring(cluster: &KVCluster, nodes: usize) -> Result<(u8, u32), InvalidSpec> {
    let spec = &cluster.spec;
    let (factor, partitions) = (spec.replication_factor, spec.partitions);
    let fits = (1..=9).contains(&factor);
    require(fits, "replicationFactor", factor, "from 1 to 9")?;
    let fits =
        (1..=MAX_PARTITIONS).contains(&partitions) && partitions.cast_unsigned().is_power_of_two();
    let expected = "a power of two from 1 to 16384";
    require(fits, "partitions", partitions, expected)?;
    let factor_u8 = u8::try_from(factor).expect("checked to be from 1 to 9");
    if nodes < usize::from(factor_u8) {
        return Err(InvalidSpec::TooFewNodes { factor, nodes });
    }
    let expected = "at most 1024 in all pools together";
    require(nodes <= MAX_NODES, "pools[].nodes", nodes, expected)?;
    // From some 250 nodes on, the text of all owners would not fit into the KVRing.
    let is_too_long = factor == 9 && partitions == MAX_PARTITIONS && nodes > 200;
    let expected = "at most 200 in all pools together, with 9 replicas of 16384 partitions";
    require(!is_too_long, "pools[].nodes", nodes, expected)?;
    Ok((factor_u8, partitions.cast_unsigned()))
}

/// Refuses a number unless it fits.
fn require(
    fits: bool,
    field: &'static str,
    value: impl TryInto<i64>,
    expected: &'static str,
) -> Result<(), InvalidSpec> {
    if fits {
        return Ok(());
    }
    Err(InvalidSpec::Number {
        field,
        value: int64(value),
        expected,
    })
}

fn seats(cluster: &str, pools: &BTreeMap<String, Pool>) -> BTreeMap<String, NodeSeat> {
    let mut seats = BTreeMap::new();
    for pool in pools.values() {
        let capacity = u32::try_from(pool.capacity).unwrap_or(1);
        for ordinal in 0..pool.nodes {
            let seat = NodeSeat {
                pool: pool.name.clone(),
                ordinal,
                capacity,
            };
            seats.insert(names::node(cluster, &pool.name, ordinal), seat);
        }
    }
    seats
}

/// Returns how many owners, out of `owners`, a consistency level needs: all of them if it asks for more.
pub(crate) fn copies_among(level: &str, owners: usize) -> usize {
    let factor = u8::try_from(owners).unwrap_or(u8::MAX);
    copies("", level, factor).unwrap_or(owners)
}

/// Returns how many copies a consistency level needs.
pub(crate) fn copies(field: &'static str, level: &str, factor: u8) -> Result<usize, InvalidSpec> {
    let factor = usize::from(factor);
    match level {
        "one" => Ok(1),
        "quorum" | "local_quorum" => Ok(factor / 2 + 1),
        "all" => Ok(factor),
        number => number
            .parse()
            .ok()
            .filter(|copies| (1..=factor).contains(copies))
            .ok_or_else(|| InvalidSpec::Consistency {
                field,
                value: level.to_owned(),
            }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    fn refused(change: impl FnOnce(&mut KVCluster)) -> InvalidSpec {
        let mut cluster = fixtures::cluster(3);
        change(&mut cluster);
        validate(&cluster, &fixtures::defaults()).unwrap_err()
    }

    #[test]
    fn a_minimal_cluster_gets_all_defaults() {
        let cluster = validate(&fixtures::cluster(3), &fixtures::defaults()).unwrap();
        assert_eq!((cluster.replication_factor, cluster.partitions), (3, 256));
        let nodes: Vec<&str> = cluster.nodes.keys().map(String::as_str).collect();
        assert_eq!(
            nodes,
            ["orders-default-0", "orders-default-1", "orders-default-2"]
        );
        assert_eq!(cluster.default_image, "node:1");
        assert!(cluster.keeps_data());
    }

    #[test]
    fn the_scaled_count_overrides_the_only_pool() {
        let mut cluster = fixtures::cluster(3);
        cluster.spec.nodes = Some(5);
        cluster.spec.pools.push(fixtures::pool("emptied", 0));
        assert_eq!(
            validate(&cluster, &fixtures::defaults())
                .unwrap()
                .nodes
                .len(),
            5
        );
    }

    #[test]
    fn what_cannot_be_carried_out_is_refused() {
        assert_eq!(
            refused(|c| c.spec.pools[0].nodes = 2),
            InvalidSpec::TooFewNodes {
                factor: 3,
                nodes: 2
            }
        );
        assert!(matches!(
            refused(|c| c.spec.partitions = 100),
            InvalidSpec::Number { .. }
        ));
        assert!(matches!(
            refused(|c| c.spec.partitions = -4),
            InvalidSpec::Number { .. }
        ));
        assert!(matches!(
            refused(|c| c.spec.consistency.write = "4".into()),
            InvalidSpec::Consistency { field: "write", .. }
        ));
        assert!(matches!(
            refused(|c| c.metadata.name = Some("x".repeat(37))),
            InvalidSpec::Name { max: 36, .. }
        ));
        assert_eq!(
            refused(|c| c.spec.pools.push(c.spec.pools[0].clone())),
            InvalidSpec::DuplicatePool("default".into())
        );
        let too_many_owners = refused(|c| {
            (c.spec.replication_factor, c.spec.partitions) = (9, MAX_PARTITIONS);
            c.spec.pools[0].nodes = 300;
        });
        assert!(matches!(too_many_owners, InvalidSpec::Number { .. }));
        assert_eq!(refused(|c| c.metadata.uid = None), InvalidSpec::Incomplete);
    }

    #[test]
    fn a_node_beyond_the_count_still_has_its_seat() {
        let cluster = validate(&fixtures::cluster(3), &fixtures::defaults()).unwrap();
        let seat = cluster.seat_of("orders-default-7").unwrap();
        assert_eq!((seat.pool.as_str(), seat.ordinal), ("default", 7));
        for foreign in [
            "orders-other-0",
            "others-default-0",
            "orders-default-x",
            "orders",
        ] {
            assert_eq!(cluster.seat_of(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn what_says_how_and_when_to_move_is_read() {
        let mut cluster = fixtures::cluster(3);
        let disk = "00000000-0000-0000-0000-000000000007";
        let notes = [
            (names::APPROVE_ANNOTATION, "1234abcd".to_owned()),
            (names::DESTROYED_ANNOTATION, format!("{disk}, ")),
        ];
        let notes = notes.map(|(key, value)| (key.to_owned(), value));
        cluster.metadata.annotations = Some(BTreeMap::from(notes));
        let valid = validate(&cluster, &fixtures::defaults()).unwrap();
        assert_eq!(valid.bytes_per_second, 50 << 20);
        assert_eq!(valid.replace_after, Duration::from_mins(15));
        assert_eq!(valid.approved.as_deref(), Some("1234abcd"));
        assert_eq!(valid.destroyed.len(), 1);
        for (key, value) in [("rate", "0"), ("after", "soon"), ("disk", "seven")] {
            let refused = refused(|c| match key {
                "rate" => c.spec.rebalance.max_bytes_per_second = value.into(),
                "after" => c.spec.replace_after = value.into(),
                _ => {
                    let note = (names::DESTROYED_ANNOTATION.to_owned(), value.to_owned());
                    c.metadata.annotations = Some(BTreeMap::from([note]));
                }
            });
            assert!(matches!(refused, InvalidSpec::Text { .. }), "{key}");
        }
    }

    #[test]
    fn an_image_is_needed_from_somewhere() {
        let defaults = NodeDefaults {
            image: None,
            ..fixtures::defaults()
        };
        assert_eq!(
            validate(&fixtures::cluster(3), &defaults),
            Err(InvalidSpec::NoImage)
        );
    }
}
