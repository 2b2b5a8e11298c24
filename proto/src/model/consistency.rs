//! Consistency levels: how many replicas must take part in a request.

use std::fmt;
use std::num::NonZeroU8;
use std::str::FromStr;

use strum::IntoStaticStr;

use super::FieldRefused;

/// Number of a key's N owners that must answer a read or store a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Consistency {
    /// One owner.
    One,
    /// More than half of the owners.
    Quorum,
    /// All owners.
    All,
    /// Another name of `Quorum`, which only counts owners at the coordinator's site.
    LocalQuorum,
    /// More than half of the owners at every site. Only single writes and deletes can ask for it.
    EachQuorum,
    /// This number of owners.
    Count(NonZeroU8),
}

impl Consistency {
    /// Returns the number of replicas that are needed, for a key with this number of owners (N). `None` if that is more
    /// than there are.
    pub fn resolve(self, owners: usize) -> Option<usize> {
        let needed = match self {
            Self::One => 1,
            Self::Quorum | Self::LocalQuorum | Self::EachQuorum => owners / 2 + 1,
            Self::All => owners,
            Self::Count(count) => usize::from(count.get()),
        };
        (needed <= owners).then_some(needed)
    }

    /// Returns whether the level asks for more than half of the owners, however many there are.
    pub fn is_majority(self) -> bool {
        matches!(self, Self::Quorum | Self::LocalQuorum | Self::EachQuorum)
    }

    /// Returns the usual name of a level that has two: `quorum` for `local_quorum`, and `one` for `1`.
    #[must_use]
    pub fn canonical(self) -> Self {
        match self {
            Self::LocalQuorum => Self::Quorum,
            Self::Count(NonZeroU8::MIN) => Self::One,
            other => other,
        }
    }

    /// Returns the level without what it asks of other sites.
    #[must_use]
    pub fn at_one_site(self) -> Self {
        match self {
            Self::EachQuorum => Self::Quorum,
            other => other,
        }
    }

    /// Parses the level from the wire. An empty text stands for the keyspace's default, and gives `None`.
    pub fn from_wire(field: &'static str, text: &str) -> Result<Option<Self>, FieldRefused> {
        if text.is_empty() {
            return Ok(None);
        }
        text.parse()
            .map(Some)
            .map_err(|reason: ConsistencyUnknown| FieldRefused::invalid(field, reason.to_string()))
    }

    /// Returns a name for metrics. All numbers have the name `count`, so there are only a few different ones.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// Error for a text that is not a consistency level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a consistency level; give one, quorum, all, local_quorum, each_quorum or a number from 1"
)]
pub struct ConsistencyUnknown(String);

impl FromStr for Consistency {
    type Err = ConsistencyUnknown;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "one" => Ok(Self::One),
            "quorum" => Ok(Self::Quorum),
            "all" => Ok(Self::All),
            "local_quorum" => Ok(Self::LocalQuorum),
            "each_quorum" => Ok(Self::EachQuorum),
            number => number
                .parse()
                .map(Self::Count)
                .map_err(|_| ConsistencyUnknown(text.chars().take(32).collect())),
        }
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => count.fmt(f),
            named => f.write_str(named.label()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_resolve_against_the_number_of_owners() {
        assert_eq!(Consistency::Quorum.resolve(3), Some(2));
        assert_eq!(Consistency::Quorum.resolve(4), Some(3));
        assert_eq!(Consistency::EachQuorum.resolve(3), Some(2));
        assert_eq!(Consistency::All.resolve(3), Some(3));
        assert_eq!("4".parse::<Consistency>().unwrap().resolve(3), None);
        assert!("0".parse::<Consistency>().is_err());
    }

    #[test]
    fn case_does_not_matter() {
        assert_eq!("LOCAL_QUORUM".parse(), Ok(Consistency::LocalQuorum));
    }
}
