//! Random lives of one counter on three vnodes that is added to, set and deleted, with lost answers, unclean stops and
//! lost disks. Checked: what was acknowledged counts once, what was not once at most, and what a value had seen when it
//! was written no more. Each rule of registers is then switched off in turn, to show that it is needed and that this
//! model can tell.
//!
//! The n-th addition adds 4^n: in base 4 each digit of what was added is 0 or 1, and says of which addition.
//!
//! `ANNULUS_MODEL_HISTORIES` sets the number of lives for each test.

mod random;

use annulus_causality::{
    Adding, Content, Cut, HlcStamp, KeyState, Rule, Setting, Shown, Sight, VnodeClock, VnodeId,
    VnodeRecord,
};
use bytes::Bytes;
use random::{Random, lives};

const LIVES: u64 = 2_000;
const STEPS: usize = 60;
const VNODES: usize = 3;

/// Largest number of additions: 4^30, the last amount, is the largest that fits.
const MOST_ADDITIONS: usize = 31;

/// A set of additions: bit n stands for addition number n.
type Additions = u32;

/// The state of a register on a disk, and the additions that it really includes.
#[derive(Clone, Default)]
struct Copy {
    state: Option<KeyState>,
    knows: Additions,
}

struct Vnode {
    clock: VnodeClock,
    record: VnodeRecord,
    /// The copy in memory, which the other vnodes are sent.
    copy: Copy,
    /// The copy on disk, which is left after an unclean stop.
    on_disk: Copy,
}

impl Vnode {
    fn start(mut clock: VnodeClock, copy: Copy, without: Option<Rule>) -> Self {
        let record = clock.needs_lease().expect("a start needs a lease");
        clock.lease_granted(&record);
        Self {
            clock: clock.without(without),
            record,
            on_disk: copy.clone(),
            copy,
        }
    }

    fn receive(&mut self, incoming: &Copy) {
        let Some(state) = incoming.state.clone() else {
            return;
        };
        let policy = annulus_causality::ConflictPolicy::Types;
        let received = self
            .clock
            .receive(self.copy.state.as_ref(), state, policy)
            .expect("no life uses up a lease");
        self.copy.state = Some(received.state);
        self.copy.knows |= incoming.knows;
        self.on_disk = self.copy.clone();
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Violation {
    Lost,
    CountedTwice,
    CountedAgain,
    Diverged,
}

struct Life {
    random: Random,
    without: Option<Rule>,
    vnodes: Vec<Vnode>,
    /// Whether each addition was acknowledged.
    additions: Vec<bool>,
    /// Additions that each value had seen when it was written.
    values: Vec<Additions>,
    /// Copies that were sent and have not arrived yet.
    messages: Vec<Copy>,
    now_ms: u64,
}

impl Life {
    fn new(seed: u64, without: Option<Rule>) -> Self {
        let mut random = Random(seed);
        let vnodes = (0..VNODES).map(|_| {
            let clock = VnodeClock::create(VnodeId(random.next()));
            Vnode::start(clock, Copy::default(), without)
        });
        Self {
            vnodes: vnodes.collect(),
            random,
            without,
            additions: Vec::new(),
            values: Vec::new(),
            messages: Vec::new(),
            now_ms: 1_000_000,
        }
    }

    fn live(mut self) -> Result<(), Violation> {
        for _ in 0..STEPS {
            self.now_ms += 1;
            let vnode = self.random.below(VNODES);
            match self.random.below(100) {
                0..40 if self.additions.len() < MOST_ADDITIONS => self.add(vnode),
                40..46 => self.set(vnode),
                46..62 => self.deliver(vnode),
                62..78 => {
                    let to = (vnode + 1 + self.random.below(2)) % VNODES;
                    self.send(vnode, to);
                }
                78..90 => self.stop(vnode),
                90..94 => self.lose_disk(vnode),
                _ => {}
            }
        }
        self.check_end()
    }

    fn add(&mut self, at: usize) {
        let number = self.additions.len();
        let (stamp, nothing) = (self.stamp(at), Cut::default());
        let vnode = &mut self.vnodes[at];
        let added = vnode
            .clock
            .add(
                vnode.copy.state.as_ref(),
                Adding {
                    by: 1 << (2 * number),
                    stamp,
                    label: Bytes::new(),
                },
                sight(&nothing),
            )
            .expect("lives are short");
        let acknowledged = self.spread(at, added, 1 << number);
        self.additions.push(acknowledged);
    }

    /// Sets the register to a new value, which is the value's own number.
    fn set(&mut self, at: usize) {
        let number = self.values.len();
        self.values.push(self.vnodes[at].copy.knows);
        let (stamp, nothing) = (self.stamp(at), Cut::default());
        let vnode = &mut self.vnodes[at];
        let setting = Setting {
            content: Content::Value(Bytes::from(number.to_string())),
            stamp,
            expires_at_ms: None,
            cut: None,
            goes_on: false,
        };
        let set = vnode
            .clock
            .set(vnode.copy.state.as_ref(), setting, sight(&nothing))
            .expect("lives are short");
        self.spread(at, set, 0);
    }

    fn stamp(&self, at: usize) -> HlcStamp {
        let local = self.vnodes[at].copy.state.as_ref();
        HlcStamp::of_write(self.now_ms, local.and_then(KeyState::max_stamp))
    }

    /// Sends a new state to the other vnodes, and writes it to the own disk unless the vnode stops before. Returns
    /// whether it is on two disks.
    fn spread(&mut self, at: usize, state: KeyState, adds: Additions) -> bool {
        let knows = self.vnodes[at].copy.knows | adds;
        let copy = Copy {
            state: Some(state),
            knows,
        };
        self.vnodes[at].copy = copy.clone();
        let is_on_disk = self.random.percent(85);
        if is_on_disk {
            self.vnodes[at].on_disk = copy.clone();
        }
        let other = (at + 1 + self.random.below(2)) % VNODES;
        let is_received = self.random.percent(60);
        if is_received {
            self.vnodes[other].receive(&copy);
        }
        if self.random.percent(80) {
            self.messages.push(copy);
        }
        is_on_disk && is_received
    }

    /// Delivers a copy that was sent a while ago.
    fn deliver(&mut self, to: usize) {
        if !self.messages.is_empty() {
            let at = self.random.below(self.messages.len());
            let message = self.messages.swap_remove(at);
            self.vnodes[to].receive(&message);
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        let copy = self.vnodes[from].copy.clone();
        self.vnodes[to].receive(&copy);
    }

    fn stop(&mut self, at: usize) {
        let vnode = &mut self.vnodes[at];
        let clock = VnodeClock::open(vnode.record, false);
        *vnode = Vnode::start(clock, vnode.on_disk.clone(), self.without);
    }

    /// Replaces a vnode that lost its disk by a new one, which gets the copies of both others.
    fn lose_disk(&mut self, at: usize) {
        let clock = VnodeClock::create(VnodeId(self.random.next()));
        self.vnodes[at] = Vnode::start(clock, Copy::default(), self.without);
        for other in (0..VNODES).filter(|other| *other != at) {
            // The others write their copies to disk first, because what they have only in memory could be lost.
            let copy = self.vnodes[other].copy.clone();
            self.vnodes[other].on_disk = copy.clone();
            self.vnodes[at].receive(&copy);
        }
    }

    fn check_end(&mut self) -> Result<(), Violation> {
        for _ in 0..3 {
            for (from, to) in [(0, 1), (1, 2), (2, 0), (0, 2), (2, 1), (1, 0)] {
                self.send(from, to);
            }
        }
        let states = self.vnodes.iter().map(|vnode| &vnode.copy.state);
        let states: Vec<_> = states.collect();
        if states.iter().any(|state| *state != states[0]) {
            return Err(Violation::Diverged);
        }
        let Some(state) = states[0] else {
            return Ok(());
        };
        self.judge(state.shown(sight(&Cut::default())))
    }

    fn judge(&self, shown: Shown<'_>) -> Result<(), Violation> {
        let seen = shown.value.map_or(0, |value| {
            let Content::Value(number) = &value.content else {
                unreachable!("a value is shown");
            };
            let number = std::str::from_utf8(number).expect("digits");
            self.values[number.parse::<usize>().expect("a number")]
        });
        let added = shown.added.unwrap_or(0);
        for (number, acknowledged) in self.additions.iter().enumerate() {
            let times = (added >> (2 * number)) & 3;
            let was_seen = seen & (1 << number) != 0;
            match times {
                0 if *acknowledged && !was_seen => return Err(Violation::Lost),
                1 if was_seen => return Err(Violation::CountedAgain),
                0 | 1 => {}
                _ => return Err(Violation::CountedTwice),
            }
        }
        Ok(())
    }
}

fn sight(cut: &Cut) -> Sight<'_> {
    Sight { cut, now_ms: 0 }
}

/// Returns the number of histories that violated a promise.
fn violations(without: Option<Rule>) -> usize {
    let lives = lives(LIVES);
    let found: Vec<_> = (0..lives)
        .filter_map(|seed| Some((seed, Life::new(seed, without).live().err()?)))
        .collect();
    println!(
        "without {without:?}: {} of {lives} lives violated, the first: {:?}",
        found.len(),
        found.first()
    );
    found.len()
}

#[test]
fn with_all_rules_each_addition_counts_once() {
    assert_eq!(violations(None), 0);
}

#[test]
fn where_setting_drops_the_sums_they_come_back() {
    assert!(violations(Some(Rule::SettingKeepsSums)) > 0);
}

#[test]
fn where_older_sums_are_taken_over_they_count_twice() {
    assert!(violations(Some(Rule::SumsStayApart)) > 0);
}

#[test]
fn without_distrust_after_an_unclean_start_additions_are_lost() {
    assert!(violations(Some(Rule::DistrustAfterUncleanStart)) > 0);
}
