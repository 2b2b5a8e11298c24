//! Clients that concurrently change typed values: counters, sets and lists.
//!
//! I27: a change counts once. Each change can be told from the others, so that after a storm its result is known: an
//! acknowledged change is there exactly once, a rejected one is not, and any other is there at most once. I28: deleted
//! values don't reappear. A set that all clients change and delete is created again after a storm, and must contain
//! nothing of its old content.

use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{Chance, SimNode, TypedChange};
use annulus_proto::model::{Key, KeyspaceName, Outcome};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::broken::Broken;
use crate::simulation::workload::Arena;

/// Longest pause of a client between two changes, in milliseconds.
const LONGEST_PAUSE_MS: u64 = 600;

/// Largest number of changes of one value; a counter has no room for more.
const MOST_CHANGES: usize = 30;

/// Number of members in the set that clients sometimes delete.
const BUSY_MEMBERS: usize = 8;

/// Number of attempts to read a value from all owners. Several may be needed, because a record may be damaged without
/// anyone having read it yet.
const READS: usize = 60;

/// Number of attempts of a change after a storm.
const TRIES: usize = 3;

/// A time to live longer than any simulation.
const DAY: Duration = Duration::from_hours(24);

/// State of all typed values.
#[derive(Debug, Default)]
pub(crate) struct Typed(Vec<Value>);

/// A typed value, with the results of its changes.
#[derive(Debug, Clone)]
struct Value {
    key: Key,
    kind: Kind,
    /// Result of each change, by number.
    fates: Vec<Fate>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Counter,
    Set,
    List,
}

/// Result of a change, as the client was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Made,
    NotMade,
    Unknown,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Counter, Self::Set, Self::List];

    /// Returns the change with this number. Each change of a counter adds to its own digit in base 4.
    fn change(self, number: usize) -> TypedChange {
        match self {
            Self::Counter => TypedChange::Add(digit(number)),
            Self::Set => TypedChange::Insert(name_of(number)),
            Self::List => TypedChange::Push(name_of(number)),
        }
    }

    /// Returns how often the change with this number is contained in the value.
    fn times(self, number: usize, shown: &[String]) -> usize {
        if self == Self::Counter {
            let total = shown.first().map_or("0", String::as_str);
            let total: i64 = total.parse().expect("a counter is a number");
            return usize::try_from(total / digit(number) % 4).expect("nothing is taken off");
        }
        let name = name_of(number);
        shown.iter().filter(|shown| **shown == name).count()
    }
}

fn digit(number: usize) -> i64 {
    1 << (2 * number)
}

fn name_of(number: usize) -> String {
    format!("m{number}")
}

impl Typed {
    /// Returns the keys of all values.
    pub(crate) fn keys(&self) -> Vec<Key> {
        let keys = self.0.iter().map(|value| value.key.clone());
        keys.chain([busy()]).collect()
    }

    /// Returns the next change of a random value, with the position where its result is stored.
    fn next(&mut self, chance: &Chance) -> (Key, TypedChange, (usize, usize)) {
        let kind = Kind::ALL[chance.index(Kind::ALL.len())];
        let has_room = |value: &Value| value.kind == kind && value.fates.len() < MOST_CHANGES;
        let at = self.0.iter().position(has_room).unwrap_or_else(|| {
            let at = self.0.len();
            let key = Key::new(format!("{kind:?}{at}")).expect("a short key");
            let fates = Vec::new();
            self.0.push(Value { key, kind, fates });
            at
        });
        let value = &mut self.0[at];
        let number = value.fates.len();
        value.fates.push(Fate::Unknown);
        (value.key.clone(), kind.change(number), (at, number))
    }

    fn learn(&mut self, (at, number): (usize, usize), fate: Fate) {
        self.0[at].fates[number] = fate;
    }
}

impl Value {
    fn check(&self, shown: &[String]) -> Result<(), Broken> {
        for (number, fate) in self.fates.iter().enumerate() {
            let times = self.kind.times(number, shown);
            let is_right = match fate {
                Fate::Made => times == 1,
                Fate::NotMade => times == 0,
                Fate::Unknown => times <= 1,
            };
            if !is_right {
                let change = self.kind.change(number);
                let what =
                    format!("{change:?} was {fate:?}, and is there {times} times: {shown:?}");
                let broken = Broken::new("I27 a change counts once", what);
                return Err(broken.of_key(&KeyspaceName::types(), &self.key));
            }
        }
        Ok(())
    }
}

/// Returns the key of the set that all clients change and delete.
fn busy() -> Key {
    Key::new("busy").expect("a short key")
}

/// Runs clients that change values until the storm with this number ends.
pub(crate) async fn change_all(arena: Arc<Arena>, updaters: u64, (seed, storm): (u64, u64)) {
    let client = |number: u64| {
        let chance = Chance::new(seed, &format!("updater {number} in storm {storm}"));
        change(&arena, chance)
    };
    join_all((0..updaters).map(client)).await;
}

async fn change(arena: &Arena, chance: Chance) {
    while arena.is_stormy() {
        sleep(Duration::from_millis(chance.within(0..LONGEST_PAUSE_MS))).await;
        let members = arena.cluster.members();
        let node = &members[chance.index(members.len())];
        let patience = Duration::from_millis([150, 500, 2000][chance.index(3)]);
        if chance.hits(250) {
            let change = trouble(&chance);
            ask(arena, node, (&busy(), &change), patience).await;
            continue;
        }
        let (key, change, place) = arena.typed.lock().next(&chance);
        let fate = ask(arena, node, (&key, &change), patience).await;
        arena.typed.lock().learn(place, fate);
    }
}

fn trouble(chance: &Chance) -> TypedChange {
    let member = name_of(chance.index(BUSY_MEMBERS));
    match chance.within(0..100) {
        0..50 => TypedChange::Insert(member),
        50..70 => TypedChange::Remove(member),
        70..85 => TypedChange::Delete,
        _ => TypedChange::Expire(Duration::from_millis(chance.within(100..5_000))),
    }
}

/// Sends a change to a node, once.
async fn ask(
    arena: &Arena,
    node: &SimNode,
    (key, change): (&Key, &TypedChange),
    patience: Duration,
) -> Fate {
    // A paused node does not even report that it is late.
    let longest = patience + Duration::from_millis(200);
    let fate = match timeout(longest, node.change(key, change, patience)).await {
        Ok(Ok(())) => Fate::Made,
        Ok(Err(error)) if error.outcome == Outcome::Rejected => Fate::NotMade,
        Ok(Err(_)) | Err(_) => Fate::Unknown,
    };
    let (space, at) = (KeyspaceName::types(), node.name());
    let trace = arena.cluster.trace();
    trace.note(format_args!(
        "{change:?} to {space}/{key} at {at}: {fate:?}"
    ));
    fate
}

/// Checks all values after a storm, when all owners have the same data. `is_same`: whether that is certain.
pub(crate) async fn check(arena: &Arena, is_same: bool) -> Result<(), Broken> {
    let values = arena.typed.lock().0.clone();
    for value in &values {
        value.check(&look(arena, &value.key).await?)?;
    }
    if is_same {
        make_anew(arena).await?;
    }
    Ok(())
}

/// Reads a value from all owners.
pub(crate) async fn look(arena: &Arena, key: &Key) -> Result<Vec<String>, Broken> {
    let mut refusal = String::new();
    for turn in 0..READS {
        let members = arena.cluster.members();
        let node = &members[turn % members.len()];
        match node.look(key, Duration::from_secs(2)).await {
            Ok(shown) => return Ok(shown),
            Err(error) => refusal = format!("{}: {error:?}", node.name()),
        }
        sleep(Duration::from_secs(1)).await;
    }
    let space = KeyspaceName::types();
    let what = format!("{space}/{key} can't be read: {refusal}");
    Err(Broken::new("L1 the cluster heals", what).of_key(&space, key))
}

/// Deletes the busy set, and creates it again.
async fn make_anew(arena: &Arena) -> Result<(), Broken> {
    let (old, new) = ("old".to_owned(), "new".to_owned());
    let changes = [
        TypedChange::Insert(old),
        TypedChange::Delete,
        TypedChange::Insert(new),
        TypedChange::Expire(DAY),
    ];
    let mut is_certain = true;
    for (turn, change) in changes.iter().enumerate() {
        is_certain &= insist(arena, turn, change).await?;
    }
    let shown = look(arena, &busy()).await?;
    // If a change was retried, its first attempt may have taken effect late.
    if !is_certain || shown == ["new"] {
        return Ok(());
    }
    let what = format!("a set that was deleted, and then given \"new\" alone, has {shown:?}");
    let broken = Broken::new("I28 what is deleted stays away", what);
    Err(broken.of_key(&KeyspaceName::types(), &busy()))
}

/// Changes the busy set, which must succeed because there are no more faults. Returns whether the first attempt
/// succeeded.
async fn insist(arena: &Arena, turn: usize, change: &TypedChange) -> Result<bool, Broken> {
    let key = busy();
    for tried in 0..TRIES {
        let members = arena.cluster.members();
        let node = &members[(turn + tried) % members.len()];
        let fate = ask(arena, node, (&key, change), Duration::from_secs(2)).await;
        if fate == Fate::Made {
            return Ok(tried == 0);
        }
        sleep(Duration::from_millis(500)).await;
    }
    let space = KeyspaceName::types();
    let what = format!("{change:?} to {space}/{key}: {TRIES} tries failed");
    Err(Broken::new("L4 every key takes writes", what).of_key(&space, &key))
}
