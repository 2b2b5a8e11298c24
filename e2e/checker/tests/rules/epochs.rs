//! Tests of rule C9, epochs.

use annulus_checker::Rule::Epochs;
use annulus_checker::{NodeEpoch, Record};
use annulus_ring::{
    Capacity, HashSeed, Node, NodeAddresses, NodeState, PartitionCount, Placement,
    ReplicationFactor, RingEpoch, Zone, found,
};
use uuid::Uuid;

use crate::scenario::{FAULTY, breaks, holds, node};

/// Returns the first placement of three equal nodes.
pub(crate) fn placement() -> Placement {
    let partitions = PartitionCount::new(64).expect("a power of two");
    let factor = ReplicationFactor::new(3).expect("3 is a factor");
    let id = Uuid::from_u128(7);
    found(id, HashSeed(1), partitions, factor, &nodes()).expect("it can be founded")
}

fn nodes() -> Vec<Node> {
    let address = |number, port| format!("node-{number}:{port}");
    let one = |number| Node {
        id: node(number),
        name: format!("node-{number}"),
        addresses: NodeAddresses {
            peer: address(number, 1),
            grpc: address(number, 2),
            http: address(number, 3),
            admin: address(number, 4),
        },
        zone: Zone::from("a"),
        capacity: Capacity::ONE,
        state: NodeState::Active,
    };
    (1..=3).map(one).collect()
}

fn record(placement: &Placement) -> Record {
    Record::Placement(Box::new(placement.into()))
}

fn epoch(number: u128, epoch: u64, fingerprint: Option<u64>) -> Record {
    Record::NodeEpoch(NodeEpoch {
        node: node(number),
        at_us: 0,
        epoch: RingEpoch(epoch),
        fingerprint,
    })
}

#[test]
fn a_node_goes_back() {
    holds(
        vec![epoch(1, 3, None), epoch(2, 2, None), epoch(1, 3, None)],
        FAULTY,
    );
    breaks(
        Epochs,
        vec![epoch(1, 3, None), epoch(2, 2, None), epoch(1, 2, None)],
        FAULTY,
    );
}

#[test]
fn an_epoch_has_two_contents() {
    let placement = placement();
    let right = epoch(1, 1, Some(placement.fingerprint()));
    let wrong = || epoch(2, 1, Some(placement.fingerprint() ^ 1));
    holds(vec![record(&placement), right.clone()], FAULTY);
    breaks(Epochs, vec![record(&placement), wrong()], FAULTY);
    breaks(Epochs, vec![right, wrong()], FAULTY);
}
