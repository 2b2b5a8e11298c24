//! Writes with `each_quorum`: the answer waits until a majority of the owners at every site holds the write.
//!
//! The write is made as with `quorum`. Then the key is read by a quorum, and its state goes to all other sites at once.
//!
//! Invariant: what is known to be in the way is found before the write is made; any later failure is `unknown`.
//!
//! Leaves to others: sending the state (`sites`). The owner notes the write as ever, so it arrives in any case.

use std::sync::Arc;

use annulus_causality::VersionVector;
use annulus_proto::model::{Consistency, ErrorCode, Key, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::replica::KeyAddress;
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Coordinator;
use super::request::Get;
use crate::site_notes::{Awaited, STATE_LIFETIME, SiteLacks};

/// Most times that a state is sent to a site. Each failure may lead to another node there.
const MOST_TRIES: usize = 3;

impl Coordinator {
    /// Returns whether a write has to wait for other sites. Refuses it if that is known to be in vain. `is_written`:
    /// an earlier try has made the write here, so it can't be called rejected.
    pub(super) fn waits_for_sites(
        &self,
        keyspace: &Keyspace,
        (level, sloppy): (Option<Consistency>, bool),
        is_written: bool,
    ) -> Result<bool, RequestError> {
        if level != Some(Consistency::EachQuorum) {
            return Ok(false);
        }
        let invalid = |message| Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
        if sloppy {
            return invalid(
                "sloppy: each_quorum asks for the owners themselves; leave one of the two out"
                    .to_owned(),
            );
        }
        let notes = &self.0.site_notes;
        if notes.sites().is_empty() {
            return Ok(false);
        }
        if !notes.ships(keyspace) {
            return invalid(format!(
                "w: keyspace {} is not shared with other sites, so they can't hold the write; use quorum",
                keyspace.name.given()
            ));
        }
        let now = self.0.clock.now();
        let mut sites = notes.sites().iter();
        match sites.try_for_each(|site| check_site(site, keyspace, now)) {
            Err(error) if is_written => {
                let message = "this site holds the write, but another site can't confirm it now; it gets it later";
                Err(RequestError::unknown(error.code, message))
            }
            checked => checked.map(|()| true),
        }
    }

    /// Waits until all other sites hold a write that was just made here. `written`: the clock of its answer.
    pub(super) async fn bring_to_sites(
        &self,
        (keyspace, key): (&Arc<Keyspace>, &Key),
        written: &VersionVector,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let read_at = self.0.clock.now();
        let deadline = deadline.min(read_at + STATE_LIFETIME);
        let get = Get {
            keyspace: keyspace.name.clone(),
            key: key.clone(),
            read: Some(Consistency::Quorum),
            min_context: Some(written.clone()),
            deadline,
        };
        let found = self.get(get).await.map_err(unread)?;
        if found.state.clock().is_empty() {
            return Ok(()); // a delete of a key that has no record
        }
        let placement = self.0.placement.require().map_err(unread)?;
        let address = KeyAddress::of(&placement, keyspace.clone(), key.clone());
        let state = found.state.encode();
        let sites = self.0.site_notes.sites().iter();
        let brought = sites.map(|site| bring_to(site, (&address, &state), (read_at, deadline)));
        try_join_all(brought).await.map(drop)
    }
}

/// Refuses a write that a site is known not to take now.
fn check_site(site: &SiteLacks, keyspace: &Keyspace, now: Instant) -> Result<(), RequestError> {
    let why = if site.is_away(now) {
        "can't be reached"
    } else if site.refuses(&keyspace.name) {
        "does not share this keyspace"
    } else {
        return Ok(());
    };
    let message = format!(
        "site {} {why}; nothing was written; try again later, or write with quorum",
        site.name()
    );
    Err(RequestError::rejected(
        ErrorCode::QuorumUnavailable,
        message,
    ))
}

/// Waits until one site holds a state.
async fn bring_to(
    site: &SiteLacks,
    (address, state): (&KeyAddress, &Bytes),
    (read_at, deadline): (Instant, Instant),
) -> Result<(), RequestError> {
    let mut why = String::new();
    for _ in 0..MOST_TRIES {
        let (held, result) = oneshot::channel();
        let awaited = Awaited {
            address: address.clone(),
            state: state.clone(),
            read_at,
            deadline,
            held,
        };
        if !site.send_awaited(awaited) {
            let why = "too many writes wait for it";
            return Err(unconfirmed(site, ErrorCode::QuorumUnavailable, why));
        }
        why = match timeout_at(deadline, result).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(why))) => why,
            Ok(Err(_)) => "this node stops".to_owned(),
            Err(_) => return Err(unconfirmed(site, ErrorCode::Timeout, "the time is up")),
        };
    }
    Err(unconfirmed(site, ErrorCode::QuorumUnavailable, &why))
}

fn unconfirmed(site: &SiteLacks, code: ErrorCode, why: &str) -> RequestError {
    let message = format!(
        "this site holds the write, but site {} has not confirmed it: {why}; it gets the write later",
        site.name()
    );
    RequestError::unknown(code, message)
}

fn unread(error: RequestError) -> RequestError {
    let RequestError { code, message, .. } = error;
    let message = format!(
        "this site holds the write, but it can't be read for the other sites: {message}; they get it later"
    );
    RequestError::unknown(code, message)
}
