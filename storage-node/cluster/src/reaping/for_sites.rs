//! Carries out this site's part of the two phases for the reaper of another site.
//!
//! The keys of one call lie in any partitions here, since each ring has its own hash. Nothing is kept between the
//! phases: the caller gets a receipt with the placement's epoch and the vnodes, and brings it back.
//!
//! Invariant: a tombstone is confirmed and removed by the same rules as for this site's own reaper.

use std::collections::{BTreeMap, BTreeSet};

use annulus_causality::VnodeId;
use annulus_proto::model::KeyspaceName;
use annulus_proto::site::v1::{
    ConfirmTombstonesRequest, ConfirmTombstonesResponse, Receipt, RemoveTombstonesRequest,
    RemoveTombstonesResponse, Tombstone, Vnode,
};
use annulus_replica::clock::milliseconds;
use annulus_replica::replica::KeyAddress;
use annulus_ring::{NodeId, PartitionId, Placement, RingEpoch};
use futures::future::join_all;
use futures::stream::{self, StreamExt as _};

use super::histories::{confirmation, not_recorded};
use super::owners::Owners;
use super::phases::{Confirmation, confirm};
use super::reaper::Pace;
use super::tally::{Blocked, Reason};
use crate::agreement::Agreement;
use crate::parts::NodeParts;
use crate::peer::NamedTombstone;
use crate::peer::reclaiming::read_digest;
use crate::site_notes::{Group, Obstacle, same_group};
use crate::sites::{SitesParts, read_record, write_verdict};

/// Most partitions of one call whose owners are asked at the same time.
const PARTITIONS_AT_ONCE: usize = 32;

/// The tombstones of a call that lie in one partition here.
#[derive(Debug)]
struct Part {
    partition: PartitionId,
    tombstones: Vec<NamedTombstone>,
    /// Places of the tombstones in the call.
    places: Vec<usize>,
}

/// Answers the reapers of other sites.
#[derive(Debug)]
pub struct ForSites {
    own_name: String,
    parts: NodeParts,
    agreement: Agreement,
    pace: Pace,
}

impl ForSites {
    pub fn new(sites: &SitesParts, pace: Pace) -> Self {
        Self {
            own_name: sites.settings.name.clone(),
            parts: sites.node.clone(),
            agreement: sites.agreement.clone(),
            pace,
        }
    }

    /// Says for each tombstone whether all owners here hold it (phase 1).
    pub async fn confirm(&self, request: ConfirmTombstonesRequest) -> ConfirmTombstonesResponse {
        let count = request.tombstones.len();
        let confirmed = self.confirm_all(request).await;
        let (verdicts, receipt) = match confirmed {
            Ok((verdicts, receipt)) => (verdicts, Some(receipt)),
            Err(obstacle) => (vec![Err(obstacle); count], None),
        };
        ConfirmTombstonesResponse {
            verdicts: verdicts.into_iter().map(write_verdict).collect(),
            pause_ms: milliseconds(self.pace.settle_sites),
            receipt,
        }
    }

    async fn confirm_all(
        &self,
        request: ConfirmTombstonesRequest,
    ) -> Result<(Vec<Result<(), Obstacle>>, Receipt), Obstacle> {
        let placement = self.parts.placement.current().ok_or(Obstacle::NotReady)?;
        let theirs = request.sites.into_iter();
        let theirs: Group = theirs.map(|site| (site.name, site.cluster_id)).collect();
        self.check_group(&placement, &theirs)?;
        let mut verdicts = vec![Err(Obstacle::RefusesKeyspace); request.tombstones.len()];
        let mut receipt = Receipt {
            cluster_id: placement.cluster_id().to_string(),
            epoch: placement.epoch().0,
            vnodes: Vec::new(),
        };
        let parts = self.split(&placement, request.tombstones);
        let confirming = parts.iter().map(|part| self.confirm_part(&placement, part));
        let confirming: Vec<_> = confirming.collect();
        for (part, found) in parts.iter().zip(some_at_once(confirming).await) {
            for (at, place) in part.places.iter().enumerate() {
                verdicts[*place] = verdict_on(at, found.as_ref().ok());
            }
            let vnodes = found.into_iter().flat_map(|found| found.vnodes);
            let vnodes = vnodes.map(|vnode| write_vnode(part.partition, vnode));
            receipt.vnodes.extend(vnodes);
        }
        let members = self.owners(&placement).members_name_same_sites().await;
        members.map_err(|blocked| match blocked.reason {
            Reason::Site(obstacle) => obstacle,
            _ => Obstacle::NotReady,
        })?;
        let confirmed = parts
            .iter()
            .flat_map(|part| part.tombstones.iter().zip(&part.places));
        let confirmed = confirmed.filter(|(_, place)| verdicts[**place].is_ok());
        self.record(confirmed.map(|(named, _)| &named.keyspace).collect())
            .await?;
        Ok((verdicts, receipt))
    }

    /// Records that this site has confirmed tombstones of these keyspaces.
    async fn record(&self, names: BTreeSet<&KeyspaceName>) -> Result<(), Obstacle> {
        let news = confirmation(self.parts.clock.wall_ms(), self.pace.interval);
        let keyspaces = names
            .into_iter()
            .filter_map(|name| self.parts.keyspaces.get(name).ok());
        let news = keyspaces.map(|it| (it, news.clone())).collect();
        let recorded = self.agreement.extend_histories(news).await;
        recorded.map_err(|error| not_recorded(&error))
    }

    /// Checks that the caller asks exactly the clusters that this site exchanges states with.
    fn check_group(&self, placement: &Placement, theirs: &Group) -> Result<(), Obstacle> {
        let notes = &self.parts.site_notes;
        if let Some(obstacle) = notes.sites().iter().find_map(|site| site.obstacle()) {
            return Err(obstacle);
        }
        let own = notes.group((&self.own_name, placement.cluster_id()));
        same_group(&own, theirs)
    }

    async fn confirm_part(
        &self,
        placement: &Placement,
        part: &Part,
    ) -> Result<Confirmation, Blocked> {
        let (owners, named) = (self.owners(placement), &part.tombstones);
        let nodes = owners.needed(placement.owner_ids(part.partition));
        owners.check(part.partition, &nodes, named).await?;
        confirm(named.len(), &owners.ask_all(&nodes, named).await)
    }

    /// Removes tombstones from the vnodes that confirmed them (phase 2), and says for each whether it is gone.
    pub async fn remove(&self, request: RemoveTombstonesRequest) -> RemoveTombstonesResponse {
        let mut gone = vec![false; request.tombstones.len()];
        let (Some(held), Some(receipt)) = (self.parts.placement.in_use(), request.receipt) else {
            return RemoveTombstonesResponse { gone };
        };
        let placement: &Placement = &held.placement;
        let mut parts = self.split(placement, request.tombstones);
        let is_own = receipt.cluster_id == placement.cluster_id().to_string();
        parts.retain(|part| is_own && held.admits(RingEpoch(receipt.epoch), Some(part.partition)));
        let removing = parts.iter();
        let removing = removing.map(|part| self.remove_part(placement, part, &receipt));
        let removing: Vec<_> = removing.collect();
        for (part, removed) in parts.iter().zip(some_at_once(removing).await) {
            for (place, is_gone) in part.places.iter().zip(removed.unwrap_or_default()) {
                gone[*place] = is_gone;
            }
        }
        RemoveTombstonesResponse { gone }
    }

    /// Returns for each tombstone whether it is gone at all owners; `None`: something is in the way.
    async fn remove_part(
        &self,
        placement: &Placement,
        part: &Part,
        receipt: &Receipt,
    ) -> Option<Vec<bool>> {
        let (owners, named) = (self.owners(placement), &part.tombstones);
        let mut removals = Vec::new();
        for owner in owners.needed(placement.owner_ids(part.partition)) {
            let vnode = read_vnode(receipt, part.partition, owner)?;
            removals.push(owners.remove_at(owner, vnode, named));
        }
        owners.check_hints(part.partition, named).await.ok()?;
        let mut gone = vec![true; named.len()];
        for answer in join_all(removals).await {
            for (is_gone, is_gone_there) in gone.iter_mut().zip(answer.ok()?) {
                *is_gone &= is_gone_there;
            }
        }
        Some(gone)
    }

    /// Sorts tombstones by their partitions. Leaves out those that are not of a shared keyspace, or can't be read.
    fn split(&self, placement: &Placement, tombstones: Vec<Tombstone>) -> Vec<Part> {
        let known = (&*self.parts.keyspaces, &self.parts.site_notes);
        let mut parts = BTreeMap::new();
        for (place, Tombstone { record, digest }) in tombstones.into_iter().enumerate() {
            let read = (read_record(record, known), read_digest(&digest));
            let (Ok((keyspace, key)), Ok(digest)) = read else {
                continue;
            };
            // A site that is refused must not catch up with the horizon by confirming.
            if self
                .parts
                .site_notes
                .sites()
                .iter()
                .any(|it| it.refuses(&keyspace.name))
            {
                continue;
            }
            let partition = KeyAddress::of(placement, keyspace.clone(), key.clone()).partition();
            let part = parts.entry(partition).or_insert_with(|| Part {
                partition,
                tombstones: Vec::new(),
                places: Vec::new(),
            });
            part.places.push(place);
            part.tombstones.push(NamedTombstone {
                keyspace: keyspace.name.clone(),
                key,
                member: None,
                through: None,
                records: 1,
                digest,
            });
        }
        parts.into_values().collect()
    }

    fn owners<'a>(&'a self, placement: &'a Placement) -> Owners<'a> {
        Owners {
            parts: &self.parts,
            placement,
            timeout: self.pace.request_timeout,
        }
    }
}

/// Returns the verdict on one tombstone of a partition. `found`: what its owners answered, if all did.
fn verdict_on(at: usize, found: Option<&Confirmation>) -> Result<(), Obstacle> {
    match found {
        Some(found) if found.confirmed.contains(&at) => Ok(()),
        Some(found) if found.different.contains(&at) => Err(Obstacle::Differs),
        _ => Err(Obstacle::NotReady),
    }
}

fn write_vnode(partition: PartitionId, (node, vnode): (NodeId, VnodeId)) -> Vnode {
    Vnode {
        partition: partition.0.into(),
        node_id: node.0.to_string(),
        vnode: vnode.0,
    }
}

/// Returns the vnode with which an owner confirmed; `None`: it did not.
fn read_vnode(receipt: &Receipt, partition: PartitionId, owner: NodeId) -> Option<VnodeId> {
    let (partition, node_id) = (u32::from(partition.0), owner.0.to_string());
    let mut vnodes = receipt.vnodes.iter();
    let found = vnodes.find(|it| it.partition == partition && it.node_id == node_id);
    found.map(|it| VnodeId(it.vnode))
}

/// Does the work of several partitions, some at a time. Returns the results in the same order.
async fn some_at_once<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    let work = stream::iter(work).buffered(PARTITIONS_AT_ONCE);
    work.collect().await
}
