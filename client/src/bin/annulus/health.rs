//! Health of a cluster, as text and as an exit code.
//!
//! The command judges the cluster by what its nodes report. If it can't reach them (behind a forwarded port), it asks
//! the endpoint instead, which reads a key of each group of owners and reports how it sees the other nodes.

use std::collections::BTreeSet;

use annulus_client::{Client, ClusterState, Consistency, ErrorCode, GetOptions, Key, KeyspaceName};
use annulus_ring::{NodeId, NodeIndex, PartitionId, Placement, partitions_below};
use annulus_ring_control::Cuts;
use futures::{StreamExt, stream};
use itertools::Itertools as _;
use serde::Serialize;

use crate::exit::Exit;

/// Limits of the search for one key per group of owners: keys that are tried, and groups that are read from.
const MAX_KEYS: usize = 4096;
const MAX_GROUPS: usize = 64;

/// Number of concurrent reads.
const READS_AT_ONCE: usize = 16;

/// Most nodes whose missing connections a summary names.
const CUTS_NAMED: usize = 3;

/// Health state of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub(crate) enum State {
    /// All nodes are healthy.
    Well,
    /// Some nodes are not healthy, but all keys can be read and written.
    Degraded,
    /// Some keys can't be read or written at quorum, or at the cluster's default consistency.
    Unavailable,
}

/// Health state of a cluster, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Health {
    pub(crate) state: State,
    /// The reason, for people.
    pub(crate) summary: String,
}

/// Part that a serving node takes in writes of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    /// The node puts timestamps on values, and stores them.
    Stamps,
    /// The node only stores what others put timestamps on, because its clock is in doubt.
    Stores,
    /// The node refuses values, because its disk is full.
    Refuses,
}

/// The health of one node, as far as the command could find out.
pub(crate) struct NodeHealth<'a> {
    pub(crate) id: NodeId,
    pub(crate) name: &'a str,
    /// Whether the node answers requests.
    pub(crate) serves: bool,
    /// Partitions whose copies on this node do not answer reads: they are damaged, or still being filled.
    pub(crate) unsound: BTreeSet<PartitionId>,
    /// Nodes that it is not connected to.
    pub(crate) disconnected: BTreeSet<NodeId>,
    /// What it does with writes while it serves.
    pub(crate) writes: Writes,
    /// Consistency of reads that name none.
    pub(crate) default_read: Consistency,
    /// Consistency of writes that name none.
    pub(crate) default_write: Consistency,
    /// Whether the node has no problem.
    pub(crate) is_well: bool,
}

impl Health {
    /// Derives the health from the nodes' status. Pure function.
    pub(crate) fn of(placement: &Placement, nodes: &[NodeHealth<'_>]) -> Self {
        let names = |those: fn(&NodeHealth<'_>) -> bool| {
            let named = nodes.iter().filter(|node| those(node));
            named.map(|node| node.name).join(", ")
        };
        let (away, unwell) = (names(|node| !node.serves), names(|node| !node.is_well));
        let reads = needed(nodes, |node| node.default_read);
        let writes = needed(nodes, |node| node.default_write);
        let below = unserved(placement, nodes, &reads, &writes).len();
        let refusing = unwritable(placement, nodes, &writes).len();
        let all = placement.partitions().get();
        let serving = nodes.iter().filter(|node| node.serves);
        let cuts = Cuts::among(
            placement,
            serving.clone().map(|it| (it.id, &it.disconnected)),
        );
        let both = |owners: usize| reads(owners).max(writes(owners));
        let unreached = cuts.below_quorum(&serving.map(|node| node.id).collect(), both);
        let cuts = cuts.in_words().into_iter().take(CUTS_NAMED).join(", ");
        let (state, summary) = if below > 0 {
            let summary = format!(
                "{below} of {all} partitions can't be read or written: too few of their replicas answer for a \
                 quorum, or for the default consistency; see {unwell}"
            );
            (State::Unavailable, summary)
        } else if unreached > 0 {
            let summary =
                format!("{unreached} of {all} partitions can't be read or written: {cuts}");
            (State::Unavailable, summary)
        } else if refusing > 0 {
            let summary = format!(
                "{refusing} of {all} partitions can be read but take no values: the disks of too many of their owners \
                 are full, or no owner trusts its clock; see {unwell}"
            );
            (State::Unavailable, summary)
        } else if !cuts.is_empty() {
            let summary = format!("requests may fail at some nodes: {cuts}");
            (State::Degraded, summary)
        } else if !away.is_empty() {
            let summary = format!("all keys can be read and written, without {away}");
            (State::Degraded, summary)
        } else if !unwell.is_empty() {
            let summary = format!("all keys can be read and written; see the problem of {unwell}");
            (State::Degraded, summary)
        } else {
            (State::Well, format!("all {} nodes serve", nodes.len()))
        };
        Self { state, summary }
    }

    /// Derives the health by reading through the endpoint, and from what its node believes of the cluster.
    pub(crate) async fn through(
        client: &Client,
        placement: &Placement,
        believed: &ClusterState,
    ) -> Self {
        let keys = one_of_each_group(placement);
        let groups = keys.len();
        let reads = keys.into_iter().map(|key| async move {
            let read = client.get(&key, &GetOptions::default()).await;
            read.err().map(|error| (error.code, error.message))
        });
        let errors: Vec<_> = stream::iter(reads)
            .buffer_unordered(READS_AT_ONCE)
            .filter_map(|error| async move { error })
            .collect()
            .await;
        Self::outside(groups, errors, believed)
    }

    /// Derives the health from the errors of reads, one for each group of owners, and from what a node believes. Pure
    /// function.
    fn outside(groups: usize, errors: Vec<(ErrorCode, String)>, believed: &ClusterState) -> Self {
        let (denied, failed): (Vec<_>, Vec<_>) = errors
            .into_iter()
            .partition(|(code, _)| *code == ErrorCode::PermissionDenied);
        if let Some((_, error)) = failed.first() {
            let failed = failed.len();
            return Self {
                state: State::Unavailable,
                summary: format!(
                    "reads through the endpoint fail for {failed} of {groups} groups of owners: {error}"
                ),
            };
        }
        let worst = believed.problems.first();
        let worst = worst.filter(|worst| worst.severity != "notice");
        let verdict = believed.verdict.as_str();
        let state = match worst {
            // All can be read, but perhaps not written.
            _ if verdict == "unavailable" => State::Unavailable,
            Some(_) => State::Degraded,
            // Nobody has said that all is well.
            None if verdict.is_empty() || (!denied.is_empty() && verdict != "healthy") => {
                State::Degraded
            }
            None => State::Well,
        };
        let reads = if denied.is_empty() {
            "reads through the endpoint succeed for every group of owners"
        } else {
            "this user may not read keys, so only the view of the endpoint's node is known"
        };
        let more = match worst {
            Some(worst) => worst.title.as_str(),
            None if verdict.is_empty() => "the endpoint's node has not said whether writes succeed",
            None => "the nodes themselves can't be asked from here",
        };
        Self {
            state,
            summary: format!("{reads}; {more}"),
        }
    }

    /// Adds what the endpoint's node reports, and the status of nodes does not show.
    ///
    /// A site that is joining others refuses the keys that it shares, and a ring that is being restored all. Any other critical problem withdraws "well": the
    /// node may only lag behind what the others say of themselves, but its clients may meet errors meanwhile.
    pub(crate) fn with_problems(self, believed: &ClusterState) -> Self {
        let problems = || believed.problems.iter();
        let closed = problems().find_map(|problem| match problem.id.as_str() {
            "AnnulusSiteJoining" => Some((&problem.title, "shared keyspaces")),
            "AnnulusRestoring" => Some((&problem.title, "keys")),
            _ => None,
        });
        let critical = problems().find(|problem| problem.severity == "critical");
        let (state, summary) = match (self.state, closed, critical) {
            (State::Well | State::Degraded, Some((why, what)), _) => (
                State::Unavailable,
                format!("{why}: {what} can't be read or written"),
            ),
            (State::Well, _, Some(critical)) => (
                State::Degraded,
                format!(
                    "{}, but the endpoint's node reports: {}",
                    self.summary, critical.title
                ),
            ),
            _ => return self,
        };
        Self { state, summary }
    }

    /// Returns the exit code: a cluster that can't serve counts as a failure, for scripts.
    pub(crate) fn exit(&self) -> Exit {
        match self.state {
            State::Well | State::Degraded => Exit::Done,
            State::Unavailable => Exit::NoQuorum,
        }
    }

    /// Returns one line for people: the state in one word, then the reason.
    pub(crate) fn line(&self) -> String {
        format!("{}: {}", self.state, self.summary)
    }
}

/// Returns a function from a number of owners to how many of them a request needs: a majority, or more if a node's
/// default asks for more.
fn needed(
    nodes: &[NodeHealth<'_>],
    default: fn(&NodeHealth<'_>) -> Consistency,
) -> impl Fn(usize) -> usize + use<> {
    let mut levels: Vec<_> = nodes.iter().map(default).collect();
    levels.dedup();
    move |owners: usize| {
        let asked = levels.iter().map(|it| it.resolve(owners).unwrap_or(owners));
        asked.fold(owners / 2 + 1, usize::max)
    }
}

/// Returns the partitions that can't be read or written. A copy that is still being filled takes part in writes only.
fn unserved(
    placement: &Placement,
    nodes: &[NodeHealth<'_>],
    reads: impl Fn(usize) -> usize,
    writes: impl Fn(usize) -> usize,
) -> BTreeSet<PartitionId> {
    let absent = ids(nodes, |node| !node.serves);
    let mut unserved: BTreeSet<_> = partitions_below(placement, &absent, writes).collect();
    unserved.extend(short_of(placement, nodes, reads, |_| true));
    unserved
}

/// Returns the partitions that take no values: too few copies have room, or no owner can put a timestamp on them.
fn unwritable(
    placement: &Placement,
    nodes: &[NodeHealth<'_>],
    writes: impl Fn(usize) -> usize,
) -> BTreeSet<PartitionId> {
    let without_room = ids(nodes, |node| !node.serves || node.writes == Writes::Refuses);
    let stamps = |node: &NodeHealth<'_>| node.writes == Writes::Stamps;
    let below = partitions_below(placement, &without_room, writes);
    below
        .chain(short_of(placement, nodes, |_| 1, stamps))
        .collect()
}

fn ids(nodes: &[NodeHealth<'_>], those: fn(&NodeHealth<'_>) -> bool) -> Vec<NodeId> {
    let ids = nodes.iter().filter(|node| those(node));
    ids.map(|node| node.id).collect()
}

/// Returns the partitions that have fewer than `needed` sound copies on such nodes that serve.
fn short_of(
    placement: &Placement,
    nodes: &[NodeHealth<'_>],
    needed: impl Fn(usize) -> usize,
    such: fn(&NodeHealth<'_>) -> bool,
) -> impl Iterator<Item = PartitionId> {
    let mut unsound = vec![None; placement.nodes().len()];
    for node in nodes.iter().filter(|node| node.serves && such(node)) {
        if let Some(index) = placement.index_of(node.id) {
            unsound[usize::from(index.0)] = Some(&node.unsound);
        }
    }
    placement.partitions().ids().filter(move |partition| {
        let counts = |owner: &&NodeIndex| {
            unsound[usize::from(owner.0)].is_some_and(|unsound| !unsound.contains(partition))
        };
        let owners = placement.owners(*partition);
        owners.iter().filter(counts).count() < needed(owners.len())
    })
}

/// Returns one key for each group of nodes that own partitions together; in a large ring, for some of the groups only.
fn one_of_each_group(placement: &Placement) -> Vec<Key> {
    let key = |number| Key::new(format!("annulus-status-{number}")).expect("a short key");
    let group = |key: &Key| -> BTreeSet<NodeIndex> {
        let (_, owners) = placement.locate(KeyspaceName::kv().as_str(), key.as_bytes());
        owners.iter().copied().collect()
    };
    let keys = (0..MAX_KEYS).map(key).unique_by(group);
    keys.take(MAX_GROUPS).collect()
}

#[cfg(test)]
mod tests {
    use annulus_proto::cluster::v1::Problem;
    use annulus_ring::PlacementDocument;

    use super::*;
    use crate::dev::fixtures::{founded, founded_in};

    fn health(ring: &Placement, away: &[usize], unwell: &[usize]) -> Health {
        Health::of(ring, &standings(ring, away, unwell))
    }

    fn standings<'a>(ring: &'a Placement, away: &[usize], unwell: &[usize]) -> Vec<NodeHealth<'a>> {
        let nodes = ring.nodes().iter().enumerate();
        let nodes = nodes.map(|(at, node)| NodeHealth {
            unsound: BTreeSet::new(),
            disconnected: away.iter().map(|at| ring.nodes()[*at].id).collect(),
            writes: Writes::Stamps,
            default_read: Consistency::Quorum,
            default_write: Consistency::Quorum,
            id: node.id,
            name: &node.name,
            serves: !away.contains(&at),
            is_well: !away.contains(&at) && !unwell.contains(&at),
        });
        nodes.collect()
    }

    #[test]
    fn copies_that_are_being_filled_do_not_count() {
        let ring = founded(3);
        let mut nodes = standings(&ring, &[], &[1, 2]);
        nodes[1].unsound = ring.partitions().ids().collect();
        assert_eq!(Health::of(&ring, &nodes).state, State::Degraded);
        nodes[2].unsound = [PartitionId(7), PartitionId(9)].into();
        let health = Health::of(&ring, &nodes);
        assert_eq!(health.state, State::Unavailable);
        assert!(health.summary.starts_with("2 of 256"), "{health:?}");
    }

    #[test]
    fn nodes_that_run_have_to_reach_each_other() {
        let ring = founded(3);
        let mut nodes = standings(&ring, &[], &[]);
        nodes[2].disconnected = [nodes[0].id].into();
        let expected = "degraded: requests may fail at some nodes: node-3 does not reach node-1";
        assert_eq!(Health::of(&ring, &nodes).line(), expected);
        for node in &mut nodes {
            let all = ring.nodes().iter().map(|other| other.id);
            node.disconnected = all.filter(|id| *id != node.id).collect();
        }
        assert_eq!(Health::of(&ring, &nodes).exit(), Exit::NoQuorum);
    }

    #[test]
    fn a_ring_whose_disks_are_full_takes_no_values() {
        let ring = founded(3);
        let mut nodes = standings(&ring, &[], &[0, 1]);
        nodes[0].writes = Writes::Refuses;
        assert_eq!(Health::of(&ring, &nodes).state, State::Degraded);
        nodes[1].writes = Writes::Refuses;
        let health = Health::of(&ring, &nodes);
        assert_eq!(
            (health.state, health.exit()),
            (State::Unavailable, Exit::NoQuorum)
        );
        let expected = "256 of 256 partitions can be read but take no values";
        assert!(health.summary.starts_with(expected), "{health:?}");
    }

    #[test]
    fn one_owner_with_the_right_time_is_enough_for_writes() {
        let ring = founded(3);
        let mut nodes = standings(&ring, &[], &[0, 1, 2]);
        nodes[0].writes = Writes::Stores;
        nodes[1].writes = Writes::Stores;
        assert_eq!(Health::of(&ring, &nodes).state, State::Degraded);
        nodes[2].writes = Writes::Stores;
        assert_eq!(Health::of(&ring, &nodes).state, State::Unavailable);
    }

    #[test]
    fn one_of_three_may_be_away_and_two_may_not() {
        let ring = founded(3);
        assert_eq!(health(&ring, &[], &[]).state, State::Well);
        assert_eq!(health(&ring, &[], &[1]).state, State::Degraded);
        let one = health(&ring, &[1], &[]);
        assert_eq!((one.state, one.exit()), (State::Degraded, Exit::Done));
        assert!(one.line().contains("node-2"), "{}", one.line());
        let two = health(&ring, &[1, 2], &[]);
        assert_eq!(
            (two.state, two.exit()),
            (State::Unavailable, Exit::NoQuorum)
        );
        assert!(two.line().contains("256 of 256"), "{}", two.line());
    }

    #[test]
    fn in_a_larger_ring_two_that_are_away_cost_the_partitions_that_they_share() {
        let ring = founded_in(6, 1);
        let two = health(&ring, &[0, 1], &[]);
        assert_eq!(two.state, State::Unavailable);
        assert!(!two.line().contains("256 of 256"), "{}", two.line());
    }

    #[test]
    fn while_copies_are_added_each_partition_needs_most_of_its_own() {
        let mut document = PlacementDocument::from(&founded(3));
        document.fingerprint = None;
        document.owners[..3].copy_from_slice(&[NodeIndex(0), NodeIndex::VACANT, NodeIndex::VACANT]);
        let ring = Placement::try_from(document).unwrap();
        let health = health(&ring, &[1, 2], &[]);
        assert_eq!(health.state, State::Unavailable);
        assert!(health.summary.starts_with("255 of 256"), "{health:?}");
    }

    #[test]
    fn a_default_above_a_majority_needs_that_many_copies() {
        let ring = founded(3);
        let state = |away: &[usize], read: &str, write: &str| {
            let mut nodes = standings(&ring, away, &[]);
            nodes[0].default_read = read.parse().unwrap();
            nodes[0].default_write = write.parse().unwrap();
            Health::of(&ring, &nodes).state
        };
        assert_eq!(state(&[2], "one", "all"), State::Unavailable);
        assert_eq!(state(&[2], "3", "one"), State::Unavailable);
        assert_eq!(state(&[2], "2", "2"), State::Degraded);
        assert_eq!(state(&[], "5", "5"), State::Well, "as many as there are");
    }

    #[test]
    fn what_a_user_may_not_read_is_no_failure() {
        let believes = |verdict: &str, title: &str| ClusterState {
            verdict: verdict.to_owned(),
            problems: vec![Problem {
                severity: "warning".to_owned(),
                title: title.to_owned(),
                ..Problem::default()
            }],
            ..ClusterState::default()
        };
        let healthy = ClusterState {
            verdict: "healthy".to_owned(),
            ..ClusterState::default()
        };
        let after = |code, believed: &ClusterState| {
            Health::outside(2, vec![(code, "no".to_owned()); 2], believed)
        };
        let denied = ErrorCode::PermissionDenied;
        assert_eq!(after(denied, &healthy).state, State::Well);
        assert_eq!(
            after(denied, &ClusterState::default()).state,
            State::Degraded
        );
        let health = after(denied, &believes("degraded", "node-3 is down"));
        assert_eq!(health.state, State::Degraded);
        assert!(health.summary.ends_with("; node-3 is down"), "{health:?}");
        let lost = believes("unavailable", "node-2, node-3 are down");
        assert_eq!(after(denied, &lost).state, State::Unavailable);
        let failed = after(ErrorCode::QuorumUnavailable, &healthy);
        assert_eq!(failed.state, State::Unavailable);
    }

    #[test]
    fn reads_that_succeed_do_not_show_that_writes_do() {
        let believed = ClusterState {
            verdict: "unavailable".to_owned(),
            ..ClusterState::default()
        };
        let health = Health::outside(2, Vec::new(), &believed);
        assert_eq!(health.state, State::Unavailable);
        let untold = Health::outside(2, Vec::new(), &ClusterState::default());
        assert_eq!(untold.state, State::Degraded, "{untold:?}");
    }

    #[test]
    fn a_cluster_is_not_called_well_above_a_critical_problem() {
        let believed = ClusterState {
            problems: vec![Problem {
                severity: "critical".to_owned(),
                title: "node-1: replicas are being repaired".to_owned(),
                ..Problem::default()
            }],
            ..ClusterState::default()
        };
        let after = |state, believed: &ClusterState| {
            let summary = "all 3 nodes serve".to_owned();
            Health { state, summary }.with_problems(believed)
        };
        assert_eq!(
            after(State::Well, &believed).line(),
            "degraded: all 3 nodes serve, but the endpoint's node reports: node-1: replicas are being repaired"
        );
        let unavailable = after(State::Unavailable, &believed);
        assert_eq!(unavailable.state, State::Unavailable);
        let well = after(State::Well, &ClusterState::default());
        assert_eq!(well.state, State::Well);
    }

    #[test]
    fn a_ring_with_one_group_of_owners_takes_one_read() {
        assert_eq!(one_of_each_group(&founded(3)).len(), 1);
        assert!(one_of_each_group(&founded_in(5, 1)).len() > 1);
    }
}
