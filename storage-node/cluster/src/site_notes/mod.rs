//! Keeps track of the writes made here that other sites (clusters in other places) still lack.
//!
//! | module | owns |
//! |---|---|
//! | [`notes`] | keys whose latest writes one site lacks (pure) |
//! | [`marks`] | partitions with writes that a site lacks and that are not noted (pure) |
//! | [`awaited`] | states that clients wait for a site to hold |
//! | [`refused`] | keyspaces that a site does not accept (pure) |
//! | [`filled`] | partitions that a site has been sent as a whole (pure) |
//! | [`gate`] | keyspaces that this site does not serve |
//! | [`site_state`] | whether tombstones may be removed together with a site (pure) |
//!
//! An owner notes only writes that it creates itself, and none that it merges, so that no write circulates between
//! sites. If there is no room for a note, the partition is marked, and compared with the other site as a whole.
//!
//! A key is noted when it gets its new state, which may not be in the log yet. So wait for `Replica::settled` before
//! reading it.
//!
//! Leaves to others: sending the states, and comparing partitions (`sites`).

mod awaited;
mod filled;
mod gate;
#[cfg(test)]
mod lives_test;
mod marks;
mod notes;
mod refused;
mod site_state;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{KeyspaceName, RequestError};
use annulus_proto::peer::v1::{FilledSite, KnownSites};
use annulus_replica::clock::Clock;
use annulus_replica::keyspace::{ConflictPolicy, Keyspace, Keyspaces};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::KeyAddress;
use annulus_ring::PartitionId;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

pub use self::awaited::Awaited;
use self::awaited::AwaitedQueue;
use self::filled::Filled;
pub use self::filled::filling;
pub use self::gate::{Gate, Home};
pub use self::marks::MarkId;
use self::marks::Marks;
use self::notes::Notes;
pub use self::notes::Sent;
use self::refused::Refused;
pub use self::site_state::{Group, Obstacle, SiteState, same_group};

/// Time from the reading of a state until no other site merges it any more. The pause of reaping covers it.
pub const STATE_LIFETIME: Duration = Duration::from_secs(15);

/// Time without a successful call after which a site counts as away. One of its nodes may fail while the others answer.
const AWAY_AFTER: Duration = Duration::from_secs(2);

/// Time for which the oldest noted key waits for more. One call for many keys costs both sites less than one for each,
/// and does not compete with the write that a client still waits for.
const LINGER: Duration = Duration::from_millis(50);

/// What each other site lacks. By default there are no other sites. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct SiteNotes(Arc<Inner>, Arc<Gate>);

#[derive(Debug, Default)]
struct Inner {
    /// Names of the shared keyspaces, as users gave them.
    keyspaces: BTreeSet<String>,
    sites: Vec<Arc<SiteLacks>>,
    /// Hash of the names of sites and keyspaces; 0: there are no other sites.
    fingerprint: u64,
}

/// Most bytes of large states that a node has on their way to one site, unless a single one is larger.
const MOST_LARGE_BYTES: usize = 16 << 20;

/// What one site lacks: noted keys, marked partitions and refused keyspaces.
#[derive(Debug)]
pub struct SiteLacks {
    name: String,
    notes: Mutex<Notes>,
    marks: Mutex<Marks>,
    refused: Mutex<Refused>,
    filled: Mutex<Filled>,
    standing: Mutex<SiteState>,
    unreached_since: Mutex<Option<Instant>>,
    noted: Notify,
    awaited: Mutex<AwaitedQueue>,
    is_awaited: Notify,
    /// Room for states that are on their way and too large for an ordinary call, in bytes.
    large: Semaphore,
}

/// How far one site is behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// Age of the oldest write that the site may lack; 0: it lacks nothing.
    pub behind: Duration,
    /// Number of keys that have to be sent to the site.
    pub notes: usize,
    /// Number of partitions that have to be compared with the site.
    pub marks: usize,
    /// Number of keyspaces that the site does not accept.
    pub refused: usize,
    /// Time for which the site has not been reached; 0: it can be reached.
    pub unreached: Duration,
}

impl SiteNotes {
    /// Starts to keep track of other sites, which share these keyspaces. `most_bytes`: limit on the memory for each
    /// site's notes.
    pub fn new(
        sites: impl IntoIterator<Item = String>,
        keyspaces: BTreeSet<String>,
        most_bytes: usize,
    ) -> Self {
        let lacks = |name| {
            Arc::new(SiteLacks {
                name,
                notes: Mutex::new(Notes::new(most_bytes)),
                marks: Mutex::default(),
                refused: Mutex::default(),
                filled: Mutex::default(),
                standing: Mutex::default(),
                unreached_since: Mutex::default(),
                noted: Notify::new(),
                awaited: Mutex::default(),
                is_awaited: Notify::new(),
                large: Semaphore::new(MOST_LARGE_BYTES),
            })
        };
        let names: BTreeSet<String> = sites.into_iter().collect();
        let inner = Inner {
            fingerprint: fingerprint(&names, &keyspaces),
            keyspaces,
            sites: names.into_iter().map(lacks).collect(),
        };
        Self(Arc::new(inner), Arc::default())
    }

    /// Sets what this site does not serve.
    pub fn behind(self, gate: Gate) -> Self {
        Self(self.0, Arc::new(gate))
    }

    /// Returns what this site does not serve.
    pub fn gate(&self) -> &Gate {
        &self.1
    }

    /// Refuses a client's request in a keyspace that this site does not serve.
    pub fn admit(&self, keyspace: &KeyspaceName) -> Result<(), RequestError> {
        let is_shared = || self.0.keyspaces.contains(keyspace.given());
        self.1.admit(keyspace, is_shared)
    }

    /// Returns the names of the keyspaces that are configured to be shared, as users gave them.
    pub fn keyspaces(&self) -> &BTreeSet<String> {
        &self.0.keyspaces
    }

    /// Returns those names if there are other sites, and this one does not wait for their data.
    pub fn shared_and_filled(&self) -> BTreeSet<String> {
        if self.0.sites.is_empty() || self.1.is_joining() {
            return BTreeSet::new();
        }
        self.0.keyspaces.clone()
    }

    /// Returns the other sites.
    pub fn sites(&self) -> &[Arc<SiteLacks>] {
        &self.0.sites
    }

    /// Returns whether a keyspace is shared with other sites.
    pub fn ships(&self, keyspace: &Keyspace) -> bool {
        can_be_shared(keyspace)
            && !self.0.sites.is_empty()
            && self.0.keyspaces.contains(keyspace.name.given())
    }

    /// Returns why tombstones of a keyspace are kept for other sites, as far as that is known without asking them.
    pub fn obstacle(&self, keyspace: &Keyspace) -> Option<Obstacle> {
        if !self.ships(keyspace) {
            return None;
        }
        self.0.sites.iter().find_map(|site| {
            let refuses = site.refuses(&keyspace.name);
            site.obstacle()
                .or(refuses.then_some(Obstacle::RefusesKeyspace))
        })
    }

    /// Returns the names of all sites, with that of this one.
    pub fn names(&self, own: &str) -> BTreeSet<String> {
        let others = self.0.sites.iter().map(|site| site.name.clone());
        others.chain([own.to_owned()]).collect()
    }

    /// Returns all sites with their clusters. `own`: this site's name and cluster.
    pub fn group(&self, (name, cluster): (&str, Uuid)) -> Group {
        let others = self.0.sites.iter().map(|site| {
            let cluster = site.standing.lock().clusters().first().cloned();
            (site.name.clone(), cluster.unwrap_or_default())
        });
        let own = (name.to_owned(), cluster.to_string());
        others.chain([own]).collect()
    }

    /// Returns what this node tells the others of its ring about the other sites.
    pub fn known(&self) -> KnownSites {
        let sites = self.0.sites.iter();
        let clusters = sites.flat_map(|site| site.standing.lock().clusters().clone());
        KnownSites {
            fingerprint: self.0.fingerprint,
            cluster_ids: clusters.collect(),
            filled: Vec::new(),
            has_joined: self.1.has_joined(),
        }
    }

    /// Returns which partitions this node has sent to each other site as a whole.
    pub fn filled(&self) -> Vec<FilledSite> {
        let tell = |site: &Arc<SiteLacks>| {
            let refused = site.refused.lock();
            FilledSite {
                refused: refused.names(),
                shared: self.0.keyspaces.iter().cloned().collect(),
                ..site.filled.lock().tell()
            }
        };
        self.0.sites.iter().map(tell).collect()
    }

    /// Returns the existing keyspaces that are configured to be shared, including those that can't be.
    pub fn named(&self, known: &Keyspaces) -> Vec<Arc<Keyspace>> {
        let names = self.0.keyspaces.iter();
        let names = names.filter_map(|name| KeyspaceName::new(name).ok());
        names.filter_map(|name| known.named(&name).ok()).collect()
    }

    /// Notes that a key was written here.
    pub fn note(&self, address: &KeyAddress, now: Instant) {
        if !self.ships(address.keyspace()) {
            return;
        }
        let (keyspace, partition) = (&address.keyspace().name, address.partition());
        for site in &self.0.sites {
            if !site.takes(keyspace, partition) {
                continue;
            }
            if site.notes.lock().note(address.stored_bytes(), now) {
                site.noted.notify_one();
            } else {
                site.mark(partition, now);
            }
        }
    }
}

/// Returns whether a keyspace's rules allow sharing it. Keyspaces whose owners agree by consensus can't be shared, since
/// other sites take no part in that. Nor can those with typed values: each ring identifies their members by its own hash,
/// so sites would not find each other's. Nor can caches: comparisons skip them, so whatever was not noted would stay
/// different for as long as it lives.
pub fn can_be_shared(keyspace: &Keyspace) -> bool {
    matches!(
        keyspace.conflict,
        ConflictPolicy::Siblings | ConflictPolicy::Lww
    ) && !keyspace.is_cache()
}

/// Returns a hash of the names of the other sites and of the shared keyspaces; 0 if there are no other sites.
fn fingerprint(sites: &BTreeSet<String>, keyspaces: &BTreeSet<String>) -> u64 {
    if sites.is_empty() {
        return 0;
    }
    let names = serde_json::json!([sites, keyspaces]).to_string();
    let hash = blake3::hash(names.as_bytes());
    let first = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    u64::from_le_bytes(first) | 1
}

impl SiteLacks {
    /// Returns the site's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reserves room for a large state until the result is dropped; `None`: others are on their way.
    ///
    /// Large states that share a slow line would all miss their deadlines, again and again.
    pub fn room_for_large(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes.min(MOST_LARGE_BYTES)).ok()?;
        self.large.try_acquire_many(bytes).ok()
    }

    /// Notes whether a call to the site succeeded.
    pub fn called(&self, is_reached: bool, now: Instant) {
        let mut since = self.unreached_since.lock();
        if is_reached {
            *since = None;
        } else {
            since.get_or_insert(now);
        }
    }

    /// Returns whether the last call to the site failed.
    pub fn has_failed(&self) -> bool {
        self.unreached_since.lock().is_some()
    }

    /// Returns whether the site is known to be unreachable.
    pub fn is_away(&self, now: Instant) -> bool {
        let since = *self.unreached_since.lock();
        since.is_some_and(|since| now >= since + AWAY_AFTER)
    }

    /// Notes that a cluster has called or answered under the site's name.
    pub fn met(&self, cluster: &str) {
        self.standing.lock().met(cluster);
    }

    /// Notes which sites it names, beside those that this node names.
    pub fn set_names(&self, theirs: &BTreeSet<String>, own: &BTreeSet<String>) {
        self.standing.lock().names(theirs, own);
    }

    /// Returns why no tombstone can be removed together with the site, as far as that is known without asking it.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let known = self.standing.lock().obstacle();
        let is_away = self.has_failed() && !mistake::is_made(Mistake::AwaySiteLeftOut);
        known.or(is_away.then_some(Obstacle::Away))
    }

    /// Queues a state that a client waits for. Returns `false` if there is no room for it.
    pub fn send_awaited(&self, awaited: Awaited) -> bool {
        let has_room = self.awaited.lock().push(awaited);
        self.is_awaited.notify_one();
        has_room
    }

    /// Waits until clients wait for states, and takes some. `most`: limits on their number and their bytes.
    pub async fn take_awaited(&self, most: (usize, usize)) -> Vec<Awaited> {
        loop {
            let taken = self.awaited.lock().take(most);
            if !taken.is_empty() {
                self.is_awaited.notify_one(); // there may be more
                return taken;
            }
            self.is_awaited.notified().await;
        }
    }

    /// Waits until there are keys to send, and takes at most `most` of them.
    pub async fn take(&self, most: usize, clock: &dyn Clock) -> Vec<Sent> {
        loop {
            let due = {
                let mut notes = self.notes.lock();
                let due = notes.next_due().map(|due| due + LINGER);
                if due.is_some_and(|due| due <= clock.now()) {
                    return notes.take(most, clock.now());
                }
                due
            };
            // If a key was noted in the meantime, `noted` holds a permit, so this does not miss it.
            match due {
                Some(due) => tokio::select! {
                    biased;
                    () = self.noted.notified() => {}
                    () = sleep_until(due) => {}
                },
                None => self.noted.notified().await,
            }
        }
    }

    /// Notes that the site has the key's state, or that nothing is left to send for it.
    pub fn settle(&self, sent: &Sent, now: Instant) {
        self.notes.lock().settle(sent, now);
        self.noted.notify_one(); // it may have been written again
    }

    /// Notes that the site refused the key's state. It is sent again later.
    pub fn refuse(&self, sent: &Sent, now: Instant) {
        self.notes.lock().refuse(sent, now);
        self.noted.notify_one(); // whoever waits may wait for a later one
    }

    /// Returns a key that was not sent.
    pub fn put_back(&self, sent: &Sent) {
        self.notes.lock().put_back(sent);
        self.noted.notify_one();
    }

    /// Returns whether the site accepts a keyspace. If not, remembers that this partition contains data of it.
    pub fn takes(&self, keyspace: &KeyspaceName, partition: PartitionId) -> bool {
        self.refused.lock().takes(keyspace, partition)
    }

    /// Returns whether the site is known not to accept a keyspace.
    pub fn refuses(&self, keyspace: &KeyspaceName) -> bool {
        self.refused.lock().has(keyspace)
    }

    /// Sets the keyspaces that the site does not accept. Partitions with data of those that it has begun to accept are
    /// marked, so that a comparison finds what it lacks, and returned.
    pub fn set_refused(
        &self,
        refused: BTreeSet<KeyspaceName>,
        now: Instant,
    ) -> BTreeSet<PartitionId> {
        let mut known = self.refused.lock();
        let lacking = known.replace(refused);
        for partition in &lacking {
            self.may_lack_all(*partition, now);
        }
        lacking
    }

    /// Notes that the site may lack any key of a partition, whatever it was sent before.
    pub fn may_lack_all(&self, partition: PartitionId, now: Instant) {
        self.filled.lock().remove(partition);
        self.mark(partition, now);
    }

    /// Returns whether the site has been sent all that this node's copy of a partition held at some time.
    pub fn is_filled(&self, partition: PartitionId) -> bool {
        self.filled.lock().has(partition)
    }

    /// Marks a partition with writes that the site lacks and that are not noted.
    pub fn mark(&self, partition: PartitionId, now: Instant) {
        self.marks.lock().mark(partition, now);
    }

    /// Returns the partition's mark. It has to be read before a comparison begins.
    pub fn mark_of(&self, partition: PartitionId) -> Option<MarkId> {
        self.marks.lock().get(partition)
    }

    /// Notes that a partition was compared with this cluster. Removes its mark, unless that has changed since it was read
    /// (`seen`).
    pub fn clear(&self, cluster: &str, partition: PartitionId, seen: Option<MarkId>) {
        self.marks.lock().clear(partition, seen);
        self.filled.lock().add(cluster, partition);
    }

    /// Removes the marks of partitions that this node no longer holds, since their owners compare them.
    ///
    /// They no longer count as sent either: a copy that comes back may hold writes that the earlier one lacked.
    pub fn keep_marks(&self, is_held: impl Fn(PartitionId) -> bool) {
        self.filled.lock().retain(&is_held);
        self.marks.lock().retain(is_held);
    }

    /// Returns how far the site is behind.
    pub fn lag(&self, now: Instant) -> Lag {
        let (oldest_note, notes) = {
            let notes = self.notes.lock();
            (notes.oldest(), notes.count())
        };
        let marks = self.marks.lock();
        let oldest = oldest_note.into_iter().chain(marks.oldest()).min();
        let age = |since: Option<Instant>| {
            since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
        };
        Lag {
            behind: age(oldest),
            notes,
            marks: marks.count(),
            refused: self.refused.lock().count(),
            unreached: age(*self.unreached_since.lock()),
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::SystemClock;
    use annulus_replica::keyspace::Eviction;

    use super::*;

    fn lacks(most_bytes: usize) -> SiteNotes {
        let keyspaces = BTreeSet::from(["kv".to_owned()]);
        SiteNotes::new(["b".to_owned()], keyspaces, most_bytes)
    }

    #[test]
    fn only_shared_keyspaces_are_sent_and_of_them_those_that_other_rings_understand() {
        let notes = lacks(1 << 20);
        let of = Keyspace::new;
        assert!(notes.ships(&of(KeyspaceName::kv(), ConflictPolicy::Siblings)));
        let as_nodes_know_it = KeyspaceName::kv().made_at(7);
        assert!(notes.ships(&of(as_nodes_know_it, ConflictPolicy::Lww)));
        for conflict in [ConflictPolicy::Types, ConflictPolicy::Strong] {
            assert!(!notes.ships(&of(KeyspaceName::kv(), conflict)));
        }
        let cache = Keyspace {
            evict: Some(Eviction::Lru),
            ..of(KeyspaceName::kv(), ConflictPolicy::Lww)
        };
        assert!(!notes.ships(&cache));
        let data = of(KeyspaceName::data(), ConflictPolicy::Lww);
        assert!(!notes.ships(&data) && !SiteNotes::default().ships(&data));
        let named = notes.named(&Keyspaces::default());
        let names: Vec<_> = named.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["kv"]);
    }

    #[test]
    fn a_site_is_away_from_the_first_call_that_fails_to_one_that_does_not() {
        let (notes, now, second) = (lacks(1 << 20), SystemClock.now(), Duration::from_secs(1));
        let site = &notes.sites()[0];
        site.called(false, now);
        site.called(false, now + second);
        assert_eq!(site.lag(now + 2 * second).unreached, 2 * second);
        assert!(!site.is_away(now + second) && site.is_away(now + AWAY_AFTER));
        site.called(true, now + 2 * second);
        assert_eq!(site.lag(now + 3 * second), Lag::default());
    }

    #[test]
    fn of_a_keyspace_that_a_site_does_not_take_nothing_is_noted_until_it_does() {
        let (notes, now) = (lacks(1 << 20), SystemClock.now());
        let site = &notes.sites()[0];
        site.set_refused(BTreeSet::from([KeyspaceName::kv()]), now);
        assert!(
            site.refuses(&KeyspaceName::kv()) && !site.takes(&KeyspaceName::kv(), PartitionId(3))
        );
        assert_eq!((site.lag(now).marks, site.lag(now).refused), (0, 1));
        site.set_refused(BTreeSet::new(), now);
        assert!(site.takes(&KeyspaceName::kv(), PartitionId(3)));
        assert!(site.mark_of(PartitionId(3)).is_some());
    }

    #[test]
    fn a_site_is_as_late_as_the_oldest_thing_that_it_lacks() {
        let (clock, second) = (SystemClock, Duration::from_secs(1));
        let (notes, now) = (lacks(1 << 20), clock.now());
        let site = &notes.sites()[0];
        assert_eq!(site.lag(now), Lag::default());
        site.notes.lock().note(&"k".into(), now + second);
        site.mark(PartitionId(1), now);
        let lag = site.lag(now + 3 * second);
        assert_eq!((lag.behind, lag.notes, lag.marks), (3 * second, 1, 1));
        site.clear("there", PartitionId(1), site.mark_of(PartitionId(1)));
        assert_eq!(site.lag(now + 3 * second).behind, 2 * second);
    }

    #[test]
    fn a_copy_that_has_left_this_node_does_not_count_as_sent_when_it_comes_back() {
        let notes = lacks(1 << 20);
        let site = &notes.sites()[0];
        for partition in [1, 2] {
            site.clear("there", PartitionId(partition), None);
        }
        site.keep_marks(|partition| partition == PartitionId(2));
        assert_eq!(notes.filled()[0].partitions, [2]);
    }
}
