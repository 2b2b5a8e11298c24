//! Names of keyspaces.

use std::sync::Arc;

use annulus_ring::SLOTTED;
use derive_more::Display;

use super::FieldRefused;

/// Most bytes in the name of a keyspace.
pub const MAX_KEYSPACE_NAME_BYTES: usize = 63;

/// Separates the name that users gave from the version at which the keyspace was made. Behind the version stands
/// [`SLOTTED`], if the keyspace places its keys by hash slots.
const SEPARATOR: char = '.';

/// Form of the names that mark restores: `0` stands for any hexadecimal digit. Users' own names hardly have it.
const RESTORE_MARK: &str = "restoring-00000000t000000z-00000000";

/// Name of a keyspace: 1 to 63 lower-case letters, digits and hyphens, beginning with a letter (a DNS label, so that it
/// can name a Kubernetes object). Cheap to clone.
///
/// A keyspace that was made after its ring was founded has a second, internal name, by which nodes know it
/// ([`Self::made_at`]). Each time that a keyspace is made it gets a new one, so it never shows keys of an earlier
/// keyspace with the same name. People see only the name that they gave. `Display` writes that one, and
/// `Debug` the internal one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, Display)]
#[debug("{_0}")]
#[display("{}", self.given())]
pub struct KeyspaceName(Arc<str>);

impl KeyspaceName {
    /// Builds a name if its form is valid. It does not check whether the keyspace exists.
    pub fn new(name: &str) -> Result<Self, FieldRefused> {
        let well_formed = name.len() <= MAX_KEYSPACE_NAME_BYTES
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && !name.ends_with('-')
            && name
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if well_formed {
            Ok(Self(name.into()))
        } else {
            Err(FieldRefused::invalid(
                "keyspace",
                "must be 1 to 63 lower-case letters, digits and hyphens, and begin with a letter",
            ))
        }
    }

    /// Returns the name of the default keyspace, which `/kv/…` uses.
    pub fn kv() -> Self {
        Self("kv".into())
    }

    /// Returns the name of the keyspace that `/v1/data/…` uses.
    pub fn data() -> Self {
        Self("data".into())
    }

    /// Returns the name of the keyspace that `/v1/types/…` uses. Its values have types, and its keys have hash slots.
    pub fn types() -> Self {
        Self("types".into())
    }

    /// Parses a name from the wire. An empty one stands for `kv`.
    pub fn from_wire(name: &str) -> Result<Self, FieldRefused> {
        if name.is_empty() {
            Ok(Self::kv())
        } else {
            Self::new(name)
        }
    }

    /// Returns the internal name of the keyspace with this name that was made by this version of the nodes' list of
    /// keyspaces.
    #[must_use]
    pub fn made_at(&self, version: u64) -> Self {
        Self(format!("{}{SEPARATOR}{version}", self.given()).into())
    }

    /// Returns the internal name of the keyspace with this name. `made` is the version of the nodes' list of keyspaces
    /// that made it; `None` if it is as old as its ring. The name also says whether the keyspace has hash slots,
    /// because the placement of keys depends on the name alone.
    #[must_use]
    pub fn stored(&self, made: Option<u64>, has_slots: bool) -> Self {
        // The first keyspace `types` is known to have slots.
        if has_slots && (made.is_some() || *self != Self::types()) {
            let version = made.unwrap_or(1);
            return Self(format!("{}{SEPARATOR}{version}{SLOTTED}", self.given()).into());
        }
        made.map_or_else(|| self.clone(), |version| self.made_at(version))
    }

    /// Parses a name as nodes write it, to each other and to disks: one that users gave, or one from [`Self::stored`].
    pub fn from_stored(name: &str) -> Result<Self, FieldRefused> {
        let Some((given, version)) = name.split_once(SEPARATOR) else {
            return Self::new(name);
        };
        Self::new(given)?;
        let version = version.strip_suffix(SLOTTED).unwrap_or(version);
        let number = version.parse::<u64>().ok();
        if number.is_some_and(|number| number.to_string() == version) {
            Ok(Self(name.into()))
        } else {
            let reason = "has no version of a document behind its dot";
            Err(FieldRefused::invalid("keyspace", reason))
        }
    }

    /// Returns the name as nodes write it.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name that users gave.
    pub fn given(&self) -> &str {
        self.0
            .split_once(SEPARATOR)
            .map_or(&*self.0, |(given, _)| given)
    }

    /// Returns whether a keyspace with this name marks the restore of a backup that is not complete.
    pub fn marks_a_restore(&self) -> bool {
        let fits = |(form, letter): (u8, u8)| match form {
            b'0' => letter.is_ascii_hexdigit(),
            _ => letter == form,
        };
        let name = self.given();
        name.len() == RESTORE_MARK.len() && RESTORE_MARK.bytes().zip(name.bytes()).all(fits)
    }

    /// Returns the version of the nodes' list of keyspaces that made this one; `None` if it is as old as its ring.
    pub fn made(&self) -> Option<u64> {
        let (_, version) = self.0.split_once(SEPARATOR)?;
        let version = version.strip_suffix(SLOTTED).unwrap_or(version);
        version.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dns_labels_are_names() {
        for good in ["kv", "data", "a", "orders-2"] {
            assert!(KeyspaceName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "2a", "-a", "a-", "A", "a_b", "a/b", &"a".repeat(64)] {
            assert!(KeyspaceName::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_keyspace_that_is_made_again_is_another_one_for_nodes() {
        let orders = KeyspaceName::new("orders").unwrap();
        let (first, second) = (orders.made_at(5), orders.made_at(12));
        assert_eq!((first.as_str(), first.made()), ("orders.5", Some(5)));
        assert_ne!(first, second);
        assert_eq!(second.to_string(), "orders");
        assert_eq!(first.made_at(12), second);
        for stored in [&orders, &first, &second] {
            assert_eq!(
                KeyspaceName::from_stored(stored.as_str()),
                Ok(stored.clone())
            );
        }
        for bad in [
            "orders.",
            "orders.x",
            "orders.05",
            "orders.s",
            "orders.5ss",
            ".5",
            "Orders.5",
            "orders.5.6",
        ] {
            assert!(KeyspaceName::from_stored(bad).is_err(), "{bad}");
        }
        assert!(
            KeyspaceName::new("orders.5").is_err(),
            "users can't name it"
        );
    }

    #[test]
    fn the_name_that_nodes_know_says_whether_keys_have_slots() {
        let (tags, types) = (KeyspaceName::new("tags").unwrap(), KeyspaceName::types());
        for (stored, name, made) in [
            (tags.stored(None, false), "tags", None),
            (tags.stored(Some(8), false), "tags.8", Some(8)),
            (tags.stored(Some(8), true), "tags.8s", Some(8)),
            (tags.stored(None, true), "tags.1s", Some(1)),
            (types.stored(None, true), "types", None),
            (types.stored(Some(5), true), "types.5s", Some(5)),
        ] {
            assert_eq!((stored.as_str(), stored.made()), (name, made));
            assert_eq!(KeyspaceName::from_stored(name), Ok(stored));
        }
    }
}
