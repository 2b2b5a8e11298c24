//! Operations of a replica on typed values.
//!
//! Limits: [`MOST_READS`] reads of [`LARGEST_READ`] for each page, and [`WARMED_AT_ONCE`] records read at the same
//! time.

use std::sync::Arc;

use annulus_causality::{Cut, KeyState, Sight};
use bytes::Bytes;
use futures::future::try_join_all;

use super::Replica;
use crate::replica::committer::Committer;
use crate::replica::crowds::{Crowd, Reserved};
use crate::replica::gaps::{Gap, Survey, contents_of};
use crate::replica::queued::{Asked, Group, Operation};
use crate::replica::update::{Applied, Apply};
use crate::replica::updating::{COUNTED_AT_ONCE, elements_of};
use crate::replica::vnode::Vnode;
use crate::replica::{KeyAddress, ReplicaError, record};
use crate::storage::key_encoding::{self, Member};
use crate::storage::{Direction, Engine, EngineError, Entry, KeyRange, ScanLimit};
use crate::types::{End, Field, Kind, member_at};

/// Limits for one read from disk.
const LARGEST_READ: ScanLimit = ScanLimit {
    entries: 1000,
    bytes: 1 << 20,
};

/// Fewest records that one read fetches, however few members are still missing.
const FEWEST_ENTRIES: usize = 16;

/// Bytes that one read fetches for each member that is still missing.
const BYTES_PER_MISSING: usize = LARGEST_READ.bytes / FEWEST_ENTRIES;

/// Number of reads after which a page ends.
const MOST_READS: usize = 16;

/// Number of records of one update that are read from disk at the same time.
const WARMED_AT_ONCE: usize = 16;

/// A request for members of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersWanted {
    /// Kind of the key; only its members of this kind are returned.
    pub kind: Kind,
    /// Only members after this id, in the direction of reading.
    pub after: Option<Bytes>,
    /// Whether to read from the last member to the first.
    pub backwards: bool,
    /// Most members to return.
    pub most: usize,
    /// The cut that says which members are deleted, as far as the caller knows.
    pub cut: Cut,
    /// Whether to return the members' states, and not only their digests.
    pub states: bool,
}

impl MembersWanted {
    fn direction(&self) -> Direction {
        if self.backwards {
            Direction::Backward
        } else {
            Direction::Forward
        }
    }
}

/// A page of a key's members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MembersPage {
    /// The existing members, in the requested order.
    pub members: Vec<MemberKnown>,
    /// The last member that was looked at, deleted ones included; `None`: there are no more.
    pub through: Option<Member>,
}

/// A replica's knowledge of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberKnown {
    /// The member's id, with its kind.
    pub member: Member,
    /// Digest of its state.
    pub digest: u64,
    /// The member's state, if it was requested.
    pub state: Option<KeyState>,
}

impl Replica {
    /// Applies an update on the partition's committer. Like [`Replica::write`], this returns before the update is
    /// durable.
    pub async fn apply(&self, apply: Apply) -> Result<Applied, ReplicaError> {
        let applied = self.apply_in_turn(apply).await;
        self.shared.metrics.counted("apply", applied)
    }

    async fn apply_in_turn(&self, apply: Apply) -> Result<Applied, ReplicaError> {
        let Some(first) = apply.steps.first() else {
            return Ok(Applied::Done {
                answers: Vec::new(),
                written: Vec::new(),
                relied_on: Vec::new(),
            });
        };
        let partition = first.address.partition();
        let vnode = self.shared.vnode(partition)?;
        vnode.check_fence(apply.fence, false)?;
        vnode.serving()?;
        let (apply, mut was_read) = (Arc::new(apply), false);
        let (counts, lists) = (apply.compared().count(), apply.lists().count());
        let _places = (counts + lists > 0).then(|| Reserved::new(&vnode.crowds, counts, lists));
        loop {
            let turn = |reply| Operation::Update(Asked::new(&apply, &vnode, was_read), reply);
            if let Some(applied) = self.in_turn(partition, turn).await? {
                return Ok(applied);
            }
            let touched: Vec<_> = apply.touched().collect();
            for some in touched.chunks(WARMED_AT_ONCE) {
                try_join_all(some.iter().map(|address| self.warm(address))).await?;
            }
            for list in apply.lists() {
                self.measure(list, &vnode).await?;
            }
            for key in apply.compared() {
                self.count_crowd(key, &Cut::default(), false).await?;
            }
            was_read = true;
        }
    }

    /// Finds the ends of a list: first with a read that may wait for the disk, then on the partition's committer.
    async fn measure(&self, list: &KeyAddress, vnode: &Arc<Vnode>) -> Result<(), ReplicaError> {
        let range = elements_of(list);
        let read = self.read_from(vnode, move |engine| {
            engine.scan_cached(&range, Direction::Forward, ScanLimit::ONE)?;
            engine.scan_cached(&range, Direction::Backward, ScanLimit::ONE)
        });
        read.await?;
        let (partition, list, vnode) = (list.partition(), list.clone(), vnode.clone());
        let measure = move |committer: &mut Committer| committer.measure(&list, &vnode);
        self.on_committer(partition, Group::Own, measure).await
    }

    /// Returns whether the members of a key are counted, so that [`Self::crowd`] answers at once.
    #[cfg(test)]
    pub(crate) fn is_counted(&self, address: &KeyAddress) -> bool {
        let vnode = self.shared.vnode(address.partition());
        vnode.is_ok_and(|vnode| vnode.crowds.lock().known(address).is_some())
    }

    /// Returns the counted members of a key, without those that the cut or the key's own record deletes. The first
    /// call must read all members, and takes accordingly long.
    ///
    /// The count may include changes that no read shows yet. With `readable`, this returns only once reads show them.
    pub async fn crowd(
        &self,
        address: &KeyAddress,
        cut: &Cut,
        readable: bool,
    ) -> Result<Crowd, ReplicaError> {
        let crowd = self.count_crowd(address, cut, readable).await;
        self.shared.metrics.counted("crowd", crowd)
    }

    async fn count_crowd(
        &self,
        address: &KeyAddress,
        cut: &Cut,
        readable: bool,
    ) -> Result<Crowd, ReplicaError> {
        let vnode = self.shared.vnode(address.partition())?;
        let since = vnode.key_readable(address)?;
        let own = self.load(address).await?;
        // A count forgets what its cut covers. So a node that can't tell the time takes nothing for expired.
        let now_ms = self.shared.clock.known_ms().unwrap_or(0);
        let own = own.and_then(|own| own.cut(now_ms));
        let mut cut = cut.clone();
        cut.join(&own.unwrap_or_default());
        loop {
            let (crowd, is_ahead) = {
                let mut crowds = vnode.crowds.lock();
                (crowds.ask(address, &cut), crowds.is_ahead(address))
            };
            if let Some(crowd) = crowd {
                if readable && is_ahead {
                    self.settled_in(address.partition()).await?;
                }
                vnode.still_readable(since)?;
                return Ok(crowd);
            }
            self.read_ahead(address, &vnode).await?;
            let (key, vnode) = (address.clone(), vnode.clone());
            let count = move |committer: &mut Committer| committer.count_members(&key, &vnode);
            self.on_committer(address.partition(), Group::Own, count)
                .await?;
        }
    }

    /// Reads the next members to count into memory, so that the committer need not wait for the disk.
    async fn read_ahead(&self, address: &KeyAddress, vnode: &Vnode) -> Result<(), ReplicaError> {
        let through = vnode.crowds.lock().next(address).unwrap_or_default();
        let range = key_encoding::members_range(address.stored(), &[]).after(&through);
        let read = move |engine: &dyn Engine| {
            engine.scan_cached(&range, Direction::Forward, COUNTED_AT_ONCE)
        };
        self.read_from(vnode, read).await.map(drop)
    }

    /// Returns a number that changes whenever an element is pushed to this end of a list, as far as this replica knows.
    pub fn pushes(&self, list: &KeyAddress, end: End) -> u64 {
        let vnode = self.shared.vnode(list.partition());
        vnode.map_or(0, |vnode| {
            let mut crowds = vnode.crowds.lock();
            crowds.lists.pushes(list.stored(), end == End::Right)
        })
    }

    /// Returns a page of a key's members.
    pub async fn members(
        &self,
        address: &KeyAddress,
        wanted: MembersWanted,
    ) -> Result<MembersPage, ReplicaError> {
        let page = self.read_members(address, wanted).await;
        self.shared.metrics.counted("members", page)
    }

    async fn read_members(
        &self,
        address: &KeyAddress,
        wanted: MembersWanted,
    ) -> Result<MembersPage, ReplicaError> {
        let vnode = self.shared.vnode(address.partition())?;
        let since = vnode.key_readable(address)?;
        let (list, is_back) = (address.stored(), wanted.backwards);
        let direction = wanted.direction();
        let from_end = wanted.kind == Kind::List && wanted.after.is_none();
        let edge = from_end.then(|| {
            let lists = &mut vnode.crowds.lock().lists;
            lists.reads_under(list, &wanted.cut);
            lists.begin(list, is_back)
        });
        let first = edge.as_ref().and_then(|edge| edge.first.as_ref());
        let mut range = range_of(address, &wanted, first);
        let (mut page, mut bytes) = (MembersPage::default(), 0);
        let mut survey = vnode.crowds.lock().gaps.survey();
        let mut outermost = None;
        let mut were_all_deleted = false;
        for _ in 0..MOST_READS {
            let missing = wanted.most.saturating_sub(page.members.len());
            // Where some are deleted, thousands may be: an emptied queue is passed over in a few reads.
            let limit = if were_all_deleted {
                LARGEST_READ
            } else {
                ScanLimit {
                    entries: missing.clamp(FEWEST_ENTRIES, LARGEST_READ.entries),
                    bytes: missing.clamp(1, FEWEST_ENTRIES) * BYTES_PER_MISSING,
                }
            };
            let (held, part, cut) = (vnode.clone(), range.clone(), wanted.cut.clone());
            let met = self.read_from(&vnode, move |engine| {
                let next_gap =
                    |rest: &KeyRange| held.crowds.lock().gaps.first(rest, direction, &cut);
                scan_around_gaps(engine, next_gap, part, direction, limit)
            });
            let met = met.await?;
            let known = page.members.len();
            bytes += self.add_to_page(&vnode, &met, &wanted, &mut page, &mut survey)?;
            let Some(Met::Record(last)) = met.last() else {
                break;
            };
            range = range.beyond(&last.key, direction);
            were_all_deleted = page.members.len() == known;
            let first = page.members.first().map(|first| &first.member);
            outermost = first.or(page.through.as_ref()).cloned();
            // Behind the first elements of a list there may be thousands of deleted ones. Who needs more asks for the next page.
            let is_long = wanted.kind == Kind::List && limit.entries == LARGEST_READ.entries;
            let is_long = is_long && were_all_deleted && !page.members.is_empty();
            if is_long || page.members.len() >= wanted.most || bytes >= LARGEST_READ.bytes {
                break;
            }
        }
        self.shared.vnodes.make_room_for_gaps();
        vnode.still_readable(since)?;
        let mut crowds = vnode.crowds.lock();
        crowds.gaps.learn(survey, &wanted.cut);
        if let (Some(edge), Some(outermost)) = (edge, outermost) {
            crowds.lists.found(list, is_back, &edge, &outermost);
        }
        Ok(page)
    }

    /// Adds the existing members of one read to a page, until that is full. Returns their size in bytes.
    fn add_to_page(
        &self,
        vnode: &Vnode,
        met: &[Met],
        wanted: &MembersWanted,
        page: &mut MembersPage,
        survey: &mut Survey,
    ) -> Result<usize, ReplicaError> {
        let mut bytes = 0;
        page.through = None;
        for met in met {
            let entry = match met {
                Met::Record(entry) => entry,
                Met::Gap(gap) => {
                    survey.skipped(gap.clone());
                    continue;
                }
            };
            let (member, state) = self.read_member(vnode, entry)?;
            page.through = Some(member.clone());
            let (cut, now_ms) = (&wanted.cut, 0); // members don't end by themselves
            if Field::of(&state, Sight { cut, now_ms }).is_none() {
                survey.deleted(entry, contents_of(&state));
                continue;
            }
            survey.end_run();
            bytes += entry.value.len();
            page.members.push(MemberKnown {
                member,
                digest: state.digest(),
                state: wanted.states.then_some(state),
            });
            if page.members.len() >= wanted.most.max(FEWEST_ENTRIES) {
                break; // a large read may have found more
            }
        }
        Ok(bytes)
    }

    fn read_member(
        &self,
        vnode: &Vnode,
        entry: &Entry,
    ) -> Result<(Member, KeyState), ReplicaError> {
        let member = self.key_of(vnode, entry)?.member.ok_or_else(|| {
            let detail = format!("{:?} is not a member", entry.key);
            self.damaged(vnode, detail)
        })?;
        let state = self.intact(vnode, record::decode(&entry.key, &entry.value))?;
        Ok((member, state))
    }
}

/// What a scan of members meets.
enum Met {
    Record(Entry),
    Gap(Gap),
}

/// Scans a range without reading its gaps. The result ends with a record, unless none is left in the range.
fn scan_around_gaps(
    engine: &dyn Engine,
    next_gap: impl Fn(&KeyRange) -> Option<Gap>,
    mut range: KeyRange,
    direction: Direction,
    mut room: ScanLimit,
) -> Result<Vec<Met>, EngineError> {
    let mut met = Vec::new();
    while room.entries > 0 && room.bytes > 0 {
        let Some(gap) = next_gap(&range) else {
            let found = engine.scan_cached(&range, direction, room)?;
            met.extend(found.into_iter().map(Met::Record));
            break;
        };
        let (near, far) = gap.divide(&range, direction);
        let found = engine.scan_cached(&near, direction, room)?;
        if let Some(last) = found.last() {
            range = range.beyond(&last.key, direction);
            room = room.less(&found);
            met.extend(found.into_iter().map(Met::Record));
        } else {
            range = far;
            met.push(Met::Gap(gap));
        }
    }
    // The next scan begins after the last record, and meets later gaps again.
    if let Some(last) = met.iter().rposition(|it| matches!(it, Met::Record(_))) {
        met.truncate(last + 1);
    }
    Ok(met)
}

/// Returns the range of stored keys to read. `first` is the outermost member at the end where reading begins, if it
/// is known.
fn range_of(address: &KeyAddress, wanted: &MembersWanted, first: Option<&Member>) -> KeyRange {
    let kind = member_at(wanted.kind, &[]);
    let kind = kind.as_ref().map_or(&[][..], Member::as_bytes);
    let range = key_encoding::members_range(address.stored(), kind);
    let after = wanted.after.as_ref();
    let after = after.and_then(|id| member_at(wanted.kind, id));
    let stored = |member: &Member| key_encoding::encode_member(address.stored(), member);
    match (after, first, wanted.backwards) {
        (Some(after), _, false) => range.after(&stored(&after)),
        (Some(after), _, true) => range.before(&stored(&after)),
        (None, Some(first), false) => KeyRange {
            start: stored(first).into(),
            ..range
        },
        // The range includes the element itself.
        (None, Some(first), true) => range.before(&[&stored(first)[..], &[0]].concat()),
        (None, None, _) => range,
    }
}
