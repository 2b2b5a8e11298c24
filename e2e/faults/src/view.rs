//! Presents the nodes of a run to the operator's rules: what they report, and what the ring is to be.
//!
//! No member is ever given up: one that does not answer is waited for, because every fault ends.

use std::time::Duration;

use annulus_ring::{MoveLimits, Rules};
use annulus_ring_control::{Desired, Observed, ObservedNode, Seat};
use anyhow::Result;
use futures::future::try_join_all;

use crate::admin;
use crate::fault::NodeOrdinal;
use crate::site::Site;

/// Number of partitions: enough that every set of owners occurs.
const PARTITIONS: u32 = 64;

/// Replication factor.
pub(crate) const COPIES: u8 = 3;

const MAJORITY: u8 = COPIES / 2 + 1;

/// Returns a node's name in the placement.
pub(crate) fn name(node: NodeOrdinal) -> String {
    format!("node-{}", node + 1)
}

/// Returns the ring whose members are the first `nodes` nodes.
pub(crate) fn desired(site: &Site, nodes: usize) -> Desired {
    let seat = |node| {
        let seat = Seat {
            capacity: 1,
            addresses: site.addresses(node).clone(),
        };
        (name(node), seat)
    };
    Desired {
        nodes: (0..nodes).map(seat).collect(),
        partitions: PARTITIONS,
        replication_factor: COPIES,
        rules: Rules {
            read_min: MAJORITY,
            write_min: MAJORITY,
        },
        limits: MoveLimits::default(),
        // Only estimates use it; the nodes keep their own limits.
        bytes_per_second: u64::MAX,
        replace_after: Duration::MAX,
        begins_by_itself: true,
    }
}

/// Asks the first `nodes` nodes about themselves. The result has neither a placement nor reports of moves.
pub(crate) async fn observe(site: &Site, nodes: usize) -> Result<Observed> {
    let asked = (0..nodes).map(|node| async move {
        let seen = ObservedNode {
            zone: Some(format!("z{}", node % 3 + 1)),
            report: admin::report(&site.addresses(node).admin).await?,
            ..ObservedNode::default()
        };
        anyhow::Ok((name(node), seen))
    });
    Ok(Observed {
        nodes: try_join_all(asked).await?.into_iter().collect(),
        ..Observed::default()
    })
}
