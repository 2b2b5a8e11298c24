//! Simulated clients' requests for typed values (numbers, sets and lists).

use std::time::Duration;

use annulus_causality::KeyState;
use annulus_cluster::coordinator::Seen;
use annulus_proto::model::{Consistency, ErrorCode, Key, KeyspaceName, RequestError};
use annulus_replica::replica::{KeyAddress, Merge, ReplicaError};
use annulus_replica::types::{
    Change, Content, End, Expiry, Kind, Member, MemberChange, MemberWrite, Only, ReadValue, Scalar,
    Step, Update, Updated,
};
use annulus_ring::PartitionId;
use bytes::Bytes;
use tokio::time::Instant;

use super::{Running, SimNode};

/// Number of members in a page.
const PAGE: usize = 10;

/// Size of a page of states, in bytes.
const PAGE_BYTES: usize = 1 << 20;

/// A simulated client's change of a typed value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TypedChange {
    /// Adds to a number.
    Add(i64),
    /// Adds a member to a set.
    Insert(String),
    /// Removes a member from a set.
    Remove(String),
    /// Appends an element to a list.
    Push(String),
    /// Makes a key expire after this time.
    Expire(Duration),
    /// Deletes a key.
    Delete,
}

impl SimNode {
    /// Changes a typed value through this node.
    ///
    /// # Errors
    /// As [`SimNode::get`].
    pub async fn change(
        &self,
        key: &Key,
        change: &TypedChange,
        timeout: Duration,
    ) -> Result<(), RequestError> {
        let (change, expiry) = asked(change);
        let update = Update {
            keyspace: KeyspaceName::types(),
            steps: vec![Step {
                key: key.clone(),
                change,
                expiry,
            }],
            read: None,
            write: None,
            short_pops: false,
            deadline: Instant::now() + timeout,
        };
        let updated = self.serve(|coordinator| async move { coordinator.update(update).await });
        match updated.await? {
            Updated::Done(_) => Ok(()),
            Updated::Refused { why, .. } => {
                let why = format!("{why:?}");
                Err(RequestError::rejected(ErrorCode::Conflict, why))
            }
        }
    }

    /// Reads a typed value from all its owners through this node. Returns a number, the names of members, or elements
    /// in order; empty if the key does not exist.
    ///
    /// # Errors
    /// As [`SimNode::get`].
    pub async fn look(&self, key: &Key, timeout: Duration) -> Result<Vec<String>, RequestError> {
        let (types, only, deadline) = (
            KeyspaceName::types(),
            [key.clone()],
            Instant::now() + timeout,
        );
        let together = self.serve(|coordinator| async move {
            let how = (Some(Consistency::All), deadline);
            Ok(coordinator.read_together(&types, &only, how).await)
        });
        match together.await?.pop() {
            Some(Seen::Absent) => return Ok(Vec::new()),
            Some(Seen::One(value)) => return Ok(vec![text_of(&value.to_bytes())]),
            Some(Seen::Unclear) | None => {}
        }
        let (mut shown, mut after) = (Vec::new(), None);
        loop {
            let asked = ReadValue {
                keyspace: KeyspaceName::types(),
                key: key.clone(),
                after,
                limit: PAGE,
                backwards: false,
                read: Some(Consistency::All),
                deadline: Instant::now() + timeout,
            };
            let page = self.serve(|coordinator| async move { coordinator.read_value(asked).await });
            let Some(page) = page.await? else {
                return Ok(shown);
            };
            match page.content {
                Content::One(scalar) => return Ok(vec![text_of(&scalar.to_bytes())]),
                Content::Members { members, next } => {
                    shown.extend(members.iter().map(called));
                    after = next;
                }
            }
            if after.is_none() {
                return Ok(shown);
            }
        }
    }

    /// Sends all typed values that this node has of a partition to another owner, as when lost records are rebuilt.
    ///
    /// # Errors
    /// When one of them is down or refuses.
    pub async fn give_types(
        &self,
        target: &Self,
        partition: PartitionId,
    ) -> Result<(), ReplicaError> {
        let (from, to) = (self.present_run()?, target.present_run()?);
        let Some(placement) = to.parts.placement.current() else {
            return Ok(());
        };
        let keyspace = self.keyspaces.get(&KeyspaceName::types());
        let keyspace = keyspace.expect("it always exists");
        let mut after = None;
        loop {
            let page = from
                .parts
                .replica
                .states(partition, after, PAGE_BYTES)
                .await?;
            let states = page.states.into_iter();
            for stored in states.filter(|stored| stored.keyspace == keyspace.name) {
                let address = KeyAddress::of(&placement, keyspace.clone(), stored.key);
                let state = KeyState::decode(&stored.state);
                let merge = Merge {
                    address: address.with_member(stored.member),
                    state: state.expect("it was read a moment ago"),
                    deadline: Instant::now() + Duration::from_secs(60),
                    fence: placement.epoch(),
                };
                to.parts.replica.merge(merge).await?;
            }
            after = page.last;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn present_run(&self) -> Result<Running, ReplicaError> {
        let running = self.running.lock().clone();
        running.ok_or(ReplicaError::Stopped { applied: false })
    }
}

fn asked(change: &TypedChange) -> (Change, Expiry) {
    let member = |name: &String, to| {
        let change = MemberChange {
            name: name.clone().into(),
            to,
            only: Only::Always,
        };
        Change::Members {
            kind: Kind::Set,
            changes: vec![change],
        }
    };
    let change = match change {
        TypedChange::Add(by) => Change::Add(*by),
        TypedChange::Insert(name) => member(name, MemberWrite::Put(Scalar::Text(Bytes::new()))),
        TypedChange::Remove(name) => member(name, MemberWrite::Remove),
        TypedChange::Push(element) => Change::Push {
            end: End::Right,
            values: vec![element.clone().into()],
        },
        TypedChange::Expire(after) => return (Change::Expire, Expiry::In(*after)),
        TypedChange::Delete => Change::Delete,
    };
    (change, Expiry::Keep)
}

/// Returns a member's name as clients see it; elements of lists have no name.
fn called(member: &Member) -> String {
    if member.name.is_empty() {
        text_of(&member.value.to_bytes())
    } else {
        text_of(&member.name)
    }
}

fn text_of(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
