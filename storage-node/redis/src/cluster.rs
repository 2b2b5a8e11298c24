//! The ring as Redis Cluster clients see it: 16,384 slots, each assigned to one node.
//!
//! That node is the first owner that is not down: the one that all nodes prefer for writes. Replicas are not shown: a
//! node is the first owner of some slots and another owner of others, but Redis clients give each node only one role.
//! Any owner serves a slot; other nodes redirect the client.

use std::sync::Arc;

use annulus_cluster::coordinator::Coordinator;
use annulus_proto::model::Key;
use annulus_ring::{Node, NodeId, NodeIndex, Placement, SLOTS, Token, slot_of};
use bytes::Bytes;

use super::arguments::Arguments;
use super::failure::{Answered, Failure};
use super::reply::Reply;
use super::session::Session;

/// Number of bits to the right of a slot's number in a token: the number is the upper bits of its keys' tokens.
const SLOT_SHIFT: u32 = u64::BITS - SLOTS.ilog2();

/// The view of the ring for Redis Cluster clients.
pub struct Cluster {
    coordinator: Coordinator,
    own: NodeId,
    /// Offset from a node's gRPC port to its port for these clients, which is the same on all nodes. `None` on the port
    /// for clients that don't know clusters.
    port_above_grpc: Option<i32>,
}

/// A range of consecutive slots of one node.
struct Range<'placement> {
    first: u16,
    last: u16,
    node: &'placement Node,
}

impl Cluster {
    /// Creates the view of the node `own`. Only the port for Redis Cluster clients has a `port_above_grpc`.
    pub fn new(coordinator: Coordinator, own: NodeId, port_above_grpc: Option<i32>) -> Self {
        Self {
            coordinator,
            own,
            port_above_grpc,
        }
    }

    pub(super) fn placement(&self) -> Option<Arc<Placement>> {
        self.coordinator.placement()
    }

    /// Whether this port shows clients the cluster's slots.
    pub(super) fn is_shown(&self) -> bool {
        self.port_above_grpc.is_some()
    }

    /// Whether a scan at this node includes a key. Cluster clients scan all nodes, so each key must be shown by only
    /// one.
    pub(super) fn shows(&self, key: &Key) -> bool {
        if !self.is_shown() {
            return true;
        }
        let placement = self.placement();
        placement.is_none_or(|it| self.shown_owner(&it, slot_of(key.as_bytes())).id == self.own)
    }

    /// Refuses keys from different slots, and redirects the client if this node has no copy of them.
    pub(super) fn check(&self, keys: &[Bytes]) -> Result<(), Failure> {
        let [first, rest @ ..] = keys else {
            return Ok(());
        };
        if !self.is_shown() {
            return Ok(());
        }
        let slot = slot_of(first);
        if rest.iter().any(|key| slot_of(key) != slot) {
            return Err(Failure::CROSS_SLOT);
        }
        let Some(placement) = self.placement() else {
            return Ok(());
        };
        let owners = placement.owners(placement.partitions().of(token(slot)));
        if owners
            .iter()
            .any(|owner| placement.node(*owner).id == self.own)
        {
            return Ok(());
        }
        let (host, port) = self.place(self.shown_owner(&placement, slot));
        Err(Failure::moved(slot, &host, port))
    }

    /// Returns the owner that clients are sent to: the first that is not down, or the first of all.
    fn shown_owner<'placement>(
        &self,
        placement: &'placement Placement,
        slot: u16,
    ) -> &'placement Node {
        let owners = placement.owners(placement.partitions().of(token(slot)));
        let is_up = |owner: &&NodeIndex| !self.coordinator.is_down(placement, **owner);
        placement.node(*owners.iter().find(is_up).unwrap_or(&owners[0]))
    }

    fn ranges<'placement>(&self, placement: &'placement Placement) -> Vec<Range<'placement>> {
        let mut ranges: Vec<Range<'_>> = Vec::new();
        for slot in 0..SLOTS {
            let node = self.shown_owner(placement, slot);
            match ranges.last_mut() {
                Some(range) if range.node.id == node.id => range.last = slot,
                _ => ranges.push(Range {
                    first: slot,
                    last: slot,
                    node,
                }),
            }
        }
        ranges
    }

    fn is_down(&self, placement: &Placement, node: &Node) -> bool {
        let index = placement.index_of(node.id);
        index.is_some_and(|index| self.coordinator.is_down(placement, index))
    }

    /// Returns the host and port at which these clients reach a node.
    fn place(&self, node: &Node) -> (String, i64) {
        let address = node.addresses.grpc.rsplit_once(':');
        let (host, port) = address.unwrap_or((node.addresses.grpc.as_str(), "0"));
        let port = port.parse::<u16>().map_or(0, i64::from);
        let port = port + self.port_above_grpc.map_or(0, i64::from);
        (host.trim_matches(['[', ']']).to_owned(), port)
    }

    /// `CLUSTER SLOTS`.
    fn slots(&self, placement: &Placement) -> Reply {
        let ranges = self.ranges(placement).into_iter().map(|range| {
            let (host, port) = self.place(range.node);
            let node = vec![
                Reply::Bytes(host.into()),
                Reply::Integer(port),
                Reply::Bytes(name(range.node).into()),
                Reply::List(Vec::new()),
            ];
            let [first, last] = [range.first, range.last].map(|slot| Reply::Integer(slot.into()));
            Reply::List(vec![first, last, Reply::List(node)])
        });
        Reply::List(ranges.collect())
    }

    /// `CLUSTER SHARDS`.
    fn shards(&self, placement: &Placement) -> Reply {
        let ranges = self.ranges(placement);
        let shards = placement.nodes().iter().map(|node| {
            let own = ranges.iter().filter(|range| range.node.id == node.id);
            let slots = own.flat_map(|range| [range.first, range.last]);
            let (host, port) = self.place(node);
            let host = Reply::Bytes(host.into());
            let health = if self.is_down(placement, node) {
                "fail"
            } else {
                "online"
            };
            let about = vec![
                (Reply::word("id"), Reply::Bytes(name(node).into())),
                (Reply::word("port"), Reply::Integer(port)),
                (Reply::word("ip"), host.clone()),
                (Reply::word("endpoint"), host),
                (Reply::word("role"), Reply::word("master")),
                (Reply::word("replication-offset"), Reply::Integer(0)),
                (Reply::word("health"), Reply::word(health)),
            ];
            let slots = slots.map(|slot| Reply::Integer(slot.into()));
            Reply::Map(vec![
                (Reply::word("slots"), Reply::List(slots.collect())),
                (Reply::word("nodes"), Reply::List(vec![Reply::Map(about)])),
            ])
        });
        Reply::List(shards.collect())
    }

    /// `CLUSTER NODES`.
    fn nodes(&self, placement: &Placement) -> Reply {
        let ranges = self.ranges(placement);
        let lines = placement.nodes().iter().map(|node| {
            let (host, port) = self.place(node);
            let (flags, link) = if node.id == self.own {
                ("myself,master", "connected")
            } else if self.is_down(placement, node) {
                ("master,fail", "disconnected")
            } else {
                ("master", "connected")
            };
            let own = ranges.iter().filter(|range| range.node.id == node.id);
            let slots = own.map(|range| format!(" {}-{}", range.first, range.last));
            let slots = slots.collect::<Vec<_>>().concat();
            let (name, epoch) = (name(node), placement.epoch());
            format!("{name} {host}:{port}@{port} {flags} - 0 0 {epoch} {link}{slots}\n")
        });
        Reply::Text(lines.collect::<Vec<_>>().concat())
    }
}

/// Returns a token of the slot. Any token of the slot will do.
fn token(slot: u16) -> Token {
    Token(u64::from(slot) << SLOT_SHIFT)
}

/// Returns a node's id in Redis's form: 40 hexadecimal digits.
fn name(node: &Node) -> String {
    format!("{:040x}", node.id.0.as_u128())
}

fn state(placement: &Placement) -> Reply {
    let (nodes, epoch) = (placement.nodes().len(), placement.epoch());
    Reply::Text(format!(
        "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{nodes}\r\n\
         cluster_size:{nodes}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n"
    ))
}

/// `CLUSTER SLOTS|SHARDS|NODES|INFO|MYID|KEYSLOT`.
pub(super) fn cluster(session: &mut Session, words: &Arguments) -> Answered {
    let cluster = &session.door.cluster;
    if !cluster.is_shown() {
        return Err(Failure::known(
            "ERR This instance has cluster support disabled",
        ));
    }
    if let (true, [key]) = (words.is(1, "KEYSLOT"), words.rest(2)) {
        return Ok(Reply::Integer(slot_of(key).into()));
    }
    let placement = cluster.placement();
    let placement = placement.ok_or(Failure::known(
        "CLUSTERDOWN this node was not told its placement yet",
    ))?;
    match words.rest(2) {
        [] if words.is(1, "SLOTS") => Ok(cluster.slots(&placement)),
        [] if words.is(1, "SHARDS") => Ok(cluster.shards(&placement)),
        [] if words.is(1, "NODES") => Ok(cluster.nodes(&placement)),
        [] if words.is(1, "INFO") => Ok(state(&placement)),
        [] if words.is(1, "MYID") => {
            let own = placement.node_by_id(cluster.own);
            Ok(Reply::found(own.map(|node| name(node).into())))
        }
        _ => Err(words.unknown_subcommand()),
    }
}

/// `READONLY`, `READWRITE`: every owner serves reads and writes.
#[allow(clippy::unnecessary_wraps, reason = "all commands have one form")]
pub(super) fn accept(_: &mut Session, _: &Arguments) -> Answered {
    Ok(Reply::OK)
}
