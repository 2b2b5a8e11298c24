//! Messages that once killed a node, filled its memory or deleted its data. Now nodes must answer or refuse them, and
//! continue.

use annulus_proto::peer::v1::{
    Gossip, HintCredit, InstallPlacement, Liveness, Merge, MergeReason, Rumor, request,
};
use annulus_ring::{NodeId, Placement};
use bytes::Bytes;

/// Node and data that the messages are about.
pub struct Target<'a> {
    pub node: NodeId,
    pub placement: &'a Placement,
}

/// Returns these messages between nodes, with their names.
pub fn killers(target: &Target<'_>) -> Vec<(&'static str, request::Body)> {
    let id = |node: NodeId| Bytes::copy_from_slice(node.0.as_bytes());
    let other = target
        .placement
        .nodes()
        .iter()
        .find(|it| it.id != target.node);
    let other = other.unwrap().id;
    let accused_in = |generation: u64, refutations: u32| Rumor {
        node: id(target.node),
        generation,
        refutations,
        liveness: Liveness::Suspect.into(),
        accusers: vec![7],
        ..Rumor::default()
    };
    let gossip = |rumor: Rumor| {
        let rumors = vec![rumor];
        let from = id(other);
        request::Body::Gossip(Gossip { from, rumors })
    };
    let mut last = annulus_proto::ring::v1::Placement::from(target.placement);
    (last.epoch, last.fingerprint) = (u64::MAX, 0);
    let placement = Some(last);
    vec![
        ("a run after the last one", gossip(accused_in(u64::MAX, 0))),
        ("the last run but one", gossip(accused_in(u64::MAX - 1, 0))),
        ("the last contradiction", gossip(accused_in(1, u32::MAX))),
        (
            "the last epoch",
            request::Body::InstallPlacement(InstallPlacement { placement }),
        ),
        (
            "leave to send everything",
            request::Body::HintCredit(HintCredit { bytes: u64::MAX }),
        ),
        (
            "a state that ends early",
            request::Body::Merge(Merge {
                state: Bytes::from_static(&[1, 0xff, 0xff, 0xff, 0xff, 0x0f]),
                reason: MergeReason::Write.into(),
                ..Merge::default()
            }),
        ),
    ]
}
