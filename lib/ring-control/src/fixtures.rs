//! Fixtures for tests: the cluster `shop/orders`, and nodes that carry out every request at once.

use std::time::Duration;

use annulus_ring::{
    Move, MoveLimits, MoveReport, Node, NodeAddresses, NodeId, Placement, Rules, Streamed,
};
use uuid::Uuid;

use crate::report::{MoveProgress, MovesReport};
use crate::view::{Desired, Seat};

/// Returns a desired ring with this number of nodes, 16 partitions and 3 copies.
pub fn desired(nodes: usize) -> Desired {
    Desired {
        nodes: (0..nodes).map(seat).collect(),
        partitions: 16,
        replication_factor: 3,
        rules: Rules {
            read_min: 2,
            write_min: 2,
        },
        limits: MoveLimits::default(),
        bytes_per_second: 1 << 20,
        replace_after: Duration::from_mins(15),
        begins_by_itself: true,
    }
}

fn seat(node: usize) -> (String, Seat) {
    let name = format!("orders-default-{node}");
    let address = |port: u16| format!("{name}.orders-peers.shop.svc:{port}");
    let addresses = NodeAddresses {
        grpc: address(9600),
        http: address(9601),
        peer: address(9602),
        admin: address(9603),
    };
    let seat = Seat {
        capacity: 1,
        addresses,
    };
    (name, seat)
}

/// Returns the nodes of [`desired`] as members, with the ids 1, 2, …, spread over this number of zones in turn.
pub fn members(nodes: usize, zones: usize) -> Vec<Node> {
    let member = |node: usize| {
        let (name, seat) = seat(node);
        let id = NodeId(Uuid::from_u128(node as u128 + 1));
        seat.member(&name, id, &format!("z{}", node % zones))
    };
    (0..nodes).map(member).collect()
}

/// Returns the report of a node that holds this placement and has done everything that its moves ask for. It has
/// received 400 of 1,000 bytes for each move. Where no node joins, the remaining owners synchronise.
pub fn moves_done(held: &Placement, node: NodeId) -> MovesReport {
    let all: Vec<NodeId> = held.nodes().iter().map(|node| node.id).collect();
    let is_node = |index| held.node(index).id == node;
    let concerns = |it: &&Move| {
        let both = it.add.into_iter().chain(it.remove);
        both.chain(held.syncers(it)).any(is_node)
    };
    let done = |mv: &Move| MoveProgress {
        report: MoveReport {
            id: mv.id,
            ready: true,
            streamed: Streamed {
                bytes: 400,
                keys: 4,
                from: all.clone(),
            },
            verified: all.clone(),
            drained: all.clone(),
            cleaned: true,
        },
        expected_bytes: 1_000,
        problem: String::new(),
    };
    MovesReport {
        acknowledged: held.epoch(),
        moves: held.moves().iter().filter(concerns).map(done).collect(),
    }
}
