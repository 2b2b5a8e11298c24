//! The facts that a cluster's status is made from.

use std::collections::BTreeMap;
use std::fmt::Display;

use annulus_ring::RingEpoch;
use annulus_ring_control::{Availability, MachineSpread, Moving, Phase, ZoneSpread};
use itertools::Itertools as _;
use jiff::Timestamp;
use serde_json::Value;

use crate::status::ailment::{Ailment, Ailments, in_words};
use crate::status::reason::Reason;

/// Everything that is known about a cluster after a run of the reconcile loop.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Facts {
    /// The `metadata.generation` of the spec that the run used.
    pub(crate) generation: i64,
    /// Reason why nothing more can be done without a person, with a message.
    pub(crate) stalled: Option<(Reason, String)>,
    /// Description of what failed temporarily, and is tried again.
    pub(crate) retrying: Option<String>,
    /// Names of all nodes that are to exist.
    pub(crate) nodes: Vec<String>,
    /// Names of those nodes that serve.
    pub(crate) ready: Vec<String>,
    /// Names of those nodes that own nothing yet.
    pub(crate) joining: Vec<String>,
    /// Names of those nodes that a rollout restarts as planned.
    pub(crate) restarting: Vec<String>,
    /// What the cluster waits for as a new site; `None` if it is none, or has joined.
    pub(crate) site_joining: Option<SiteJoining>,
    /// Change of the ring that is under way, if any.
    pub(crate) moving: Option<Moving>,
    /// Reason why the founding of the ring waits, as text.
    pub(crate) waiting_for: Option<String>,
    /// Facts about the ring; `None` before it is founded, and while it is unknown.
    pub(crate) ring: Option<RingFacts>,
    /// Whether there was a ring, and the KVRing is missing or cannot be read.
    pub(crate) is_ring_unknown: bool,
    /// Problems of disks that are lost or in the wrong place, each with a message.
    pub(crate) disks: Vec<(Reason, String)>,
    /// Description of the disks that a person has declared destroyed, and that the ring does not have.
    pub(crate) unknown_disks: Option<String>,
    /// Reason why no serving node may be evicted. Nodes that don't serve are not considered here, as Kubernetes counts
    /// them itself.
    pub(crate) eviction_refused: Option<String>,
    /// Names of nodes whose pods were made from an earlier spec.
    pub(crate) outdated: Vec<String>,
    /// Whether some node has not served yet with the revision that a rollout gave it.
    pub(crate) any_on_trial: bool,
    /// Whether the rollout is paused, so that no further node is restarted.
    pub(crate) rollout_paused: bool,
    /// Descriptions of disks that are growing to the size that the spec asks for.
    pub(crate) growing: Vec<String>,
    /// Progress of the nodes towards encrypted connections; `None` if it was not determined.
    pub(crate) encryption: Option<(Reason, String)>,
    /// Whether all nodes refuse plain connections from each other.
    pub(crate) refuses_plain: bool,
    /// State of the scheduled backups; `None` if it was not determined.
    pub(crate) backups: Option<(Reason, String)>,
    /// Time since when a scheduled backup has been due, and none has ended well.
    pub(crate) backup_due_since: Option<Timestamp>,
    /// Description of the restore that a new ring awaits, if any.
    pub(crate) restoring: Option<String>,
    /// Problems of running nodes.
    pub(crate) ailments: Ailments,
    /// Nodes that have not answered the operator for a while though their pods are ready, each with the time since
    /// when.
    pub(crate) silent: BTreeMap<String, Timestamp>,
    /// Description of each node's problem: why it does not run or does not answer, or what it reports.
    pub(crate) problems: BTreeMap<String, String>,
    /// The spec that is carried out, if any is.
    pub(crate) accepted: Option<Value>,
    /// Size of the claims in each pool, by the pool's name.
    pub(crate) disk_sizes: BTreeMap<String, String>,
    /// Events to publish for what the run did.
    pub(crate) events: Vec<(Reason, String)>,
}

/// Facts about the ring.
#[derive(Clone, Debug)]
pub(crate) struct RingFacts {
    /// Version of the placement.
    pub(crate) epoch: RingEpoch,
    /// Number of partitions that lack serving copies.
    pub(crate) availability: Availability,
    /// Number of partitions that refuse writes of values, because the disks of too many owners are full.
    pub(crate) refusing: usize,
    /// Number of partitions whose quorum is not certain, because it depends on nodes that serve but are repairing
    /// copies or do not answer the operator.
    pub(crate) doubtful: usize,
    /// Connections that members lack though they serve.
    pub(crate) reach: Reach,
    /// Spread of copies over zones.
    pub(crate) spread: ZoneSpread,
    /// Names of the members whose zone is not known.
    pub(crate) without_zone: Vec<String>,
    /// Copies of the same partition that share a machine.
    pub(crate) machines: MachineSpread,
    /// Zones in which no member serves or answers while some serve elsewhere, each with the number of its members.
    pub(crate) zones_away: BTreeMap<String, usize>,
    /// Members that are not known to hold the recorded placement.
    pub(crate) pending: Vec<String>,
    /// Members that have not compared all of their copies with the other owners in time.
    pub(crate) overdue: Vec<String>,
    /// Members that have not answered for a while, whether their pods are ready or not.
    pub(crate) unheard: Vec<String>,
}

/// Connections that serving members lack. Each text names a member, and whom it does not reach.
#[derive(Clone, Debug)]
pub(crate) struct Reach {
    /// All of them.
    pub(crate) missing: Vec<String>,
    /// Whether even the best connected member does not reach the quorum of some partition because of them.
    pub(crate) lacks_quorum: bool,
    /// The missing connections between nodes of which none has just started.
    pub(crate) lasting: Vec<String>,
    /// Number of partitions whose quorum even the best connected member does not reach because of these.
    pub(crate) below_quorum: usize,
}

impl Reach {
    /// Describes the missing connections that no start explains; `None` if there are none.
    pub(crate) fn fault(&self) -> Option<(Reason, String)> {
        (!self.lasting.is_empty()).then(|| (Reason::NodesDisconnected, listed(&self.lasting)))
    }
}

/// A new site of which nodes refuse requests in shared keyspaces, because they wait for the data of another site.
#[derive(Clone, Debug)]
pub(crate) struct SiteJoining {
    /// Names of the other sites.
    pub(crate) others: Vec<String>,
    /// Whether some node has joined. The other nodes follow it within seconds.
    pub(crate) has_open_node: bool,
}

impl SiteJoining {
    /// Describes what the site waits for.
    pub(crate) fn in_words(&self) -> String {
        format!(
            "requests in shared keyspaces are refused until another site ({}) has sent all data. Add this site to \
             sites.others there; `annulus status` says how far it is",
            listed(&self.others)
        )
    }
}

impl Facts {
    fn missing_names(&self) -> impl Iterator<Item = &String> {
        let nodes = self.nodes.iter();
        nodes.filter(|name| !self.ready.contains(name) && !self.joining.contains(name))
    }

    /// Lists the nodes that do not serve, for a message: only a few of them, each with the reason if it is known.
    pub(crate) fn missing(&self) -> String {
        let missing = self.missing_names();
        listed(missing.map(|name| explained(name, self.problems.get(name))))
    }

    /// Returns why nodes do not serve, as exactly as is known, with a text that lists them.
    pub(crate) fn not_serving(&self) -> (Reason, String) {
        if self.is_restarting() {
            return (
                Reason::RollingOut,
                format!("restarting: {}", listed(self.missing_names())),
            );
        }
        let text = format!("not serving: {}", self.missing());
        if let Some(ailment) = self.keeps_from_serving() {
            return (ailment.reason(), text);
        }
        let away = self.ring.as_ref().map(|ring| &ring.zones_away);
        let Some(away) = away.filter(|away| !away.is_empty()) else {
            return (Reason::NodesNotReady, text);
        };
        // A zone with one node is empty at each restart of that node.
        let reason = if away.values().any(|members| *members > 1) {
            Reason::ZoneAway
        } else {
            Reason::NodesNotReady
        };
        let zones = listed(away.keys().map(|zone| format!("zone {zone}")));
        (reason, format!("no node serves in {zones}; {text}"))
    }

    /// Whether one node does not serve, and that is the one which a rollout restarts.
    pub(crate) fn is_restarting(&self) -> bool {
        let only = self.missing_names().exactly_one();
        only.is_ok_and(|name| self.restarting.contains(name))
    }

    /// Returns the most serious problem that keeps a node from serving; `None` unless each missing node has one.
    fn keeps_from_serving(&self) -> Option<Ailment> {
        let cause = |name: &String| {
            let mut ailments = self.ailments.get(name)?.iter().copied();
            let causes = [Ailment::DiskHangs, Ailment::ClockWrong, Ailment::CutOff];
            ailments.find(|it| causes.contains(it))
        };
        let causes: Option<Vec<Ailment>> = self.missing_names().map(cause).collect();
        causes?.into_iter().min()
    }

    /// Returns all problems of disks that are lost or in the wrong place, under the reason of the first.
    pub(crate) fn lost_disks(&self) -> Option<(Reason, String)> {
        let (reason, _) = self.disks.first()?;
        Some((*reason, listed(self.disks.iter().map(|(_, text)| text))))
    }

    /// Returns the most serious problem of those that `counts` selects, with a text that lists the nodes that have any
    /// of them.
    pub(crate) fn ailing(&self, counts: impl Fn(Ailment) -> bool) -> Option<(Reason, String)> {
        let (mut all, mut nodes) = (Vec::new(), Vec::new());
        for (name, ailments) in &self.ailments {
            let mut counted = ailments.clone();
            counted.retain(|ailment| counts(*ailment));
            if !counted.is_empty() {
                nodes.push(format!("{name} ({})", in_words(&counted)));
                all.extend(counted);
            }
        }
        let gravest = all.into_iter().min()?;
        Some((gravest.reason(), listed(&nodes)))
    }

    /// Describes which nodes do not answer, since when, and what to look at; `None` if all that serve answer.
    pub(crate) fn silence(&self) -> Option<String> {
        let since = self.silent.values().min()?;
        let names = self.silent.keys();
        let silent = names.map(|name| explained(name, self.problems.get(name)));
        Some(format!(
            "the operator has had no answer since {since} from {}. Their pods are ready, so requests may go on. Does a \
             NetworkPolicy or a service mesh keep the operator from port 9603?",
            listed(silent)
        ))
    }

    /// Whether all nodes serve that are in the ring or are to found it.
    pub(crate) fn all_ready(&self) -> bool {
        self.missing_names().next().is_none()
    }

    /// Whether data moves. Each run may then bring a stage change, so the cluster is reconciled more often.
    pub(crate) fn is_moving(&self) -> bool {
        let phase = self.moving.as_ref().map(|moving| moving.phase);
        matches!(phase, Some(Phase::Moving | Phase::Joining))
    }

    /// Whether the cluster is at rest, and all nodes say that their replicas are intact.
    pub(crate) fn is_whole(&self) -> bool {
        let lacks_data = self.ailing(Ailment::lacks_data);
        self.steady() && self.silent.is_empty() && lacks_data.is_none()
    }

    /// Whether the cluster is in its desired state, and nothing is under way.
    pub(crate) fn steady(&self) -> bool {
        let settled = self.ring.as_ref().is_some_and(|ring| {
            ring.pending.is_empty()
                && ring.availability.below_full == 0
                && ring.reach.missing.is_empty()
        });
        let is_changing = |(reason, _): &(Reason, String)| Reason::TLS_CHANGES.contains(reason);
        settled
            && self.all_ready()
            && self.stalled.is_none()
            && self.retrying.is_none()
            && self.moving.is_none()
            && self.restoring.is_none()
            && self.disks.is_empty()
            && self.outdated.is_empty()
            && self.growing.is_empty()
            && !self.encryption.as_ref().is_some_and(is_changing)
    }
}

/// Returns a node's name, with the description of its problem if it has one.
pub(crate) fn explained(name: &str, problem: Option<&String>) -> String {
    match problem {
        Some(problem) => format!("{name} ({problem})"),
        None => name.to_owned(),
    }
}

/// Joins names for a message. After a few it only gives the number of the others, because a status must stay small.
pub(crate) fn listed(names: impl IntoIterator<Item = impl Display>) -> String {
    const SHOWN: usize = 8;
    let mut names = names.into_iter();
    let shown = names.by_ref().take(SHOWN).join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
