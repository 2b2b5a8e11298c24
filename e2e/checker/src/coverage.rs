//! Measures for how many acknowledged values the rules can say that they must be present.

use std::fmt;
use std::ops::AddAssign;

use crate::history::History;
use crate::key_history::{KeyHistory, keys};
use crate::operation::Policy;

/// Number of acknowledged puts whose values only a context or a delete can replace, and how many of these the rules C1,
/// C4 and C5 can judge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Number of acknowledged puts in keyspaces that keep siblings and never lose acknowledged writes.
    pub puts: usize,
    /// Number of these puts whose values had to be present when their clients got the acknowledgement. The rules ask
    /// nothing of the others: something may already have replaced them.
    pub bound: usize,
}

impl Coverage {
    /// Measures the coverage of a history.
    pub fn of(history: &History) -> Self {
        Self::of_keys(&keys(history))
    }

    pub(crate) fn of_keys(keys: &[KeyHistory<'_>]) -> Self {
        let judged = keys
            .iter()
            .filter(|key| key.policy == Policy::Siblings && !key.may_lose);
        let mut coverage = Self::default();
        for key in judged {
            coverage += Self::of_key(key);
        }
        coverage
    }

    fn of_key(key: &KeyHistory<'_>) -> Self {
        let puts = key.puts().map(|(put, _)| put);
        let acknowledged = puts.filter_map(|put| Some((put, put.acknowledged_at_us()?)));
        let mut coverage = Self::default();
        for (put, at_us) in acknowledged {
            let replaced_from = key.may_be_replaced_from(put);
            coverage.puts += 1;
            coverage.bound += usize::from(replaced_from.is_none_or(|from| from > at_us));
        }
        coverage
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.puts += other.puts;
        self.bound += other.bound;
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { puts, bound } = *self;
        let percent = (bound * 100).checked_div(puts).unwrap_or_default();
        write!(
            f,
            "{bound} of {puts} acknowledged values had to be there ({percent} %)"
        )
    }
}
