//! Records in a keyspace's history who takes part in the removal of its tombstones, before the first of them goes.
//!
//! Invariant: a site's keyspace that may hold a deleted key is either left out, or has confirmed at a later time than any
//! snapshot of it with that key says. The other sites learn both during the pause between the phases.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::RequestError;
use annulus_replica::clock::milliseconds;
use annulus_replica::keyspace::Keyspace;
use annulus_replica::keyspace::history::History;
use annulus_ring::Placement;

use super::reaper::Reaper;
use super::tally::{Blocked, Reason};
use crate::site_notes::Obstacle;

/// Returns the news that tombstones are confirmed with other sites now. It changes once between two passes at most.
pub(super) fn confirmation(now_ms: u64, interval: Duration) -> History {
    History {
        confirmed_ms: now_ms - now_ms % milliseconds(interval).max(1),
        ..History::default()
    }
}

/// Returns what it means for tombstones that a history could not be extended.
pub(super) fn not_recorded(error: &RequestError) -> Obstacle {
    tracing::debug!(%error, "the keyspaces can't be changed, so tombstones stay");
    Obstacle::NotReady
}

impl Reaper {
    /// Records that tombstones of these keyspaces were confirmed by this site, and by the others if they are shared.
    ///
    /// The keyspaces must be from before phase 1: a partner that was met since is not left out.
    pub(super) async fn record_removal(
        &self,
        placement: &Placement,
        keyspaces: impl IntoIterator<Item = Arc<Keyspace>>,
    ) -> Result<(), Blocked> {
        let Some(agreement) = &self.agreement else {
            return Ok(());
        };
        let own = (self.sites.own_name(), placement.cluster_id());
        let group = self.parts.site_notes.group(own);
        let mut news = Vec::new();
        for keyspace in keyspaces {
            let is_shared = self.is_shared(&keyspace);
            let takes_part = |cluster: &str| is_shared && group.values().any(|it| it == cluster);
            let mut told = keyspace.history.leaving_out_all_but(takes_part);
            if is_shared {
                told.join(&confirmation(
                    self.parts.clock.wall_ms(),
                    self.pace.interval,
                ));
            } else if !told.partners.is_empty() && !self.parts.site_notes.ships(&keyspace) {
                // A rollout may have begun to share the keyspace, at other nodes than its owners.
                self.owners(placement).members_name_same_sites().await?;
            }
            news.push((keyspace, told));
        }
        let recorded = agreement.extend_histories(news).await;
        recorded.map_err(|error| Reason::Site(not_recorded(&error)).into())
    }
}
