//! Rumors: what gossip says about a node, and how two such statements are merged. Pure.
//!
//! A node's own statements carry its generation (its restart count) and a heartbeat (the number of statements since
//! then). Verdicts on it carry the generation and how many suspicions it had refuted by then, so that a later
//! refutation outranks an earlier verdict, in whatever order they arrive.
//!
//! Invariant: merging is idempotent, commutative and associative. So it does not matter how often, in which order and
//! by which path a rumor arrives (tests: `rumor` laws).

use annulus_ring::NodeId;

use super::facts::NodeFacts;
use super::runs::Seen;
use super::view::Liveness;

/// Most accusers that a rumor names. More would make no difference to how long a suspicion lasts.
pub(super) const MAX_ACCUSERS: usize = 4;

/// Short identifier of a node that accuses: a hash of its id, since accusers need only be told apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Accuser(pub(super) u32);

impl Accuser {
    pub(super) fn of(node: NodeId) -> Self {
        let (high, low) = node.0.as_u64_pair();
        let folded = high ^ low.rotate_left(7);
        let word = (folded ^ (folded >> 32)) & u64::from(u32::MAX);
        let word = u32::try_from(word).expect("the upper half is masked out");
        Self(word.max(1)) // 0 stands for nobody
    }
}

/// The accusers of a node: those with the smallest identifiers, in ascending order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Accusers([Accuser; MAX_ACCUSERS]);

impl Accusers {
    pub(super) fn one(accuser: Accuser) -> Self {
        let mut accusers = Self::default();
        accusers.add(accuser);
        accusers
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Accuser> {
        self.0.into_iter().filter(|accuser| accuser.0 != 0)
    }

    pub(super) fn count(self) -> usize {
        self.iter().count()
    }

    /// Adds an accuser. Returns whether that changed anything.
    pub(super) fn add(&mut self, accuser: Accuser) -> bool {
        if accuser.0 == 0 || self.0.contains(&accuser) {
            return false;
        }
        let place = self
            .0
            .iter()
            .position(|held| held.0 == 0 || accuser < *held);
        let Some(place) = place else {
            return false;
        };
        self.0[place..].rotate_right(1);
        self.0[place] = accuser;
        true
    }

    fn join(&mut self, other: Self) -> bool {
        let mut changed = false;
        for accuser in other.iter() {
            changed |= self.add(accuser);
        }
        changed
    }
}

/// The verdict on a node within one generation. When two are merged the larger one wins: a refutation outranks what it
/// refutes, and without one the liveness only gets worse.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberStatus {
    /// Number of suspicions that the node has refuted.
    pub(super) refutations: u32,
    /// Liveness that is believed since the last refutation.
    pub(super) liveness: Liveness,
}

/// Everything that gossip says about one node. The default means that nothing is known, so the node counts as alive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MemberState {
    /// The node's restart count.
    pub(super) generation: u64,
    /// Random number that tells two runs with the same restart count apart; 0: not known.
    pub(super) run: u32,
    /// Number of statements that the node has made since it started; 0: none was received.
    pub(super) heartbeat: u64,
    /// The node's latest statement about itself. Meaningless while the heartbeat is 0.
    pub(super) facts: NodeFacts,
    /// The verdict on the node.
    pub(super) standing: MemberStatus,
    /// The nodes that accuse it, while it is suspect.
    pub(super) accusers: Accusers,
}

/// A statement about one node, as it is sent in gossip messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rumor {
    pub(super) node: NodeId,
    pub(super) told: MemberState,
    /// Set in answers only: the rumor is about another run of the node that is answered.
    pub(super) seen: Option<Seen>,
}

impl Rumor {
    pub(super) fn new(node: NodeId, told: MemberState) -> Self {
        Self {
            node,
            told,
            seen: None,
        }
    }

    /// Returns what the node reports about itself, if this rumor is about that node.
    pub(super) fn said_by(&self, node: NodeId) -> Option<NodeFacts> {
        (self.node == node && self.told.heartbeat > 0).then_some(self.told.facts)
    }
}

/// What a merge changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Changed {
    /// Whether the generation, the standing or the accusers changed.
    pub(super) standing: bool,
    /// Whether the node's facts about itself changed.
    pub(super) facts: bool,
}

/// Largest increase that is accepted between two rumors of a node, for its restart count and for its heartbeat.
const MOST_AHEAD: u64 = 1 << 32;

/// Largest increase that is accepted between two rumors of a node, for its number of refutations.
const MOST_REFUTATIONS_AHEAD: u32 = 1 << 24;

impl MemberState {
    /// Returns the key by which runs are ordered: the larger one is taken for the later run.
    pub(super) fn order(&self) -> (u64, u32) {
        (self.generation, self.run)
    }

    /// Returns whether the node can have reached this state from what is known of it. Counters only grow, so a single
    /// message must not drive them to their maximum: the node could never refute it.
    pub(super) fn may_follow(&self, known: &Self) -> bool {
        let same_run = self.order() == known.order();
        let (heartbeat, refutations) = if same_run {
            (known.heartbeat, known.standing.refutations)
        } else {
            (0, 0)
        };
        self.generation <= known.generation.saturating_add(MOST_AHEAD)
            && self.heartbeat <= heartbeat.saturating_add(MOST_AHEAD)
            && self.standing.refutations <= refutations.saturating_add(MOST_REFUTATIONS_AHEAD)
    }

    /// Merges another statement about the same node into this one.
    pub(super) fn join(&mut self, other: &Self) -> Changed {
        if other.order() < self.order() {
            return Changed::default();
        }
        if other.order() > self.order() {
            *self = *other;
            return Changed {
                standing: true,
                facts: true,
            };
        }
        let facts = other.heartbeat > self.heartbeat;
        if facts {
            (self.heartbeat, self.facts) = (other.heartbeat, other.facts);
        }
        let standing = match other.standing.cmp(&self.standing) {
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => self.accusers.join(other.accusers),
            std::cmp::Ordering::Greater => {
                (self.standing, self.accusers) = (other.standing, other.accusers);
                true
            }
        };
        Changed { standing, facts }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, prop, prop_assert_eq, proptest};

    use super::*;

    fn told() -> impl Strategy<Value = MemberState> {
        let liveness =
            prop::sample::select(vec![Liveness::Alive, Liveness::Suspect, Liveness::Down]);
        let accusers = prop::collection::vec(1..7_u32, 0..5);
        let runs = (0..3_u64, 0..3_u32);
        (runs, 0..3_u64, 0..3_u32, liveness, accusers).prop_map(
            |((generation, run), heartbeat, refutations, liveness, named)| {
                let mut accusers = Accusers::default();
                for accuser in named {
                    accusers.add(Accuser(accuser));
                }
                MemberState {
                    generation,
                    run,
                    heartbeat,
                    // In one run, a heartbeat always belongs to the same facts.
                    facts: NodeFacts {
                        generation,
                        keyspaces: run.into(),
                        requests_in_flight: u32::try_from(heartbeat).unwrap(),
                        ..NodeFacts::default()
                    },
                    standing: MemberStatus {
                        refutations,
                        liveness,
                    },
                    accusers,
                }
            },
        )
    }

    fn joined(mut one: MemberState, other: &MemberState) -> MemberState {
        one.join(other);
        one
    }

    proptest! {
        #[test]
        fn joining_is_idempotent_commutative_and_associative(a in told(), b in told(), c in told()) {
            prop_assert_eq!(joined(a, &a), a);
            prop_assert_eq!(joined(a, &b), joined(b, &a));
            prop_assert_eq!(joined(joined(a, &b), &c), joined(a, &joined(b, &c)));
        }

        #[test]
        fn a_join_says_whether_it_changed_anything(a in told(), b in told()) {
            let mut after = a;
            let changed = after.join(&b);
            prop_assert_eq!(changed != Changed::default(), after != a);
        }
    }

    #[test]
    fn a_contradiction_outranks_the_verdict_and_a_restart_outranks_both() {
        let down = |generation, refutations| MemberState {
            generation,
            standing: MemberStatus {
                refutations,
                liveness: Liveness::Down,
            },
            ..MemberState::default()
        };
        let alive = |generation, refutations| MemberState {
            standing: MemberStatus {
                refutations,
                liveness: Liveness::Alive,
            },
            ..down(generation, refutations)
        };
        let liveness = |told: MemberState| told.standing.liveness;
        assert_eq!(liveness(joined(alive(1, 0), &down(1, 0))), Liveness::Down);
        assert_eq!(liveness(joined(down(1, 0), &alive(1, 1))), Liveness::Alive);
        assert_eq!(liveness(joined(down(1, 7), &alive(2, 0))), Liveness::Alive);
        assert_eq!(liveness(joined(alive(2, 0), &down(1, 7))), Liveness::Alive);
    }
}
