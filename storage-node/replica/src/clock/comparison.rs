//! Checks whether this node's wall clock agrees with the other nodes' clocks: pure.
//!
//! Each answer of another node contains what its wall clock showed at some moment between the question and the
//! answer. The comparison uses how far a wall clock is ahead of *this node's monotonic clock*, its *lead*, which
//! stays constant unless somebody sets a clock. So a jump of this node's own wall clock shows at once, before any
//! node is asked again.
//!
//! The median of all clocks, this node's included, is taken as correct. A clock within [`MAX_OFF_MS`] of it is good
//! enough for timestamps: two such clocks differ by no more than timestamps may (`MAX_SKEW_MS` of causality). An
//! answer that took long is inexact, and the uncertainty is resolved in favour of this node's clock: a slow link
//! makes no clock wrong.
//!
//! Invariant: time and memory do not grow with the size of the ring.
//!
//! An answer counts until there is one that is 10 minutes newer. So a node that was compared once goes on while the
//! others are down, and a wrong clock stays in doubt while its node is cut off. The answer of a node that has left the
//! ring counts until enough members have answered in its place, or a node that had heard only that one would trust any
//! clock. In rings of more than 15 nodes, the answers of seven others are enough after a start.

use std::time::Duration;

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_ring::NodeId;
use serde::{Serialize, Serializer};

/// Largest allowed distance of a clock from the median, in milliseconds: half of `MAX_SKEW_MS`.
const MAX_OFF_MS: i64 = 250;

/// Number of other clocks that are remembered: the ones heard last.
const MAX_HEARD: usize = 15;

/// Number of other nodes that a node in a large ring must hear from after it starts, before it can judge its clock.
/// In a smaller ring it is a majority of the ring, itself included.
const ENOUGH_HEARD: usize = 7;

/// How long an answer counts beside later ones. A clock that nobody sets drifts by milliseconds in that time.
const COUNTS_FOR: Duration = Duration::from_secs(600);

/// The reason why a node's wall clock can't be used for timestamps of stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClockDoubt {
    /// The clock was compared with too few other clocks since the node started.
    #[error(
        "this node has compared its wall clock with {heard} other nodes since it started, and needs {needed}: it can't \
         timestamp writes until then"
    )]
    Unheard {
        /// Number of other nodes that it was compared with.
        heard: usize,
        /// Number of other nodes that it must be compared with.
        needed: usize,
    },
    /// Most other clocks agree with each other, but not with this one.
    #[error(
        "this node's wall clock is {} ms {} those of most nodes: it can't timestamp writes; check its time synchronisation",
        ahead_ms.unsigned_abs(),
        if *ahead_ms > 0 { "ahead of" } else { "behind" }
    )]
    Wrong {
        /// How far this clock is ahead of the median, in milliseconds; negative: behind.
        ahead_ms: i64,
    },
    /// No majority of the clocks agrees, so nobody can tell which one is right.
    #[error(
        "the nodes' wall clocks differ by {apart_ms} ms and more, and no majority agrees: this node can't timestamp \
         writes; check the time synchronisation of all"
    )]
    Disputed {
        /// Distance of the two middle clocks, in milliseconds.
        apart_ms: u64,
    },
}

impl ClockDoubt {
    /// Rejects a request that depends on the time. `question` completes "this node can't tell …".
    pub fn reject(self, question: &str) -> RequestError {
        let message = format!("this node can't tell {question}: {self}");
        RequestError::rejected(ErrorCode::Unavailable, message)
    }

    /// Returns whether the doubt comes from what other clocks have shown, and not from a lack of answers.
    pub(super) fn rests_on_answers(self) -> bool {
        !matches!(self, Self::Unheard { .. })
    }

    /// Returns whether all clocks that were compared are in doubt: even the two middle ones are too far from the median.
    pub fn is_of_all(self) -> bool {
        matches!(self, Self::Disputed { apart_ms } if apart_ms / 2 > MAX_OFF_MS.unsigned_abs())
    }
}

/// A doubt is written as its text.
impl Serialize for ClockDoubt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The result of comparing this node's clock with the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockStanding {
    /// How far this node's clock is ahead of the median, in milliseconds; negative: behind.
    pub ahead_ms: i64,
    /// Why the clock can't be used for timestamps; `None`: it can.
    pub doubt: Option<ClockDoubt>,
}

/// The answers of other nodes' clocks. All times are those of this node's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    others: Vec<NodeId>,
    heard: Vec<Heard>,
    /// Whether enough nodes were heard since this node started. It stays true if some of them go down later.
    has_heard_enough: bool,
    /// Whether the own clock disagreed with the answers when it was last read.
    pub(super) disagreed: bool,
}

/// The last answer of one other clock.
#[derive(Debug, Clone, Copy)]
struct Heard {
    node: NodeId,
    at: Duration,
    /// How far that clock is ahead; `None`: the node answers, but does not say what time it is.
    lead: Option<Lead>,
    /// Whether the node is still in the ring.
    is_member: bool,
}

/// Lower and upper bound for how far a wall clock is ahead of this node's monotonic clock, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lead {
    least: i64,
    most: i64,
}

impl Lead {
    fn of(said_ms: u64, asked: Duration, answered: Duration) -> Self {
        let said = signed(said_ms);
        // Each of the three times may be rounded down by up to a millisecond.
        Self {
            least: said.saturating_sub(signed_ms(answered)).saturating_sub(1),
            most: said.saturating_sub(signed_ms(asked)).saturating_add(1),
        }
    }

    /// Combines the bounds of two answers. If they contradict each other, a clock was set in between, and the later
    /// ones count.
    fn after(self, earlier: Option<Self>) -> Self {
        let both = earlier.map(|earlier| Self {
            least: self.least.max(earlier.least),
            most: self.most.min(earlier.most),
        });
        both.filter(|both| both.least <= both.most).unwrap_or(self)
    }
}

impl Comparison {
    /// Sets the other nodes of the ring, in the order in which they should be asked first.
    pub(super) fn set_others(&mut self, others: Vec<NodeId>) {
        for heard in &mut self.heard {
            heard.is_member = others.contains(&heard.node);
        }
        self.others = others;
        self.count_answers();
    }

    /// Forgets the answers of nodes that have left the ring, and notes whether enough members were heard.
    ///
    /// A node that judges its clock by such answers keeps them until enough members have answered in their place: a
    /// clock that is compared with none would always be right.
    fn count_answers(&mut self) {
        let is_enough = self.heard.iter().filter(|it| it.is_member).count() >= self.needed();
        if is_enough || !self.has_heard_enough {
            self.heard.retain(|heard| heard.is_member);
        }
        self.has_heard_enough |= is_enough;
    }

    /// Records a node's answer: its wall clock shows `said_ms` (milliseconds since 1970; 0: it does not say).
    pub(super) fn hear(
        &mut self,
        node: NodeId,
        said_ms: u64,
        (asked, answered): (Duration, Duration),
    ) {
        if !self.others.contains(&node) {
            return;
        }
        let known = self.heard.iter().position(|heard| heard.node == node);
        let earlier = known.and_then(|at| self.heard.remove(at).lead);
        if self.heard.len() == MAX_HEARD {
            self.heard.remove(0); // the one that was heard first
        }
        let lead = (said_ms > 0).then(|| Lead::of(said_ms, asked, answered).after(earlier));
        self.heard.push(Heard {
            node,
            at: answered,
            lead,
            is_member: true,
        });
        self.count_answers();
    }

    /// Returns whether enough nodes were heard since this node started to judge its clock.
    pub(super) fn has_heard_enough(&self) -> bool {
        self.has_heard_enough
    }

    /// Returns the members whose answers are remembered.
    pub(super) fn heard(&self) -> Vec<NodeId> {
        let members = self.heard.iter().filter(|heard| heard.is_member);
        members.map(|heard| heard.node).collect()
    }

    /// Returns some nodes that were not heard yet. Each call starts with different ones.
    pub(super) fn next_to_ask(&mut self) -> Vec<NodeId> {
        let is_heard = |node: &NodeId| self.heard.iter().any(|heard| heard.node == *node);
        let unheard = self.others.iter().filter(|node| !is_heard(node));
        let next = unheard.copied().take(MAX_HEARD).collect();
        let turn = MAX_HEARD.min(self.others.len());
        self.others.rotate_left(turn);
        next
    }

    /// Compares this node's wall clock, which shows `wall_ms` now, with the others.
    pub(super) fn standing(&self, wall_ms: u64, now: Duration) -> ClockStanding {
        let own = signed(wall_ms).saturating_sub(signed_ms(now));
        let mut ahead = [0_i64; MAX_HEARD + 1]; // how far each is ahead of the own clock, which is the first
        let mut clocks = 1;
        // Only later answers make one too old: a clock that is compared with none would always be right.
        let latest = self.heard.last().map_or(now, |heard| heard.at);
        let counts = |heard: &&Heard| latest.saturating_sub(heard.at) <= COUNTS_FOR;
        for lead in self
            .heard
            .iter()
            .filter(counts)
            .filter_map(|heard| heard.lead)
        {
            ahead[clocks] = own.clamp(lead.least, lead.most).saturating_sub(own);
            clocks += 1;
        }
        let ahead = &mut ahead[..clocks];
        ahead.sort_unstable();
        let (lower, upper) = (ahead[(clocks - 1) / 2], ahead[clocks / 2]);
        let middle = lower.saturating_add(upper) / 2;
        ClockStanding {
            ahead_ms: -middle,
            doubt: self.doubt(middle, (lower, upper)),
        }
    }

    fn doubt(&self, middle: i64, (lower, upper): (i64, i64)) -> Option<ClockDoubt> {
        if !self.has_heard_enough {
            let (heard, needed) = (self.heard.len(), self.needed());
            return Some(ClockDoubt::Unheard { heard, needed });
        }
        if middle.abs() <= MAX_OFF_MS {
            return None;
        }
        // More than half of all clocks are off in the same direction.
        if lower > MAX_OFF_MS || upper < -MAX_OFF_MS {
            return Some(ClockDoubt::Wrong { ahead_ms: -middle });
        }
        let apart_ms = upper.abs_diff(lower);
        Some(ClockDoubt::Disputed { apart_ms })
    }

    /// Returns how many other nodes make a majority of the ring together with this one, up to `ENOUGH_HEARD`.
    fn needed(&self) -> usize {
        self.others.len().div_ceil(2).min(ENOUGH_HEARD)
    }
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

fn signed_ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
#[path = "comparison_test.rs"]
mod tests;
