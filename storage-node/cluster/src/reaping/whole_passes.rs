//! Decides which passes read all data: pure.
//!
//! The other passes skip lasting values. So they would neither meet damage there, nor the keys of a deleted keyspace.
//! A deletion takes two whole passes, because writes that were under way may add keys behind the first.

/// Counts the passes until the next whole one.
#[derive(Debug)]
pub(super) struct WholePasses {
    /// Number of passes from one whole pass to the next.
    every: u32,
    /// Number of passes that may skip before the next whole one.
    skipping: u32,
    /// The counter of deleted keyspaces when the latest pass began.
    deletions: u64,
}

impl WholePasses {
    /// Begins with a whole pass. `deletions`: the counter of deleted keyspaces.
    pub(super) fn new(every: u32, deletions: u64) -> Self {
        Self {
            every,
            skipping: 0,
            deletions,
        }
    }

    /// Notes that a pass begins at this value of the counter. Returns whether it is a whole one.
    pub(super) fn begin(&mut self, deletions: u64) -> bool {
        if std::mem::replace(&mut self.deletions, deletions) != deletions {
            self.skipping = 0;
            return true;
        }
        let is_whole = self.skipping == 0;
        let left = if is_whole { self.every } else { self.skipping };
        self.skipping = left.saturating_sub(1);
        is_whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a `W` for each whole pass, and a dot for each other one. They begin at these values of the counter.
    fn passes(every: u32, deletions: &[u64]) -> String {
        let mut passes = WholePasses::new(every, 1);
        let are_whole = deletions.iter().map(|counter| passes.begin(*counter));
        are_whole.map(|it| if it { 'W' } else { '.' }).collect()
    }

    #[test]
    fn whole_passes_come_at_the_start_and_then_regularly() {
        assert_eq!(passes(3, &[1; 7]), "W..W..W");
        assert_eq!(passes(1, &[1; 3]), "WWW");
    }

    #[test]
    fn two_whole_passes_follow_the_last_deletion() {
        assert_eq!(passes(24, &[1, 1, 2, 2, 2, 3, 4, 4, 4]), "W.WW.WWW.");
    }
}
