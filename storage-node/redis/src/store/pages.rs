//! Reads collections page by page. A page may have fewer members than were asked for, even none, and still not be the last.

use annulus_proto::model::Key;
use annulus_replica::types::{Content, MEMBER_BYTES};
use bytes::Bytes;

use super::{Kind, MOST_AT_ONCE, Member, Store};
use crate::failure::Failure;

/// Most members that a command keeps of one collection.
pub(crate) const MAX_MEMBERS: usize = 1_000_000;

/// A page of members of a collection.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) members: Vec<Member>,
    /// Position after which the next page begins; `None` if this was the last one.
    pub(crate) next: Option<Bytes>,
}

/// Position and direction of a page.
#[derive(Default, Clone)]
pub(crate) struct Start {
    pub(crate) after: Option<Bytes>,
    /// Whether to read from the right end to the left; only for lists.
    pub(crate) backwards: bool,
}

/// The part of a collection that a command has not read yet.
pub(crate) struct Pages<'a> {
    store: &'a Store,
    key: &'a Key,
    kind: Kind,
    /// `None` after the last page.
    from: Option<Start>,
}

impl Store {
    /// Reads a page of a collection; empty if there is no such key.
    pub(crate) async fn page(
        &self,
        key: &Key,
        kind: Kind,
        from: Start,
        limit: usize,
    ) -> Result<Page, Failure> {
        match self.read(key, from, limit.min(MOST_AT_ONCE)).await? {
            None => Ok(Page::default()),
            Some((head, Content::Members { members, next })) if head.kind == kind => {
                Ok(Page { members, next })
            }
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// Begins to read a collection.
    pub(crate) fn pages<'a>(&'a self, key: &'a Key, kind: Kind, from: Start) -> Pages<'a> {
        Pages {
            store: self,
            key,
            kind,
            from: Some(from),
        }
    }

    /// Reads a whole collection.
    pub(crate) async fn all(&self, key: &Key, kind: Kind) -> Result<Vec<Member>, Failure> {
        self.pages(key, kind, Start::default())
            .take(usize::MAX)
            .await
    }

    /// Gives back the memory of all that the command has read, except for `members` ids, or names of `bytes` together.
    pub(crate) fn keep_only(&self, members: usize, bytes: usize) -> Result<(), Failure> {
        check_size(members)?;
        self.drop_rooms();
        self.reserve(members * MEMBER_BYTES + bytes)
    }
}

impl Pages<'_> {
    /// Whether all members have been read.
    pub(crate) fn is_over(&self) -> bool {
        self.from.is_none()
    }

    /// Reads a page of `limit` members at most. `None` after the last one, or if the limit is 0.
    pub(crate) async fn next(&mut self, limit: usize) -> Result<Option<Vec<Member>>, Failure> {
        let Some(from) = self.from.take_if(|_| limit > 0) else {
            return Ok(None);
        };
        let backwards = from.backwards;
        let page = self.store.page(self.key, self.kind, from, limit).await?;
        self.from = page.next.map(|after| Start {
            after: Some(after),
            backwards,
        });
        Ok(Some(page.members))
    }

    /// Reads `wanted` members; fewer only if there are no more.
    pub(crate) async fn take(&mut self, wanted: usize) -> Result<Vec<Member>, Failure> {
        let mut found = Vec::new();
        while let Some(page) = self.next(wanted.saturating_sub(found.len())).await? {
            found.extend(page);
            check_size(found.len())?;
        }
        Ok(found)
    }
}

/// Fails if a command keeps more members than it may.
pub(crate) fn check_size(members: usize) -> Result<(), Failure> {
    if members <= MAX_MEMBERS {
        return Ok(());
    }
    let message = format!("more than {MAX_MEMBERS} members: read them part by part");
    Err(Failure::new(&message))
}
