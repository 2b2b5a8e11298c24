//! The number of owners that a request needs.

/// The number of a key's owners that must answer a read, or hold a write.
///
/// While the number of copies (N) changes, a partition may have fewer owners than N. A majority is then one of the owners
/// that it has: 2 of 3, though it will be 3 of 5. A number that a client has named stays what it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Quorum {
    /// The number for a partition that has N owners; at least 1.
    pub count: usize,
    /// Whether a majority was asked for.
    pub is_majority: bool,
    /// Whether all owners were asked for, also those that are added during the request.
    pub is_all: bool,
}

impl Quorum {
    /// Returns the quorum of this many owners.
    pub fn exactly(count: usize) -> Self {
        Self {
            count,
            is_majority: false,
            is_all: false,
        }
    }

    /// Returns how many of these owners are needed: all of them at most.
    pub fn among(self, owners: usize) -> usize {
        if self.is_majority {
            owners / 2 + 1
        } else if self.is_all {
            owners
        } else {
            self.count.min(owners)
        }
    }
}
