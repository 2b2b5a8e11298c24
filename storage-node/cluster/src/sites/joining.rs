//! Joining: a new site waits until one of the others has sent it all data, and the others tell it how far they are.
//!
//! Invariant: a site that joins serves shared keyspaces only once it has every write that one of the others had
//! acknowledged before it was founded.
//!
//! While it joins, a site merges what it is sent at quorum, whatever the keyspace asks of writes, and a record on which
//! its owners differ is sent again. A site that is joining itself does not answer another that joins.
//!
//! Leaves to others: sending the data (`comparing`), refusing clients meanwhile (`site_notes::Gate`).

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_proto::peer::v1::KnownSites;
use annulus_proto::site::v1::{GetFillingRequest, GetFillingResponse};
use annulus_ring::{NodeId, Placement};
use futures::future::join_all;
use tokio::time::sleep;
use tonic::Status;

use super::SitesParts;
use super::way::Way;
use crate::parts::NodeParts;
use crate::site_notes::{can_be_shared, filling};

/// Pause between two rounds of questions.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// Timeout for the answers of the other nodes of this ring.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until this site has the data of another one, stores that, and lets clients in.
pub(super) async fn join(parts: SitesParts, mut ways: Vec<Way>) {
    let gate = parts.node.site_notes.gate();
    while gate.is_joining() {
        match try_to_join(&parts, &mut ways).await {
            Ok(()) => {
                tracing::info!("this site has the data of the others, and serves");
                gate.open();
            }
            Err(progress) => {
                if gate.set_progress(&progress) {
                    tracing::info!(progress, "this site is joining");
                }
                sleep(ASK_EVERY).await;
            }
        }
    }
}

/// Stores that the site has joined if it has, or returns what it waits for.
async fn try_to_join(parts: &SitesParts, ways: &mut [Way]) -> Result<(), String> {
    let placement = parts.node.placement.current();
    let placement = placement.ok_or("this node has not been told its placement yet")?;
    // A node that is added later must not depend on other sites.
    let members = ask_members(&parts.node, &placement).await;
    if !members.values().any(|known| known.has_joined) {
        let asked = ways.iter_mut().map(|way| ask_site(parts, &placement, way));
        let answers = join_all(asked).await;
        if answers.iter().all(Result::is_err) {
            let waits: Vec<_> = answers.into_iter().filter_map(Result::err).collect();
            return Err(waits.join("; "));
        }
    }
    let stored = parts.node.replica.set_site_has_joined().await;
    stored.map_err(|error| format!("this node can't store that it has joined: {error}"))
}

/// Succeeds if a site has sent everything, or returns how far it is.
async fn ask_site(parts: &SitesParts, placement: &Placement, way: &mut Way) -> Result<(), String> {
    let site = way.site_name().to_owned();
    let keyspaces = parts.node.site_notes.keyspaces();
    let request = GetFillingRequest {
        cluster_id: placement.cluster_id().to_string(),
        keyspaces: keyspaces.iter().cloned().collect(),
        ..GetFillingRequest::default()
    };
    let answer = way.get_filling(request).await;
    let answer = answer.map_err(|error| format!("{site} does not say how far it is: {error}"))?;
    let (filled, partitions) = (answer.filled, answer.partitions);
    if filled == partitions && partitions > 0 {
        return Ok(());
    }
    way.leave_soon(); // this node may not reach the others there
    let first = |named: Vec<String>| named.into_iter().find(|it| keyspaces.contains(it));
    Err(match (first(answer.refused), first(answer.not_shared)) {
        (Some(keyspace), _) => {
            format!(
                "{site} can't send keyspace {keyspace:?}: create it here with the same `conflict`, after deleting one that has another. If it is there, the nodes' logs say why"
            )
        }
        (_, Some(keyspace)) => {
            format!(
                "{site} does not share keyspace {keyspace:?}: name it in `sites.keyspaces` at both sites or at none"
            )
        }
        _ => format!("{site} has sent {filled} of {partitions} partitions"),
    })
}

/// Returns what the other nodes of this ring know of sites, as far as they answer.
async fn ask_members(parts: &NodeParts, placement: &Placement) -> BTreeMap<NodeId, KnownSites> {
    let deadline = parts.clock.now() + MEMBERS_TIMEOUT;
    let members = placement.nodes().iter().map(|node| node.id);
    let is_asked =
        |node: &NodeId| *node != parts.placement.node() && !parts.membership.is_down(*node);
    let asked = members.filter(is_asked).map(|node| async move {
        let asked = parts
            .peers
            .to(node, placement.epoch(), deadline)
            .known_sites();
        Some((node, asked.await.ok()??))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Answers a site that joins: of how many partitions enough owners have sent it everything.
pub async fn tell_filling(
    parts: &SitesParts,
    request: &GetFillingRequest,
) -> Result<GetFillingResponse, Status> {
    if parts.node.site_notes.gate().is_joining() {
        let why = "it is joining, too (remove `join` only from a site that has all data)";
        return Err(Status::unavailable(why));
    }
    let placement = parts.node.placement.require();
    let placement = placement.map_err(|error| Status::unavailable(error.message))?;
    let members = ask_members(&parts.node, &placement).await.into_iter();
    let mut told: BTreeMap<_, _> = members.map(|(node, known)| (node, known.filled)).collect();
    told.insert(parts.node.placement.node(), parts.node.site_notes.filled());
    let mut wanted = request.keyspaces.clone();
    for own in parts.node.site_notes.named(&parts.node.keyspaces) {
        wanted.retain(|name| name != own.name.given() || can_be_shared(&own));
    }
    Ok(filling(&placement, &told, (&request.cluster_id, &wanted)))
}
