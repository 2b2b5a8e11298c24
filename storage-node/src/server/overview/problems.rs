//! Finds the problems of the ring, and describes them in words. No I/O.
//!
//! Each kind of problem occurs once, with all nodes that have it. Its meaning and the advice are in the table of
//! `kinds`.

use std::collections::BTreeMap;

use annulus_cluster::membership::{DiskState, Liveness};
use serde::Serialize;

use super::copies::Left;
use super::document::{Own, SeenNode};
use super::kinds::Kind;

/// Most nodes that a text names; of further ones, it only gives the number.
const NAMED: usize = 3;

/// Name of the problem that this site is joining others. It refuses all keys of shared keyspaces meanwhile.
const JOINING: &str = "AnnulusSiteJoining";
/// Name of the problem that a backup is being restored. The ring refuses all keys meanwhile.
const RESTORING: &str = "AnnulusRestoring";

/// State of the cluster in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, strum::IntoStaticStr)]
#[serde(into = "&'static str")]
#[strum(serialize_all = "lowercase")]
pub(super) enum Verdict {
    /// This node has not received a placement yet.
    Founding,
    /// There are no problems.
    Healthy,
    /// There are problems, but all keys can be read and written.
    Degraded,
    /// Some keys can't be read or written at quorum.
    Unavailable,
}

/// How bad a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::IntoStaticStr)]
#[serde(into = "&'static str")]
#[strum(serialize_all = "lowercase")]
pub(super) enum Severity {
    /// Client requests fail.
    Critical,
    /// Someone should examine it soon.
    Warning,
    /// For information only.
    Notice,
}

/// A problem of the cluster, with texts for humans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    /// Name of its kind.
    pub(super) id: &'static str,
    pub(super) severity: Severity,
    pub(super) title: String,
    /// Consequences of the problem, and what to do.
    pub(super) text: String,
    /// Command that shows more about the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) command: Option<String>,
    /// When the problem began, in milliseconds since 1970; absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) since_ms: Option<u64>,
}

/// State of the cluster in which problems are looked for.
pub(super) struct Situation<'a> {
    pub(super) asked: &'a str,
    pub(super) cluster_name: &'a str,
    pub(super) nodes: &'a BTreeMap<String, SeenNode>,
    pub(super) left: Left,
    /// Number of partitions that take no values, because too many of their owners are down, have full disks, or are
    /// known to be incomplete.
    pub(super) refusing: u32,
    /// Number of partitions that may not answer reads: a quorum of their owners is up, but not without those that mend
    /// copies. Nodes don't tell each other which copies these are.
    pub(super) doubtful: u32,
    /// Number of partitions that lack their quorum if the suspects are down, too.
    pub(super) at_risk: u32,
    /// When the first partition lost its quorum, in milliseconds since 1970.
    pub(super) lost_since_ms: Option<u64>,
    pub(super) own: &'a Own,
}

/// Returns the state of the cluster in one word. `refusing` is the number of partitions that can't be written, and
/// perhaps not read either; `None` before the first placement. `none_stamps`: no node trusts its clock.
pub(super) fn verdict(refusing: Option<u32>, none_stamps: bool, problems: &[Problem]) -> Verdict {
    match refusing {
        None => Verdict::Founding,
        Some(1..) => Verdict::Unavailable,
        Some(_) if none_stamps => Verdict::Unavailable,
        Some(_)
            if problems
                .iter()
                .any(|one| matches!(one.id, JOINING | RESTORING)) =>
        {
            Verdict::Unavailable
        }
        Some(_) if problems.iter().any(|one| one.severity < Severity::Notice) => Verdict::Degraded,
        Some(_) => Verdict::Healthy,
    }
}

/// Returns all problems, the worst first.
pub(super) fn all(situation: &Situation<'_>) -> Vec<Problem> {
    let all = [
        situation.absent(),
        situation.unreached(),
        situation.suspect(),
        situation.disks(DiskState::Full, "AnnulusDiskFull", "disk is full"),
        situation.disks(
            DiskState::Damaged,
            "AnnulusCopiesNotWhole",
            "replicas are being repaired",
        ),
        // A node whose disk hangs reports this about itself; the others see it as down.
        situation.disks(DiskState::Hung, "AnnulusDiskSlow", "disk does not answer"),
        situation.disks(DiskState::Low, "AnnulusDiskFilling", "disk is filling up"),
        situation.clock(),
        situation.certificate(),
        situation.joining(),
        situation.restoring(),
        situation.sites(),
    ];
    let mut all: Vec<_> = all.into_iter().flatten().collect();
    all.sort_by_key(|problem| problem.severity);
    all
}

/// Returns whether this node takes that one for down.
pub(super) fn is_down(node: &SeenNode) -> bool {
    node.liveness == Liveness::Down.as_str()
}

impl Situation<'_> {
    fn that(&self, wanted: impl Fn(&SeenNode) -> bool) -> Vec<(&str, &SeenNode)> {
        let nodes = self.nodes.iter().filter(|(_, node)| wanted(node));
        nodes.map(|(name, node)| (name.as_str(), node)).collect()
    }

    /// Returns the problem that nodes are down, if there are any.
    fn absent(&self) -> Option<Problem> {
        let down = self.that(is_down);
        if down.is_empty() {
            return None;
        }
        let is = if down.len() == 1 { "is" } else { "are" };
        let (names, counts) = (names(&down), self.left.by_state);
        let all = counts.all();
        // A node whose disk hangs is heard, and counts as down all the same.
        let hung = self.that(|node| is_down(node) && node.disk() == Some(DiskState::Hung.as_str()));
        let cause = last_words(&hung);
        if counts.lost > 0 {
            let lost = counts.lost;
            let is_alone = down.len() + 1 == self.nodes.len() && down.len() > 1 && hung.is_empty();
            let (title, facts) = if is_alone {
                let asked = self.asked;
                let title = format!("requests fail: {names} are down, or {asked} is cut off");
                (
                    title,
                    format!("{asked} hears of no other node: if they run, look at its network. "),
                )
            } else {
                (
                    format!("{lost} of {all} partitions can't be served: {names} {is} down"),
                    cause,
                )
            };
            let problem = self.problem("AnnulusUnavailable", title, &facts, &down);
            return Some(Problem {
                since_ms: self.lost_since_ms,
                ..problem
            });
        }
        if self.at_risk > 0 {
            return None; // `suspect` names these nodes, too
        }
        let title = format!("{names} {is} down");
        if self.doubtful > 0 {
            let doubtful = self.doubtful;
            let problem = self.problem("AnnulusDegraded", title, "", &down);
            let text = format!(
                "{cause}Further replicas are being repaired, so up to {doubtful} of {all} partitions may lack their quorum. {}",
                Kind::named(problem.id).to_do
            );
            return Some(Problem { text, ..problem });
        }
        let quorum = if self.left.at_the_limit {
            "all have their quorum, some with no replica to spare"
        } else {
            "all have their quorum"
        };
        let facts = format!(
            "{cause}{} of {all} partitions lack a replica; {quorum}. ",
            counts.missing
        );
        Some(self.problem("AnnulusDegraded", title, &facts, &down))
    }

    /// Returns the problem that this node does not reach others though they run, if there are any.
    fn unreached(&self) -> Option<Problem> {
        let those = self.that(|node| node.is_unreached && !is_down(node));
        if those.is_empty() {
            return None;
        }
        let title = format!("{} does not reach {}", self.asked, names(&those));
        let facts = "They run, but connections to them fail: this node's log says why. ";
        let mut problem = self.problem("AnnulusNodeCutOff", title, facts, &[]);
        if those.len() + self.that(is_down).len() + 1 == self.nodes.len() {
            problem.severity = Severity::Critical; // it reaches nobody
        }
        Some(problem)
    }

    /// Returns the problem that nodes are suspects, if there are any. Requests fail long before these count as down.
    fn suspect(&self) -> Option<Problem> {
        if self.at_risk > 0 && self.left.by_state.lost == 0 {
            let silent = self.that(|node| node.liveness != Liveness::Alive.as_str());
            let (at_risk, all) = (self.at_risk, self.left.by_state.all());
            let title = format!("requests may fail: no answer from {}", names(&silent));
            let to_do = Kind::named("AnnulusUnavailable").to_do;
            return Some(Problem {
                severity: Severity::Critical,
                text: format!(
                    "Without them, {at_risk} of {all} partitions lack their quorum. {to_do}"
                ),
                since_ms: silent.iter().filter_map(|(_, node)| node.since_ms).max(),
                ..self.problem("AnnulusSuspect", title, "", &silent)
            });
        }
        let suspects =
            self.that(|node| node.liveness == Liveness::Suspect.as_str() && !node.is_unreached);
        let does = match suspects.len() {
            0 => return None,
            1 => "does",
            _ => "do",
        };
        let title = format!("{} {does} not answer", names(&suspects));
        Some(self.problem("AnnulusSuspect", title, "", &suspects))
    }

    /// Returns the problem that nodes have their disks in this state, if there are any. `what` describes the state in
    /// words.
    fn disks(&self, state: DiskState, id: &str, what: &str) -> Option<Problem> {
        let those = self.that(|node| node.disk() == Some(state.as_str()) && !is_down(node));
        if those.is_empty() {
            return None;
        }
        let title = format!("{}: {what}", names(&those));
        let (all, refusing, doubtful) = (self.left.by_state.all(), self.refusing, self.doubtful);
        let facts = match state {
            DiskState::Full if refusing > 0 => {
                format!("{refusing} of {all} partitions take no values. ")
            }
            DiskState::Damaged if doubtful > 0 => {
                format!("Up to {doubtful} of {all} partitions may not answer. ")
            }
            _ => String::new(),
        };
        let mut problem = self.problem(id, title, &facts, &those);
        problem.since_ms = None;
        if !facts.is_empty() {
            problem.severity = Severity::Critical;
        }
        Some(problem)
    }

    /// Returns the problem with this node's own clock, if there is one.
    fn clock(&self) -> Option<Problem> {
        let doubt = self.own.clock_problem?;
        let title = format!("{}'s wall clock is in doubt", self.asked);
        let facts = format!("It says: {doubt}. ");
        let mut problem = self.problem("AnnulusClockWrong", title, &facts, &[]);
        if doubt.is_of_all() {
            problem.severity = Severity::Critical; // other owners are no better off
        }
        Some(problem)
    }

    /// Returns the problem that a certificate of this node has expired, if one has.
    fn certificate(&self) -> Option<Problem> {
        let title = format!("{}: {}", self.asked, self.own.certificate_expired?);
        let facts = "New connections fail. ";
        Some(self.problem("AnnulusCertificateEnds", title, facts, &[]))
    }

    /// Returns the problem that this site is joining others, if it is.
    fn joining(&self) -> Option<Problem> {
        let facts = format!("So far: {}. ", self.own.joining.as_ref()?);
        Some(self.problem(JOINING, "this site is joining".to_owned(), &facts, &[]))
    }

    /// Returns the problem that a backup is being restored, if one is.
    fn restoring(&self) -> Option<Problem> {
        let title = "a backup is being restored".to_owned();
        self.own
            .is_restoring
            .then(|| self.problem(RESTORING, title, "", &[]))
    }

    /// Returns the problem that other sites don't get this node's writes, if there are any.
    fn sites(&self) -> Option<Problem> {
        let title = self.own.sites_behind.clone()?;
        Some(self.problem("AnnulusSiteBehind", title, "", &[]))
    }

    /// Returns a problem of a kind from the table. `facts` is what else is known. If `nodes` are given, the problem
    /// says since when it exists, and how to examine the first of them.
    fn problem(
        &self,
        id: &str,
        title: String,
        facts: &str,
        nodes: &[(&str, &SeenNode)],
    ) -> Problem {
        let kind = Kind::named(id);
        let first = nodes.first().map(|(name, _)| name);
        // Only clusters that the operator created have a namespace in their name.
        let command = first.map(|name| match self.cluster_name.split_once('/') {
            Some((namespace, _)) => format!("kubectl describe pod {name} --namespace {namespace}"),
            None => format!("annulus node {name}"),
        });
        Problem {
            id: kind.id,
            severity: kind.severity,
            title,
            text: format!("{facts}{}", kind.text()),
            command,
            since_ms: nodes.iter().filter_map(|(_, node)| node.since_ms).min(),
        }
    }
}

/// Returns a sentence about nodes that are down and have said that their disks hang; empty if there are none.
fn last_words(hung: &[(&str, &SeenNode)]) -> String {
    if hung.is_empty() {
        return String::new();
    }
    let names = names(hung);
    format!("The last report of {names}: disk does not answer. ")
}

fn names(nodes: &[(&str, &SeenNode)]) -> String {
    let named: Vec<_> = nodes.iter().take(NAMED).map(|(name, _)| *name).collect();
    let named = named.join(", ");
    match nodes.len().saturating_sub(NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
