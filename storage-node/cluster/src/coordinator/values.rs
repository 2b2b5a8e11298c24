//! Reads typed values: strings, numbers, and values with members, such as lists.
//!
//! The key's own record is read like any key. Members are read in pages (`members`), or one by one if they are asked
//! for by name.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Cut, KeyState, Sight};
use annulus_proto::model::{Consistency, ErrorCode, FieldRefused, Key, KeyspaceName, RequestError};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::{KeyAddress, MembersWanted};
use annulus_replica::storage::key_encoding::Member as MemberName;
use annulus_replica::types::{
    Content, CountMembers, Counted, Field, Head, Kind, Member, MembersFound, MembersVersion,
    Precision, ReadMembers, ReadValue, ValuePage, Whole, id_of, member_at, member_named,
};
use annulus_ring::Placement;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{TryFutureExt as _, TryStreamExt as _};
use tokio::time::Instant;

use super::get::Read;
use super::hot_keys::Use;
use super::members::{ALL_MEMBERS, first_members};
use super::{Coordinator, RoundError, quorum_of};

/// Most members that are looked up at the same time.
const LOOKED_UP_AT_ONCE: usize = 64;

/// Most bytes of members that are read by their names. The same name may be given many times.
const MOST_NAMED_BYTES: usize = 64 << 20;

/// Time after which a read that has found no room for its members may try again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Longest time spent on one page, and at most half of the request's time. The page then ends with the members it
/// has.
const PAGE_TIME: Duration = Duration::from_secs(1);

/// Smallest number of members asked for at once; some of them may be deleted.
const FEWEST: usize = 16;

/// A key's own record, without its members, as a read quorum knows it.
struct Root<'a> {
    read: Read<'a>,
    /// The key's cut, which says which members were removed by a deletion of the whole key.
    cut: Cut,
    head: Head,
    whole: Whole,
}

impl Coordinator {
    /// Reads a string or number, or a page of members; `None`: there is no such key.
    pub async fn read_value(&self, asked: ReadValue) -> Result<Option<ValuePage>, RequestError> {
        if let Some(keyspace) = self.agreeing(&asked.keyspace)? {
            return self.read_agreed(&keyspace, &asked).await;
        }
        let keyspace = self.typed(&asked.keyspace)?;
        let is_no_id = |after: &Bytes| member_at(Kind::List, after).is_none();
        if asked.after.as_ref().is_some_and(is_no_id) {
            return Err(FieldRefused::invalid("after", "is not what a page gave").into());
        }
        let asked = &asked;
        let round = |placement| self.value_round(placement, keyspace.clone(), asked);
        self.in_rounds(asked.deadline, round).await
    }

    /// Looks up members; `None`: there is no such key.
    pub async fn read_members(
        &self,
        asked: ReadMembers,
    ) -> Result<Option<MembersFound>, RequestError> {
        if let Some(keyspace) = self.agreeing(&asked.keyspace)? {
            return self.members_agreed(&keyspace, &asked).await;
        }
        let keyspace = self.typed(&asked.keyspace)?;
        let asked = &asked;
        let round = |placement| self.members_round(placement, keyspace.clone(), asked);
        self.in_rounds(asked.deadline, round).await
    }

    /// Counts members; `None`: there is no such key.
    pub async fn count(&self, asked: CountMembers) -> Result<Option<Counted>, RequestError> {
        if let Some(keyspace) = self.agreeing(&asked.keyspace)? {
            return self.count_agreed(&keyspace, &asked).await;
        }
        let keyspace = self.typed(&asked.keyspace)?;
        let asked = &asked;
        let round = |placement| self.count_round(placement, keyspace.clone(), asked);
        self.in_rounds(asked.deadline, round).await
    }

    /// Returns the keyspace of that name, if its values are typed.
    pub(super) fn typed(&self, name: &KeyspaceName) -> Result<Arc<Keyspace>, RequestError> {
        let keyspace = self.0.keyspaces.get(name)?;
        if keyspace.conflict != ConflictPolicy::Types {
            let message = format!("keyspace: the values of {name} have no types");
            return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
        }
        Ok(keyspace)
    }

    async fn value_round(
        &self,
        placement: Arc<Placement>,
        keyspace: Arc<Keyspace>,
        asked: &ReadValue,
    ) -> Result<Option<ValuePage>, RoundError> {
        let (key, how) = (&asked.key, (asked.read, asked.deadline));
        let Some(root) = self.root(&placement, keyspace, key, how).await? else {
            return Ok(None);
        };
        let head = root.head;
        let kind = match root.whole {
            Whole::One(scalar) => {
                let content = Content::One(scalar);
                return Ok(Some(ValuePage { head, content }));
            }
            Whole::Members(kind) => kind,
        };
        let begun = self.0.clock.now();
        let half = asked.deadline.saturating_duration_since(begun) / 2;
        let until = begun + half.min(PAGE_TIME);
        let (mut members, mut bytes) = (Vec::new(), 0);
        let mut next = asked.after.clone();
        loop {
            let missing = asked.limit.saturating_sub(members.len());
            let wanted = MembersWanted {
                after: next,
                backwards: asked.backwards && kind == Kind::List,
                ..first_members(kind, missing.max(FEWEST), root.cut.clone())
            };
            let page = Box::pin(self.page(&root.read, &wanted)).await?;
            next = page.next;
            for known in page.members {
                let shown = show(&known.member, &known.state, &root.cut, head.now_ms);
                let Some(member) = shown else {
                    continue;
                };
                bytes += member.bytes();
                let is_full = members.len() >= asked.limit || bytes > ValuePage::MOST_BYTES;
                if is_full && let Some(Member { id, .. }) = members.last() {
                    next = Some(id.clone());
                    break;
                }
                members.push(member);
            }
            let is_full = members.len() >= asked.limit || bytes > ValuePage::MOST_BYTES;
            if next.is_none() || is_full || self.0.clock.now() >= until {
                break;
            }
        }
        if members.is_empty() && next.is_none() && asked.after.is_none() {
            return Ok(None);
        }
        let content = Content::Members { members, next };
        Ok(Some(ValuePage { head, content }))
    }

    async fn members_round(
        &self,
        placement: Arc<Placement>,
        keyspace: Arc<Keyspace>,
        asked: &ReadMembers,
    ) -> Result<Option<MembersFound>, RoundError> {
        let (key, how) = (&asked.key, (asked.read, asked.deadline));
        let Some(root) = self.root(&placement, keyspace, key, how).await? else {
            return Ok(None);
        };
        let head = root.head.clone();
        if !head.kind.has_members() {
            let members = vec![None; asked.names.len()];
            return Ok(Some(MembersFound { head, members }));
        }
        let members = self.look_up_all(&root, &asked.names).await?;
        Ok(Some(MembersFound { head, members }))
    }

    /// Returns the members with these names, in their order. Each counts towards the limits as soon as it is found.
    async fn look_up_all(
        &self,
        root: &Root<'_>,
        names: &[Bytes],
    ) -> Result<Vec<Option<Member>>, RoundError> {
        let (mut members, mut bytes, mut room) = (vec![None; names.len()], 0, None);
        for first in (0..names.len()).step_by(LOOKED_UP_AT_ONCE) {
            let some = (first..names.len()).take(LOOKED_UP_AT_ONCE);
            let found = some.map(|at| {
                let found = self.look_up(root, &names[at]);
                found.map_ok(move |member| (at, member))
            });
            let mut found: FuturesUnordered<_> = found.collect();
            while let Some((at, member)) = found.try_next().await? {
                bytes += member.as_ref().map_or(0, Member::bytes);
                if bytes > MOST_NAMED_BYTES {
                    let message =
                        "the members have more than 64 MiB together; read fewer at a time";
                    return Err(RequestError::rejected(ErrorCode::TooLarge, message).into());
                }
                if !self.0.waiting_values.may_collect(bytes, &mut room) {
                    let message = "too many large members are being read; try again later";
                    return Err(RequestError::overloaded(message, RETRY_AFTER).into());
                }
                members[at] = member;
            }
        }
        Ok(members)
    }

    async fn look_up(&self, root: &Root<'_>, name: &Bytes) -> Result<Option<Member>, RoundError> {
        let Some(name) = member_named(root.read.placement.hash_seed(), root.head.kind, name) else {
            return Ok(None);
        };
        let state = self.read_round(&root.read.of_member(&name)).await?;
        Ok(state.and_then(|state| show(&name, &state, &root.cut, root.head.now_ms)))
    }

    async fn count_round(
        &self,
        placement: Arc<Placement>,
        keyspace: Arc<Keyspace>,
        asked: &CountMembers,
    ) -> Result<Option<Counted>, RoundError> {
        let (key, how) = (&asked.key, (asked.read, asked.deadline));
        let Some(root) = self.root(&placement, keyspace, key, how).await? else {
            return Ok(None);
        };
        let (read, cut) = (&root.read, &root.cut);
        let unknown = MembersVersion::default();
        let (members, members_version) = match (root.whole, asked.precision) {
            (Whole::One(_), _) => (1, unknown),
            (Whole::Members(kind), Precision::Presence) => {
                let has_any = self.has_any_member(read, (cut, kind)).await?;
                (has_any.into(), unknown)
            }
            (Whole::Members(kind), Precision::Estimate) => {
                (self.count_about(read, (cut, kind)).await?, unknown)
            }
            (Whole::Members(kind), Precision::Exact) => {
                let crowd = self.crowd(read, cut, ALL_MEMBERS).await?;
                (crowd.count(kind), crowd.version(root.head.now_ms))
            }
        };
        let counted = Counted {
            head: root.head,
            members,
            members_version,
        };
        Ok((members > 0).then_some(counted))
    }

    /// Reads the key's own record from a read quorum; `None`: there is no such key.
    async fn root<'a>(
        &self,
        placement: &'a Arc<Placement>,
        keyspace: Arc<Keyspace>,
        key: &Key,
        (level, deadline): (Option<Consistency>, Instant),
    ) -> Result<Option<Root<'a>>, RoundError> {
        self.0.heat.count(Use::Read, &keyspace.name, key);
        let needed = quorum_of("r", level, keyspace.read, placement)?;
        let address = KeyAddress::of(placement, keyspace, key.clone());
        let read = Read::new(placement, address, needed, deadline);
        let Some(state) = self.read_round(&read).await? else {
            return Ok(None);
        };
        let now_ms = self.0.clock.wall_ms();
        let cut = state.cut(now_ms);
        let mut whole = Whole::of(&state, now_ms);
        if let (None, Some(cut)) = (&whole, &cut) {
            // The key is deleted, but members that were added at the same time are still there.
            let crowd = Box::pin(self.crowd(&read, cut, 1)).await?;
            whole = crowd.kind(None).map(Whole::Members);
        }
        let root = whole.map(|whole| Root {
            head: head(&state, whole.kind(), now_ms),
            read,
            cut: cut.unwrap_or_default(),
            whole,
        });
        Ok(root)
    }
}

fn head(state: &KeyState, kind: Kind, now_ms: u64) -> Head {
    Head {
        kind,
        expires_at_ms: Whole::ends_at_ms(state, now_ms),
        now_ms,
        version: state.digest(),
    }
}

/// Returns a member as clients see it; `None`: it is deleted or expired.
fn show(name: &MemberName, state: &KeyState, cut: &Cut, now_ms: u64) -> Option<Member> {
    let Field {
        name: called,
        value,
    } = Field::of(state, Sight { cut, now_ms })?;
    Some(Member {
        id: id_of(name),
        name: called,
        value,
        version: state.digest(),
    })
}
