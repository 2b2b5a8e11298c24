//! Founds the ring of a run by the operator's rules: waits until they name the founders, and sends them the first
//! placement.

use std::time::Duration;

use annulus_ring::{Node, Placement};
use annulus_ring_control::{Desired, Step, next};
use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::site::Site;
use crate::{admin, view};

/// Time within which started nodes must answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Founds a ring of the first `nodes` nodes, which have been started.
pub(crate) async fn found(site: &Site, nodes: usize, seed: u64) -> Result<Placement> {
    let desired = view::desired(site, nodes);
    let founders = founders(site, &desired).await?;
    let cluster_id = Uuid::from_u64_pair(0xfa17, seed);
    let placement = annulus_ring_control::found(&founders, &desired, cluster_id, seed)
        .context("plan the ring")?;
    for node in 0..nodes {
        admin::install(&site.addresses(node).admin, &placement).await?;
    }
    Ok(placement)
}

/// Waits until all desired nodes say that they hold no placement, and returns them as members.
async fn founders(site: &Site, desired: &Desired) -> Result<Vec<Node>> {
    let (nodes, until) = (desired.nodes.len(), Instant::now() + ANSWERS_WITHIN);
    loop {
        match next(&view::observe(site, nodes).await?, desired).step {
            Step::Found(founders) => return Ok(founders),
            Step::AwaitNodes(silent) if Instant::now() > until => {
                let node = (0..nodes).find(|node| silent.contains(&view::name(*node)));
                let node = node.expect("only desired nodes are waited for");
                let log = site.log_file(node);
                bail!("node-{} does not answer; see {}", node + 1, log.display())
            }
            Step::AwaitNodes(_) => sleep(LOOK_EVERY).await,
            Step::RecordHeld(node) => {
                let dir = site.dir().display();
                bail!("{node} holds the placement of an earlier run; empty {dir}")
            }
            step => bail!("no ring can be founded: {step:?}"),
        }
    }
}
