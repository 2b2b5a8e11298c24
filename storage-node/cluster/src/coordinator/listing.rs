//! Lists the keys of a keyspace, page by page.
//!
//! A listing goes through the partitions in the order of the keys' tokens, which is the order on disk and the same
//! under every placement. As many owners of each partition are read as for a single key, and their answers are merged
//! as in reads. Nothing is repaired.
//!
//! | module | owns |
//! |---|---|
//! | `cursor` | where a listing goes on (pure) |
//! | `merged` | what several owners know of a part of a partition (pure) |
//! | `walk` | which partitions a page asks, and where it ends (pure) |
//!
//! Bounds: [`AT_ONCE`], [`PAGE_TIME`], those of `walk`, and at each owner those of `replica::handle::listing`.

mod cursor;
mod merged;
#[cfg(test)]
mod tests;
mod walk;

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::{Consistency, ErrorCode, Key, KeyspaceName, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::replica::{HeadsWanted, StatesPage};
use annulus_replica::storage::key_encoding;
use annulus_ring::{NodeIndex, PartitionId, Placement, Token};
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::Instant;

pub use self::cursor::Cursor;
use self::merged::{Head, Known, Part, merge};
use self::walk::Walk;
use super::owners::in_time;
use super::{Coordinator, RoundError, quorum_of};

/// Most listings that this node works on at once; one more is answered `overloaded`.
pub(super) const AT_ONCE: usize = 16;

/// Pause after which clients are told to try again when too many listings are in progress.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Longest time spent on one page, and at most half of the request's time. The page then ends with the keys it has.
const PAGE_TIME: Duration = Duration::from_secs(1);

/// Request for a page of a keyspace's keys.
#[derive(Debug, Clone)]
pub struct List {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// Prefix of the keys to list; empty for all keys.
    pub prefix: Bytes,
    /// Place after which the page begins; `None`: at the first key.
    pub after: Option<Cursor>,
    /// Most keys of the page; at least 1.
    pub limit: usize,
    /// Consistency level: how many owners of each partition are read. `None`: the keyspace's default.
    pub read: Option<Consistency>,
    /// When the caller gives up.
    pub deadline: Instant,
}

/// A page of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Keys that have a value, each once.
    pub keys: Vec<Key>,
    /// Token after which the next page begins; `None`: this was the last page.
    pub next: Option<Token>,
}

/// What a page asks of each partition.
struct Wanted {
    keyspace: Arc<Keyspace>,
    prefix: Bytes,
    read: Option<Consistency>,
    deadline: Instant,
    /// Token up to which the page is complete; `None`: nothing is known yet.
    after: Option<Token>,
    /// Number of keys that the page still has room for.
    enough: usize,
}

impl Coordinator {
    /// Lists a page of keys. Errors are of outcome `rejected`.
    pub async fn list(&self, list: List) -> Result<Listed, RequestError> {
        let keyspace = self.0.keyspaces.get(&list.keyspace)?;
        if keyspace.is_cache() {
            let message = format!(
                "keyspace {} is a cache: its keys can't be listed, for they come and go at each node by itself",
                keyspace.name
            );
            return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
        }
        let Ok(_turn) = self.0.listings.try_acquire() else {
            let message = format!("{AT_ONCE} listings are running here; try again later");
            return Err(RequestError::overloaded(message, RETRY_AFTER));
        };
        let placement = self.0.placement.require()?;
        let after = list.after.map(|cursor| cursor.token(&placement, &keyspace));
        let begun = self.0.clock.now();
        let half = list.deadline.saturating_duration_since(begun) / 2;
        let is_time = |now: Instant| now >= begun + half.min(PAGE_TIME);
        let mut walk = Walk::new(placement.partitions(), after, list.limit);
        while !walk.is_over() {
            let wanted = Wanted {
                keyspace: keyspace.clone(),
                prefix: list.prefix.clone(),
                read: list.read,
                deadline: list.deadline,
                after: walk.after(),
                enough: walk.room(),
            };
            let parts = walk.partitions().map(|it| self.part(it, &wanted));
            walk.answered(try_join_all(parts).await?);
            if is_time(self.0.clock.now()) {
                break;
            }
        }
        let (keys, next) = walk.finish();
        Ok(Listed { keys, next })
    }

    /// Returns the keys of a partition, as far as its owners have sent them.
    async fn part(&self, partition: PartitionId, wanted: &Wanted) -> Result<Part, RequestError> {
        let round = |placement| self.part_round(placement, partition, wanted);
        let known = self.in_rounds(wanted.deadline, round).await?;
        let policy = wanted.keyspace.conflict;
        Ok(merge(known, policy, self.0.clock.wall_ms()))
    }

    /// Asks owners under one placement until as many have answered as a read needs.
    async fn part_round(
        &self,
        placement: Arc<Placement>,
        partition: PartitionId,
        wanted: &Wanted,
    ) -> Result<Vec<Known>, RoundError> {
        let needed = quorum_of("r", wanted.read, wanted.keyspace.read, &placement)?;
        let ask = |owner, _| self.heads(&placement, owner, partition, wanted);
        self.ask_several(&placement, (partition, needed), "listed their keys", ask)
            .await
    }

    /// Asks one owner for the keys of a partition.
    async fn heads(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        partition: PartitionId,
        wanted: &Wanted,
    ) -> Result<Known, RoundError> {
        let end = |token| key_encoding::end_of_token(partition, token);
        let question = HeadsWanted {
            keyspace: wanted.keyspace.name.clone(),
            prefix: wanted.prefix.clone(),
            after: wanted.after.map(end),
            enough: wanted.enough,
        };
        let deadline = wanted.deadline;
        let page = if self.is_self(placement, owner) {
            let heads = self.0.replica.heads(partition, question);
            let heads = in_time(deadline, heads).await?;
            self.still_own(placement, partition, heads)?
        } else {
            let peer = self.peer(placement, owner, deadline);
            let page = peer.heads(partition, &question).await;
            page.map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))?
        };
        read_page(placement, page).ok_or_else(|| {
            let message = format!("{} sent no page of keys", placement.node(owner).name);
            RoundError::Failed(RequestError::rejected(ErrorCode::Internal, message))
        })
    }
}

/// Decodes the page of keys that an owner has sent; `None`: part of it can't be read.
fn read_page(placement: &Placement, page: StatesPage) -> Option<Known> {
    let heads = page.states.into_iter().map(|stored| {
        let (keyspace, key) = (stored.keyspace.as_str(), stored.key.as_bytes());
        Some(Head {
            token: Token::of(placement.hash_seed(), keyspace, key),
            state: KeyState::decode(&stored.state).ok()?,
            key: stored.key,
        })
    });
    let token = |last: Bytes| Some(key_encoding::place_of(&last)?.1);
    Some(Known {
        heads: heads.collect::<Option<_>>()?,
        through: match page.last {
            Some(last) => Some(token(last)?),
            None => None,
        },
    })
}
