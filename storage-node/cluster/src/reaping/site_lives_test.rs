//! Random histories of a key at three sites, with cuts, late messages, and sites that join, leave or are replaced. They
//! check that nothing that was removed comes back, and that it does come back if any one of the rules is left out. Only
//! the pure parts are used, in a small model. Time is counted in ticks.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_causality::{
    ConflictPolicy, Content, Dot, HlcStamp, KeyState, NewWrite, VersionVector, VnodeClock, VnodeId,
};
use annulus_proto::peer::v1::KnownSites;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::site_phases::{pause, same_sites, verdict};
use crate::site_notes::{Group, Obstacle, same_group};
use crate::sites::SiteAnswer;

const SITES: usize = 3;
/// Nodes of a site. The last one owns nothing, but takes states in.
const NODES: usize = 3;
const OWNERS: usize = 2;
/// Ticks in which clients write and links are cut.
const BUSY: u64 = 120;
/// Lifetime of a state between sites.
const LIFETIME: u64 = 6;
/// Deadline of requests within each site.
const LONGEST_REQUEST: [u64; SITES] = [3, 3, 25];

/// A site, and a node of it.
type Place = (usize, usize);

/// Who names whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// Each site names all others.
    Mesh,
    /// The first and the last site do not name each other.
    Chain,
    /// The last site has data of its own. The others' nodes learn of it one by one.
    Joining,
    /// The others' nodes forget the last site one by one.
    Leaving,
    /// The last cluster takes the name of the middle one, which goes on sending.
    Replaced,
}

/// The rule that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Without {
    Nothing,
    /// Other sites are not asked.
    OtherSites,
    /// Another site answers by one owner.
    AllOwnersThere,
    /// An owner at another site confirms although it has not been sent the key yet.
    Filling,
    /// A site that is cut off is not waited for.
    WaitingForSites,
    /// States between sites are merged however late.
    Lifetime,
    /// Phase 2 follows phase 1 at once.
    Pause,
    /// The pause is the one that the asking site needs.
    LongestPause,
    /// Sites do not compare which sites they name.
    SameLists,
    /// The nodes of a ring do not compare which sites they name.
    AllMembers,
    /// A second cluster under a name is taken for the first.
    SameClusters,
}

struct Node {
    clock: VnodeClock,
    state: Option<KeyState>,
    /// The names of the sites that it knows, with that of its own.
    names: BTreeSet<usize>,
}

struct Message {
    to: Place,
    state: KeyState,
    arrives: u64,
    deadline: u64,
}

struct Round {
    by: Place,
    digest: u128,
    /// The sites that are still to be asked, from the end. The asking one is first.
    to_ask: Vec<usize>,
    answers: Vec<Result<SiteAnswer, Obstacle>>,
    /// The owners that have confirmed. They remove from the end.
    owners: Vec<Place>,
    not_before: u64,
}

struct Life {
    chance: StdRng,
    shape: Shape,
    without: Without,
    now: u64,
    nodes: Vec<Vec<Node>>,
    messages: Vec<Message>,
    rounds: Vec<Round>,
    /// A site, and the ticks in which it is cut off.
    cut: (usize, std::ops::Range<u64>),
    /// When the shape begins to change.
    changes_at: u64,
    /// Values that no write has replaced.
    live: Vec<Dot>,
    /// For each site, the union of the clocks of everything that it removed.
    reaped: [VersionVector; SITES],
    removals: u32,
}

fn owners() -> impl Iterator<Item = Place> {
    (0..SITES).flat_map(|site| (0..OWNERS).map(move |owner| (site, owner)))
}

impl Life {
    fn new(seed: u64, shape: Shape, without: Without) -> Self {
        let node = |site: usize, number: usize| {
            let mut clock = VnodeClock::create(VnodeId((1 + site * NODES + number) as u64));
            let lease = clock.needs_lease().expect("a new vnode needs a lease");
            clock.lease_granted(&lease);
            let names = match (shape, site) {
                (Shape::Chain, 0) | (Shape::Joining, 0 | 1) | (Shape::Replaced, _) => 0..2,
                (Shape::Chain, 2) => 1..3,
                _ => 0..3,
            };
            let (state, names) = (None, names.collect());
            Node {
                clock,
                state,
                names,
            }
        };
        let site = |site| (0..NODES).map(|number| node(site, number)).collect();
        let mut chance = StdRng::seed_from_u64(seed);
        let [from, lasts, changes_at] = [0; 3].map(|_| chance.random_range(0..BUSY / 2));
        Self {
            cut: (chance.random_range(0..SITES), from..from + lasts),
            chance,
            shape,
            without,
            now: 0,
            nodes: (0..SITES).map(site).collect(),
            messages: Vec::new(),
            rounds: Vec::new(),
            changes_at,
            live: Vec::new(),
            reaped: Default::default(),
            removals: 0,
        }
    }

    fn any(&mut self, below: usize) -> usize {
        self.chance.random_range(0..below)
    }

    fn any_owner(&mut self) -> Place {
        (self.any(SITES), self.any(OWNERS))
    }

    fn node(&mut self, (site, number): Place) -> &mut Node {
        &mut self.nodes[site][number]
    }

    fn tick(&mut self) {
        self.now += 1;
        if self.now < BUSY && self.any(12) == 0 {
            self.write();
        }
        if self.any(3) == 0 {
            let (from, to) = (self.any_owner(), self.any_owner());
            self.compare(from, to);
        }
        if self.now >= self.changes_at && self.any(4) == 0 {
            self.restart_a_node();
        }
        self.deliver();
        self.begin();
        let mut rounds = std::mem::take(&mut self.rounds);
        rounds.retain_mut(|round| self.go_on(round));
        self.rounds = rounds;
    }

    fn restart_a_node(&mut self) {
        let place = (self.any(SITES - 1), self.any(NODES));
        match self.shape {
            Shape::Joining => self.node(place).names = (0..3).collect(),
            Shape::Leaving => self.node(place).names = (0..2).collect(),
            _ => {}
        }
    }

    fn name_of(&self, site: usize) -> usize {
        if self.shape == Shape::Replaced {
            site.min(1)
        } else {
            site
        }
    }

    /// Returns the site that answers under a name.
    fn site_named(&self, name: usize) -> usize {
        let is_replaced = self.shape == Shape::Replaced && self.now >= self.changes_at;
        name + usize::from(is_replaced && name == 1)
    }

    /// Returns whether a node of another site takes a node's call.
    fn reaches(&self, from: Place, to: Place) -> bool {
        let names = |(site, node): Place, other| {
            let names = &self.nodes[site][node].names;
            names.contains(&self.name_of(other))
        };
        let is_cut = self.cut.1.contains(&self.now) && [from.0, to.0].contains(&self.cut.0);
        let is_there = self.site_named(self.name_of(to.0)) == to.0;
        let has_begun = self.site_named(self.name_of(from.0)) >= from.0;
        let is_other = self.name_of(from.0) != self.name_of(to.0);
        is_there && has_begun && is_other && !is_cut && names(from, to.0) && names(to, from.0)
    }

    fn write(&mut self) {
        let at = self.any_owner();
        let held = self.node(at).state.clone().unwrap_or_default();
        let has_value = held.live(0).next().is_some();
        let is_delete = has_value && self.any(4) > 0;
        let is_blind = !is_delete && self.any(2) == 0;
        let seen = if is_blind {
            VersionVector::new()
        } else {
            held.context()
        };
        let write = NewWrite {
            content: if is_delete {
                Content::Tombstone
            } else {
                Content::Value(Bytes::new())
            },
            stamp: HlcStamp::at_ms(self.now),
            expires_at_ms: None,
            request_id: None,
        };
        let Node { clock, state, .. } = self.node(at);
        let minted = clock.mint(state.as_ref(), &seen, write, ConflictPolicy::Siblings);
        let minted = minted.expect("stamps grow, and siblings are few");
        *state = Some(minted.state);
        self.live.retain(|dot| !seen.covers(*dot));
        self.live.extend((!is_delete).then_some(minted.dot));
        for to in owners() {
            if self.any(4) > 0 {
                self.send(at, to);
            }
        }
    }

    /// Sends a state as comparisons do, which leave a tombstone alone where the other side has no record.
    fn compare(&mut self, from: Place, to: Place) {
        if self.tombstone(from).is_none() || self.node(to).state.is_some() {
            self.send(from, to);
        }
    }

    fn send(&mut self, from: Place, to: Place) {
        let door = (to.0, self.any(NODES));
        let lifetime = match self.without {
            _ if from.0 == to.0 => LONGEST_REQUEST[to.0],
            _ if !self.reaches(from, door) => return,
            Without::Lifetime => BUSY,
            _ => LIFETIME,
        };
        let slowest = if self.any(3) == 0 { 50 } else { 2 };
        let arrives = self.now + self.chance.random_range(1..=slowest);
        let deadline = self.now + lifetime;
        let state = self.node(from).state.clone();
        self.messages.extend(state.map(|state| Message {
            to,
            state,
            arrives,
            deadline,
        }));
    }

    fn deliver(&mut self) {
        let now = self.now;
        let arrived = self.messages.extract_if(.., |it| it.arrives <= now);
        for message in arrived.filter(|it| now < it.deadline) {
            let Node { clock, state, .. } = &mut self.nodes[message.to.0][message.to.1];
            let received = clock.receive(state.as_ref(), message.state, ConflictPolicy::Siblings);
            *state = Some(received.expect("no vnode was rolled back").state);
        }
    }

    /// Returns the digest of an owner's record, if that has no value.
    fn tombstone(&self, (site, owner): Place) -> Option<u128> {
        let state = self.nodes[site][owner].state.as_ref()?;
        state.ended_at_ms().map(|_| state.record_digest())
    }

    fn begin(&mut self) {
        let by = self.any_owner();
        let is_under_way = self.rounds.iter().any(|round| round.by.0 == by.0);
        let Some(digest) = self.tombstone(by).filter(|_| !is_under_way) else {
            return;
        };
        let names = self.nodes[by.0][by.1].names.iter();
        let others = names.filter(|name| **name != self.name_of(by.0));
        let others = others.filter(|_| self.without != Without::OtherSites);
        let to_ask = others.map(|name| self.site_named(*name)).chain([by.0]);
        self.rounds.push(Round {
            by,
            digest,
            to_ask: to_ask.collect(),
            answers: Vec::new(),
            owners: Vec::new(),
            not_before: 0,
        });
    }

    /// Takes a round one step further. Returns whether it goes on.
    fn go_on(&mut self, round: &mut Round) -> bool {
        if let Some(site) = round.to_ask.pop() {
            let answer = self.ask(round, site);
            if answer.is_ok() || self.without != Without::WaitingForSites {
                round.answers.push(answer);
            }
            let ticks = match self.without {
                Without::Pause => Duration::ZERO,
                Without::LongestPause => pause_of(round.by.0),
                _ => pause(pause_of(round.by.0), &round.answers),
            };
            round.not_before = self.now + ticks.as_secs();
            return !round.to_ask.is_empty() || verdict(0, &round.answers).is_ok();
        }
        if self.now < round.not_before {
            return true;
        }
        let Some(owner) = round.owners.pop() else {
            return false;
        };
        if self.tombstone(owner) == Some(round.digest) {
            let state = self.node(owner).state.take().expect("it has a tombstone");
            self.reaped[owner.0].join(state.clock());
            self.removals += 1;
        }
        self.node(owner).state.is_none()
    }

    /// Carries out phase 1 at one site. An owner that lacks the tombstone is sent it.
    fn ask(&mut self, round: &mut Round, site: usize) -> Result<SiteAnswer, Obstacle> {
        let is_own = site == round.by.0;
        let door = if is_own {
            round.by
        } else {
            (site, self.any(NODES))
        };
        if !is_own && !self.reaches(round.by, door) {
            return Err(Obstacle::Away);
        }
        let by_one = !is_own && self.without == Without::AllOwnersThere;
        let mut same = self.check_lists(round.by, door);
        for owner in (0..if by_one { 1 } else { OWNERS }).map(|owner| (site, owner)) {
            round.owners.push(owner);
            let is_empty = !is_own && self.node(owner).state.is_none();
            let is_excused = is_empty && self.without == Without::Filling;
            if self.tombstone(owner) != Some(round.digest) && !is_excused {
                same = Err(Obstacle::Differs);
                self.send(round.by, owner);
            }
        }
        Ok(SiteAnswer {
            verdicts: vec![same],
            pause: pause_of(site),
            ..SiteAnswer::default()
        })
    }

    /// Checks that a node and all others of its ring name the same sites as the one that asks.
    fn check_lists(&self, by: Place, door: Place) -> Result<(), Obstacle> {
        let has_met_two = door.0 == 0 && self.site_named(1) == 2;
        if has_met_two && self.without != Without::SameClusters {
            return Err(Obstacle::Replaced);
        }
        let names = |(site, node): Place| self.nodes[site][node].names.iter();
        let group = |at| -> Group {
            names(at)
                .map(|it| (it.to_string(), String::new()))
                .collect()
        };
        if self.without != Without::SameLists {
            same_group(&group(door), &group(by))?;
        }
        let known = |at| KnownSites {
            fingerprint: names(at).map(|name| 1_u64 << *name).sum(),
            ..KnownSites::default()
        };
        let mut members = (0..NODES).filter(|_| self.without != Without::AllMembers);
        members.try_for_each(|node| same_sites(&known(door), Some(&known((door.0, node)))))
    }

    fn values(&self, (site, owner): Place) -> impl Iterator<Item = Dot> {
        let states = self.nodes[site][owner].state.iter();
        states.flat_map(|state| state.live(0)).map(|it| it.dot)
    }

    /// Returns whether a site has a value that was covered by something that it removed.
    fn resurrected(&self) -> bool {
        owners().any(|at| self.values(at).any(|dot| self.reaped[at.0].covers(dot)))
    }

    /// Lives until this tick. Returns whether a value came back.
    fn live_until(&mut self, end: u64) -> bool {
        while self.now < end && !self.resurrected() {
            self.tick();
        }
        self.resurrected()
    }
}

fn pause_of(site: usize) -> Duration {
    Duration::from_secs(LONGEST_REQUEST[site].max(LIFETIME))
}

#[test]
fn nothing_that_was_reaped_comes_back_and_no_value_is_lost() {
    use Shape::{Chain, Joining, Leaving, Mesh, Replaced};
    for shape in [Mesh, Chain, Joining, Leaving, Replaced] {
        let mut removals = 0;
        for seed in 0..4_000 {
            let mut life = Life::new(seed, shape, Without::Nothing);
            assert!(!life.live_until(2 * BUSY), "{shape:?}, seed {seed}");
            let held: Vec<_> = owners().flat_map(|at| life.values(at)).collect();
            let is_held = |dot| held.contains(dot);
            assert!(life.live.iter().all(is_held), "{shape:?}, seed {seed}");
            removals += life.removals;
        }
        assert_eq!(removals == 0, shape == Chain, "{shape:?}: {removals}");
    }
}

#[test]
fn in_the_end_no_tombstone_is_left_at_any_site() {
    for seed in 0..500 {
        let mut life = Life::new(seed, Shape::Mesh, Without::Nothing);
        assert!(!life.live_until(20 * BUSY), "seed {seed}");
        let is_left = owners().any(|at| life.tombstone(at).is_some());
        assert!(!is_left, "seed {seed}");
    }
}

/// The first seed in which a value comes back without the rule on filling. Searching for it takes minutes.
const RARE: u64 = 177_622;

#[test]
fn without_any_one_rule_a_value_comes_back() {
    for (without, shape) in [
        (Without::OtherSites, Shape::Mesh),
        (Without::AllOwnersThere, Shape::Mesh),
        (Without::WaitingForSites, Shape::Mesh),
        (Without::Lifetime, Shape::Mesh),
        (Without::Pause, Shape::Mesh),
        (Without::LongestPause, Shape::Mesh),
        (Without::SameLists, Shape::Chain),
        (Without::Filling, Shape::Joining),
        (Without::AllMembers, Shape::Joining),
        (Without::AllMembers, Shape::Leaving),
        (Without::SameClusters, Shape::Replaced),
    ] {
        let comes_back = |seed| Life::new(seed, shape, without).live_until(2 * BUSY);
        let mut seeds = [RARE].into_iter().chain(0..200_000);
        assert!(seeds.any(comes_back), "{without:?}, {shape:?}");
    }
}
