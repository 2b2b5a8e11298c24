//! The cluster as the node at the endpoint sees it: its problems, worded as on the node's console, and the status of
//! the other nodes if they can't be asked. Pure.

use annulus_proto::cluster::v1::{self as pb, State};
use serde::Serialize;

use super::NodeStatus;

/// A problem of the cluster.
#[derive(Debug, Serialize)]
pub(super) struct Problem {
    /// Name of the problem's kind, as in the documentation of alerts.
    id: String,
    severity: String,
    title: String,
    /// Consequences of the problem, and what to do.
    text: String,
    command: Option<String>,
    since_ms: Option<u64>,
}

/// A node's status as the endpoint's node has heard it.
#[derive(Debug, Serialize)]
pub(super) struct Told {
    pub(super) epoch: u64,
    pub(super) vnodes: u32,
    pub(super) version: String,
    disk: String,
}

impl From<pb::Problem> for Problem {
    fn from(problem: pb::Problem) -> Self {
        Self {
            id: problem.id,
            severity: problem.severity,
            title: problem.title,
            text: problem.text,
            command: Some(problem.command).filter(|command| !command.is_empty()),
            since_ms: problem.since_ms,
        }
    }
}

/// Formats the problems for people, with an empty line after each; empty if there are none.
pub(super) fn lines(problems: &[Problem]) -> String {
    let lines = problems.iter().map(|problem| {
        let command = problem.command.iter();
        let command = command.map(|command| format!("  $ {command}\n"));
        let command: String = command.collect();
        let Problem {
            severity,
            title,
            text,
            ..
        } = problem;
        format!("{severity}: {title}\n  {text}\n{command}\n")
    });
    lines.collect()
}

/// Fills in the status of nodes from the view of the endpoint's node, when no node could be asked itself.
pub(super) fn fill(nodes: &mut [NodeStatus], state: &State) {
    for shown in nodes {
        let Some(node) = state.nodes.iter().find(|node| node.id == shown.id) else {
            continue;
        };
        let seen = &mut shown.seen;
        let (liveness, count) = match node.liveness.as_str() {
            "down" => ("down", &mut seen.down),
            "suspect" => ("suspect", &mut seen.suspect),
            _ => ("alive", &mut seen.alive),
        };
        *count += 1;
        seen.by_asked = Some(liveness);
        shown.phase = "not asked";
        shown.told = node.said.as_ref().map(|said| Told {
            epoch: said.epoch,
            vnodes: node.vnodes,
            version: said.version.clone(),
            disk: said.disk.clone(),
        });
        let disk = shown.told.as_ref().map_or("ok", |told| told.disk.as_str());
        let problem = match (liveness, disk) {
            ("alive", "ok") => None,
            ("alive", "low") => Some("disk is filling up"),
            ("alive", "full") => Some("disk is full, values are refused"),
            ("alive", "damaged") => Some("replicas are being repaired"),
            ("alive", _) => Some("disk does not answer"),
            (_, "hung") => Some("disk did not answer when last heard"),
            _ => Some("does not answer other nodes"),
        };
        shown.problem = problem.map(str::to_owned);
    }
}
