//! Reads of typed values from the node, as they are stored.
//!
//! A transaction, and whoever watches keys, first learns the version of a collection and then reads its members. A
//! quorum may know less than the one that told the version, while a change is on its way. So these reads ask all owners.
//! If one of them does not answer soon, a quorum must do.

use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_cluster::coordinator::{MOST_TOGETHER, Seen};
use annulus_proto::model::{Consistency, Key, RequestError};
use annulus_replica::types::{Content, CountMembers, Counted, Head, ReadMembers, ReadValue};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::Instant;

use super::{Kind, Member, Precision, Start, Store};
use crate::failure::Failure;
use annulus_edge::client_edge::Admitted;

/// Number of requests for several keys that one command runs at a time.
const PARTS_AT_ONCE: usize = 4;

/// Most requests for one count. The first count of a million members may take longer than a request may, and the next
/// request goes on where the one before ended.
const COUNT_TRIES: usize = 10;

/// Longest time that a read waits for all owners.
const SOON: Duration = Duration::from_millis(250);

impl Store {
    /// Returns how many owners the first try of a read asks; `None`: as many as the keyspace says.
    fn first_level(&self) -> Option<Consistency> {
        let sees_all = self.sees_all.load(Ordering::Relaxed) && !self.keyspace.is_strong();
        sees_all.then_some(Consistency::All)
    }

    /// Admits a read that asks as many owners as `level` says.
    async fn begin_at(
        &self,
        level: Option<Consistency>,
    ) -> Result<(Admitted, Instant), RequestError> {
        let (admitted, deadline) = self.begin().await?;
        let soon = self.door.clock.now() + SOON;
        Ok((admitted, level.map_or(deadline, |_| deadline.min(soon))))
    }

    /// Returns the wall time, or refuses the command if this node can't tell it.
    pub(super) fn known_ms(&self) -> Result<u64, RequestError> {
        let known = self.door.clock.known_ms();
        known.map_err(|doubt| doubt.reject("which keys have expired"))
    }

    /// Refuses a command that is going to write by what it has just read, if a wrong clock may have hidden a key.
    pub(super) fn check_time(&self) -> Result<(), RequestError> {
        if self.writes && !self.has_changed.load(Ordering::Relaxed) {
            self.known_ms()?;
        }
        Ok(())
    }

    /// Reads a string, or a page of members; `None` if there is no such key.
    pub(super) async fn ask_value(
        &self,
        key: &Key,
        from: Start,
        limit: usize,
    ) -> Result<Option<(Head, Content)>, Failure> {
        if self.is_held_absent(key) {
            return Ok(None);
        }
        let mut level = self.first_level();
        let found = loop {
            let (admitted, deadline) = self.begin_at(level).await?;
            let read = ReadValue {
                keyspace: self.keyspace.name.clone(),
                key: key.clone(),
                after: from.after.clone(),
                limit,
                backwards: from.backwards,
                read: level,
                deadline,
            };
            let found = self.edge.read_value(admitted, &self.keyspace, read);
            match found.await {
                Err(_) if level.take().is_some() => self.sees_all.store(false, Ordering::Relaxed),
                found => break found?,
            }
        };
        self.check_time()?;
        Ok(found.map(|(page, room)| {
            self.rooms.lock().push(room);
            if !matches!(&page.content, Content::Members { members, .. } if members.is_empty()) {
                self.note_found(key);
            }
            (page.head, page.content)
        }))
    }

    /// Reads the strings at these keys, in their order, with as few requests as possible.
    pub(crate) async fn texts(&self, keys: &[Key]) -> Vec<Result<Option<Bytes>, Failure>> {
        if let [key] = keys {
            return vec![self.text(key).await.map(|text| text.map(|text| text.bytes))];
        }
        self.texts_in_parts(keys).concat().await
    }

    /// Reads like [`Self::texts`], part by part. Only a few parts are read ahead of the caller.
    pub(crate) fn texts_in_parts<'a>(
        &'a self,
        keys: &'a [Key],
    ) -> BoxStream<'a, Vec<Result<Option<Bytes>, Failure>>> {
        let mut parts = Vec::new();
        for keys in keys.chunks(MOST_TOGETHER) {
            parts.push(self.some_texts(keys));
        }
        stream::iter(parts).buffered(PARTS_AT_ONCE).boxed()
    }

    async fn some_texts(&self, keys: &[Key]) -> Vec<Result<Option<Bytes>, Failure>> {
        let seen = match self.look_at(keys).await {
            Ok(seen) => seen,
            Err(failure) => return vec![Err(failure); keys.len()],
        };
        let is_unclear = |(_, seen): &(&Key, &Seen)| **seen == Seen::Unclear;
        let alone = keys.iter().zip(&seen).filter(is_unclear);
        let alone = join_all(alone.map(|(key, _)| self.text(key))).await;
        let mut alone = alone.into_iter();
        let texts = seen.into_iter().filter_map(|seen| match seen {
            Seen::Absent => Some(Ok(None)),
            Seen::One(value) => Some(Ok(Some(value.to_bytes()))),
            Seen::Unclear => Some(alone.next()?.map(|text| text.map(|text| text.bytes))),
        });
        texts.collect()
    }

    /// Reads keys together. All are unclear if there is only one, or if more than their values is wanted.
    async fn look_at(&self, keys: &[Key]) -> Result<Vec<Seen>, Failure> {
        let is_plain = self.part.is_none() && self.draft.is_none() && !self.keyspace.is_strong();
        if keys.len() < 2 || !is_plain || self.sees_all.load(Ordering::Relaxed) {
            return Ok(vec![Seen::Unclear; keys.len()]);
        }
        let (admitted, deadline) = self.begin().await?;
        let read = self
            .edge
            .read_together(admitted, &self.keyspace, (keys, deadline));
        let (seen, rooms) = read.await?;
        self.check_time()?;
        self.rooms.lock().extend(rooms);
        Ok(seen)
    }

    /// Reads the members with these names, in their order.
    pub(super) async fn ask_members(
        &self,
        key: &Key,
        kind: Kind,
        names: &[Bytes],
    ) -> Result<Vec<Option<Member>>, Failure> {
        let nothing = vec![None; names.len()];
        if self.is_held_absent(key) {
            return Ok(nothing);
        }
        let mut level = self.first_level();
        let found = loop {
            let (admitted, deadline) = self.begin_at(level).await?;
            let read = ReadMembers {
                keyspace: self.keyspace.name.clone(),
                key: key.clone(),
                names: names.to_vec(),
                read: level,
                deadline,
            };
            let found = self.edge.read_members(admitted, &self.keyspace, read);
            match found.await {
                Err(_) if level.take().is_some() => self.sees_all.store(false, Ordering::Relaxed),
                found => break found?,
            }
        };
        self.check_time()?;
        let Some((found, room)) = found else {
            return Ok(nothing);
        };
        self.rooms.lock().push(room);
        if found.head.kind != kind {
            // A collection whose members were removed one by one counts as absent.
            let is_there = self.ask_count(key, Precision::Presence).await?.is_some();
            return if is_there {
                Err(Failure::WRONG_TYPE)
            } else {
                Ok(nothing)
            };
        }
        if found.members.iter().any(Option::is_some) {
            self.note_found(key);
        }
        Ok(found.members)
    }

    /// Returns the type of a key's value, the number of its members and its expiry.
    pub(super) async fn ask_count(
        &self,
        key: &Key,
        precision: Precision,
    ) -> Result<Option<Counted>, Failure> {
        if self.is_held_absent(key) {
            return Ok(None);
        }
        for _ in 1..COUNT_TRIES {
            let (counted, took_all) = self.count_once(key, precision).await;
            if counted.is_ok() || !took_all {
                return counted;
            }
            // A long count is worth another try only if the owners answer at all.
            let (present, _) = self.count_once(key, Precision::Presence).await;
            if precision == Precision::Presence || !matches!(present, Ok(Some(_))) {
                return present;
            }
        }
        self.count_once(key, precision).await.0
    }

    /// Counts with one request. Also returns whether that took all the time that a request has.
    async fn count_once(
        &self,
        key: &Key,
        precision: Precision,
    ) -> (Result<Option<Counted>, Failure>, bool) {
        let (admitted, deadline) = match self.begin().await {
            Ok(begun) => begun,
            Err(refused) => return (Err(refused.into()), false),
        };
        let count = CountMembers {
            keyspace: self.keyspace.name.clone(),
            key: key.clone(),
            precision,
            read: None,
            deadline,
        };
        let counted = self.edge.count(admitted, &self.keyspace, count).await;
        let counted = counted.and_then(|counted| self.check_time().map(|()| counted));
        if let Ok(Some(_)) = counted {
            self.note_found(key);
        }
        let took_all = self.door.clock.now() >= deadline;
        (counted.map_err(Failure::from), took_all)
    }
}
