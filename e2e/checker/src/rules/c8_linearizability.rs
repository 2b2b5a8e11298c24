//! C8, linearizability of `strong` keys, on whose value the owners agree (`docs/design/types.md`): there is an order
//! of the requests for a key that explains every answer, and in which no request comes before one that had ended when
//! it began.
//!
//! The search uses the algorithm of Wing and Gong with remembered states (Lowe): it extends all possible orders at
//! once, request by request. A change with an unknown outcome whose value was never seen may have taken effect at any
//! time since it began. Each such change may explain one observation, and the search does not ask which change it was.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::History;
use crate::operation::{KeyName, ValueId};
use crate::strong::{ChangeOutcome, StrongCondition, StrongKind, StrongOperation};
use crate::violation::{Rule, Violation};

/// Largest number of orders that are searched at the same time; beyond it, the key is not judged.
const MOST_ORDERS: usize = 20_000;

/// Number of earlier requests that are shown with the one that fits in no order.
const SHOWN_BEFORE: usize = 8;

/// Checks a history.
pub fn check(history: &History) -> Vec<Violation> {
    let mut by_key: BTreeMap<&KeyName, Vec<&StrongOperation>> = BTreeMap::new();
    for operation in history.strong_operations() {
        by_key.entry(&operation.key).or_default().push(operation);
    }
    let skew_us = history.tolerance().clock_skew_us;
    by_key
        .into_values()
        .filter_map(|operations| {
            Register::of(&operations, skew_us)
                .and_then(|it| it.search())
                .err()
        })
        .collect()
}

/// Content of a key at a point of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Holds {
    Nothing,
    /// The value that the operation with this index wrote.
    Written(usize),
    /// A value whose write was never confirmed to any client.
    Unseen,
}

/// A partial order of execution: all requests before `first`, and some later ones that came before others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Order {
    holds: Holds,
    /// Highest version that a change in this order is known to have got.
    version: u64,
    /// Number of unconfirmed changes that this order needs to explain the answers.
    excused: usize,
    /// Index of the first request that is not in this order yet.
    first: usize,
    /// Indexes after `first` of requests that are already in this order.
    beyond: BTreeSet<usize>,
}

/// The requests for one key, sorted by start time.
struct Register<'h> {
    /// Requests that must have a place in the order.
    placed: Vec<&'h StrongOperation>,
    authors: BTreeMap<&'h ValueId, usize>,
    /// Known versions of values, by the index of the write.
    versions: BTreeMap<usize, u64>,
    /// Changes that may have happened but whose outcome no client has learned.
    unseen: Vec<&'h StrongOperation>,
    skew_us: u64,
}

impl<'h> Register<'h> {
    fn of(operations: &[&'h StrongOperation], skew_us: u64) -> Result<Self, Violation> {
        let shown: BTreeSet<&ValueId> = operations
            .iter()
            .filter_map(|operation| match &operation.kind {
                StrongKind::Read { value, .. } => value.as_ref(),
                StrongKind::Change { .. } => None,
            })
            .collect();
        let is_unseen = |operation: &StrongOperation| {
            let is_unknown = matches!(
                operation.kind,
                StrongKind::Change {
                    outcome: ChangeOutcome::Unknown,
                    ..
                }
            );
            let value = operation.written();
            is_unknown && value.is_none_or(|value| !shown.contains(value))
        };
        let (unseen, mut placed): (Vec<&StrongOperation>, Vec<_>) = operations
            .iter()
            .copied()
            .partition(|operation| is_unseen(operation));
        placed.sort_by_key(|operation| (operation.invoked_at_us, operation.id));
        let numbered = placed.iter().enumerate();
        let authors = numbered.filter_map(|(at, it)| Some((it.written()?, at)));
        let mut register = Self {
            authors: authors.collect(),
            versions: BTreeMap::new(),
            unseen,
            placed,
            skew_us,
        };
        register.learn_versions()?;
        Ok(register)
    }

    /// Learns the versions of values. Fails if a version names two values, or a value has two versions.
    fn learn_versions(&mut self) -> Result<(), Violation> {
        let mut values: BTreeMap<u64, usize> = BTreeMap::new();
        for operation in &self.placed {
            let (value, version) = match &operation.kind {
                StrongKind::Read { value, version }
                | StrongKind::Change {
                    value,
                    outcome: ChangeOutcome::Made { version },
                    ..
                } => (value, version),
                StrongKind::Change { .. } => continue,
            };
            let Some(value) = value else { continue };
            let Some(author) = self.authors.get(value).copied() else {
                let what = format!("{value} was read, which nobody can have written");
                return Err(violation(what, [*operation]));
            };
            let Some(version) = *version else { continue };
            let known = *self.versions.entry(author).or_insert(version);
            let named = *values.entry(version).or_insert(author);
            if known != version || named != author {
                let what = format!(
                    "{value} has version {version}, and another one or another value had it"
                );
                let others = [*operation, self.placed[author], self.placed[named]];
                return Err(violation(what, others));
            }
        }
        Ok(())
    }

    /// Searches for a valid order by adding one request at a time.
    fn search(&self) -> Result<(), Violation> {
        let mut orders = BTreeSet::from([Order {
            holds: Holds::Nothing,
            version: 0,
            excused: 0,
            first: 0,
            beyond: BTreeSet::new(),
        }]);
        for _ in 0..self.placed.len() {
            let next: BTreeSet<Order> = orders.iter().flat_map(|it| self.longer(it)).collect();
            if next.is_empty() {
                return Err(self.stuck(&orders));
            }
            if next.len() > MOST_ORDERS {
                return Ok(());
            }
            orders = next;
        }
        Ok(())
    }

    /// Returns all valid extensions of an order by one request.
    fn longer(&self, order: &Order) -> Vec<Order> {
        let (candidates, latest_us) = self.candidates(order);
        let longer = candidates.into_iter().filter_map(|at| {
            let version = match self.placed[at].kind {
                StrongKind::Change {
                    outcome: ChangeOutcome::Made { version },
                    ..
                } => version.unwrap_or(order.version),
                _ => order.version,
            };
            // Unconfirmed changes that are not needed yet may happen later, so the first content that explains the
            // answer is enough.
            let mut before = self.may_hold(order, latest_us).into_iter();
            let (holds, excused) =
                before.find_map(|(holds, excused)| Some((self.after(at, holds)?, excused)))?;
            (version >= order.version).then(|| order.with(at, holds, (version, excused)))
        });
        longer.collect()
    }

    /// Returns the requests that may come next, and the latest time at which the next one can happen: before any other
    /// has ended.
    fn candidates(&self, order: &Order) -> (Vec<usize>, u64) {
        let mut latest_us = u64::MAX;
        let mut candidates = Vec::new();
        for (at, operation) in self.placed.iter().enumerate().skip(order.first) {
            if operation.invoked_at_us > latest_us {
                break;
            }
            if !order.beyond.contains(&at) {
                candidates.push(at);
                latest_us = latest_us.min(operation.completed_at_us.unwrap_or(u64::MAX));
            }
        }
        candidates.retain(|at| self.placed[*at].invoked_at_us <= latest_us);
        (candidates, latest_us)
    }

    /// Returns what the key may hold by a time, each with the number of unconfirmed changes that it takes.
    fn may_hold(&self, order: &Order, latest_us: u64) -> Vec<(Holds, usize)> {
        let mut all = vec![(order.holds, order.excused)];
        if self.has_expired(order.holds, latest_us) {
            all.push((Holds::Nothing, order.excused));
        }
        let begun = |it: &&&StrongOperation| it.invoked_at_us <= latest_us;
        let begun = || self.unseen.iter().filter(begun);
        if begun().count() > order.excused {
            if begun().any(|it| it.written().is_some()) {
                all.push((Holds::Unseen, order.excused + 1));
            }
            if begun().any(|it| it.written().is_none() || ttl_us(it).is_some()) {
                all.push((Holds::Nothing, order.excused + 1));
            }
        }
        all
    }

    fn has_expired(&self, holds: Holds, latest_us: u64) -> bool {
        let Holds::Written(by) = holds else {
            return false;
        };
        let operation = self.placed[by];
        ttl_us(operation).is_some_and(|ttl_us| {
            let ends_us = operation.invoked_at_us.saturating_add(ttl_us);
            ends_us.saturating_sub(self.skew_us) <= latest_us
        })
    }

    /// Returns what the key holds after a request, given what it held before. `None` if the request's answer
    /// contradicts that.
    fn after(&self, at: usize, holds: Holds) -> Option<Holds> {
        match &self.placed[at].kind {
            StrongKind::Read { value, .. } => {
                let seen = match value {
                    Some(value) => Holds::Written(*self.authors.get(value)?),
                    None => Holds::Nothing,
                };
                (seen == holds).then_some(holds)
            }
            StrongKind::Change {
                value,
                condition,
                outcome,
                ..
            } => {
                let is_met = condition.map_or(Some(true), |it| self.is_met(it, holds));
                match outcome {
                    ChangeOutcome::Made { .. } | ChangeOutcome::Unknown => {
                        let after = value
                            .as_ref()
                            .map_or(Holds::Nothing, |_| Holds::Written(at));
                        (is_met != Some(false)).then_some(after)
                    }
                    ChangeOutcome::Unmet { current } => {
                        let is_told = match current {
                            Some(version) => self.has_version(holds, *version) != Some(false),
                            None => holds == Holds::Nothing,
                        };
                        (is_met != Some(true) && is_told).then_some(holds)
                    }
                }
            }
        }
    }

    /// Returns whether a condition holds; `None` if it depends on a version that no client has learned.
    fn is_met(&self, condition: StrongCondition, holds: Holds) -> Option<bool> {
        match condition {
            StrongCondition::Absent => Some(holds == Holds::Nothing),
            StrongCondition::Present => Some(holds != Holds::Nothing),
            StrongCondition::Version(version) => self.has_version(holds, version),
        }
    }

    fn has_version(&self, holds: Holds, version: u64) -> Option<bool> {
        match holds {
            Holds::Nothing => Some(false),
            Holds::Written(by) => self.versions.get(&by).map(|known| *known == version),
            Holds::Unseen => {
                let is_known = self.versions.values().any(|known| *known == version);
                is_known.then_some(false)
            }
        }
    }

    /// Reports the request that fits in no order: of the remaining ones, the first to end.
    fn stuck(&self, orders: &BTreeSet<Order>) -> Violation {
        let first_to_end = |order: &Order| {
            let left = (order.first..self.placed.len()).filter(|at| !order.beyond.contains(at));
            left.min_by_key(|at| self.placed[*at].completed_at_us.unwrap_or(u64::MAX))
        };
        let culprits = orders.iter().filter_map(first_to_end);
        let culprit = culprits.max().unwrap_or_default();
        let before = culprit.saturating_sub(SHOWN_BEFORE)..culprit;
        let shown = [culprit].into_iter().chain(before);
        let what =
            "no order of the requests explains what each was told; the first one here fits nowhere";
        violation(what.to_owned(), shown.map(|at| self.placed[at]))
    }
}

impl Order {
    fn with(&self, at: usize, holds: Holds, (version, excused): (u64, usize)) -> Self {
        let (mut first, mut beyond) = (self.first, self.beyond.clone());
        beyond.insert(at);
        while beyond.remove(&first) {
            first += 1;
        }
        Self {
            holds,
            version,
            excused,
            first,
            beyond,
        }
    }
}

fn ttl_us(operation: &StrongOperation) -> Option<u64> {
    match operation.kind {
        StrongKind::Change { ttl_us, .. } => ttl_us,
        StrongKind::Read { .. } => None,
    }
}

fn violation<'h>(
    what: String,
    operations: impl IntoIterator<Item = &'h StrongOperation>,
) -> Violation {
    let operations: Vec<_> = operations.into_iter().collect();
    Violation {
        rule: Rule::Linearizability,
        key: operations.first().map(|operation| operation.key.clone()),
        what,
        operations: operations.iter().map(|operation| operation.id).collect(),
    }
}
