//! Changes the members of the ring by the operator's rules, one placement after the other. Nodes may be down for a
//! while.

use std::time::Duration;

use annulus_ring::Placement;
use annulus_ring_control::{Observed, Step, next};
use anyhow::{Context as _, Result, bail};
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep};

use crate::ring::Ring;
use crate::{admin, view};

/// Pause between two checks of the nodes' reports.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Time within which every node must have accepted a new placement, even if it is killed meanwhile.
const TAKEN_WITHIN: Duration = Duration::from_secs(90);

/// Time within which a change must be complete.
const REACHED_WITHIN: Duration = Duration::from_secs(600);

/// Result of a change.
#[derive(Debug)]
pub(crate) struct Reshaped {
    /// Final placement of the ring.
    pub(crate) placement: Placement,
    /// Number of moves that were made.
    pub(crate) moves: usize,
}

/// Makes the first `members` nodes the members of the ring, starting from a placement that all its members hold.
pub(crate) async fn reshape(ring: &Ring, from: &Placement, members: usize) -> Result<Reshaped> {
    let until = Instant::now() + REACHED_WITHIN;
    let desired = view::desired(&ring.site, members);
    let (mut placement, mut moves) = (from.clone(), 0);
    loop {
        let plan = next(&observe(ring, &placement).await?, &desired);
        // No fault of a run changes who a node is. The rules would replace such a member at once if it owns nothing.
        if let Some(finding) = plan.findings.first() {
            bail!("the nodes are not those of the ring: {finding:?}");
        }
        let waits = match plan.step {
            Step::Record(next) => {
                let begun = |id| placement.moves().iter().all(|it| it.id != id);
                moves += next.moves().iter().filter(|it| begun(it.id)).count();
                install(ring, &next).await?;
                placement = *next;
                continue;
            }
            Step::HandOver(behind) => {
                install(ring, &placement).await?;
                format!("{} did not hold the placement", behind.join(", "))
            }
            // Nodes that are no members keep running until the run ends.
            Step::Hold | Step::RemoveSurplus(_) => {
                let Some(moving) = plan.moving else {
                    return Ok(Reshaped { placement, moves });
                };
                if let Some(problem) = moving.problem {
                    return Err(problem).context("decide on the next epoch");
                }
                moving.waits.join("; ")
            }
            step => bail!("the ring can't be changed: {step:?}"),
        };
        if Instant::now() > until {
            bail!("the ring is not as desired after {REACHED_WITHIN:?}: {waits}");
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Asks all nodes about themselves, and the members about their moves.
async fn observe(ring: &Ring, placement: &Placement) -> Result<Observed> {
    let mut observed = view::observe(&ring.site, ring.size()).await?;
    let asked = observed.nodes.iter_mut().map(|(name, seen)| async move {
        let Some(member) = placement.nodes().iter().find(|it| it.name == *name) else {
            return;
        };
        match admin::moves(&member.addresses.admin).await {
            Ok(moves) => seen.moves = Some(moves),
            Err(error) => ring.note(&format!("{name} does not report its moves: {error:#}")),
        }
    });
    join_all(asked).await;
    observed.ring = Some(placement.clone());
    Ok(observed)
}

/// Sends a placement to all nodes. A node that is down gets it when it is back.
async fn install(ring: &Ring, placement: &Placement) -> Result<()> {
    let until = Instant::now() + TAKEN_WITHIN;
    let nodes = (0..ring.size()).map(|node| async move {
        loop {
            let taken = admin::install(&ring.site.addresses(node).admin, placement).await;
            if taken.is_ok() || Instant::now() > until {
                return taken;
            }
            sleep(LOOK_EVERY).await;
        }
    });
    try_join_all(nodes).await?;
    Ok(())
}
