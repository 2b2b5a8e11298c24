//! The ring's spec: which members people want, and how they change it during a run.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use annulus_node::simulation::{Chance, id_of, member};
use annulus_ring::{Capacity, MoveId, Node, NodeId, NodeState, Placement, ReplicationFactor, Zone};

use crate::simulation::plan::USUAL_FACTORS;

/// Number of zones in which nodes may be.
const ZONES: u64 = 3;

/// Specified properties of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Seat {
    capacity: u32,
    zone: u64,
    is_drained: bool,
}

impl Seat {
    const USUAL: Self = Self {
        capacity: 1,
        zone: 0,
        is_drained: false,
    };

    fn node(self, number: u16) -> Node {
        let weight = NonZeroU32::new(self.capacity).expect("one or more");
        let state = if self.is_drained {
            NodeState::Draining
        } else {
            NodeState::Active
        };
        let usual = member(number);
        let zone = match self.zone {
            0 => usual.zone.clone(),
            other => Zone(format!("zone-{other}")),
        };
        Node {
            capacity: Capacity(weight),
            zone,
            state,
            ..usual
        }
    }
}

/// The ring's spec, with its last change.
#[derive(Debug, Clone)]
pub(crate) struct Wishes {
    /// Number of all existing nodes; they are numbered from 1.
    nodes: u16,
    seats: BTreeMap<u16, Seat>,
    factor: u8,
    /// Replication factors that people choose in turn.
    factors: &'static [u8],
    /// State before the last change.
    before: Option<(BTreeMap<u16, Seat>, u8)>,
    /// Nodes that are permanently gone, with their disks.
    destroyed: BTreeSet<NodeId>,
    /// Moves that people want to call off.
    cancelled: BTreeSet<MoveId>,
}

impl Wishes {
    /// Creates a spec with the first nodes as members, as they are.
    pub(crate) fn of(members: u16, spares: u16, factors: &'static [u8]) -> Self {
        Self {
            nodes: members + spares,
            seats: (1..=members).map(|number| (number, Seat::USUAL)).collect(),
            factor: factors[0],
            factors,
            before: None,
            destroyed: BTreeSet::new(),
            cancelled: BTreeSet::new(),
        }
    }

    /// Returns the specified members.
    pub(crate) fn members(&self) -> Vec<Node> {
        let seats = self.seats.iter();
        seats.map(|(number, seat)| seat.node(*number)).collect()
    }

    pub(crate) fn factor(&self) -> ReplicationFactor {
        ReplicationFactor::new(self.factor).expect("a few")
    }

    pub(crate) fn destroyed(&self) -> &BTreeSet<NodeId> {
        &self.destroyed
    }

    /// Returns the moves to call off, including those that have already ended.
    pub(crate) fn cancelled(&self) -> &BTreeSet<MoveId> {
        &self.cancelled
    }

    /// Returns the existing nodes that are not specified as members.
    fn spares(&self) -> Vec<u16> {
        let all = 1..=self.nodes;
        let is_spare = |number: &u16| {
            !self.seats.contains_key(number) && !self.destroyed.contains(&id_of(*number))
        };
        all.filter(is_spare).collect()
    }

    /// Returns the members that should have vnodes.
    fn active(&self) -> Vec<u16> {
        let seats = self.seats.iter();
        seats
            .filter(|(_, seat)| !seat.is_drained)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Returns whether the ring could do with one member fewer.
    fn has_one_too_many(&self) -> bool {
        self.active().len() > usize::from(self.factor)
    }

    /// Returns whether a node may be destroyed: the other members and spare nodes must be enough for all copies.
    pub(crate) fn can_replace(&self, node: NodeId) -> bool {
        let spares = self.spares();
        let others = self.active().into_iter().filter(|one| id_of(*one) != node);
        let left = others.count() + spares.len();
        !self.destroyed.contains(&node)
            && left >= usize::from(self.factor)
            && self.destroyed.is_empty()
    }

    /// Replaces a destroyed node by a spare one, if there is one.
    pub(crate) fn replace(&mut self, node: NodeId, chance: &Chance) {
        self.destroyed.insert(node);
        let number = (1..=self.nodes).find(|number| id_of(*number) == node);
        let seat = number.and_then(|number| self.seats.remove(&number));
        self.before = None;
        let spares = self.spares();
        if !spares.is_empty() && (seat.is_some() || self.active().len() < usize::from(self.factor))
        {
            let seat = seat.unwrap_or(Seat::USUAL);
            self.seats.insert(spares[chance.index(spares.len())], seat);
        }
        while self.active().len() < usize::from(self.factor) {
            let drained = self.seats.values_mut().find(|seat| seat.is_drained);
            match drained {
                Some(seat) => seat.is_drained = false,
                None => break,
            }
        }
    }

    /// Makes the first change of a run, which causes moves if any change can. Describes it.
    pub(crate) fn begin(&mut self, chance: &Chance) -> String {
        self.join(chance)
            .or_else(|| self.leave(chance))
            .unwrap_or_else(|| "nothing can change".to_owned())
    }

    /// Makes a random change. Describes it; `None` if nothing changed.
    pub(crate) fn change(&mut self, chance: &Chance, ring: &Placement) -> Option<String> {
        // Other replication factors than the usual ones change more often.
        let end = if self.factors == USUAL_FACTORS {
            100
        } else {
            125
        };
        match chance.within(0..end) {
            0..30 => self.join(chance),
            30..55 => self.leave(chance),
            55..67 => self.drain(chance),
            67..77 => self.undo(),
            77..84 => self.resize(chance),
            84..89 => self.rezone(chance),
            94..100 => self.cancel(chance, ring),
            _ => self.change_factor(),
        }
    }

    fn keep(&mut self) {
        self.before = Some((self.seats.clone(), self.factor));
    }

    fn join(&mut self, chance: &Chance) -> Option<String> {
        let spares = self.spares();
        if spares.is_empty() {
            return None;
        }
        self.keep();
        let number = spares[chance.index(spares.len())];
        self.seats.insert(number, Seat::USUAL);
        Some(format!("n{number} is to join"))
    }

    fn leave(&mut self, chance: &Chance) -> Option<String> {
        if !self.has_one_too_many() {
            return None;
        }
        let active = self.active();
        self.keep();
        let number = active[chance.index(active.len())];
        self.seats.remove(&number);
        Some(format!("n{number} is to leave"))
    }

    fn drain(&mut self, chance: &Chance) -> Option<String> {
        let drained = self.seats.iter().find(|(_, seat)| seat.is_drained);
        let drained = drained.map(|(number, _)| *number);
        if drained.is_none() && !self.has_one_too_many() {
            return None;
        }
        let active = self.active();
        self.keep();
        let number = drained.unwrap_or_else(|| active[chance.index(active.len())]);
        let seat = self.seats.get_mut(&number)?;
        seat.is_drained = !seat.is_drained;
        Some(format!("n{number} is to be drained: {}", seat.is_drained))
    }

    /// Takes the last change back. Describes that; `None` if there is none.
    pub(crate) fn undo(&mut self) -> Option<String> {
        let (seats, factor) = self.before.take()?;
        self.keep();
        (self.seats, self.factor) = (seats, factor);
        Some("as it was before".to_owned())
    }

    fn resize(&mut self, chance: &Chance) -> Option<String> {
        let active = self.active();
        let number = active[chance.index(active.len())];
        self.keep();
        let seat = self.seats.get_mut(&number)?;
        seat.capacity = u32::try_from(chance.within(1..4)).expect("small");
        Some(format!("n{number}'s weight is to be {}", seat.capacity))
    }

    fn rezone(&mut self, chance: &Chance) -> Option<String> {
        let active = self.active();
        let number = active[chance.index(active.len())];
        self.keep();
        let seat = self.seats.get_mut(&number)?;
        seat.zone = chance.within(0..ZONES);
        Some(format!("n{number} is in zone {}", seat.zone))
    }

    /// Changes the replication factor to the next of the plan.
    fn change_factor(&mut self) -> Option<String> {
        let at = self.factors.iter().position(|one| *one == self.factor)?;
        let other = self.factors[(at + 1) % self.factors.len()];
        if other == self.factor || self.active().len() < usize::from(other) {
            return None;
        }
        self.keep();
        self.factor = other;
        Some(format!("there are to be {other} copies"))
    }

    fn cancel(&mut self, chance: &Chance, ring: &Placement) -> Option<String> {
        if ring.moves().is_empty() {
            return None;
        }
        let it = ring.moves()[chance.index(ring.moves().len())];
        self.cancelled.insert(it.id);
        Some(format!("{} is to be called off", it.id))
    }
}
