//! The certificate authorities of a cluster, and how one replaces another in time.
//!
//! Authorities are numbered. While one is replaced there are two, and the nodes take three steps (rungs), one after the
//! other:
//!
//! | rung | shown certificates are signed by | believed is |
//! |---|---|---|
//! | 3n | n | n |
//! | 3n + 1 | n | n and n + 1 |
//! | 3n + 2 | n + 1 | n and n + 1 |
//! | 3n + 3 | n + 1 | n + 1 |

use std::time::Duration;

use annulus_tls::{
    Authority, CertificateError, Credentials, Identity, IssueError, Issued, Lifetime, Pem, Role,
    Subject,
};
use jiff::{SignedDuration, Timestamp};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// Lifetime of an authority's certificate: ten years. It is replaced after half of that, at `AUTHORITY_REPLACED_AFTER`.
const AUTHORITY_LIVES: Duration = Duration::from_hours(3650 * 24);
const AUTHORITY_REPLACED_AFTER: SignedDuration = SignedDuration::from_hours(5 * 365 * 24);
/// Time for which the next authority is trusted before it signs certificates, so that clients can learn of it. A
/// replacement that a user asks for does not wait.
const LEARNT_WITHIN: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Lifetime of a certificate. A node's is renewed every month, so an operator that is away for eleven months stops nothing.
/// The operator's own is only in its memory, and lasts as long so that its clock may be behind.
const CERTIFICATE_LIVES: Duration = Duration::from_hours(365 * 24);
/// Time by which the validity of certificates begins early, so that an operator whose clock is ahead still starts nodes and
/// revokes users. A date in the past gives nobody a right: the key did not exist then.
const LEEWAY: Duration = CERTIFICATE_LIVES;
/// Most time by which the clock of an earlier operator may have been ahead without its certificates being replaced.
const CLOCKS_DIFFER_BY: SignedDuration = SignedDuration::from_hours(1);
/// Context string of the key derivation for passwords, so that the derived keys are good for nothing else.
const PASSWORDS: &str = "annulus.dev 2026-12 passwords of users";
/// Number of steps (rungs) from one authority to the next.
const RUNGS: u32 = 3;

/// The authorities of a cluster, as they are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authorities {
    /// Random identifier that tells these authorities from those of an earlier Secret that was lost.
    lineage: String,
    /// Number of the first authority in the list.
    #[serde(deserialize_with = "small_number")]
    first: u32,
    /// The authorities: one, or two while the first is being replaced.
    #[serde(deserialize_with = "at_least_one")]
    all: Vec<Kept>,
}

/// Reads a number from which steps can be counted on without overflow.
fn small_number<'de, D: Deserializer<'de>>(stored: D) -> Result<u32, D::Error> {
    u16::deserialize(stored).map(u32::from)
}

/// Reads a list of authorities, and refuses an empty one.
fn at_least_one<'de, D: Deserializer<'de>>(stored: D) -> Result<Vec<Kept>, D::Error> {
    let all = Vec::<Kept>::deserialize(stored)?;
    if all.is_empty() {
        return Err(D::Error::custom("it lists no CA"));
    }
    Ok(all)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Kept {
    certificate: String,
    key: String,
    made: Timestamp,
    /// Value of `spec.tls.authority` when this authority was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wish: Option<String>,
}

impl Authorities {
    /// Makes the first authority of a cluster.
    pub(crate) fn found(
        lineage: String,
        wish: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, IssueError> {
        let first = Kept::make(&lineage, 0, wish, now)?;
        Ok(Self {
            lineage,
            first: 0,
            all: vec![first],
        })
    }

    /// Returns the authorities with a successor to the present one, if that is old or a user asks for another. `None`
    /// if no successor is needed, or if there is one already.
    pub(crate) fn with_next(
        &self,
        wish: Option<&str>,
        now: Timestamp,
    ) -> Result<Option<Self>, IssueError> {
        let [present] = &self.all[..] else {
            return Ok(None);
        };
        let is_old = now.duration_since(present.made) >= AUTHORITY_REPLACED_AFTER;
        if !is_old && !present.is_unwanted(wish) {
            return Ok(None);
        }
        let wish = wish.or(present.wish.as_deref());
        let next = Kept::make(&self.lineage, self.first + 1, wish, now)?;
        let mut with_next = self.clone();
        with_next.all.push(next);
        Ok(Some(with_next))
    }

    /// Returns the authorities without the first one, which was replaced.
    pub(crate) fn without_former(&self) -> Self {
        Self {
            lineage: self.lineage.clone(),
            first: self.first + 1,
            all: self.all[1..].to_vec(),
        }
    }

    /// Returns the identifier of this set of authorities.
    pub(crate) fn lineage(&self) -> &str {
        &self.lineage
    }

    /// Returns the step (rung) that nodes are to reach for now. If a user asks for yet another authority, the next one
    /// does not wait either, because only one is replaced at a time.
    pub(crate) fn target(&self, wish: Option<&str>, now: Timestamp) -> u32 {
        let present = RUNGS * self.first;
        match &self.all[..] {
            [before, next] => {
                let is_known = now.duration_since(next.made) >= LEARNT_WITHIN;
                let is_wished = next.wish != before.wish || next.is_unwanted(wish);
                present + if is_known || is_wished { RUNGS } else { 1 }
            }
            _ => present,
        }
    }

    /// Returns the step (rung) on which both authorities are trusted and the former one signs; `None` unless one is being
    /// replaced.
    pub(crate) fn first_step(&self) -> Option<u32> {
        (self.all.len() > 1).then_some(RUNGS * self.first + 1)
    }

    /// Returns the highest step (rung) that there is with these authorities.
    pub(crate) fn last_step(&self) -> u32 {
        RUNGS * (self.first + u32::from(self.all.len() > 1))
    }

    /// Whether the newest authority was made for another wish than this one, so that it is going to be replaced, too.
    pub(crate) fn is_overtaken(&self, wish: Option<&str>) -> bool {
        self.all.last().is_some_and(|last| last.is_unwanted(wish))
    }

    /// Whether the next authority has fully replaced the first, once all nodes are on this step (rung).
    pub(crate) fn is_replaced_at(&self, rung: u32) -> bool {
        self.all.len() > 1 && rung == RUNGS * (self.first + 1)
    }

    /// Returns the certificates of all trusted authorities as PEM, for clients to trust.
    pub(crate) fn published(&self) -> String {
        let all = self.all.iter().map(|kept| kept.certificate.as_str());
        all.collect()
    }

    /// Returns the passwords that belong to this text, the newest first. They are stored nowhere, but derived from the
    /// authorities' keys: whoever can sign certificates can compute them.
    pub(crate) fn passwords(&self, text: &str) -> Vec<String> {
        let keys = self.all.iter().rev().map(|kept| kept.key.as_bytes());
        let keys = keys.map(|key| blake3::derive_key(PASSWORDS, key));
        keys.map(|key| {
            blake3::keyed_hash(&key, text.as_bytes())
                .to_hex()
                .to_string()
        })
        .collect()
    }

    /// Returns the certificate that a node presents on a step (rung), with its key and the authorities that the node
    /// trusts.
    pub(crate) fn issue(
        &self,
        subject: &Subject,
        rung: u32,
        now: Timestamp,
    ) -> Result<Pem, IssueError> {
        self.sign(subject, rung, lifetime(now, CERTIFICATE_LIVES))
    }

    /// Returns the operator's own certificate for nodes of which the one furthest behind is on this step (rung).
    pub(crate) fn own(
        &self,
        cluster: &str,
        rung: u32,
        now: Timestamp,
    ) -> Result<Credentials, CertificateError> {
        let subject = Subject {
            identity: Identity {
                cluster: cluster.to_owned(),
                role: Role::Operator,
            },
            hosts: Vec::new(),
        };
        let shown = self.sign(&subject, rung, lifetime(now, CERTIFICATE_LIVES));
        let shown = shown.map_err(|error| CertificateError::Unusable {
            file: "authorities.json",
            reason: error.to_string(),
        })?;
        Credentials::read(&Pem {
            authorities: self.published().into_bytes(),
            ..shown
        })
    }

    /// Returns the number of the authority that signs on a step (rung).
    pub(crate) fn signer(rung: u32) -> u32 {
        (rung + 1) / RUNGS
    }

    fn sign(&self, subject: &Subject, rung: u32, lifetime: Lifetime) -> Result<Pem, IssueError> {
        let number = Self::signer(rung);
        let place = usize::try_from(number.saturating_sub(self.first)).unwrap_or_default();
        let place = place.min(self.all.len() - 1);
        let signer = &self.all[place];
        let name = name(
            &self.lineage,
            self.first + u32::try_from(place).unwrap_or_default(),
        );
        let authority = Authority::read(&name, &signer.key)?;
        let Issued { certificate, key } = authority.issue(subject, lifetime)?;
        let believes_both = !rung.is_multiple_of(RUNGS);
        Ok(Pem {
            certificate: certificate.into_bytes(),
            key: key.into_bytes(),
            authorities: if believes_both {
                self.published().into_bytes()
            } else {
                signer.certificate.clone().into_bytes()
            },
        })
    }
}

impl Kept {
    fn make(
        lineage: &str,
        number: u32,
        wish: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, IssueError> {
        let lifetime = lifetime(now, AUTHORITY_LIVES);
        let (_, Issued { certificate, key }) = Authority::make(&name(lineage, number), lifetime)?;
        Ok(Self {
            certificate,
            key,
            made: now,
            wish: wish.map(str::to_owned),
        })
    }

    /// Whether a user asks for another authority than this one.
    fn is_unwanted(&self, wish: Option<&str>) -> bool {
        wish.is_some() && wish != self.wish.as_deref()
    }
}

fn name(lineage: &str, number: u32) -> String {
    format!("Annulus {lineage} {number}")
}

/// Whether a certificate was issued by a clock that was ahead. Its age is then unknown, and it may not be valid yet.
pub(crate) fn is_from_the_future(issued: Timestamp, now: Timestamp) -> bool {
    issued.duration_since(now) > CLOCKS_DIFFER_BY
}

fn lifetime(now: Timestamp, lives: Duration) -> Lifetime {
    let now = Duration::from_secs(u64::try_from(now.as_second()).unwrap_or_default());
    Lifetime {
        from: now.saturating_sub(LEEWAY),
        until: now + lives,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn believes(authorities: &Authorities, rung: u32) -> usize {
        let subject = Subject {
            identity: Identity::parse("annulus://c/node/n").unwrap(),
            hosts: vec!["n.peers".into()],
        };
        let pem = authorities.issue(&subject, rung, NOW).unwrap();
        Credentials::read(&pem).expect("key and certificate fit");
        let text = String::from_utf8(pem.authorities).unwrap();
        text.matches("BEGIN CERTIFICATE").count()
    }

    #[test]
    fn an_authority_is_replaced_when_it_is_old_or_another_is_wished_for() {
        let first = Authorities::found("a".into(), Some("x"), NOW).unwrap();
        let old = NOW + AUTHORITY_REPLACED_AFTER;
        let next = |wish, now| first.with_next(wish, now).unwrap().is_some();
        assert!(!next(Some("x"), NOW) && !next(None, NOW));
        assert!(next(Some("y"), NOW) && next(Some("x"), old));
        let both = first.with_next(Some("y"), NOW).unwrap().unwrap();
        let target = |all: &Authorities| all.target(Some("y"), NOW);
        assert_eq!((target(&first), target(&both)), (0, 3));
        assert_eq!(
            both.with_next(Some("z"), old).unwrap(),
            None,
            "one at a time"
        );
        let last = both.without_former();
        assert_eq!(target(&last), 3);
        assert_eq!(last.with_next(Some("y"), NOW).unwrap(), None);
    }

    #[test]
    fn stored_authorities_are_not_read_if_there_are_none_or_their_number_is_absurd() {
        let first = Authorities::found("a".into(), None, NOW).unwrap();
        let stored = serde_json::to_value(&first).unwrap();
        let read = |stored| serde_json::from_value::<Authorities>(stored).ok();
        assert_eq!(read(stored.clone()), Some(first));
        for (field, value) in [("all", serde_json::json!([])), ("first", u32::MAX.into())] {
            let mut edited = stored.clone();
            edited[field] = value;
            assert!(read(edited).is_none(), "{field}");
        }
    }

    #[test]
    fn clients_have_a_month_to_learn_of_the_next_one() {
        let first = Authorities::found("a".into(), None, NOW).unwrap();
        let old = NOW + AUTHORITY_REPLACED_AFTER;
        let both = first.with_next(None, old).unwrap().unwrap();
        assert_eq!(both.published().matches("BEGIN CERTIFICATE").count(), 2);
        let later = old + LEARNT_WITHIN;
        let target = |now| both.target(None, now);
        assert_eq!((target(old), target(later)), (1, 3));
        assert!(!both.is_replaced_at(1) && both.is_replaced_at(3));
    }

    #[test]
    fn a_replacement_that_is_wished_for_does_not_wait_for_one_of_age() {
        let wish = Some("leaked");
        let first = Authorities::found("a".into(), None, NOW).unwrap();
        let old = NOW + AUTHORITY_REPLACED_AFTER;
        let both = first.with_next(None, old).unwrap().unwrap();
        assert_eq!((both.target(None, old), both.target(wish, old)), (1, 3));
        let second = both.without_former();
        let both = second.with_next(wish, old).unwrap().unwrap();
        assert_eq!(both.target(wish, old), 6);
    }

    #[test]
    fn passwords_stay_while_their_authority_does() {
        let first = Authorities::found("a".into(), None, NOW).unwrap();
        let both = first.with_next(Some("y"), NOW).unwrap().unwrap();
        let [before] = &first.passwords("u 1")[..] else {
            panic!("one authority");
        };
        assert_eq!(before.len(), 64);
        assert_ne!(*before, first.passwords("u 2")[0]);
        assert_eq!(both.passwords("u 1")[1], *before);
        assert_eq!(
            both.without_former().passwords("u 1"),
            both.passwords("u 1")[..1]
        );
    }

    #[test]
    fn nodes_believe_an_operator_whose_clock_is_months_off() {
        let day = |number: u64| Duration::from_secs(86_400 * number);
        let first = Authorities::found("a".into(), None, NOW).unwrap();
        let behind = first.own("c", 0, NOW + day(700)).unwrap();
        assert!(behind.ends() > Some(day(1000)));
        assert!(lifetime(NOW + day(1300), CERTIFICATE_LIVES).from < day(1000));
    }

    #[test]
    fn both_are_believed_on_the_way_from_one_to_the_other() {
        let first = Authorities::found("a".into(), None, NOW).unwrap();
        let both = first.with_next(Some("y"), NOW).unwrap().unwrap();
        let counts = [0, 1, 2, 3].map(|rung| believes(&both, rung));
        assert_eq!(counts, [1, 2, 2, 1]);
        both.own("c", 1, NOW).unwrap();
    }
}
