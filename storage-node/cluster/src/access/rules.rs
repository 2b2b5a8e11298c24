//! The users' permissions: pure.

use std::collections::HashMap;

use annulus_proto::admin::v1 as pb;
use annulus_proto::model::{ErrorCode, FieldRefused, KeyspaceName, RequestError};

use super::login::{Login, Proof, Token};
use super::tokens::Tokens;

/// What a request does with a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// The request reads, or lists.
    Read,
    /// The request writes or deletes.
    Write,
}

/// Refusal of a client without a valid password or certificate. It is the same whatever is wrong, so that it does not
/// reveal which users exist.
const WHO_ARE_YOU: &str = "the login is missing or wrong: give the name and the password of a user (HTTP: basic \
                           authentication, Redis: AUTH); on Kubernetes each KVUser's Secret has them, such as \
                           <cluster>-app";

/// All users and their permissions.
#[derive(Debug)]
pub struct Rules {
    issue: String,
    users: HashMap<String, User>,
    /// Names of users, by the subjects of their tokens.
    subjects: HashMap<String, String>,
    tokens: Option<Tokens>,
    /// Stands for whoever shows a node's certificate. It sees the state of the cluster, and has no rights.
    node: User,
}

#[derive(Debug, Default)]
struct User {
    name: String,
    passwords: Vec<blake3::Hash>,
    /// Marks of the certificates that count.
    certificates: Vec<String>,
    grants: Vec<pb::Grant>,
}

impl Rules {
    /// Reads the rules from a document. Fails if it is invalid.
    pub(super) fn read(document: pb::Access) -> Result<Self, FieldRefused> {
        let twice =
            |what: String| FieldRefused::invalid("access", format!("two users have {what}"));
        let (mut users, mut subjects) = (HashMap::new(), HashMap::new());
        for user in document.users {
            for subject in &user.token_subjects {
                let other = subjects.insert(subject.clone(), user.name.clone());
                if other.is_some_and(|other| other != user.name) {
                    return Err(twice(format!("the tokens of {subject:?}")));
                }
            }
            if let Some(other) = users.insert(user.name.clone(), User::read(user)?) {
                return Err(twice(format!("the name {:?}", other.name)));
            }
        }
        Ok(Self {
            issue: document.issue,
            users,
            subjects,
            tokens: document.token_issuer.map(Tokens::new),
            node: User {
                name: "(a node)".to_owned(),
                ..User::default()
            },
        })
    }

    /// Returns the document's name for its own issue.
    pub(super) fn issue(&self) -> &str {
        &self.issue
    }

    /// Returns who signs tokens; `None` if no token counts.
    pub(super) fn token_issuer(&self) -> Option<&pb::TokenIssuer> {
        self.tokens.as_ref().map(|tokens| &tokens.issuer)
    }

    /// Returns the name of the user with this login, if that user has this right in all keyspaces, including future
    /// ones. `wall_ms` is the time in milliseconds since 1970.
    pub(super) fn may_everywhere(&self, login: &Login, right: Right, wall_ms: u64) -> Option<&str> {
        let user = self.user(Some(login), wall_ms).ok()?;
        let may = user.may_where(right, |pattern| pattern == "*");
        may.then_some(&user.name)
    }

    /// Returns the user with this login, or why there is none.
    fn user(&self, login: Option<&Login>, wall_ms: u64) -> Result<&User, String> {
        let user = match login.map(|login| &login.0) {
            Some(Proof::Token(token)) => return self.bearer(token, wall_ms),
            Some(Proof::Password(name, hash)) => {
                let user = self.users.get(name);
                user.filter(|user| user.passwords.contains(hash))
            }
            Some(Proof::Certificate(name, mark)) => {
                let user = self.users.get(name);
                let user = user.filter(|user| user.certificates.contains(mark));
                return user.ok_or_else(|| {
                    format!(
                        "this certificate of {name} is revoked: take the one in the KVUser's Secret"
                    )
                });
            }
            Some(Proof::Node) => Some(&self.node),
            None => None,
        };
        user.ok_or_else(|| WHO_ARE_YOU.to_owned())
    }

    fn bearer(&self, token: &Token, wall_ms: u64) -> Result<&User, String> {
        let tokens = self.tokens.as_ref();
        let tokens = tokens.ok_or("tokens count once a KVUser names their ServiceAccount")?;
        let claims = tokens
            .check(token, wall_ms)
            .map_err(|why| why.to_string())?;
        let name = self.subjects.get(&claims.sub);
        name.and_then(|name| self.users.get(name)).ok_or_else(|| {
            format!(
                "{} is not a user: name it in a KVUser's serviceAccounts",
                claims.sub
            )
        })
    }

    /// Refuses a client without a valid login, and a user who lacks the right to what is wanted. Otherwise returns the
    /// user's name. `wall_ms` is the time in milliseconds since 1970.
    pub(super) fn judge(
        &self,
        login: Option<&Login>,
        wanted: Option<(&KeyspaceName, Right)>,
        wall_ms: u64,
    ) -> Result<&str, RequestError> {
        let user = self.user(login, wall_ms);
        let user = user.map_err(|why| RequestError::rejected(ErrorCode::Unauthenticated, why))?;
        match wanted {
            Some((keyspace, right)) if !user.may(keyspace, right) => {
                let what = match right {
                    Right::Read => "read",
                    Right::Write => "write",
                };
                let reason = format!("user {} may not {what} in keyspace {keyspace}", user.name);
                Err(RequestError::rejected(ErrorCode::PermissionDenied, reason))
            }
            _ => Ok(&user.name),
        }
    }
}

impl User {
    fn read(user: pb::User) -> Result<Self, FieldRefused> {
        let hashes = user.passwords.iter();
        let hashes = hashes.map(|hash| blake3::Hash::from_slice(hash));
        let passwords = hashes.collect::<Result<Vec<_>, _>>().map_err(|_| {
            let reason = format!("a password of {:?} is not a hash of 32 bytes", user.name);
            FieldRefused::invalid("access", reason)
        })?;
        Ok(Self {
            name: user.name,
            passwords,
            certificates: user.certificates,
            grants: user.grants,
        })
    }

    fn may(&self, keyspace: &KeyspaceName, right: Right) -> bool {
        self.may_where(right, |pattern| match pattern.strip_suffix('*') {
            Some(beginning) => keyspace.given().starts_with(beginning),
            None => keyspace.given() == pattern,
        })
    }

    fn may_where(&self, right: Right, is_meant: impl Fn(&str) -> bool) -> bool {
        self.grants.iter().any(|grant| {
            let is_granted = match right {
                Right::Read => grant.read,
                Right::Write => grant.write,
            };
            is_granted && grant.keyspaces.iter().any(|pattern| is_meant(pattern))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::TestIssuer;

    fn user(name: &str, keyspaces: &[&str], (read, write): (bool, bool)) -> pb::User {
        let password = blake3::hash(name.as_bytes());
        pb::User {
            name: name.to_owned(),
            passwords: vec![password.as_bytes().to_vec().into()],
            grants: vec![pb::Grant {
                keyspaces: keyspaces.iter().map(|it| (*it).to_owned()).collect(),
                read,
                write,
            }],
            token_subjects: vec![format!("account of {name}")],
            certificates: vec!["1".to_owned()],
        }
    }

    fn rules(users: Vec<pb::User>) -> Result<Rules, FieldRefused> {
        Rules::read(pb::Access {
            issue: "1".into(),
            users,
            token_issuer: None,
        })
    }

    fn login(user: &str, password: &str) -> Login {
        Login::new(user.to_owned(), password.as_bytes())
    }

    #[test]
    fn a_user_may_do_what_is_granted_and_nothing_else() {
        let reader = user("reader", &["kv", "session-*"], (true, false));
        let rules = rules(vec![reader, user("all", &["*"], (true, true))]).unwrap();
        let may = |who: &str, keyspace: &str, right| {
            let keyspace = KeyspaceName::new(keyspace).unwrap();
            let judged = rules.judge(Some(&login(who, who)), Some((&keyspace, right)), 0);
            judged.map(drop).map_err(|error| error.code)
        };
        let denied = Err(ErrorCode::PermissionDenied);
        assert_eq!(may("reader", "kv", Right::Read), Ok(()));
        assert_eq!(may("reader", "session-a", Right::Read), Ok(()));
        assert_eq!(may("reader", "kv", Right::Write), denied);
        assert_eq!(may("reader", "kv2", Right::Read), denied);
        assert_eq!(may("all", "data", Right::Write), Ok(()));
        let everywhere = |who, right| rules.may_everywhere(&login(who, who), right, 0).is_some();
        assert!(everywhere("all", Right::Write) && !everywhere("reader", Right::Read));
        assert_eq!(
            rules.may_everywhere(&login("all", "guess"), Right::Read, 0),
            None
        );
    }

    #[test]
    fn nobody_learns_which_users_there_are() {
        let rules = rules(vec![user("reader", &["*"], (true, false))]).unwrap();
        let refusal = |login: Option<Login>| rules.judge(login.as_ref(), None, 0).unwrap_err();
        let without = refusal(None);
        assert_eq!(without.code, ErrorCode::Unauthenticated);
        assert_eq!(refusal(Some(login("reader", "guess"))), without);
        assert_eq!(refusal(Some(login("writer", "reader"))), without);
        assert_eq!(
            rules.judge(Some(&login("reader", "reader")), None, 0),
            Ok("reader")
        );
    }

    #[test]
    fn tokens_and_certificates_count_for_the_users_that_name_them() {
        let issuer = TestIssuer::new("1");
        let rules = Rules::read(pb::Access {
            issue: "1".into(),
            users: vec![user("cart", &[], (true, true))],
            token_issuer: Some(issuer.told()),
        });
        let rules = rules.unwrap();
        let who = |login: Login| rules.judge(Some(&login), None, 0).ok();
        let token = |subject| login("anybody", &issuer.token(subject, 0));
        assert_eq!(who(token("account of cart")), Some("cart"));
        assert_eq!(who(token("cart")), None);
        let certificate =
            |name: &str, mark: &str| Login(Proof::Certificate(name.into(), mark.into()));
        assert_eq!(who(certificate("cart", "1")), Some("cart"));
        assert_eq!(who(certificate("cart", "2")), None);
        assert_eq!(who(certificate("shop", "1")), None);
    }

    #[test]
    fn a_document_that_can_not_be_meant_is_refused() {
        let one = user("a", &[], (true, true));
        assert!(rules(vec![one.clone(), one.clone()]).is_err());
        let mut same_tokens = one.clone();
        same_tokens.name.push('2');
        assert!(rules(vec![one.clone(), same_tokens]).is_err());
        let passwords = vec!["short".into()];
        assert!(rules(vec![pb::User { passwords, ..one }]).is_err());
    }
}
