//! Tells another site the histories of the shared keyspaces, judges its own, and records what they say.
//!
//! Both sites do this at each `Share` call, and come to the same verdict. The rule: `keyspace::history`.

use std::sync::Arc;

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::site::v1::Donor;
use annulus_replica::keyspace::Keyspace;
use annulus_replica::keyspace::history::{History, Incarnation, Parted, Partner};
use bytes::Bytes;

use super::SitesParts;
use crate::site_notes::can_be_shared;

/// One exchange of histories with another site.
#[derive(Debug)]
pub struct Meeting {
    own_cluster: String,
    news: Vec<(Arc<Keyspace>, History)>,
}

impl Meeting {
    /// Begins a meeting on behalf of the cluster with this id.
    pub fn new(own_cluster: String) -> Self {
        let news = Vec::new();
        Self { own_cluster, news }
    }

    /// Returns what the other site is told of a keyspace.
    pub fn tell(&self, keyspace: &Keyspace) -> Bytes {
        if !can_be_shared(keyspace) || self.own_cluster.is_empty() {
            return Bytes::new();
        }
        let text = serde_json::to_vec(&Incarnation::of(keyspace, self.own_cluster.clone()));
        text.expect("plain fields become JSON").into()
    }

    /// Judges what the other site tells of a keyspace. One that tells nothing can't be judged.
    pub fn hear(&mut self, keyspace: &Arc<Keyspace>, told: &[u8]) -> Result<(), Parted> {
        if let Ok(theirs) = serde_json::from_slice(told) {
            let own = Incarnation::of(keyspace, self.own_cluster.clone());
            self.news.push((keyspace.clone(), own.meet(&theirs)?));
        }
        Ok(())
    }

    /// Records what was heard. If that fails, the next meeting does it; until then a new partner's states are refused.
    pub async fn end(self, parts: &SitesParts) {
        if let Err(error) = parts.agreement.extend_histories(self.news).await {
            tracing::debug!(%error, "what another site tells of its keyspaces is not recorded yet");
        }
    }
}

/// Describes the keyspace that a state was read from.
pub(super) fn donor(keyspace: &Keyspace) -> Donor {
    Donor {
        made: keyspace.name.made().unwrap_or(0),
        confirmed_ms: keyspace.history.confirmed_ms,
    }
}

/// Refuses a state from the cluster with this id unless its keyspace was met, and has not fallen behind since.
pub fn check_donor(keyspace: &Keyspace, cluster: &str, donor: Donor) -> Result<(), RequestError> {
    let donor = Partner {
        made: donor.made,
        is_left_out: false,
        confirmed_ms: donor.confirmed_ms,
    };
    if keyspace.history.takes_from(cluster, donor) {
        return Ok(());
    }
    let message = format!(
        "keyspace {} takes no keys from that site now",
        keyspace.name
    );
    Err(RequestError::rejected(ErrorCode::Unavailable, message))
}
