//! Keeps track of the partitions that a cluster at another site has been sent as a whole: pure.
//!
//! A site that joins waits for this. An acknowledged write is on a majority of its owners, so the site has it once at
//! least half of them have sent their copies.

use std::collections::{BTreeMap, BTreeSet};

use annulus_proto::peer::v1::FilledSite;
use annulus_proto::site::v1::GetFillingResponse;
use annulus_replica::mistake::{self, Mistake};
use annulus_ring::{NodeId, PartitionId, Placement};

/// The partitions of which one cluster has all that this node's copies held at some time.
#[derive(Debug, Default)]
pub(super) struct Filled {
    cluster: String,
    partitions: BTreeSet<PartitionId>,
}

impl Filled {
    /// Notes that a comparison with this cluster has left nothing out.
    pub(super) fn add(&mut self, cluster: &str, partition: PartitionId) {
        if self.cluster != cluster {
            cluster.clone_into(&mut self.cluster);
            self.partitions.clear();
        }
        self.partitions.insert(partition);
    }

    /// Notes that the cluster turns out to lack something of a partition.
    pub(super) fn remove(&mut self, partition: PartitionId) {
        self.partitions.remove(&partition);
    }

    /// Keeps only the partitions that this node holds.
    pub(super) fn retain(&mut self, is_held: impl Fn(PartitionId) -> bool) {
        self.partitions.retain(|partition| is_held(*partition));
    }

    pub(super) fn has(&self, partition: PartitionId) -> bool {
        self.partitions.contains(&partition)
    }

    /// Returns what the other nodes of this ring are told, without the keyspaces.
    pub(super) fn tell(&self) -> FilledSite {
        FilledSite {
            cluster_id: self.cluster.clone(),
            partitions: self.partitions.iter().map(|it| it.0.into()).collect(),
            ..FilledSite::default()
        }
    }
}

/// Counts the partitions that a cluster has been sent by enough of their owners, with all of these keyspaces. `told`:
/// what each node that answered has sent to each other site.
pub fn filling(
    placement: &Placement,
    told: &BTreeMap<NodeId, Vec<FilledSite>>,
    (cluster, keyspaces): (&str, &[String]),
) -> GetFillingResponse {
    let (mut sent, mut refused, mut not_shared) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (node, sites) in told {
        for site in sites.iter().filter(|site| site.cluster_id == cluster) {
            let is_sent = |it: &String| site.shared.contains(it) && !site.refused.contains(it);
            if keyspaces.iter().all(is_sent) {
                sent.extend(site.partitions.iter().map(|partition| (*node, *partition)));
            }
            refused.extend(keyspaces.iter().filter(|it| site.refused.contains(it)));
            not_shared.extend(keyspaces.iter().filter(|it| !site.shared.contains(it)));
        }
    }
    let is_filled = |partition: &PartitionId| {
        let owners = placement.owners(*partition);
        let ids = owners.iter().map(|owner| placement.node(*owner).id);
        let have_sent = ids.filter(|id| sent.contains(&(*id, partition.0.into())));
        let by_one = mistake::is_made(Mistake::FilledByOneOwner);
        have_sent.count() >= if by_one { 1 } else { owners.len().div_ceil(2) }
    };
    let mut answer = GetFillingResponse {
        refused: refused.into_iter().cloned().collect(),
        not_shared: not_shared.into_iter().cloned().collect(),
        ..GetFillingResponse::default()
    };
    for partition in placement.partitions().ids() {
        answer.partitions += 1;
        answer.filled += u32::from(is_filled(&partition));
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_cluster_under_the_same_name_has_nothing_of_the_earlier_one() {
        let mut filled = Filled::default();
        filled.add("first", PartitionId(1));
        filled.add("second", PartitionId(2));
        let told = filled.tell();
        assert_eq!((&*told.cluster_id, told.partitions), ("second", vec![2]));
    }
}
