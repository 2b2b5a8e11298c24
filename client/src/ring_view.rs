//! The placement as this client knows it. It may be outdated, and is refreshed when an answer shows another epoch. An
//! outdated placement costs an extra hop, never correctness: every node can coordinate every key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annulus_ring::Placement;
use arc_swap::ArcSwapOption;
use tonic::metadata::MetadataMap;

use crate::route::Address;

/// Number of nodes of the placement that are kept as fallbacks, besides the owners and the given endpoints.
const FALLBACK_NODES: usize = 16;

/// Header of an answer that carries the epoch of the node's placement.
const EPOCH_HEADER: &str = "x-annulus-epoch";

/// Returns the epoch that the headers of an answer name.
pub(crate) fn epoch_in(headers: &MetadataMap) -> Option<u64> {
    headers.get(EPOCH_HEADER)?.to_str().ok()?.parse().ok()
}

/// The known placement with the addresses that routing needs, computed once per epoch.
pub(crate) struct RingView {
    known: ArcSwapOption<Known>,
    newest_seen: AtomicU64,
    endpoints: Vec<Address>,
}

struct Known {
    placement: Arc<Placement>,
    /// Client gRPC address of each node, by node index.
    addresses: Vec<Address>,
    /// Fallback nodes: the given endpoints, then some nodes of the placement.
    fallbacks: Vec<Address>,
}

impl RingView {
    /// Creates a view that knows only the endpoints and no placement yet.
    pub(crate) fn new(endpoints: Vec<Address>) -> Self {
        Self {
            known: ArcSwapOption::empty(),
            newest_seen: AtomicU64::new(0),
            endpoints,
        }
    }

    /// Stores a placement, unless one of the same cluster is known that is at least as new.
    pub(crate) fn learn(&self, placement: Placement) {
        if self.is_of_other_cluster(&placement) {
            self.newest_seen.store(0, Ordering::Relaxed);
        }
        self.see_epoch(placement.epoch().0);
        let known = Arc::new(Known::new(placement, &self.endpoints));
        let (cluster, epoch) = (known.placement.cluster_id(), known.placement.epoch());
        let stays = |it: &Placement| it.cluster_id() == cluster && it.epoch() >= epoch;
        self.known.rcu(|current| match current {
            Some(current) if stays(&current.placement) => Some(Arc::clone(current)),
            _ => Some(Arc::clone(&known)),
        });
    }

    /// Returns whether a placement belongs to another cluster than the known one.
    pub(crate) fn is_of_other_cluster(&self, placement: &Placement) -> bool {
        let known = self.placement();
        known.is_some_and(|known| known.cluster_id() != placement.cluster_id())
    }

    /// Returns the known placement, if any.
    pub(crate) fn placement(&self) -> Option<Arc<Placement>> {
        self.known
            .load()
            .as_ref()
            .map(|known| Arc::clone(&known.placement))
    }

    /// Returns the epoch of the known placement; 0 if none is known.
    pub(crate) fn epoch(&self) -> u64 {
        self.known
            .load()
            .as_ref()
            .map_or(0, |known| known.placement.epoch().0)
    }

    /// Records the epoch that a node's answer carried.
    pub(crate) fn see_epoch(&self, epoch: u64) {
        self.newest_seen.fetch_max(epoch, Ordering::Relaxed);
    }

    /// Returns whether some node is known to hold a newer placement.
    pub(crate) fn is_behind(&self) -> bool {
        self.newest_seen.load(Ordering::Relaxed) > self.epoch()
    }

    /// Returns the key's owners in preference order (none while no placement is known), and other nodes that can
    /// coordinate.
    pub(crate) fn candidates(&self, keyspace: &str, key: &[u8]) -> (Vec<Address>, Vec<Address>) {
        let known = self.known.load();
        let Some(known) = known.as_ref() else {
            return (Vec::new(), self.endpoints.clone());
        };
        let (_, owners) = known.placement.locate(keyspace, key);
        let address =
            |owner: &annulus_ring::NodeIndex| known.addresses[usize::from(owner.0)].clone();
        (
            owners.iter().map(address).collect(),
            known.fallbacks.clone(),
        )
    }

    /// Returns the endpoints that the caller gave.
    pub(crate) fn endpoints(&self) -> &[Address] {
        &self.endpoints
    }
}

impl Known {
    fn new(placement: Placement, endpoints: &[Address]) -> Self {
        let addresses: Vec<Address> = placement
            .nodes()
            .iter()
            .map(|node| Address::from(node.addresses.grpc.as_str()))
            .collect();
        let mut fallbacks = endpoints.to_vec();
        fallbacks.extend(addresses.iter().take(FALLBACK_NODES).cloned());
        Self {
            placement: Arc::new(placement),
            addresses,
            fallbacks,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::placement;

    #[test]
    fn without_a_placement_the_endpoints_are_all_there_is() {
        let view = RingView::new(vec!["here:1".into()]);
        assert_eq!(view.candidates("kv", b"k"), (vec![], vec!["here:1".into()]));
        assert!(!view.is_behind());
    }

    #[test]
    fn owners_come_in_the_placement_s_order() {
        let view = RingView::new(vec![]);
        let placement = placement(5, 1);
        view.learn(placement.clone());
        let (owners, _) = view.candidates("kv", b"k");
        let expected: Vec<_> = placement
            .locate("kv", b"k")
            .1
            .iter()
            .map(|owner| Address::from(placement.node(*owner).addresses.grpc.as_str()))
            .collect();
        assert_eq!(owners, expected);
    }

    #[test]
    fn an_older_placement_never_replaces_a_newer_one() {
        let view = RingView::new(vec![]);
        view.learn(placement(3, 2));
        view.learn(placement(3, 1));
        assert_eq!(view.epoch(), 2);
    }

    #[test]
    fn a_cluster_that_was_founded_again_has_epochs_of_its_own() {
        let view = RingView::new(vec![]);
        view.learn(placement(3, 7));
        let mut again = annulus_ring::PlacementDocument::from(placement(3, 1));
        again.cluster_id = uuid::Uuid::from_u128(10);
        again.fingerprint = None;
        view.learn(again.try_into().unwrap());
        assert_eq!(view.epoch(), 1);
        assert!(!view.is_behind());
    }

    #[test]
    fn a_newer_epoch_in_an_answer_shows_that_the_view_is_behind() {
        let view = RingView::new(vec![]);
        view.learn(placement(3, 1));
        assert!(!view.is_behind());
        view.see_epoch(2);
        assert!(view.is_behind());
        view.learn(placement(3, 2));
        assert!(!view.is_behind());
    }
}
