//! Reads and changes within a transaction: each read key becomes a condition that it does not change until the
//! transaction is done, and changes are made together with those of the other commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_cluster::access::Right;
use annulus_proto::model::Key;
use annulus_replica::types::MEMBER_BYTES;
use annulus_ring::has_slots;
use tokio_util::sync::CancellationToken;

use super::{Change, Counted, Draft, Only, Precision, Step, Store};
use crate::failure::Failure;
use crate::joint::Part;
use crate::shared_pops::{Popped, Take, Which};
use crate::transactions::Queue;

/// Most members that a client pops together with others.
const MOST_SHARED: usize = 100;

impl Store {
    /// Opens the same keyspace for one command of a transaction, if the client has this right in it.
    pub(crate) async fn of_part(&self, right: Right, part: Part) -> Result<Self, Failure> {
        let keyspace = (&self.given_name, right);
        let own = Self::open(self.door.clone(), self.edge.clone(), keyspace).await?;
        Ok(Self {
            has_changed: self.has_changed.clone(),
            part: Some(part),
            sees_all: Arc::new(AtomicBool::new(true)),
            ..own
        })
    }

    /// Takes over the memory reservations of another store.
    pub(crate) fn keep_rooms_of(&self, other: Self) {
        self.rooms.lock().extend(other.into_rooms());
    }

    /// Returns the command's part in a transaction that is not done yet.
    pub(super) fn open_part(&self) -> Option<&Part> {
        self.part.as_ref().filter(|part| !part.is_over())
    }

    /// Whether the transaction is done that the command is part of. What it changes from now on would come after it.
    pub(crate) fn is_after_transaction(&self) -> bool {
        self.part.as_ref().is_some_and(Part::is_over)
    }

    /// Opens the same keyspace for one command that runs on a draft, if the client has this right in it.
    pub(crate) async fn of_draft(&self, right: Right, draft: Arc<Draft>) -> Result<Self, Failure> {
        let keyspace = (&self.given_name, right);
        let own = Self::open(self.door.clone(), self.edge.clone(), keyspace).await?;
        Ok(Self {
            sees_all: draft.sees_all.clone(),
            watcher: self.watcher.clone(),
            draft: Some(draft),
            ..own
        })
    }

    /// From now on, reads for a client that watches keys: what it reads now must be what it watches.
    pub(crate) fn read_for(&mut self, watcher: Arc<Queue>) {
        self.watcher = Some(watcher);
        self.look_closely();
    }

    /// From now on, reads ask all owners.
    pub(super) fn look_closely(&self) {
        self.sees_all.store(true, Ordering::Relaxed);
    }

    /// Returns the draft that the command runs on; `None` outside of scripts, and of transactions that need one.
    pub(crate) fn draft(&self) -> Option<&Arc<Draft>> {
        self.draft.as_ref()
    }

    /// From now on, a pop that waits for its turn takes nothing once the client has left.
    pub(crate) fn pop_until(&self, is_left: &CancellationToken) {
        self.is_left.get_or_init(|| is_left.clone());
    }

    /// Pops members of a key, together with other clients of this node that pop the same ones. Commands of transactions
    /// and scripts pop by themselves, and so do those that want very many.
    pub(crate) async fn pop_together(
        &self,
        key: &Key,
        which: Which,
        most: usize,
        take: Take<'_>,
    ) -> Result<Popped, Failure> {
        let popped = if self.is_in_transaction() || !(1..=MOST_SHARED).contains(&most) {
            take(most).await?
        } else {
            let place = (self.keyspace.name.clone(), key.clone(), which);
            let (pops, is_left) = (&self.door.pops, self.is_left.get().cloned());
            pops.pop(place, most, is_left, take, &self.has_changed)
                .await?
        };
        self.keep_only_popped(&popped);
        Ok(popped)
    }

    /// Like [`Self::keep_only`], but never fails: popped members are nowhere else.
    pub(crate) fn keep_only_popped(&self, popped: &Popped) {
        self.drop_rooms();
        let bytes = popped.iter().map(|(name, _)| MEMBER_BYTES + name.len());
        self.rooms.lock().extend(self.edge.room_up_to(bytes.sum()));
    }

    /// Whether keys of one slot can be changed together; otherwise each key changes by itself.
    pub(crate) fn has_slots(&self) -> bool {
        has_slots(self.keyspace.name.as_str())
    }

    /// Reserves memory for bytes of the answer that were not read, until the client has it.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Failure> {
        let room = self.edge.room(bytes)?;
        self.rooms.lock().push(room);
        Ok(())
    }

    /// Gives back the memory reservations of values that nobody needs any more.
    pub(crate) fn drop_rooms(&self) {
        self.rooms.lock().clear();
    }

    /// Whether the command belongs to a transaction or a script, so that it may not wait for other clients.
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.part.is_some() || self.draft.is_some()
    }

    /// Prepares the read of a key; must be called before it.
    pub(super) async fn hold(&self, key: &Key) -> Result<(), Failure> {
        if let Some(part) = self.open_part()
            && part.may_read(key).await?
        {
            part.rest_on(self.as_it_is(key).await?);
        }
        Ok(())
    }

    /// Waits until the transaction is done; returns at once outside of one.
    pub(crate) async fn wait_for_others(&self) {
        if let Some(part) = self.open_part() {
            part.wait().await;
        }
    }

    /// Returns a step that refuses an update if anything in the key has changed since now.
    pub(crate) async fn as_it_is(&self, key: &Key) -> Result<Step, Failure> {
        let found = self.ask_count(key, Precision::Exact).await?;
        Ok(as_counted(key, found.as_ref()))
    }
}

/// Returns a step that refuses an update if anything in the key has changed since it was counted. `None`: there was no
/// such key.
pub(super) fn as_counted(key: &Key, found: Option<&Counted>) -> Step {
    let (only, members) = match found {
        None => (Only::Absent, None),
        Some(found) => {
            let has_members = found.head.kind.has_members();
            let members = has_members.then_some(found.members_version);
            (Only::Unchanged(found.head.version), members)
        }
    };
    Step::new(key.clone(), Change::Look { only, members })
}
