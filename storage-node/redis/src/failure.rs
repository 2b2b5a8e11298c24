//! Errors of commands in Redis's form: the first word tells programs which error it is.

use std::borrow::Cow;
use std::fmt::Display;

use annulus_proto::model::{ErrorCode, FieldRefused, Outcome, RequestError};

use super::reply::Reply;
use annulus_edge::answer_bytes::NO_ROOM;

/// Start of an error that leaves open whether anything was changed.
const UNKNOWN: &str = "ERR outcome unknown:";

/// Result of a command.
pub(super) type Answered = Result<Reply, Failure>;

/// A failed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure(Cow<'static, str>);

impl Failure {
    pub(super) const WRONG_TYPE: Self =
        Self::known("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(super) const NO_SUCH_KEY: Self = Self::known("ERR no such key");
    pub(super) const SYNTAX: Self = Self::known("ERR syntax error");
    pub(super) const NOT_AN_INTEGER: Self =
        Self::known("ERR value is not an integer or out of range");
    pub(super) const NOT_A_FLOAT: Self = Self::known("ERR value is not a valid float");
    pub(super) const NEGATIVE: Self = Self::known("ERR value is out of range, must be positive");
    pub(super) const OVERFLOW: Self = Self::known("ERR increment or decrement would overflow");
    pub(super) const TOO_LARGE: Self = Self::known(
        "ERR a transaction takes at most 8 MiB from a list, and replaces 48 MiB of values; do the rest afterwards",
    );
    pub(super) const WRONG_PASSWORD: Self =
        Self::known("WRONGPASS invalid username-password pair or user is disabled.");
    pub(super) const CROSS_SLOT: Self =
        Self::known("CROSSSLOT Keys in request don't hash to the same slot");

    /// Creates an error with a fixed text.
    pub(super) const fn known(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// Creates an error with the general code `ERR`.
    pub(super) fn new(message: &(impl Display + ?Sized)) -> Self {
        Self(Cow::Owned(format!("ERR {message}")))
    }

    /// Creates the error for a key that a script can't use beside its others.
    pub(super) fn beyond_script(key: &str) -> Self {
        Self(Cow::Owned(format!(
            "CROSSSLOT the script can't use '{key}': all its keys need the same {{tag}}, and a strong database allows only one key"
        )))
    }

    /// Creates the error for a transaction that changed nothing.
    pub(super) fn aborted(why: &str) -> Self {
        Self(Cow::Owned(format!("EXECABORT nothing was done: {why}")))
    }

    /// Converts an error that ended a transaction before anything was changed.
    pub(super) fn of_transaction(self) -> Self {
        if self.ends_all() {
            return self;
        }
        Self::aborted(&self.0)
    }

    /// Whether the node could not do what was asked, so that a retry may succeed. Otherwise the command is at fault.
    pub(super) fn is_of_node(&self) -> bool {
        let word = self.0.split(' ').next();
        matches!(
            word,
            Some("TRYAGAIN" | "CLUSTERDOWN" | "LOADING" | "OOM" | "NOAUTH" | "NOPERM")
        ) || self.is_unknown()
    }

    /// Whether it tells the client to try again when there is memory for the answer.
    pub(super) fn lacks_room(&self) -> bool {
        let message = self.0.strip_prefix("TRYAGAIN ");
        message.is_some_and(|message| message.starts_with(NO_ROOM))
    }

    /// Whether something may have been changed.
    pub(super) fn is_unknown(&self) -> bool {
        self.0.starts_with(UNKNOWN)
    }

    /// Whether all commands of a transaction or script end with this one.
    pub(super) fn ends_all(&self) -> bool {
        self.is_of_node() || self.0.starts_with("EXECABORT ")
    }

    /// Converts an error for a command that was partly carried out, so that no client takes it for one that changed
    /// nothing.
    pub(super) fn halfway(self) -> Self {
        if self.is_unknown() {
            return self;
        }
        let (_, message) = self.0.split_once(' ').unwrap_or_default();
        Self(format!("{UNKNOWN} the command was done at least in part; {message}").into())
    }

    /// Creates the error that redirects a client to the node that has the slot's keys.
    pub(super) fn moved(slot: u16, host: &str, port: i64) -> Self {
        Self(Cow::Owned(format!("MOVED {slot} {host}:{port}")))
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Self {
        Self::Error(failure.0.into_owned())
    }
}

impl From<FieldRefused> for Failure {
    fn from(refused: FieldRefused) -> Self {
        Self::new(&refused)
    }
}

/// Clients retry after `TRYAGAIN`, `CLUSTERDOWN` and `LOADING`, so these are only used if nothing was changed.
impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let word = match (error.outcome, error.code) {
            (Outcome::Unknown, _) => UNKNOWN,
            (Outcome::Rejected, ErrorCode::DiskFull) => "OOM",
            (Outcome::Rejected, ErrorCode::QuorumUnavailable) => "CLUSTERDOWN",
            (Outcome::Rejected, ErrorCode::Unauthenticated) => "NOAUTH",
            (Outcome::Rejected, ErrorCode::PermissionDenied) => "NOPERM",
            // More clients retry after `LOADING` than after `TRYAGAIN`.
            (Outcome::Rejected, ErrorCode::Unavailable) => "LOADING",
            (Outcome::Rejected, code) if code.is_retryable() => "TRYAGAIN",
            (Outcome::Rejected, _) => "ERR",
        };
        Self(Cow::Owned(format!("{word} {}", error.message)))
    }
}

/// Rewords an error after which clients would repeat the whole pipeline, with its writes that have succeeded.
pub(super) fn forbid_repeating(reply: &mut Reply) {
    if let Reply::Error(text) = reply
        && let Some(("TRYAGAIN" | "CLUSTERDOWN" | "LOADING", _)) = text.split_once(' ')
    {
        text.insert_str(0, "ERR not executed: ");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_half_done_is_not_said_to_have_never_happened() {
        let halfway = |text| Failure::known(text).halfway();
        let unknown = "ERR outcome unknown: the command was done at least in part; x";
        for refused in ["TRYAGAIN x", "CLUSTERDOWN x", "LOADING x", "OOM x", "ERR x"] {
            assert_eq!(halfway(refused), Failure::known(unknown));
        }
        assert_eq!(halfway(unknown), Failure::known(unknown));
    }

    #[test]
    fn a_command_at_fault_is_told_from_a_node_that_is() {
        for text in ["LOADING x", "OOM x", "ERR outcome unknown: x"] {
            assert!(Failure::known(text).is_of_node(), "{text}");
        }
        for failure in [Failure::WRONG_TYPE, Failure::SYNTAX] {
            assert!(!failure.is_of_node(), "{failure:?}");
        }
        let aborted = Failure::known("ERR x").of_transaction();
        assert_eq!(aborted, Failure::aborted("ERR x"));
        assert_eq!(aborted.clone().of_transaction(), aborted);
        let unknown = Failure::known("ERR outcome unknown: x");
        assert_eq!(unknown.clone().of_transaction(), unknown);
    }

    #[test]
    fn clients_try_again_only_what_never_happened() {
        for (error, expected) in [
            (
                RequestError::rejected(ErrorCode::Overloaded, "x"),
                "TRYAGAIN x",
            ),
            (
                RequestError::rejected(ErrorCode::QuorumUnavailable, "x"),
                "CLUSTERDOWN x",
            ),
            (
                RequestError::rejected(ErrorCode::Unavailable, "x"),
                "LOADING x",
            ),
            (RequestError::rejected(ErrorCode::DiskFull, "x"), "OOM x"),
            (RequestError::rejected(ErrorCode::TooLarge, "x"), "ERR x"),
            (
                RequestError::unknown(ErrorCode::Timeout, "x"),
                "ERR outcome unknown: x",
            ),
        ] {
            let expected = Reply::Error(expected.to_owned());
            assert_eq!(Reply::from(Failure::from(error)), expected);
        }
    }
}
