//! Messages between nodes about the document of keyspaces, which are authenticated: a forged document could delete all
//! data, and anybody who reaches a node's peer port can send one.

use annulus_causality::ContextKey;
use annulus_proto::model::FieldRefused;
use annulus_proto::peer::v1::Sealed;
use annulus_replica::keyspace::document::MAX_DOCUMENT_BYTES;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Longest message in bytes: a vote contains two documents, and its answer one.
const MOST_BYTES: usize = 4 * MAX_DOCUMENT_BYTES;

/// Encodes a value as JSON, and adds an authentication code.
pub(super) fn seal(secret: &ContextKey, content: &impl Serialize) -> Sealed {
    let content = serde_json::to_vec(content).expect("names and plain fields become JSON");
    Sealed {
        seal: secret.seal(&content).to_vec().into(),
        content: content.into(),
    }
}

/// Checks the authentication code of another node's message, and decodes the message.
pub(super) fn open<T: DeserializeOwned>(
    secret: &ContextKey,
    field: &'static str,
    sealed: Option<&Sealed>,
) -> Result<T, FieldRefused> {
    let refused = |reason: &str| FieldRefused::invalid(field, reason);
    let Sealed { content, seal } = sealed.ok_or_else(|| refused("is missing"))?;
    if content.len() > MOST_BYTES {
        return Err(refused("is too long"));
    }
    if !secret.has_sealed(content, seal) {
        return Err(refused(
            "was not sealed under this cluster's secret; all nodes need the same context_key_file",
        ));
    }
    serde_json::from_slice(content).map_err(|error| refused(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_knows_the_secret_is_listened_to() {
        let (own, other) = (ContextKey::new([1; 32]), ContextKey::new([2; 32]));
        let sealed = seal(&own, &[1, 2]);
        assert_eq!(open::<[u8; 2]>(&own, "document", Some(&sealed)), Ok([1, 2]));
        assert!(open::<[u8; 2]>(&other, "document", Some(&sealed)).is_err());
        assert!(open::<[u8; 2]>(&own, "document", None).is_err());
        let forged = Sealed {
            content: "[3,4]".into(),
            ..sealed
        };
        assert!(open::<[u8; 2]>(&own, "document", Some(&forged)).is_err());
    }
}
