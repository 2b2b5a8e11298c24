//! Resolves the names of nodes, with a limit on concurrent lookups, and remembers the last addresses.
//!
//! Each lookup occupies a thread until the system's resolver gives up, long after the caller has gone. While DNS does
//! not answer, such threads would pile up until none is left for other blocking work, so that for example a placement
//! could not be written.
//!
//! The last address of each name is kept in a file. So a node that starts while DNS is down finds the others, unless
//! they have moved meanwhile. If another node answers at such an address, the greeting detects it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use annulus_replica::storage::atomic_file;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Attempt;

/// Most names that are looked up at a time. The runtime has 512 threads for all blocking work.
const AT_A_TIME: usize = 64;

/// Timeout for a lookup if an earlier address is known. It is only part of the time that an attempt to connect may
/// take.
const PATIENCE: Duration = Duration::from_millis(300);

/// Time after which a lookup without an answer is repeated. Several DNS servers share one address, and for a minute
/// after one fails some questions still go to it. The system's resolver would wait for it for 5 s.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(250);

/// Most addresses that are remembered: the largest number of nodes in a placement.
const MOST_KNOWN: usize = annulus_ring::MAX_NODES;

/// First line of the file: the version of its format.
const FORMAT: &str = "1";

static PLACES: Semaphore = Semaphore::const_new(AT_A_TIME);

/// Resolves the names of nodes. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct Resolver(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// File in which the last addresses are kept; `None`: they are not kept.
    file: Option<PathBuf>,
    known: Mutex<BTreeMap<String, SocketAddr>>,
    /// Locked while the file is written.
    writing: Mutex<()>,
}

impl Resolver {
    /// Creates a resolver that knows the addresses that an earlier process left in the file.
    pub fn kept_in(file: PathBuf) -> Self {
        let known = std::fs::read_to_string(&file).map_or_else(|_| BTreeMap::new(), |it| read(&it));
        Self(Arc::new(Inner {
            file: Some(file),
            known: Mutex::new(known),
            writing: Mutex::default(),
        }))
    }

    /// Resolves a name. If the system's resolver has no answer, returns the last known address. `None`: the address is
    /// numeric, or could not be resolved; connecting to it by name then reports the error.
    pub(super) async fn find(&self, address: &str, attempt: Attempt) -> Option<SocketAddr> {
        if address.parse::<SocketAddr>().is_ok() {
            return None;
        }
        if let Some(origin) = attempt.origin {
            let (_, port) = address.rsplit_once(':')?;
            return Some(SocketAddr::new(origin, port.parse().ok()?));
        }
        let known = self.0.known.lock().get(address).copied();
        let look_up = || {
            let last = (known, attempt.failures > 0);
            in_turn(&PLACES, self.clone().look_up(address.to_owned(), last))
        };
        let found = first_answer(look_up);
        let found = match known {
            Some(_) => timeout(PATIENCE, found).await.ok(),
            None => Some(found.await),
        };
        found.flatten().flatten().or(known)
    }

    async fn look_up(
        self,
        address: String,
        last: (Option<SocketAddr>, bool),
    ) -> Option<SocketAddr> {
        let found = next_of(lookup_host(&address).await.ok()?, last)?;
        if self.remember(address, found) {
            #[expect(
                clippy::disallowed_methods,
                reason = "a file is written; simulations have a network of their own"
            )]
            let writing = tokio::task::spawn_blocking(move || self.write());
            drop(writing); // nobody waits for it
        }
        Some(found)
    }

    /// Stores an address. Returns whether it is new.
    fn remember(&self, address: String, found: SocketAddr) -> bool {
        let mut known = self.0.known.lock();
        if known.len() >= MOST_KNOWN && !known.contains_key(&address) {
            known.pop_first();
        }
        known.insert(address, found) != Some(found)
    }

    fn write(&self) {
        let Some(file) = &self.0.file else {
            return;
        };
        let _one_at_a_time = self.0.writing.lock();
        let mut text = format!("{FORMAT}\n");
        for (address, found) in &*self.0.known.lock() {
            writeln!(text, "{address} {found}").expect("writing to a string can't fail");
        }
        if let Err(error) = atomic_file::replace(file, text.as_bytes()) {
            tracing::debug!(%error, "where other nodes are is not remembered");
        }
    }
}

/// Returns the address to try after `last`: the same one while DNS names it, or the next one if `last` has led nowhere.
/// DNS may still name the address of a pod that is gone, or always name one that can't be reached.
fn next_of(
    found: impl Iterator<Item = SocketAddr>,
    (last, has_failed): (Option<SocketAddr>, bool),
) -> Option<SocketAddr> {
    let found: BTreeSet<_> = found.collect();
    let same = last.filter(|last| !has_failed && found.contains(last));
    let next = last.and_then(|last| {
        found
            .range((Bound::Excluded(last), Bound::Unbounded))
            .next()
    });
    same.or(next.or(found.first()).copied())
}

/// Reads what [`Resolver::write`] wrote. Lines that can't be read are skipped, since those names are looked up anyway.
fn read(text: &str) -> BTreeMap<String, SocketAddr> {
    let mut lines = text.lines();
    if lines.next() != Some(FORMAT) {
        return BTreeMap::new();
    }
    let known = lines.filter_map(|line| {
        let (address, found) = line.split_once(' ')?;
        Some((address.to_owned(), found.parse().ok()?))
    });
    known.take(MOST_KNOWN).collect()
}

/// Returns the first answer to a question that is repeated until there is one.
async fn first_answer<F: Future>(ask: impl Fn() -> F) -> F::Output {
    let mut asked = FuturesUnordered::new();
    loop {
        asked.push(ask());
        if let Ok(Some(answer)) = timeout(ASK_AGAIN_AFTER, asked.next()).await {
            return answer;
        }
    }
}

/// Runs a lookup as soon as fewer than the limit are running. It keeps its place until it ends, even if the caller has
/// gone.
async fn in_turn<T: Send + 'static>(
    places: &'static Semaphore,
    lookup: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let place = places.acquire().await.ok()?; // nobody closes it
    let looking = tokio::spawn(async move {
        let found = lookup.await;
        drop(place);
        found
    });
    looking.await.ok()
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn while_dns_does_not_answer_few_threads_wait_for_it() {
        static TWO: Semaphore = Semaphore::const_new(2);
        let begun = Arc::new(AtomicUsize::new(0));
        for _ in 0..5 {
            let begun = begun.clone();
            let hangs = async move {
                begun.fetch_add(1, Ordering::Relaxed);
                pending::<()>().await;
            };
            let attempt = timeout(Duration::from_secs(2), in_turn(&TWO, hangs));
            attempt.await.unwrap_err();
        }
        assert_eq!(begun.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_dns_server_is_asked_for_a_moment_only() {
        let asked = AtomicUsize::new(0);
        let answer = first_answer(async || {
            let question = asked.fetch_add(1, Ordering::Relaxed);
            if question < 2 {
                pending::<()>().await; // it went to the lost one
            }
            question
        });
        assert_eq!(timeout(ASK_AGAIN_AFTER * 3, answer).await, Ok(2));
    }

    #[test]
    fn each_failure_leads_to_the_next_address_and_a_success_back_to_the_same() {
        let [gone, one, other]: [SocketAddr; 3] =
            ["10.0.0.5:9602", "10.0.0.7:9602", "10.0.0.9:9602"].map(|it| it.parse().unwrap());
        for (last, has_failed, next) in [
            (None, false, one),
            (Some(one), true, other),
            (Some(other), true, one),
            (Some(one), false, one),
            (Some(other), false, other),
            (Some(gone), false, one),
        ] {
            let found = next_of([other, one].into_iter(), (last, has_failed));
            assert_eq!(found, Some(next), "{last:?}, {has_failed}");
        }
        assert_eq!(next_of(std::iter::empty(), (Some(one), true)), None);
    }

    #[tokio::test]
    async fn an_address_in_numbers_needs_no_dns_and_is_not_remembered() {
        let resolver = Resolver::default();
        let found = resolver.find("127.0.0.1:9602", Attempt::default()).await;
        assert_eq!(found, None);
        assert!(resolver.0.known.lock().is_empty());
    }

    #[tokio::test]
    async fn the_origin_of_a_call_stands_in_for_a_name_but_not_for_numbers() {
        let attempt = Attempt {
            failures: 1,
            origin: "10.0.0.9".parse().ok(),
        };
        let resolver = Resolver::default();
        let found = resolver.find("node-1.invalid:9602", attempt).await;
        assert_eq!(found, "10.0.0.9:9602".parse().ok());
        assert_eq!(resolver.find("10.0.0.7:9602", attempt).await, None);
    }

    #[tokio::test]
    async fn a_name_without_an_answer_leads_where_it_led_before_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("addresses");
        let (name, found) = ("node-1.invalid:9602", "10.0.0.7:9602".parse().unwrap());
        let before = Resolver::kept_in(file.clone());
        assert!(before.remember(name.to_owned(), found));
        assert!(!before.remember(name.to_owned(), found), "known");
        before.write();
        let resolver = Resolver::kept_in(file.clone());
        assert_eq!(resolver.find(name, Attempt::default()).await, Some(found));
        for unreadable in ["", "2\nnode-1.invalid:9602 10.0.0.7:9602\n", "1\nnode-1"] {
            std::fs::write(&file, unreadable).unwrap();
            let known = Resolver::kept_in(file.clone());
            assert!(known.0.known.lock().is_empty(), "{unreadable}");
        }
    }
}
