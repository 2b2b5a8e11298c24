//! Finds out which versions the nodes of a ring run. Pure functions.

use std::collections::BTreeMap;

use annulus_proto::admin::v1::Liveness;
use itertools::Itertools as _;

use crate::admin::Asked;

/// Number of nodes of one version up to which they are named; more are only counted.
const MAX_NAMES: usize = 8;

/// Returns the names of the nodes that run each version. If a node can't be asked, another node's knowledge of it is
/// used.
pub(crate) fn running(answers: &[Asked]) -> BTreeMap<String, Vec<String>> {
    let mut running: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut known = None;
    for (node, answer) in answers {
        let id = node.id.to_string();
        let said = answer.as_ref().ok().filter(|status| status.node_id == id);
        let version = said.map(|status| status.version.as_str());
        let version = version.or_else(|| {
            let heard = known.get_or_insert_with(|| heard(answers));
            heard.get(id.as_str()).copied()
        });
        if let Some(version) = version {
            let names = running.entry(version.to_owned()).or_default();
            names.push(node.name.clone());
        }
    }
    running
}

/// Returns each node's version by node id, as other nodes have heard it.
fn heard(answers: &[Asked]) -> BTreeMap<&str, &str> {
    let statuses = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok());
    let peers = statuses.flat_map(|status| &status.peers);
    let runs = peers.filter(|peer| !peer.version.is_empty() && peer.liveness() != Liveness::Down);
    runs.map(|peer| (peer.node_id.as_str(), peer.version.as_str()))
        .collect()
}

/// Describes in one line which nodes run which version; `None` if all run the same.
pub(crate) fn mix(running: &BTreeMap<String, Vec<String>>) -> Option<String> {
    let mut said = running.iter().map(|(version, names)| {
        if names.len() > MAX_NAMES {
            format!("{version} on {} nodes", names.len())
        } else {
            format!("{version} on {}", names.join(", "))
        }
    });
    (running.len() > 1).then(|| said.join("; "))
}

#[cfg(test)]
mod tests {
    use annulus_proto::admin::v1::{GetStatusResponse, PeerStatus};
    use annulus_ring::Node;

    use super::*;
    use crate::dev::fixtures::founded;

    fn says(node: &Node, version: &str, peers: Vec<PeerStatus>) -> Asked {
        let status = GetStatusResponse {
            node_id: node.id.to_string(),
            version: version.into(),
            peers,
            ..GetStatusResponse::default()
        };
        (node.clone(), Ok(status))
    }

    #[test]
    fn who_runs_what_is_told_where_nodes_differ() {
        let ring = founded(3);
        let [one, two, three] = ring.nodes() else {
            panic!("{ring:?}")
        };
        let heard = |liveness: Liveness| PeerStatus {
            node_id: three.id.to_string(),
            version: "0.2.0".into(),
            liveness: liveness.into(),
            ..PeerStatus::default()
        };
        let mix_with = |liveness| {
            let silent = (three.clone(), Err("no answer".to_owned()));
            let answers = [
                says(one, "0.1.0", vec![heard(liveness)]),
                says(two, "0.1.0", Vec::new()),
                silent,
            ];
            mix(&running(&answers))
        };
        let told = mix_with(Liveness::Alive).unwrap();
        assert_eq!(told, "0.1.0 on node-1, node-2; 0.2.0 on node-3");
        assert_eq!(mix_with(Liveness::Down), None, "it runs nothing");
    }

    #[test]
    fn in_large_rings_nodes_are_counted() {
        let names =
            |count: usize| -> Vec<String> { (0..count).map(|node| format!("n-{node}")).collect() };
        let running = BTreeMap::from([("1".to_owned(), names(900)), ("2".to_owned(), names(1))]);
        assert_eq!(mix(&running).unwrap(), "1 on 900 nodes; 2 on n-0");
    }
}
