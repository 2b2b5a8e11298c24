//! Parses paths into the API form, the keyspace and the key that they name.
//!
//! Paths are split before they are decoded, so that an encoded `/` remains part of its key.

use annulus_proto::model::{FieldRefused, Key, KeyspaceName};

/// API form of a request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// JSON values, one per key: `/v1/data/…`.
    Data,
    /// Base64 values with contexts, siblings: `/kv/…`.
    Kv,
    /// Typed values: `/v1/types/…`.
    Types,
}

/// The API form, keyspace and key that a path names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) form: Form,
    pub(super) keyspace: KeyspaceName,
    pub(super) key: Key,
}

/// Reason why a path names no key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PathError {
    /// Nothing is served under it.
    Unknown,
    /// A part of the path is invalid.
    Refused(FieldRefused),
}

impl From<FieldRefused> for PathError {
    fn from(refused: FieldRefused) -> Self {
        Self::Refused(refused)
    }
}

impl Target {
    /// Parses the raw path of a request.
    pub(super) fn parse(path: &str) -> Result<Self, PathError> {
        let (form, keyspace, key) = if let Some(key) = path.strip_prefix("/kv/") {
            (Form::Kv, KeyspaceName::kv(), key)
        } else if let Some(key) = path.strip_prefix("/v1/data/") {
            (Form::Data, KeyspaceName::data(), key)
        } else if let Some(key) = path.strip_prefix("/v1/types/") {
            (Form::Types, KeyspaceName::types(), key)
        } else {
            let rest = path
                .strip_prefix("/v1/keyspaces/")
                .ok_or(PathError::Unknown)?;
            let mut parts = rest.splitn(3, '/');
            let (Some(keyspace), Some(form), Some(key)) =
                (parts.next(), parts.next(), parts.next())
            else {
                return Err(PathError::Unknown);
            };
            let form = match form {
                "data" => Form::Data,
                "kv" => Form::Kv,
                "types" => Form::Types,
                _ => return Err(PathError::Unknown),
            };
            let keyspace = decode(keyspace, "keyspace")?;
            (form, KeyspaceName::new(&keyspace)?, key)
        };
        Ok(Self {
            form,
            keyspace,
            key: decode_key(key)?,
        })
    }
}

/// Returns the keyspace whose keys a path lists; `None` for other paths.
pub(super) fn listed_keyspace(path: &str) -> Option<Result<KeyspaceName, FieldRefused>> {
    let keyspace = path.strip_prefix("/v1/keyspaces/")?.strip_suffix("/keys")?;
    let read = |keyspace| KeyspaceName::new(&decode(keyspace, "keyspace")?);
    (!keyspace.contains('/')).then(|| read(keyspace))
}

/// Returns the keyspace that is itself the subject of a path, with no name for the list of all keyspaces; `None` for
/// other paths.
pub(super) fn keyspaces(path: &str) -> Option<Result<Option<KeyspaceName>, FieldRefused>> {
    let rest = path.strip_prefix("/v1/keyspaces")?;
    if rest.is_empty() {
        return Some(Ok(None));
    }
    let keyspace = rest.strip_prefix('/')?;
    let read = |keyspace| KeyspaceName::new(&decode(keyspace, "keyspace")?).map(Some);
    (!keyspace.contains('/')).then(|| read(keyspace))
}

fn decode_key(segment: &str) -> Result<Key, FieldRefused> {
    // A second segment is not accepted as part of the key. Otherwise, clients that forget to encode keys would work for
    // some keys but not for others ("a/../b").
    if segment.contains('/') {
        return Err(FieldRefused::invalid("key", "holds a '/'; write it as %2F"));
    }
    Key::new(decode(segment, "key")?.into_bytes())
}

fn decode(segment: &str, field: &'static str) -> Result<String, FieldRefused> {
    let mut bytes = Vec::with_capacity(segment.len());
    let mut rest = segment.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digits = [rest.next(), rest.next()].map(|digit| char::from(digit?).to_digit(16));
        let [Some(high), Some(low)] = digits else {
            return Err(FieldRefused::invalid(
                field,
                "has a '%' without two hexadecimal digits",
            ));
        };
        bytes.push(u8::try_from(high << 4 | low).expect("two hexadecimal digits are a byte"));
    }
    String::from_utf8(bytes).map_err(|_| {
        FieldRefused::invalid(field, "is not UTF-8; use gRPC for keys of arbitrary bytes")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_of(path: &str) -> Vec<u8> {
        Target::parse(path).unwrap().key.as_bytes().to_vec()
    }

    #[test]
    fn forms_and_keyspaces_are_told_apart() {
        for (path, form, keyspace) in [
            ("/kv/x", Form::Kv, "kv"),
            ("/v1/data/x", Form::Data, "data"),
            ("/v1/types/x", Form::Types, "types"),
            ("/v1/keyspaces/orders/kv/x", Form::Kv, "orders"),
            ("/v1/keyspaces/orders/data/x", Form::Data, "orders"),
            ("/v1/keyspaces/orders/types/x", Form::Types, "orders"),
        ] {
            let target = Target::parse(path).unwrap();
            assert_eq!(
                (target.form, target.keyspace.as_str()),
                (form, keyspace),
                "{path}"
            );
            assert_eq!(target.key.as_bytes(), b"x");
        }
    }

    #[test]
    fn any_character_can_be_encoded() {
        assert_eq!(key_of("/kv/a%2Fb"), b"a/b");
        assert_eq!(key_of("/kv/%00"), b"\0");
        assert_eq!(key_of("/kv/%c3%BC+%2B"), "ü++".as_bytes());
        assert_eq!(key_of("/kv/.."), b"..");
        assert_eq!(key_of(&format!("/kv/{}", "%C3%BC".repeat(256))).len(), 512);
    }

    #[test]
    fn bad_keys_and_keyspaces_are_refused_by_name() {
        for (path, field) in [
            ("/kv/", "key"),
            ("/v1/data/", "key"),
            ("/kv/a/b", "key"),
            ("/kv/%", "key"),
            ("/kv/%4", "key"),
            ("/kv/%zz", "key"),
            ("/kv/%+1", "key"),
            ("/kv/%ff", "key"),
            ("/v1/keyspaces/A/kv/x", "keyspace"),
            ("/v1/keyspaces//kv/x", "keyspace"),
        ] {
            match Target::parse(path) {
                Err(PathError::Refused(refused)) => assert_eq!(refused.field, field, "{path}"),
                other => panic!("{path}: {other:?}"),
            }
        }
        let long = format!("/kv/{}", "a".repeat(257));
        assert!(matches!(Target::parse(&long), Err(PathError::Refused(_))));
    }

    #[test]
    fn a_listing_names_a_keyspace_and_no_key() {
        let orders = KeyspaceName::new("orders").unwrap();
        let listed = |path| listed_keyspace(path);
        assert_eq!(listed("/v1/keyspaces/orders/keys"), Some(Ok(orders)));
        assert!(matches!(listed("/v1/keyspaces/A/keys"), Some(Err(_))));
        for other in [
            "/v1/keyspaces/keys",
            "/v1/keyspaces/orders/kv/keys",
            "/kv/keys",
        ] {
            assert_eq!(listed(other), None, "{other}");
        }
    }

    #[test]
    fn keyspaces_have_paths_of_their_own() {
        let orders = KeyspaceName::new("orders").unwrap();
        assert_eq!(keyspaces("/v1/keyspaces"), Some(Ok(None)));
        assert_eq!(keyspaces("/v1/keyspaces/orders"), Some(Ok(Some(orders))));
        assert!(matches!(keyspaces("/v1/keyspaces/"), Some(Err(_))));
        for other in ["/v1/keyspaces/orders/kv/x", "/v1/keyspacesx", "/v1/data/x"] {
            assert_eq!(keyspaces(other), None, "{other}");
        }
    }

    #[test]
    fn other_paths_are_unknown() {
        for path in [
            "/",
            "/kv",
            "/v1",
            "/v1/data",
            "/v1/keyspaces/a/b/c",
            "/v1/keyspaces/a/kv",
        ] {
            assert_eq!(Target::parse(path), Err(PathError::Unknown), "{path}");
        }
    }
}
