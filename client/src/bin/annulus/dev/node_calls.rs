//! Calls of `annulus dev` to its nodes' admin ports.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_proto::admin::v1::{
    GetStatusResponse, InstallAccessRequest, InstallPlacementRequest, Liveness, NodePhase,
};
use annulus_ring::{MoveReport, NodeId, Placement, RingEpoch};
use annulus_ring_control::{HeldPlacement, MoveProgress, MovesReport, NodeReport};
use annulus_tls::Dialer;

use super::local_ring::Report;
use super::security::Security;
use crate::admin;

/// Timeouts for a node's status report, and for installing a placement.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a node's status report, with the progress of its moves if `of_moves`; `None` if it does not answer.
pub(super) async fn report(address: &str, of_moves: bool) -> Option<Report> {
    let status = admin::status(address, REPORT_TIMEOUT).await.ok()?;
    Some(Report {
        serving: status.phase() == NodePhase::Serving,
        reads_placements: status.reads_placements,
        access: status.access.clone(),
        node: read(&status)?,
        moves: if of_moves { moves(address).await } else { None },
    })
}

/// Extracts what the operator's rules need; `None` if the answer is invalid.
fn read(status: &GetStatusResponse) -> Option<NodeReport> {
    let holds = match status.epoch {
        0 => None,
        epoch => Some(HeldPlacement {
            cluster_id: status.cluster_id.parse().ok()?,
            epoch: RingEpoch(epoch),
            fingerprint: status.fingerprint,
        }),
    };
    let seen = status.peers.iter().filter(|peer| {
        let alive = matches!(peer.liveness(), Liveness::Unspecified | Liveness::Alive);
        peer.connected && alive
    });
    let sees: BTreeSet<NodeId> = seen.filter_map(|peer| peer.node_id.parse().ok()).collect();
    let hints = status.hints.iter().map(|kept| kept.hints);
    Some(NodeReport {
        id: status.node_id.parse().ok()?,
        holds,
        vnodes: status.vnodes,
        data_bytes: status.data_bytes,
        sees,
        hints: hints.fold(0, u64::saturating_add),
        mending: status.vnodes_mending,
    })
}

async fn moves(address: &str) -> Option<MovesReport> {
    let answer = admin::moves(address, REPORT_TIMEOUT).await.ok()?;
    let progress = |report: MoveReport| MoveProgress {
        report,
        expected_bytes: 0,
        problem: String::new(),
    };
    // A report that can't be read is dropped; its move counts as not begun.
    let moves = answer.moves.iter().flat_map(MoveReport::try_from);
    Some(MovesReport {
        acknowledged: RingEpoch(answer.acked_epoch),
        moves: moves.map(progress).collect(),
    })
}

/// Returns the placement that a node holds.
pub(super) async fn fetch_placement(address: &str) -> Option<Placement> {
    admin::placement(address, INSTALL_TIMEOUT).await
}

/// Sends a placement to a node. A node of an encrypted ring accepts it only from the `operator`.
pub(super) async fn install(
    address: &str,
    placement: annulus_proto::ring::v1::Placement,
    operator: Option<&Dialer>,
) -> anyhow::Result<()> {
    let request = InstallPlacementRequest {
        placement: Some(placement),
    };
    let mut client = match operator {
        Some(operator) => admin::client_by(operator, address)?,
        None => admin::client(address)?,
    };
    let answer = admin::answer_to(client.install_placement(request), INSTALL_TIMEOUT).await;
    answer.map(drop).map_err(anyhow::Error::msg)
}

/// Sends the access rules (users and their rights) to a node of an encrypted ring.
pub(super) async fn install_access(address: &str, security: &Security) -> anyhow::Result<()> {
    let request = InstallAccessRequest {
        access: Some(security.access.clone()),
    };
    let mut client = admin::client_by(&security.operator, address)?;
    let answer = admin::answer_to(client.install_access(request), INSTALL_TIMEOUT).await;
    answer.map(drop).map_err(anyhow::Error::msg)
}
