//! Decides which keyspaces this site does not serve: shared ones until it has joined, and those whose home is elsewhere.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError};
use annulus_replica::mistake::{self, Mistake};
use parking_lot::Mutex;

/// The one site that serves a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Home {
    /// Name of the site.
    pub site: String,
    /// Where clients reach it, as `host:port`.
    pub address: String,
}

/// What this site does not serve. By default it serves everything.
#[derive(Debug, Default)]
pub struct Gate {
    joins: bool,
    has_joined: AtomicBool,
    /// What the site waits for while it joins, as text for people.
    progress: Mutex<String>,
    elsewhere: BTreeMap<String, Home>,
}

impl Gate {
    /// Creates a gate. `joins`: whether the site waits for the data of the others. `elsewhere`: the keyspaces that other
    /// sites serve, by the names that users gave.
    pub fn new(joins: bool, elsewhere: BTreeMap<String, Home>) -> Self {
        Self {
            joins,
            has_joined: AtomicBool::new(false),
            progress: Mutex::new("no other site has answered yet".to_owned()),
            elsewhere,
        }
    }

    /// Returns whether the site still waits for the data of the others.
    pub fn is_joining(&self) -> bool {
        self.joins && !self.has_joined()
    }

    /// Returns whether the site has waited for the data of the others, and has it.
    pub fn has_joined(&self) -> bool {
        self.has_joined.load(Ordering::Acquire)
    }

    /// Notes that the site has the data of the others.
    pub fn open(&self) {
        self.has_joined.store(true, Ordering::Release);
    }

    /// Returns what the site waits for, as text for people; `None`: it is not joining.
    pub fn progress(&self) -> Option<String> {
        self.is_joining().then(|| self.progress.lock().clone())
    }

    /// Notes what the site waits for. Returns whether that is news.
    pub fn set_progress(&self, progress: &str) -> bool {
        std::mem::replace(&mut *self.progress.lock(), progress.to_owned()) != progress
    }

    /// Refuses a client's request in a keyspace that the site does not serve. `is_shared` is only asked while it joins.
    pub(super) fn admit(
        &self,
        keyspace: &KeyspaceName,
        is_shared: impl FnOnce() -> bool,
    ) -> Result<(), RequestError> {
        let name = || keyspace.given();
        if let Some(Home { site, address }) = self.elsewhere.get(name()) {
            let message = format!(
                "keyspace {:?} has its home at site {site}: send the request to {address}",
                name()
            );
            return Err(RequestError::rejected(ErrorCode::Elsewhere, message));
        }
        if self.is_joining() && is_shared() && !mistake::is_made(Mistake::JoiningSiteServes) {
            let message = format!(
                "this site is joining and does not have all of keyspace {:?} yet ({}); use another site, or try again later",
                name(),
                self.progress.lock()
            );
            return Err(RequestError::rejected(ErrorCode::Unavailable, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joining_site_refuses_only_shared_keyspaces_and_says_how_far_it_is() {
        let (gate, kv) = (Gate::new(true, BTreeMap::new()), KeyspaceName::kv());
        assert!(gate.set_progress("half") && !gate.set_progress("half"));
        let refused = gate.admit(&kv, || true).unwrap_err();
        assert!(refused.is_retryable() && refused.message.contains("(half)"));
        assert_eq!(gate.admit(&kv, || false), Ok(()));
        gate.open();
        assert_eq!(gate.admit(&kv, || true), Ok(()));
    }

    #[test]
    fn a_site_that_never_waited_does_not_tell_its_nodes_that_it_has_joined() {
        let gate = Gate::default();
        assert!(!gate.is_joining() && !gate.has_joined());
    }
}
