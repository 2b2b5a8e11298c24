//! Decides whether a read repairs stale owners, and whether the reader waits for that: pure.
//!
//! Blocking repair makes quorum reads monotonic: if a failed write has left a state on a minority of the owners and a
//! read shows it, a write quorum holds it before the answer leaves (as with Cassandra's `BLOCKING`). During a move
//! that is a quorum of the old owners and one of the new, whichever the next read asks.

/// How far the merged state is spread among the owners that a read has asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Staleness {
    /// Number of owners that lack part of the merged state.
    pub stale: usize,
    /// Number of owners that still have to take the merged state before it counts as written, in the set of owners
    /// that lacks most. No more owners are needed than the read has asked.
    pub missing: usize,
}

/// How a read repairs owners that lack part of what it found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Nothing: all contacted owners hold the same, and they are enough.
    None,
    /// Repairs them in the background, after the answer.
    Background,
    /// Repairs them, and answers once enough owners hold the merged state.
    Blocking,
}

/// Decides how to repair. `read` is the number of owners that the reader asked for, `quorum` a majority of all
/// owners.
pub fn decide(spread: Staleness, read: usize, quorum: usize) -> Repair {
    if read >= quorum && spread.missing > 0 {
        Repair::Blocking
    } else if spread.stale > 0 {
        Repair::Background
    } else {
        Repair::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows() {
        // stale, missing, read, quorum → repair
        let rows = [
            (0, 0, 2, 2, Repair::None),
            (1, 1, 2, 2, Repair::Blocking),
            (2, 2, 2, 2, Repair::Blocking),
            (1, 0, 3, 2, Repair::Background),
            (1, 1, 1, 2, Repair::Background),
            // All that answered are the same, but too few of them are new owners.
            (0, 1, 2, 2, Repair::Blocking),
            (0, 1, 1, 2, Repair::None),
        ];
        for (stale, missing, read, quorum, expected) in rows {
            let spread = Staleness { stale, missing };
            assert_eq!(decide(spread, read, quorum), expected, "{spread:?}");
        }
    }
}
