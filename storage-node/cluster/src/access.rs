//! Access control: who may do what.
//!
//! | file | what |
//! |---|---|
//! | `audit` | logs who did what |
//! | `login` | the password, token or certificate that a client presents |
//! | `refusals` | limits how often refusals are logged |
//! | `rules` | the users' permissions (pure) |
//! | `store` | the rules that the node was sent, kept on its disk |
//! | `tokens` | checks tokens with the keys of their issuer (pure) |
//!
//! Invariant: if clients have to authenticate, no request is served before the node has received the rules.

mod audit;
mod login;
mod refusals;
mod rules;
mod store;
#[cfg(feature = "simulation")]
mod test_issuer;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError};
use annulus_replica::clock::Clock;
use annulus_tls::{Certificates, Clients};
use tokio::time::Instant;

pub use self::login::Login;
pub use self::refusals::Refusals;
pub use self::rules::Right;
pub use self::store::{AccessError, AccessStore};
#[cfg(feature = "simulation")]
pub use self::test_issuer::TestIssuer;

/// Time after a start within which the operator sends a node the rules that it missed, if the operator runs.
const MISSED_FOR: Duration = Duration::from_secs(30);

/// Name in the audit log for clients without a valid login. No user can have this name.
const UNKNOWN: &str = "somebody unknown";

/// Decides whether clients' requests are permitted. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Access {
    /// Certificates of the node. The terms next to them say whether clients have to authenticate.
    pub certificates: Option<Certificates>,
    pub store: AccessStore,
    pub refusals: Refusals,
    pub clock: Arc<dyn Clock>,
    /// When the node was started.
    pub started: Instant,
}

impl Access {
    /// Returns whether clients have to authenticate.
    pub fn asks(&self) -> bool {
        let certificates = self.certificates.as_ref();
        certificates.is_some_and(|it| it.held().terms.clients == Clients::Known)
    }

    /// Returns the name of the user that a login is valid for, even if clients need not authenticate.
    pub fn user(&self, login: Option<&Login>) -> Option<String> {
        let rules = self.store.rules()?;
        let name = rules.judge(login, None, self.clock.wall_ms());
        name.ok().map(str::to_owned)
    }

    /// Returns a client's name for the audit log.
    pub fn name(&self, login: Option<&Login>) -> String {
        self.user(login).unwrap_or_else(|| UNKNOWN.to_owned())
    }

    /// Refuses a client that may not do what it wants. `wanted` = `None`: something that every known user may do.
    pub fn judge(
        &self,
        login: Option<&Login>,
        wanted: Option<(&KeyspaceName, Right)>,
    ) -> Result<(), RequestError> {
        if !self.asks() {
            return Ok(());
        }
        let rules = self.store.rules().ok_or_else(|| {
            let reason =
                "this node has not received the access rules yet; try again later or another node";
            RequestError::rejected(ErrorCode::Unavailable, reason)
        })?;
        let judged = rules.judge(login, wanted, self.clock.wall_ms()).map(drop);
        let may_have_missed =
            !self.store.was_told() && self.clock.now() < self.started + MISSED_FOR;
        // Without a login the client is refused in any case, whatever the rules are.
        if judged.is_err() && login.is_some() && may_have_missed {
            let reason = "this node has just started, and may not know yet who may do this; try again later or \
                          another node";
            return Err(RequestError::rejected(ErrorCode::Unavailable, reason));
        }
        judged
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::admin::v1 as pb;
    use annulus_replica::clock::SystemClock;

    use super::*;

    #[tokio::test]
    async fn nobody_is_called_a_user_in_the_audit_without_the_password() {
        let access = Access {
            certificates: None,
            store: AccessStore::default(),
            refusals: Refusals::default(),
            clock: Arc::new(SystemClock),
            started: SystemClock.now(),
        };
        let user = pb::User {
            name: "cart".to_owned(),
            passwords: vec![blake3::hash(b"secret").as_bytes().to_vec().into()],
            ..pb::User::default()
        };
        let document = pb::Access {
            issue: "1".to_owned(),
            users: vec![user],
            token_issuer: None,
        };
        access.store.install(document).await.unwrap();
        let login = |password: &str| Login::new("cart".to_owned(), password.as_bytes());
        assert_eq!(access.name(Some(&login("secret"))), "cart");
        for stranger in [Some(login("guess")), None] {
            assert_eq!(access.name(stranger.as_ref()), UNKNOWN);
        }
    }
}
