//! Handles states that other sites send, and digests that they ask for. None of this mints a dot.

use std::sync::Arc;

use annulus_causality::KeyState;
use annulus_proto::model::{Consistency, ErrorCode, Key, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, ReplicaError};
use annulus_ring::Placement;
use tokio::time::Instant;

use super::get::Read;
use super::replicate::Replication;
use super::{Coordinator, RoundError, placement_keeps_changing, quorum_of};
use crate::site_notes::SiteNotes;

impl Coordinator {
    /// Returns what this node knows of the other sites.
    pub fn site_notes(&self) -> &SiteNotes {
        &self.0.site_notes
    }

    /// Merges another site's state into all owners' copies.
    ///
    /// Once this succeeds, as many owners hold it as `level` says; `None`: as the keyspace asks for writes.
    pub async fn take_in(
        &self,
        (keyspace, key): (Arc<Keyspace>, Key),
        state: KeyState,
        (level, deadline): (Option<Consistency>, Instant),
    ) -> Result<(), RequestError> {
        if let Some(stamp) = state.latest_stamp() {
            // Checked here, because each owner would refuse a timestamp too far ahead, and hints for all of them
            // would then be kept.
            let checked = stamp.check_ahead(self.0.clock.wall_ms(), None);
            checked.map_err(ReplicaError::from)?;
        }
        let placement = self.0.placement.require()?;
        let by_one = mistake::is_made(Mistake::SiteHoldsAfterOne).then_some(Consistency::One);
        let write_quorum = quorum_of("w", by_one.or(level), keyspace.write, &placement)?;
        let address = KeyAddress::of(&placement, keyspace, key);
        if mistake::is_made(Mistake::MergesAreNoted) {
            self.0.site_notes.note(&address, self.0.clock.now());
        }
        let job = Replication {
            placement,
            address,
            write_quorum,
            sloppy: false,
            deadline,
        };
        match self.give_to_all(job, state.into()).await {
            Ok(()) => Ok(()),
            Err(RoundError::Failed(error)) => Err(error),
            Err(RoundError::Stale(_)) => Err(placement_keeps_changing()),
        }
    }

    /// Returns the digest of the state that as many owners hold as `level` says, whatever level the keyspace has for
    /// reads; `None`: there is no record. While this site joins, it fails if those owners differ, so that the state is
    /// sent again.
    pub async fn digest(
        &self,
        (keyspace, key): (Arc<Keyspace>, Key),
        (level, deadline): (Consistency, Instant),
    ) -> Result<Option<u64>, RequestError> {
        let (keyspace, key) = (&keyspace, &key);
        let round = |placement: Arc<Placement>| async move {
            let needed = quorum_of("r", None, level, &placement)?;
            let address = KeyAddress::of(&placement, keyspace.clone(), key.clone());
            let read = Read::new(&placement, address, needed, deadline);
            self.find_and_mend(&read).await
        };
        let finding = self.in_rounds(deadline, round).await?;
        // A read does not repair old tombstones, nor wait for more owners than the keyspace asks for writes.
        if !finding.stale.is_empty() && self.0.site_notes.gate().is_joining() {
            let message = "the owners of the key differ at this site, which is still joining";
            return Err(RequestError::rejected(ErrorCode::Unavailable, message));
        }
        Ok(finding.merged.map(|state| state.digest()))
    }
}
