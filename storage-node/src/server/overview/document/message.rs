//! Converts the document into messages of `annulus.cluster.v1`, with the same names for all fields.

use annulus_proto::cluster::v1 as pb;

use super::{Document, Own, Ring, SeenNode};
use crate::server::overview::chronicle::Entry;
use crate::server::overview::problems::Problem;

impl Document {
    /// Returns the whole document as a message.
    pub(in crate::server::overview) fn state(&self, at_ms: u64) -> pb::State {
        pb::State {
            nodes: self.nodes.iter().map(|(name, it)| node(name, it)).collect(),
            ..self.but_nodes(at_ms)
        }
    }

    /// Returns the changes since the previous document as a message. `changed` names the nodes that differ.
    pub(in crate::server::overview) fn change(
        &self,
        at_ms: u64,
        changed: &[String],
    ) -> pb::WatchStateResponse {
        let there = changed
            .iter()
            .filter_map(|name| Some(node(name, self.nodes.get(name)?)));
        let gone = changed
            .iter()
            .filter(|name| !self.nodes.contains_key(*name));
        pb::WatchStateResponse {
            state: Some(pb::State {
                nodes: there.collect(),
                ..self.but_nodes(at_ms)
            }),
            is_change: true,
            gone: gone.cloned().collect(),
        }
    }

    fn but_nodes(&self, at_ms: u64) -> pb::State {
        pb::State {
            asked: self.asked.clone(),
            cluster_name: self.cluster_name.clone(),
            verdict: <&str>::from(self.verdict).to_owned(),
            problems: self.problems.iter().map(problem).collect(),
            ring: self.ring.as_ref().map(ring),
            nodes: Vec::new(),
            down_after_ms: self.down_after_ms,
            own: Some(own(&self.own)),
            log: self.log.iter().map(event).collect(),
            at_ms,
        }
    }
}

fn problem(problem: &Problem) -> pb::Problem {
    pb::Problem {
        id: problem.id.to_owned(),
        severity: <&str>::from(problem.severity).to_owned(),
        title: problem.title.clone(),
        text: problem.text.clone(),
        command: problem.command.clone().unwrap_or_default(),
        since_ms: problem.since_ms,
    }
}

fn ring(ring: &Ring) -> pb::Ring {
    pb::Ring {
        cluster_id: ring.cluster_id.clone(),
        epoch: ring.epoch,
        partitions: ring.partitions,
        replication_factor: ring.replication_factor.into(),
        whole: ring.by_state.whole,
        missing: ring.by_state.missing,
        lost: ring.by_state.lost,
        moving: ring.by_state.moving,
    }
}

fn node(name: &str, node: &SeenNode) -> pb::Node {
    let said = node.said.as_ref().map(|said| pb::Said {
        disk: said.disk.to_owned(),
        epoch: said.epoch,
        version: said.version.clone(),
        generation: said.generation,
        requests_in_flight: said.requests_in_flight,
        hint_bytes: said.hint_bytes,
    });
    pb::Node {
        name: name.to_owned(),
        id: node.id.clone(),
        zone: node.zone.clone(),
        capacity: node.capacity,
        state: node.state.to_owned(),
        vnodes: node.vnodes,
        vnodes_planned: node.vnodes_planned,
        liveness: node.liveness.to_owned(),
        since_ms: node.since_ms,
        accusers: node.accusers.clone(),
        said,
    }
}

fn own(own: &Own) -> pb::Own {
    let hints = own.hints.iter().map(|(node, kept)| pb::Kept {
        node: node.clone(),
        hints: kept.hints,
        bytes: kept.bytes,
        oldest_ms: kept.oldest_ms,
    });
    let clock_problem = own.clock_problem.map(|doubt| doubt.to_string());
    pb::Own {
        phase: own.phase.to_owned(),
        started_ms: own.started_ms,
        keys: own.keys,
        data_bytes: own.data_bytes,
        disk_free_bytes: own.disk_free_bytes,
        disk_total_bytes: own.disk_total_bytes,
        unsound_vnodes: u32::try_from(own.unsound_vnodes).unwrap_or(u32::MAX),
        compared_ms: own.compared_ms,
        compared_within_ms: own.compared_within_ms,
        clock_problem: clock_problem.unwrap_or_default(),
        hints: hints.collect(),
    }
}

fn event(entry: &Entry) -> pb::Event {
    pb::Event {
        at_ms: entry.at_ms,
        node: entry.node.clone().unwrap_or_default(),
        text: entry.text.clone(),
    }
}
