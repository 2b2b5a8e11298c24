//! Combines what nodes believe of each other, as learned by gossip. Pure.

use std::collections::BTreeMap;

use annulus_proto::admin::v1::Liveness;
use annulus_ring::Placement;
use serde::Serialize;

use super::name_or_id;
use crate::admin::Asked;

/// How the other nodes see a node: number of nodes per belief, and who differs.
#[derive(Debug, Default, Serialize)]
pub(super) struct Seen {
    pub(super) alive: usize,
    pub(super) suspect: usize,
    pub(super) down: usize,
    /// What the node at the endpoint (`--endpoint`) believes; null if it is this node, or if its address is not in the
    /// placement.
    pub(super) by_asked: Option<&'static str>,
    /// Nodes that do not believe this node to be alive.
    doubters: Vec<Doubter>,
    /// Whether it has told a node that is connected to it that its disk hangs. Its own status does not say so.
    #[serde(skip)]
    pub(super) disk_hangs: bool,
    /// Number of partitions in which it lacks writes that nobody keeps for it, at least. It does not know that itself.
    #[serde(skip)]
    lacks_writes_in: u32,
}

#[derive(Debug, Serialize)]
struct Doubter {
    name: String,
    liveness: &'static str,
    /// Names of the nodes that reported it as failed, as far as the doubter has heard.
    accusers: Vec<String>,
}

/// Returns for each node, by id, what all other nodes that answered believe of it. Reads each belief once: a ring of
/// 1,000 nodes has a million.
pub(super) fn seen<'a>(
    placement: &Placement,
    asked: &str,
    answers: &'a [Asked],
) -> BTreeMap<&'a str, Seen> {
    let mut all: BTreeMap<&str, Seen> = BTreeMap::new();
    let said = answers
        .iter()
        .filter_map(|(observer, status)| Some((observer, status.as_ref().ok()?)));
    for needed in said.clone().flat_map(|(_, status)| &status.repairs) {
        // Several nodes may mean the same partitions.
        let known = &mut all.entry(&needed.target).or_default().lacks_writes_in;
        *known = needed.partitions.max(*known);
    }
    let said =
        said.flat_map(|(observer, status)| status.peers.iter().map(move |it| (observer, it)));
    for (observer, peer) in said {
        let seen = all.entry(&peer.node_id).or_default();
        let (liveness, count) = match peer.liveness() {
            Liveness::Unspecified | Liveness::Alive => ("alive", &mut seen.alive),
            Liveness::Suspect => ("suspect", &mut seen.suspect),
            Liveness::Down => ("down", &mut seen.down),
        };
        *count += 1;
        // What a node without a connection has heard may be long over.
        seen.disk_hangs |= peer.connected && peer.disk == "hung";
        if asked == observer.addresses.grpc {
            seen.by_asked = Some(liveness);
        }
        if liveness != "alive" {
            let accusers = peer.accusers.iter();
            seen.doubters.push(Doubter {
                name: observer.name.clone(),
                liveness,
                accusers: accusers.map(|id| name_or_id(placement, id)).collect(),
            });
        }
    }
    all
}

impl Seen {
    /// Returns what others know to be missing at the node, as a problem.
    pub(super) fn lack(&self) -> Option<String> {
        let partitions = self.lacks_writes_in;
        (partitions > 0).then(|| {
            format!("has missed writes in {partitions} or more partitions, until they are compared")
        })
    }

    /// Returns one word if all agree, else what the endpoint's node believes and how many nodes believe what.
    pub(super) fn text(&self) -> String {
        let said = [
            ("alive", self.alive),
            ("suspect", self.suspect),
            ("down", self.down),
        ];
        let mut said = said.iter().filter(|(_, count)| *count > 0);
        match (said.next(), said.next()) {
            (None, _) => "-".to_owned(),
            (Some((word, _)), None) => (*word).to_owned(),
            _ => format!(
                "{}/{}/{} alive/suspect/down{}",
                self.alive,
                self.suspect,
                self.down,
                self.by_asked
                    .map_or_default(|word| format!(", asked: {word}")),
            ),
        }
    }
}
