//! Reads or counts the members of a typed value, such as the elements of a list, at a read quorum.
//!
//! | module | owns |
//! |---|---|
//! | `compared` | merges the pages that several owners sent (pure) |
//!
//! A member on which the owners differ is read, and repaired, like any key. Bounds: [`PAGE`],
//! [`READ_AT_ONCE`].

mod compared;

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_causality::{Cut, KeyState, Sight};
use annulus_replica::replica::{Crowd, MembersPage, MembersWanted};
use annulus_replica::storage::key_encoding::Member;
use annulus_replica::types::{Field, Kind, MOST_MEMBERS, id_of};
use annulus_ring::NodeIndex;
use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, timeout_at};

use self::compared::{Compared, compare};
use super::get::Read;
use super::owners::in_time;
use super::{Coordinator, RoundError};

/// Most members that an owner sends in one page.
const PAGE: usize = 1000;

/// Most members that are read individually at the same time.
const READ_AT_ONCE: usize = 64;

/// Number of times that owners are asked for their counts, until these agree, before all members are read instead.
const COUNTS: usize = 3;

/// Time for which differing counts of the owners must stay unchanged before all members are read to make the owners
/// agree. Busy owners may give the same count twice, between two changes.
const STILL: Duration = Duration::from_millis(20);

/// Asks [`Coordinator::crowd`] for all members, whose digest is their version. It is never newer than what is read next:
/// otherwise a transaction would take an old member for the current one.
pub(super) const ALL_MEMBERS: usize = usize::MAX;

/// An owner, and the page that it has sent.
type OwnerPage = (NodeIndex, MembersPage);

/// One page of a key's members.
#[derive(Debug, Default)]
pub(super) struct Page {
    /// Members of the page; some of them may be deleted or expired.
    pub(super) members: Vec<Known>,
    /// Id of the member after which the next page begins; `None`: this is the last page.
    pub(super) next: Option<Bytes>,
}

/// A member with its state, as a read quorum knows it.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) member: Member,
    pub(super) state: KeyState,
    /// Whether this node's own copy holds the same state.
    pub(super) is_own: bool,
}

/// Asks for the first members of a kind, with their states, apart from those that `cut` removes.
pub(super) fn first_members(kind: Kind, most: usize, cut: Cut) -> MembersWanted {
    MembersWanted {
        kind,
        after: None,
        backwards: false,
        most,
        cut,
        states: true,
    }
}

impl Coordinator {
    /// Returns a page of a key's members. `read` is the read of the key itself.
    pub(super) async fn page(
        &self,
        read: &Read<'_>,
        wanted: &MembersWanted,
    ) -> Result<Page, RoundError> {
        let pages = self.ask_pages(read, wanted).await?;
        self.merge_pages(read, wanted, pages).await
    }

    /// Returns a page of a list that has all elements of each push by this node, or none.
    ///
    /// Other owners get them one by one, and may be faster than this node's log, which gets them in one write. This does
    /// not hold if this node's disk is so slow that it is not among the owners that answer.
    pub(super) async fn page_of_whole_pushes(
        &self,
        read: &Read<'_>,
        wanted: &MembersWanted,
    ) -> Result<Page, RoundError> {
        let placement = read.placement;
        let mut pages = self.ask_pages(read, wanted).await?;
        if let Some(at) = pages
            .iter()
            .position(|(owner, _)| self.is_self(placement, *owner))
            && self.lacks_elements(read, &pages[at].1, &pages).await
        {
            let settled = self.0.replica.settled_in(read.address.partition());
            let settled = in_time(read.deadline, settled).await?;
            settled.map_err(|error| RoundError::of_own(error, placement))?;
            pages[at] = self.members_of(pages[at].0, read, (wanted, true)).await?;
        }
        self.merge_pages(read, wanted, pages).await
    }

    /// Returns whether other pages have an element that is not in this node's page, and that it has not removed.
    async fn lacks_elements(
        &self,
        read: &Read<'_>,
        own: &MembersPage,
        pages: &[OwnerPage],
    ) -> bool {
        let listed: BTreeSet<_> = own.members.iter().map(|it| &it.member).collect();
        for (_, page) in pages {
            for known in &page.members {
                if !listed.contains(&known.member) {
                    let element = read.address.clone().with_member(Some(known.member.clone()));
                    let state = self.0.replica.read(&element).await;
                    if !matches!(state, Ok(Some(state)) if state.value_bytes() == 0) {
                        return true;
                    }
                }
                if own.through.as_ref() == Some(&known.member) {
                    break; // the merged page ends here
                }
            }
        }
        false
    }

    async fn ask_pages(
        &self,
        read: &Read<'_>,
        wanted: &MembersWanted,
    ) -> Result<Vec<OwnerPage>, RoundError> {
        let placement = read.placement;
        let partition = read.address.partition();
        let needed = self.needed(placement, &read.address, read.needed);
        // The preferred owner sends whole states, and those that are asked beside it send digests. An owner that is asked
        // later may stand in for the preferred one, so it sends states: otherwise each member would be read by itself.
        let ask = |owner, is_beside: bool| self.members_of(owner, read, (wanted, !is_beside));
        let what = "listed the members";
        let pages = self.ask_several(placement, (partition, needed), what, ask);
        pages.await
    }

    async fn merge_pages(
        &self,
        read: &Read<'_>,
        wanted: &MembersWanted,
        pages: Vec<OwnerPage>,
    ) -> Result<Page, RoundError> {
        let is_asked = pages
            .iter()
            .any(|(owner, _)| self.is_self(read.placement, *owner));
        let pages = pages.into_iter().map(|(_, page)| page).collect();
        let Compared { members, through } = compare(pages, wanted.backwards);
        let mut page = Page {
            members: Vec::with_capacity(members.len()),
            next: through.as_ref().map(id_of),
        };
        for some in members.chunks(READ_AT_ONCE) {
            let states = some.iter().map(|(member, known)| {
                let known = known.as_ref();
                self.settle(read, (member, known))
            });
            let states = try_join_all(states).await?;
            for ((member, known), state) in some.iter().zip(states) {
                let is_own = is_asked && known.is_some();
                let member = member.clone();
                page.members.extend(state.map(|state| Known {
                    member,
                    state,
                    is_own,
                }));
            }
        }
        Ok(page)
    }

    /// Returns a member's state; reads it if the owners differ on it (`known` is `None`).
    async fn settle(
        &self,
        read: &Read<'_>,
        (member, known): (&Member, Option<&KeyState>),
    ) -> Result<Option<KeyState>, RoundError> {
        if let Some(known) = known {
            return Ok(Some(known.clone()));
        }
        self.read_round(&read.of_member(member)).await
    }

    /// Counts the members that a key has, apart from those that `cut` removes. The result also has a cut that would
    /// remove them all. If the owners differ, the count of each kind may end once it has reached `enough`.
    pub(super) async fn crowd(
        &self,
        read: &Read<'_>,
        cut: &Cut,
        enough: usize,
    ) -> Result<Crowd, RoundError> {
        let Counts { crowds, all, .. } = self.crowds(read, cut, enough).await?;
        if let Some(same) = agreed(&crowds) {
            return Ok(Crowd {
                cut: all,
                ..same.clone()
            });
        }
        let kinds = &Kind::OF_MEMBERS;
        self.crowd_by_pages(read, (cut, all), (kinds, enough)).await
    }

    /// Returns about how many members of one kind a key has, apart from those that `cut` removes.
    ///
    /// While clients change the members, the owners' counts differ, and an exact count would read all members each
    /// time. Then the count comes from the owner that makes the changes: it lacks none that was acknowledged before,
    /// unless it has only just become that owner. Whether there are any members at all is not left to that owner
    /// alone.
    pub(super) async fn count_about(
        &self,
        read: &Read<'_>,
        (cut, kind): (&Cut, Kind),
    ) -> Result<u64, RoundError> {
        let placement = read.placement;
        let has_some = |crowds: &[Crowd]| crowds.iter().all(|crowd| crowd.count(kind) > 0);
        let mut counts = self.crowds(read, cut, 0).await?;
        if counts.are_still && has_some(&counts.crowds) {
            let before = digests(&counts.crowds);
            sleep(STILL).await;
            counts = self.crowds(read, cut, 0).await?;
            counts.are_still &= digests(&counts.crowds) == before;
        }
        if let Some(same) = agreed(&counts.crowds) {
            return Ok(same.count(kind));
        }
        if counts.are_still || !has_some(&counts.crowds) {
            if counts.largest() > PAGE
                && let Some(same) = self.crowd_of_any_quorum(read, cut).await
            {
                return Ok(same.count(kind));
            }
            let (cuts, kinds) = ((cut, counts.all), [kind]);
            let crowd = self.crowd_by_pages(read, cuts, (&kinds, usize::MAX));
            return Ok(crowd.await?.count(kind));
        }
        let numbers = counts.crowds.iter().map(|crowd| crowd.count(kind));
        let most = numbers.max();
        let owners = self.up(placement, self.minting_order(placement, &read.address));
        // After a crash, that owner may take minutes to count.
        let known = match owners.first() {
            Some(owner) => {
                let asked = self.crowd_of(*owner, read, (cut, false));
                timeout_at(self.after_a_quarter(read.deadline), asked)
                    .await
                    .ok()
                    .and_then(Result::ok)
            }
            None => None,
        };
        let known = known.map(|crowd| crowd.count(kind));
        Ok(known.or(most).unwrap_or(0))
    }

    /// Returns when a quarter of the time that is left until `deadline` has passed.
    pub(super) fn after_a_quarter(&self, deadline: Instant) -> Instant {
        let now = self.0.clock.now();
        now + deadline.saturating_duration_since(now) / 4
    }

    /// Asks all owners, and returns a count that a read quorum of them agrees on: the one that differs may have been away.
    /// This may take a quarter of the time that is left.
    async fn crowd_of_any_quorum(&self, read: &Read<'_>, cut: &Cut) -> Option<Crowd> {
        let placement = read.placement;
        let owners = self.by_preference(placement, read.address.partition());
        let needed = self
            .needed(placement, &read.address, read.needed)
            .among(owners.len());
        let ask = |owner| self.crowd_of(owner, read, (cut, false));
        let mut answers: FuturesUnordered<_> =
            self.up(placement, owners).into_iter().map(ask).collect();
        let until = self.after_a_quarter(read.deadline);
        let mut crowds = Vec::new();
        loop {
            match timeout_at(until, answers.next()).await.ok()?? {
                Ok(crowd) if crowds.iter().filter(|it| crowd.same_as(it)).count() + 1 >= needed => {
                    return Some(crowd);
                }
                Ok(crowd) => crowds.push(crowd),
                Err(RoundError::Stale(_)) => return None,
                Err(RoundError::Failed(_)) => {}
            }
        }
    }

    /// Returns whether a key has any members of a kind, apart from those that `cut` removes.
    ///
    /// Mostly the first member tells. If there are thousands of deleted ones before it, the members are counted.
    pub(super) async fn has_any_member(
        &self,
        read: &Read<'_>,
        (cut, kind): (&Cut, Kind),
    ) -> Result<bool, RoundError> {
        let wanted = first_members(kind, 1, cut.clone());
        let page = self.page(read, &wanted).await?;
        let now_ms = 0; // members don't end by themselves
        let is_there = |known: &Known| Field::of(&known.state, Sight { cut, now_ms }).is_some();
        let has_any = page.members.iter().any(is_there);
        if has_any || page.next.is_none() {
            return Ok(has_any);
        }
        Ok(self.crowd(read, cut, 1).await?.count(kind) > 0)
    }

    /// Asks the owners of a read quorum for their counts, a few times if these don't agree at once. It
    /// asks once more for each page that the caller would read otherwise, up to `enough` members: busy owners agree now and then.
    async fn crowds(
        &self,
        read: &Read<'_>,
        cut: &Cut,
        enough: usize,
    ) -> Result<Counts, RoundError> {
        let placement = read.placement;
        let partition = read.address.partition();
        let needed = self.needed(placement, &read.address, read.needed);
        let ask = |owner, _| self.crowd_of(owner, read, (cut, enough == ALL_MEMBERS));
        let mut counts = Counts::default();
        for asked in 1.. {
            let what = "counted the members";
            let counted = self.ask_several(placement, (partition, needed), what, ask);
            let before = digests(&counts.crowds);
            counts.crowds = counted.await?;
            counts.are_still = digests(&counts.crowds) == before;
            for crowd in &counts.crowds {
                counts.all.join(&crowd.cut);
            }
            let pages = counts.largest().min(enough) / PAGE;
            if agreed(&counts.crowds).is_some() || asked >= COUNTS + pages {
                break;
            }
        }
        Ok(counts)
    }

    /// Counts the members of these kinds by reading them, because the owners differ on some: all, or `enough` of each.
    async fn crowd_by_pages(
        &self,
        read: &Read<'_>,
        (cut, all): (&Cut, Cut),
        (kinds, enough): (&[Kind], usize),
    ) -> Result<Crowd, RoundError> {
        let mut crowd = Crowd {
            cut: all,
            ..Crowd::default()
        };
        for &kind in kinds {
            let mut wanted = first_members(kind, enough, cut.clone());
            loop {
                let page = self.page(read, &wanted).await?;
                for Known { member, state, .. } in &page.members {
                    crowd.meet(member, state, cut);
                }
                if page.next.is_none() || crowd.count(kind) >= enough as u64 {
                    break;
                }
                (wanted.after, wanted.most) = (page.next, PAGE);
            }
        }
        Ok(crowd)
    }

    /// Asks one owner for a page of members.
    async fn members_of(
        &self,
        owner: NodeIndex,
        read: &Read<'_>,
        (wanted, states): (&MembersWanted, bool),
    ) -> Result<OwnerPage, RoundError> {
        let placement = read.placement;
        let (address, deadline) = (&read.address, read.deadline);
        let question = MembersWanted {
            most: wanted.most.min(PAGE),
            states,
            ..wanted.clone()
        };
        if self.is_self(placement, owner) {
            let page = in_time(deadline, self.0.replica.members(address, question)).await?;
            let page = self.still_own(placement, address.partition(), page)?;
            return Ok((owner, page));
        }
        let peer = self.peer(placement, owner, deadline);
        let page = peer.members(address, &question).await;
        let page = page.map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))?;
        Ok((owner, page))
    }

    async fn crowd_of(
        &self,
        owner: NodeIndex,
        read: &Read<'_>,
        (cut, readable): (&Cut, bool),
    ) -> Result<Crowd, RoundError> {
        let placement = read.placement;
        let (address, deadline) = (&read.address, read.deadline);
        if self.is_self(placement, owner) {
            let crowd = in_time(deadline, self.0.replica.crowd(address, cut, readable)).await?;
            return self.still_own(placement, address.partition(), crowd);
        }
        let peer = self.peer(placement, owner, deadline);
        let crowd = peer.crowd(address, cut, readable).await;
        crowd.map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))
    }
}

/// Member counts that the owners of a read quorum gave.
#[derive(Debug, Default)]
struct Counts {
    crowds: Vec<Crowd>,
    /// Cut that would remove all members.
    all: Cut,
    /// Whether the owners gave the same counts the last two times. Then nobody is changing the members, and reading
    /// them all makes the owners agree.
    are_still: bool,
}

impl Counts {
    /// Returns the most members of one kind that an owner has.
    fn largest(&self) -> usize {
        let most = self.crowds.iter().flat_map(|crowd| crowd.members).max();
        usize::try_from(most.unwrap_or(0).min(MOST_MEMBERS)).unwrap_or(0)
    }
}

/// Returns the counts' digests in ascending order, because owners answer in any order.
fn digests(crowds: &[Crowd]) -> Vec<u64> {
    let mut digests: Vec<_> = crowds.iter().map(|crowd| crowd.digest).collect();
    digests.sort_unstable();
    digests
}

/// Returns the count of all owners, if they agree.
fn agreed(crowds: &[Crowd]) -> Option<&Crowd> {
    let (first, others) = crowds.split_first()?;
    others
        .iter()
        .all(|other| other.same_as(first))
        .then_some(first)
}
