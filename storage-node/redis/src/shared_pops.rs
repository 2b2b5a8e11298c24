//! Pops of members that must be read first: random ones, or those with the lowest or highest scores.
//!
//! If many clients pop from one key by themselves, most of them find that others have removed what they had read, and
//! read again. So the clients of one node take turns: one reads the key, and removes members for all that wait.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex as Lock;
use tokio::sync::{Mutex, oneshot};
use tokio_util::sync::CancellationToken;

use super::failure::Failure;
use super::store::MOST_AT_ONCE;

/// Members that are popped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Which {
    Random,
    Lowest,
    Highest,
}

/// Popped members, each with its score. Random ones have none, and 0 here. Names are copies, so that they do not keep
/// their page in memory.
pub(super) type Popped = Vec<(Bytes, f64)>;

type Given = Result<Popped, Failure>;

/// Pops as many members as it is told, and returns none only if there are none.
pub(super) type Take<'a> = &'a (dyn Fn(usize) -> BoxFuture<'a, Given> + Sync);

/// The pops of a Redis port.
#[derive(Default)]
pub(super) struct SharedPops(Lock<HashMap<Place, Arc<Line>>>);

/// Keyspace, key and members that clients pop.
pub(super) type Place = (KeyspaceName, Key, Which);

/// Clients that pop the same members of a key.
#[derive(Default)]
struct Line {
    /// Held by the client that pops for all.
    turn: Mutex<()>,
    waiting: Lock<Vec<Waiting>>,
}

struct Waiting {
    most: usize,
    is_left: Option<CancellationToken>,
    reply: oneshot::Sender<Given>,
}

impl Waiting {
    fn has_left(&self) -> bool {
        let is_left = self.is_left.as_ref();
        self.reply.is_closed() || is_left.is_some_and(CancellationToken::is_cancelled)
    }
}

impl SharedPops {
    /// Pops up to `most` members. `take` may be called for other clients, too. It sets `has_changed` once it has
    /// removed any. Pops nothing if `is_left` is cancelled before this client is served.
    pub(super) async fn pop(
        &self,
        place: Place,
        most: usize,
        is_left: Option<CancellationToken>,
        take: Take<'_>,
        has_changed: &AtomicBool,
    ) -> Given {
        let line = self.0.lock().entry(place.clone()).or_default().clone();
        let (reply, mut given) = oneshot::channel();
        line.waiting.lock().push(Waiting {
            most,
            is_left,
            reply,
        });
        let turn = line.turn.lock().await;
        let given = loop {
            match given.try_recv() {
                Ok(given) => break given,
                // Who popped for this client is gone, and may have removed something.
                Err(oneshot::error::TryRecvError::Closed) => {
                    let why = "ERR outcome unknown: members may have been removed for a client that disconnected";
                    break Err(Failure::known(why));
                }
                Err(oneshot::error::TryRecvError::Empty) => line.serve(take, has_changed).await,
            }
        };
        drop(turn);
        let mut lines = self.0.lock();
        if Arc::strong_count(&line) == 2 {
            lines.remove(&place); // nobody else waits
        }
        given
    }
}

impl Line {
    /// Pops once for those that wait, first for those that have waited longest. Who gets nothing goes on waiting, unless
    /// there is nothing.
    async fn serve(&self, take: Take<'_>, has_changed: &AtomicBool) {
        let all = mem::take(&mut *self.waiting.lock());
        let (gone, mut all): (Vec<_>, Vec<_>) = all.into_iter().partition(Waiting::has_left);
        for waiting in gone {
            let _ = waiting.reply.send(Ok(Vec::new())); // its command may have ended
        }
        if all.is_empty() {
            return;
        }
        let (mut wanted, mut count) = (0, 0);
        for waiting in &all {
            if count > 0 && wanted + waiting.most > MOST_AT_ONCE {
                break;
            }
            (wanted, count) = (wanted + waiting.most, count + 1);
        }
        let later = all.split_off(count);
        // What an earlier pop has removed went to other clients.
        let had_changed = has_changed.swap(false, Ordering::Relaxed);
        let mut taken = take(wanted).await;
        if has_changed.fetch_or(had_changed, Ordering::Relaxed) {
            taken = taken.map_err(Failure::halfway);
        }
        let is_empty = taken.as_ref().map_or(true, Vec::is_empty);
        let mut taken = taken.map(Vec::into_iter);
        let mut unserved = Vec::new();
        for waiting in all {
            let own = match &mut taken {
                Ok(taken) => Ok(taken.take(waiting.most).collect()),
                Err(failure) => Err(failure.clone()),
            };
            if !is_empty && own.as_ref().is_ok_and(Vec::is_empty) {
                unserved.push(waiting);
            } else {
                let _ = waiting.reply.send(own); // the client has disconnected
            }
        }
        unserved.extend(later);
        let mut waiting = self.waiting.lock();
        unserved.append(&mut waiting);
        *waiting = unserved;
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn place() -> Place {
        (KeyspaceName::kv(), Key::new("k").unwrap(), Which::Lowest)
    }

    #[tokio::test]
    async fn one_pops_for_all() {
        let (pops, asked) = (SharedPops::default(), Lock::new(Vec::new()));
        let left = Lock::new((0..6_u8).map(|name| (Bytes::from(vec![name]), 0.0)));
        let take = |most: usize| -> BoxFuture<'_, Given> {
            asked.lock().push(most);
            let left = &left;
            Box::pin(async move {
                tokio::task::yield_now().await;
                // Others were faster with a part of them.
                Ok(left.lock().by_ref().take(most.div_ceil(2)).collect())
            })
        };
        let has_changed = AtomicBool::default();
        let all = join_all((0..5).map(|_| pops.pop(place(), 2, None, &take, &has_changed))).await;
        let mut sizes: Vec<usize> = all.into_iter().map(|own| own.unwrap().len()).collect();
        sizes.sort_unstable();
        assert_eq!(sizes, [0, 1, 1, 2, 2]);
        assert!(asked.lock().len() < 5, "{asked:?}");
        assert!(pops.0.lock().is_empty(), "nothing stays");
    }

    #[tokio::test]
    async fn an_error_is_everybodys() {
        let (pops, failure) = (SharedPops::default(), Failure::known("TRYAGAIN later"));
        let take = |_| -> BoxFuture<'_, Given> {
            let failure = failure.clone();
            Box::pin(async { Err(failure) })
        };
        let has_changed = AtomicBool::default();
        let all = join_all((0..3).map(|_| pops.pop(place(), 1, None, &take, &has_changed))).await;
        assert!(all.iter().all(|own| own == &Err(failure.clone())));
    }

    #[tokio::test]
    async fn all_who_wait_learn_whether_a_failed_pop_has_removed_members() {
        let (pops, failure) = (SharedPops::default(), Failure::known("TRYAGAIN later"));
        for (had_changed, removes) in [(false, true), (true, false)] {
            let has_changed = AtomicBool::new(had_changed);
            let take = |_| -> BoxFuture<'_, Given> {
                let (has_changed, failure) = (&has_changed, failure.clone());
                Box::pin(async move {
                    tokio::task::yield_now().await;
                    has_changed.fetch_or(removes, Ordering::Relaxed);
                    Err(failure)
                })
            };
            let all = (0..3).map(|_| pops.pop(place(), 1, None, &take, &has_changed));
            for own in join_all(all).await {
                assert_eq!(own.unwrap_err().is_unknown(), removes);
            }
            assert!(has_changed.load(Ordering::Relaxed));
        }
    }
}
