//! Exit codes, and the error messages for people.

use std::process::ExitCode;

use annulus_client::{ClientError, ErrorCode, Key, KeyspaceName, Outcome};
use annulus_proto::model::phrases::{DOES_NOT_EXIST, HAVE_TYPES, OF_CONDITION, OF_KEYSPACE};

use crate::output::say;

/// Exit code of the command. Scripts rely on the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success.
    Done,
    /// Failure for any other reason.
    Failed,
    /// Wrong command line. `clap` exits with the same code.
    Usage,
    /// There is no such key, node or keyspace.
    NotFound,
    /// Too few replicas took part, or not in time; or nobody knows whether a write took effect.
    NoQuorum,
    /// A condition of the write did not hold, and nothing was written.
    Unmet,
    /// Any other code, such as that of the command that `annulus lock` ran.
    Other(u8),
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Done => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::NotFound => 3,
            Exit::NoQuorum => 4,
            Exit::Unmet => 5,
            Exit::Other(code) => code,
        })
    }
}

/// Reports that a key does not exist.
pub(crate) fn say_not_found(key: &Key, keyspace: &KeyspaceName) {
    say!("error: key {key} not found in keyspace {keyspace}");
}

/// A mistake in the command line that only shows while the command runs.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UsageError(pub(crate) String);

/// Names of request fields in nodes' error messages, with the command line options that set them.
const OPTIONS: [(&str, &str); 17] = [
    ("r", "--read-consistency"),
    ("read_consistency", "--read-consistency"),
    ("w", "--write-consistency"),
    ("write_consistency", "--write-consistency"),
    ("min_context", "--min-context"),
    ("context", "--context"),
    ("keyspace", "--keyspace"),
    ("sloppy", "--sloppy"),
    ("ttl", "--ttl"),
    ("conflict", "--conflict"),
    ("read", "--read-consistency"),
    ("write", "--write-consistency"),
    ("default_ttl", "--default-ttl"),
    ("durability", "--durability"),
    ("max_value_bytes", "--max-value-bytes"),
    ("max_bytes", "--max-bytes"),
    ("evict", "--evict"),
];

/// Prints to stderr why the command failed and what to do. Returns the exit code.
pub(crate) fn report(error: &anyhow::Error) -> Exit {
    let Some(client) = error.downcast_ref::<ClientError>() else {
        say!("error: {error:#}");
        return if error.is::<UsageError>() {
            Exit::Usage
        } else {
            Exit::Failed
        };
    };
    let said = format!("{error:#}").replacen(&client.message, &with_option(&client.message), 1);
    say!("error: {said}");
    if let Some(hint) = hint(client) {
        say!("hint: {hint}");
    }
    code(client)
}

/// Replaces a field's name in a node's error message by the option's name.
fn with_option(message: &str) -> String {
    let named = message.split_once(": ").and_then(|(field, rest)| {
        let (_, option) = OPTIONS.iter().find(|(name, _)| *name == field)?;
        Some(format!("{option}: {rest}"))
    });
    named.unwrap_or_else(|| message.to_owned())
}

fn code(error: &ClientError) -> Exit {
    match error.code {
        // Whatever the last attempt was refused for, an earlier one may have made the write.
        _ if error.outcome == Outcome::Unknown => Exit::NoQuorum,
        ErrorCode::InvalidArgument if lacks_keyspace(error) => Exit::NotFound,
        // Refused by a node, so an option or an argument was wrong.
        ErrorCode::InvalidArgument if error.attempts > 0 => Exit::Usage,
        ErrorCode::QuorumUnavailable | ErrorCode::Timeout => Exit::NoQuorum,
        ErrorCode::NotFound => Exit::NotFound,
        ErrorCode::Conflict if is_unmet(error) => Exit::Unmet,
        _ => Exit::Failed,
    }
}

/// Returns whether the error means that a condition did not hold; nodes report these as the field `if`.
pub(crate) fn is_unmet(error: &ClientError) -> bool {
    error.message.starts_with(OF_CONDITION)
}

/// Returns whether the error means that the keyspace's values have types, which need calls of their own.
pub(crate) fn has_types(error: &ClientError) -> bool {
    error.message.starts_with(OF_KEYSPACE) && error.message.contains(HAVE_TYPES)
}

/// Returns whether the error means that there is no such keyspace; nodes report this as the field `keyspace`.
pub(crate) fn lacks_keyspace(error: &ClientError) -> bool {
    error.message.starts_with(OF_KEYSPACE) && error.message.contains(DOES_NOT_EXIST)
}

/// Text in the errors of the TLS client when it does not trust a node's certificate.
const NOT_BELIEVED: &str = "invalid peer certificate";

fn hint(error: &ClientError) -> Option<&'static str> {
    if error.message.contains(NOT_BELIEVED) && error.message.contains("expired") {
        return Some(
            "the node's certificate has expired, unless this machine's clock is wrong: renew it \
             (docs/operations/alerts.md, AnnulusCertificateEnds)",
        );
    }
    if error.message.contains(NOT_BELIEVED) {
        return Some(
            "the server's certificate can't be verified with the CA in --ca FILE (or ANNULUS_CA): use this cluster's \
             CA, and a host name that is in the certificate (docs/operations/security.md)",
        );
    }
    if !error.reached && error.attempts > 0 {
        return Some(
            "start a local ring with `annulus dev`, or forward a cluster's port with \
             `kubectl port-forward service/CLUSTER 9600`, or name a node with \
             --endpoint HOST:PORT (or ANNULUS_ENDPOINT); without one, 127.0.0.1:9600 and then \
             the nodes of the local ring are tried",
        );
    }
    match (error.code, error.outcome) {
        (ErrorCode::Unauthenticated, _) => Some(
            "take a KVUser's Secret with --from-secret NAME, or set ANNULUS_USER and ANNULUS_PASSWORD, which a local ring \
             has in its client.env",
        ),
        (ErrorCode::Conflict, Outcome::Unknown) if is_unmet(error) => Some(
            "this write itself may have changed the key; read the key to see whose value it has",
        ),
        (ErrorCode::Conflict, Outcome::Rejected) if is_unmet(error) => None,
        (ErrorCode::Conflict, Outcome::Rejected) => {
            Some("read the key, merge its siblings, and write back with --context")
        }
        (ErrorCode::QuorumUnavailable | ErrorCode::Timeout, Outcome::Unknown) => Some(
            "the request may or may not take effect; `annulus status` shows which nodes are missing",
        ),
        (ErrorCode::QuorumUnavailable | ErrorCode::Timeout, Outcome::Rejected) => Some(
            "the request that failed had no effect; `annulus status` shows which nodes are missing",
        ),
        (_, Outcome::Unknown) => Some("the request may have taken effect; read the key to see"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::FieldRefused;

    use super::*;

    #[tokio::test]
    async fn an_unreachable_endpoint_fails_with_advice() {
        use annulus_client::{Client, ClientOptions};
        // Port 1 of loopback: nobody listens there.
        let result = Client::connect(["127.0.0.1:1"], ClientOptions::default()).await;
        let error = result.err().expect("nobody listens on port 1");
        assert_eq!(code(&error), Exit::Failed);
        assert!(hint(&error).expect("advice").contains("annulus dev"));
    }

    #[test]
    fn who_is_not_believed_is_no_node_that_is_missing() {
        let refused = FieldRefused::invalid("node", "invalid peer certificate: UnknownIssuer");
        let error = ClientError::from(refused);
        assert!(hint(&error).expect("advice").contains("--ca"));
        let expired =
            FieldRefused::invalid("node", "invalid peer certificate: certificate expired");
        assert!(hint(&expired.into()).expect("advice").contains("renew"));
    }

    #[test]
    fn a_refused_retry_does_not_hide_that_the_write_may_have_been_made() {
        for (field, why) in [
            ("keyspace", "nope does not exist"),
            ("sloppy", "is not allowed"),
        ] {
            let mut error = ClientError::from(FieldRefused::invalid(field, why));
            (error.outcome, error.attempts) = (Outcome::Unknown, 2);
            assert_eq!(code(&error), Exit::NoQuorum, "{error}");
        }
    }

    #[test]
    fn a_keyspace_that_does_not_exist_is_not_found() {
        let refused = FieldRefused::invalid("keyspace", "nope does not exist; `annulus …`");
        assert_eq!(code(&ClientError::from(refused)), Exit::NotFound);
    }

    #[test]
    fn a_condition_is_unmet_only_if_nothing_was_written() {
        let refused = FieldRefused::invalid("if", "the key has a value");
        let mut error = ClientError::from(refused);
        error.code = ErrorCode::Conflict;
        assert_eq!((code(&error), hint(&error)), (Exit::Unmet, None));
        error.outcome = Outcome::Unknown;
        assert_eq!(code(&error), Exit::NoQuorum);
        assert!(hint(&error).expect("advice").contains("read the key"));
    }

    #[test]
    fn a_write_whose_answer_was_lost_says_that_it_may_have_happened() {
        let mut error = ClientError::from(FieldRefused::invalid("node", "can't be reached"));
        (error.code, error.outcome) = (ErrorCode::Unavailable, Outcome::Unknown);
        assert_eq!(code(&error), Exit::NoQuorum);
        assert!(
            hint(&error)
                .expect("advice")
                .contains("may have taken effect")
        );
    }

    #[test]
    fn a_conflict_that_may_have_been_written_is_not_blamed_on_siblings() {
        let mut error = ClientError::from(FieldRefused::invalid("key", "was written too often"));
        (error.code, error.outcome) = (ErrorCode::Conflict, Outcome::Unknown);
        let advice = hint(&error).expect("advice");
        assert!(advice.contains("may have taken effect"), "{advice}");
    }

    #[test]
    fn a_refused_field_is_named_as_the_option_that_set_it() {
        let said = with_option("r: 4 replicas are asked for, each key has 3");
        assert_eq!(
            said,
            "--read-consistency: 4 replicas are asked for, each key has 3"
        );
        assert_eq!(with_option("no field: x"), "no field: x");
    }

    #[test]
    fn usage_errors_end_as_clap_s_do() {
        let error = anyhow::Error::new(UsageError("wrong".into()));
        assert_eq!(report(&error), Exit::Usage);
    }
}
