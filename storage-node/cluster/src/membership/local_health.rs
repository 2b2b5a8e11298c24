//! Scores how far this node may trust its own observations: pure (Dadgar, Phillips & Currey, "Lifeguard", 2017).
//!
//! Most false accusations come from a slow observer. So anything that suggests that this node itself is slow makes it
//! give others more time to answer: nobody answers it, not even helpers that have nothing to do with the node that it
//! asked about; other nodes suspect it; or its own clock runs ahead of it.

use std::time::Duration;

/// Highest score, which means that the node is least healthy.
const WORST: u32 = 8;

/// Score of this node's own health: 0 is healthy, 8 is the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LocalHealth(u32);

impl LocalHealth {
    /// Improves the score by one: a node answered in time.
    pub(super) fn better(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Worsens the score by the number of observations that speak against this node itself.
    pub(super) fn worse(&mut self, by: usize) {
        let by = u32::try_from(by).unwrap_or(WORST);
        self.0 = self.0.saturating_add(by).min(WORST);
    }

    /// Returns the score, from 0 (healthy) to 8.
    pub(super) fn score(self) -> u32 {
        self.0
    }

    /// Lengthens a timeout for others according to the score: by a factor of 1 to 9.
    pub(super) fn stretch(self, time: Duration) -> Duration {
        time * (self.0 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_slow_gives_others_more_time_and_recovers() {
        let mut health = LocalHealth::default();
        let time = Duration::from_millis(500);
        assert_eq!(health.stretch(time), time);
        health.worse(100);
        assert_eq!(health.stretch(time), 9 * time);
        for _ in 0..20 {
            health.better();
        }
        assert_eq!(health, LocalHealth::default());
    }
}
