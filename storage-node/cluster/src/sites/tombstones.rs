//! Asks all other sites to confirm and to remove tombstones.
//!
//! Leaves to others: what their answers permit, and answering such calls (`reaping`).

use std::time::Duration;

use annulus_proto::site::v1::{
    ConfirmTombstonesRequest, Receipt, RemoveTombstonesRequest, Site, Tombstone, Verdict,
};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::{KeyAddress, Replica};
use bytes::Bytes;
use futures::future::join_all;
use tokio::time::Instant;
use tonic::Code;

use super::SitesParts;
use super::record::{record, record_state};
use super::way::{Way, WayError};
use crate::peer::NamedTombstone;
use crate::site_notes::{Group, Obstacle};

/// Longest pause between the two phases that another site may ask for.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

/// Verdicts in messages, with what they mean.
const VERDICTS: [(Verdict, Result<(), Obstacle>); 6] = [
    (Verdict::Same, Ok(())),
    (Verdict::Different, Err(Obstacle::Differs)),
    (Verdict::NotReady, Err(Obstacle::NotReady)),
    (Verdict::NotShared, Err(Obstacle::RefusesKeyspace)),
    (Verdict::OtherSites, Err(Obstacle::ListsDiffer)),
    (Verdict::OtherCluster, Err(Obstacle::Replaced)),
];

/// A site's answer in phase 1.
#[derive(Debug, Clone, Default)]
pub struct SiteAnswer {
    /// For each tombstone: all owners there hold it, or what is in the way.
    pub verdicts: Vec<Result<(), Obstacle>>,
    /// Time after which no state that is on its way there now can be merged any more.
    pub pause: Duration,
    /// What the site needs back in phase 2.
    pub receipt: Receipt,
}

/// The reaper's connections to all other sites. By default there are none.
#[derive(Default)]
pub struct OtherSites {
    own_name: String,
    ways: Vec<Way>,
}

impl OtherSites {
    /// Creates a connection to each other site, which is made at the first call.
    pub fn new(parts: &SitesParts) -> Self {
        Self {
            own_name: parts.settings.name.clone(),
            ways: Way::to_each(parts),
        }
    }

    /// Returns the name of this site.
    pub fn own_name(&self) -> &str {
        &self.own_name
    }

    /// Returns the number of sites whose names come before this one's.
    pub fn place(&self) -> usize {
        let names = self.ways.iter().map(Way::site_name);
        names.filter(|name| *name < self.own_name()).count()
    }

    /// Asks all sites at the same time whether all their owners hold these tombstones (phase 1).
    pub async fn confirm(
        &mut self,
        group: Group,
        (tombstones, keyspaces): (&[NamedTombstone], &Keyspaces),
    ) -> Vec<Result<SiteAnswer, Obstacle>> {
        let sites = group.into_iter();
        let sites = sites.map(|(name, cluster_id)| Site { name, cluster_id });
        let request = ConfirmTombstonesRequest {
            sites: sites.collect(),
            tombstones: write_tombstones(tombstones, keyspaces),
            ..ConfirmTombstonesRequest::default()
        };
        let ways = self.ways.iter_mut();
        join_all(ways.map(|way| confirm_at(way, request.clone()))).await
    }

    /// Asks all sites at the same time to remove what they confirmed (phase 2). Returns for each tombstone whether it is
    /// gone at all of them.
    pub async fn remove(
        &mut self,
        receipts: Vec<Receipt>,
        (tombstones, keyspaces): (&[NamedTombstone], &Keyspaces),
    ) -> Vec<bool> {
        let named = write_tombstones(tombstones, keyspaces);
        let removals = self.ways.iter_mut().zip(receipts).map(|(way, receipt)| {
            let request = RemoveTombstonesRequest {
                receipt: Some(receipt),
                tombstones: named.clone(),
                ..RemoveTombstonesRequest::default()
            };
            remove_at(way, request)
        });
        let answers = join_all(removals).await;
        let is_gone = |place| answers.iter().all(|gone| gone.get(place) == Some(&true));
        (0..tombstones.len()).map(is_gone).collect()
    }

    /// Sends a site this node's tombstones of these keys, so that a later scan finds them there. `site`: its place among
    /// the answers of [`Self::confirm`].
    pub async fn complete(
        &mut self,
        site: usize,
        (addresses, replica): (&[KeyAddress], &Replica),
        now: Instant,
    ) {
        let mut states = Vec::new();
        for address in addresses {
            let state = replica.read(address).await.ok().flatten();
            let state = state.filter(|state| state.ended_at_ms().is_some());
            states.extend(state.map(|state| record_state(address, state.encode())));
        }
        if let Some(way) = self.ways.get_mut(site).filter(|_| !states.is_empty())
            && let Err(error) = way.merge(states, now).await
        {
            tracing::debug!(%error, "tombstones were not completed at another site");
        }
    }
}

async fn confirm_at(
    way: &mut Way,
    request: ConfirmTombstonesRequest,
) -> Result<SiteAnswer, Obstacle> {
    let answer = way.confirm_tombstones(request).await;
    let answer = answer.map_err(|error| obstacle_of(way, &error))?;
    way.succeeded();
    let pause = Duration::from_millis(answer.pause_ms);
    if pause > LONGEST_PAUSE {
        return Err(Obstacle::NotReady);
    }
    let verdicts: Vec<_> = answer.verdicts.into_iter().map(read_verdict).collect();
    if !verdicts.is_empty() && verdicts.iter().all(|it| *it == Err(Obstacle::NotReady)) {
        way.leave_soon(); // this node may not reach the others there
    }
    Ok(SiteAnswer {
        verdicts,
        pause,
        receipt: answer.receipt.unwrap_or_default(),
    })
}

/// Returns for each tombstone whether it is gone at the site; nothing if the call failed.
async fn remove_at(way: &mut Way, request: RemoveTombstonesRequest) -> Vec<bool> {
    match way.remove_tombstones(request).await {
        Ok(answer) => answer.gone,
        Err(error) => {
            let obstacle = obstacle_of(way, &error);
            tracing::debug!(%error, ?obstacle, "reaping is left half done");
            Vec::new()
        }
    }
}

/// Returns what a failed call means, and notes it if the site was not reached.
fn obstacle_of(way: &mut Way, error: &WayError) -> Obstacle {
    match error {
        WayError::Call(status) if status.code() == Code::Unimplemented => Obstacle::TooOld,
        WayError::Call(status) if status.code() == Code::ResourceExhausted => Obstacle::NotReady,
        _ => {
            way.pause(error);
            Obstacle::Away
        }
    }
}

/// Names tombstones for other sites. One whose keyspace was deleted meanwhile has no record, so that it is refused.
fn write_tombstones(tombstones: &[NamedTombstone], keyspaces: &Keyspaces) -> Vec<Tombstone> {
    let write = |named: &NamedTombstone| {
        let keyspace = keyspaces.get(&named.keyspace).ok();
        Tombstone {
            record: keyspace.map(|keyspace| record(&keyspace, &named.key)),
            digest: Bytes::copy_from_slice(&named.digest.to_le_bytes()),
        }
    };
    tombstones.iter().map(write).collect()
}

/// Converts a verdict to its code in messages. Obstacles between the callee and a third site count as "not ready".
pub fn write_verdict(verdict: Result<(), Obstacle>) -> i32 {
    let known = VERDICTS.iter().find(|(_, means)| *means == verdict);
    known.map_or(Verdict::NotReady, |(code, _)| *code).into()
}

/// Reads a verdict. A code that this program does not know confirms nothing.
fn read_verdict(code: i32) -> Result<(), Obstacle> {
    let known = VERDICTS.iter().find(|(it, _)| i32::from(*it) == code);
    known.map_or(Err(Obstacle::NotReady), |(_, means)| *means)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_survive_the_wire_and_unknown_ones_confirm_nothing() {
        for (_, verdict) in VERDICTS {
            assert_eq!(read_verdict(write_verdict(verdict)), verdict);
        }
        for code in [0, 99, write_verdict(Err(Obstacle::Away))] {
            assert_eq!(read_verdict(code), Err(Obstacle::NotReady));
        }
    }
}
