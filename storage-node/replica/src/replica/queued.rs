//! The operations that wait in a committer's queue.
//!
//! Those of clients' requests have a variant each, so that they need no allocation. Rare work is an errand: a closure.
//!
//! Not here: what the operations do (`committer`), and how they get into the queue (`handle`).

use std::sync::Arc;

use bytes::Bytes;

use super::aside::Aside;
use super::committer::Committer;
use super::error::ReplicaError;
use super::operation::{Merge, Merged, Minted, Reply, Write};
use super::tombstones::{Reclaim, Reclaimed};
use super::update::{Applied, Apply};
use super::vnode::Vnode;
use super::voting::{Proposal, Vote};

/// Estimated size of an operation without its values, in bytes.
const OPERATION_BYTES: usize = 512;

/// A request that needs the records of its keys.
///
/// The reply is `None` if nothing happened because a record, the ends of a list or the members of a key are known only
/// on disk. The caller then reads them there, and asks again with `was_read`.
pub(super) struct Asked<R> {
    pub(super) request: Arc<R>,
    pub(super) was_read: bool,
    pub(super) vnode: Arc<Vnode>,
}

impl<R> Asked<R> {
    pub(super) fn new(request: &Arc<R>, vnode: &Arc<Vnode>, was_read: bool) -> Self {
        Self {
            request: request.clone(),
            was_read,
            vnode: vnode.clone(),
        }
    }
}

/// The group commit in which an errand runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Group {
    /// The errand runs among other operations. The engine does not have the changes of its group yet.
    Shared,
    /// The errand forms its own group, so that the engine has all earlier writes.
    Own,
}

/// An operation in a committer's queue.
pub(super) enum Operation {
    /// A new write.
    Mint(Asked<Write>, Reply<Option<Minted>>),
    /// A merge of another owner's state.
    Merge(Asked<Merge>, Reply<Option<Merged>>),
    /// One step of a ballot.
    Vote(Asked<Proposal>, Reply<Option<Vote>>),
    /// An update of typed values.
    Update(Asked<Apply>, Reply<Option<Applied>>),
    /// One step of removing tombstones.
    Reclaim(Reclaim, Arc<Vnode>, Reply<Reclaimed>),
    /// Work on records next to the data.
    Aside(Aside, Reply<()>),
    /// A barrier: answered once all earlier operations are in the log.
    Settle(Reply<()>),
    /// Work during which nothing else may write the vnode; see [`Self::errand`].
    Errand(Group, Box<dyn FnOnce(&mut Committer) + Send>),
}

impl Operation {
    /// Creates an operation that adds nothing to its group's log write, and so is answered at once.
    pub(super) fn errand<T: Send + 'static>(
        group: Group,
        work: impl FnOnce(&mut Committer) -> Result<T, ReplicaError> + Send + 'static,
        reply: Reply<T>,
    ) -> Self {
        let errand = move |committer: &mut Committer| {
            if let Some(reply) = committer.if_due(reply) {
                let _ = reply.send(work(committer)); // whoever has stopped waiting is not told
            }
        };
        Self::Errand(group, Box::new(errand))
    }

    /// Returns its size for the limits of the queue and of a group, in bytes.
    pub(super) fn bytes(&self) -> usize {
        OPERATION_BYTES
            + match self {
                Self::Mint(asked, _) => asked.request.content.as_ref().map_or(0, Bytes::len),
                Self::Merge(asked, _) => asked.request.state.value_bytes(),
                Self::Vote(asked, _) => asked.request.step.bytes(),
                Self::Update(asked, _) => asked.request.bytes(),
                Self::Reclaim(reclaim, ..) => reclaim.bytes(),
                Self::Aside(aside, _) => aside.bytes,
                Self::Settle(_) | Self::Errand(..) => 0,
            }
    }

    /// Returns whether it forms its own group, after everything that came before it.
    pub(super) fn goes_alone(&self) -> bool {
        matches!(self, Self::Errand(Group::Own, _))
    }
}
