//! Zones: finds the zone that each node runs in, by the label of its machine.
//!
//! The label is read at each scheduling, and every few minutes, because a new disk may come up in another zone, and
//! machines may get their labels later. The ring uses a corrected zone once the node has settled there. A known zone is
//! replaced only by another zone: a missing label, no answer, or no right to read are ignored.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::Api;
use parking_lot::Mutex;

use crate::cluster_controller::observe::NodeView;
use crate::context::Context;
use crate::lookup::Lookup as _;
use crate::names;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Seconds after which the label of a machine is read again, even if nothing was scheduled on it.
const READ_EVERY: i64 = 300;
/// Number of machines whose labels are read at the same time.
const CONCURRENT_READS: usize = 32;

/// Cache of the zones in the labels of machines. It is lost with the process, and then filled again.
#[derive(Clone, Default)]
pub(crate) struct Zones(Arc<Mutex<HashMap<String, (Timestamp, String)>>>);

impl Zones {
    fn of(&self, machine: &str, now: Timestamp) -> Option<String> {
        let read = self.0.lock();
        let (at, zone) = read.get(machine)?;
        is_fresh(*at, now).then(|| zone.clone())
    }

    fn keep(&self, told: Vec<(String, String)>, now: Timestamp) {
        let mut read = self.0.lock();
        read.retain(|_, (at, _)| is_fresh(*at, now));
        let told = told.into_iter();
        read.extend(told.map(|(machine, zone)| (machine, (now, zone))));
    }
}

/// Whether a label that was read at this time is still valid. All labels expire at the same moment. So labels that
/// people set together reach the ring together, and data moves only once.
fn is_fresh(read: Timestamp, now: Timestamp) -> bool {
    read.as_second() / READ_EVERY == now.as_second() / READ_EVERY
}

/// Finds the zones of all nodes whose pods were assigned to a machine.
pub(crate) async fn find_zones<N>(nodes: &mut BTreeMap<String, NodeView>, context: &Context<N>) {
    let (zones, now) = (&context.zones, (context.now)());
    let unread = nodes.values().filter_map(|view| {
        let machine = view.scheduled_on()?;
        let is_settled = view.zone.is_some() && view.serves();
        let is_known = is_settled && zones.of(machine, now).is_some();
        (!is_known).then(|| machine.to_owned())
    });
    let unread: BTreeSet<String> = unread.collect();
    if !unread.is_empty() {
        let machines: Api<Node> = Api::all(context.client.clone());
        let machines = &machines;
        let told: Vec<(String, String)> = stream::iter(unread)
            .map(|machine| async move {
                let zone = read_zone(machines, &machine).await?;
                Some((machine, zone))
            })
            .buffer_unordered(CONCURRENT_READS)
            .filter_map(|told| async move { told })
            .collect()
            .await;
        zones.keep(told, now);
    }
    for view in nodes.values_mut() {
        let told = view
            .scheduled_on()
            .and_then(|machine| zones.of(machine, now));
        if let Some(told) = told {
            view.zone = Some(corrected(view.zone.take(), told));
        }
    }
}

/// Returns the zone in a machine's label, or [`names::NO_ZONE`] if it has no such label; `None` if it cannot be read
/// now.
async fn read_zone(machines: &Api<Node>, machine: &str) -> Option<String> {
    match machines.find_metadata(machine).await {
        Ok(found) => {
            let found = found?;
            let zone = found.labels().get(ZONE_LABEL);
            let zone = zone.filter(|zone| !zone.is_empty());
            Some(zone.cloned().unwrap_or_else(|| names::NO_ZONE.to_owned()))
        }
        // The operator was installed without the right to read machines: the cluster has no zones.
        Err(kube::Error::Api(status)) if status.code == 403 => {
            tracing::debug!(machine, "not allowed to read the zone");
            Some(names::NO_ZONE.to_owned())
        }
        Err(error) => {
            tracing::warn!(machine, %error, "cannot read the zone");
            None
        }
    }
}

fn corrected(known: Option<String>, told: String) -> String {
    known.filter(|_| told == names::NO_ZONE).unwrap_or(told)
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn all_labels_are_read_again_at_the_same_time() {
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        let zones = Zones::default();
        zones.keep(vec![("m0".into(), "a".into())], at(10));
        zones.keep(vec![("m1".into(), "b".into())], at(290));
        let known = |now| ["m0", "m1"].map(|machine| zones.of(machine, at(now)).is_some());
        assert_eq!((known(299), known(300)), ([true; 2], [false; 2]));
    }

    #[test]
    fn a_known_zone_gives_way_to_another_one_and_not_to_nothing() {
        let zone =
            |known: Option<&str>, told: &str| corrected(known.map(str::to_owned), told.into());
        assert_eq!(zone(None, "a"), "a");
        assert_eq!(zone(Some("a"), "b"), "b");
        assert_eq!(zone(Some(names::NO_ZONE), "b"), "b");
        assert_eq!(zone(Some("a"), names::NO_ZONE), "a");
        assert_eq!(zone(None, names::NO_ZONE), names::NO_ZONE);
    }
}
