//! State machine of moves: derives the next stage changes from the placement and the nodes' reports.
//!
//! It keeps no state of its own: the same input always gives the same answer, so the process that asks may be killed at
//! any time. Each move takes at most one step per epoch. A move waits only for its own barrier, at the epoch at which
//! it entered its current stage; later epochs that other partitions caused do not count.

use std::collections::BTreeSet;

use super::barrier::{Rules, missing_acks};
use super::change::Change;
use super::evidence::{Evidence, MoveReport, Standing};
use super::id::MoveId;
use super::plan::costs_majority;
use super::record::Move;
use super::stage::Stage;
use super::wait::{Lack, Wait, WaitReason};
use crate::node::{NodeId, NodeIndex};
use crate::placement::Placement;

/// Stage changes of moves for the next epoch, and the reasons why the other moves wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advance {
    /// Changes to pass to [`Placement::apply`]; empty if no move can go on.
    pub changes: Vec<Change>,
    /// One entry for each move that does not go on.
    pub waits: Vec<Wait>,
}

/// Decides the next step of every move under way. Those in `cancelled` are called off if it is not too late.
pub fn advance(
    placement: &Placement,
    evidence: &Evidence,
    rules: Rules,
    cancelled: &BTreeSet<MoveId>,
) -> Advance {
    let mut decided = Advance::default();
    for mv in placement.moves() {
        let view = View {
            placement,
            mv,
            evidence,
            rules,
            cancelled: cancelled.contains(&mv.id),
        };
        match view.step() {
            Ok(change) => decided.changes.push(change),
            Err(reason) => decided.waits.push(Wait {
                id: mv.id,
                stage: mv.stage,
                reason,
            }),
        }
    }
    decided
}

/// The change that takes a move forward, or the reason why it has to wait.
type Step = Result<Change, WaitReason>;

/// One move together with everything that its next step is decided by.
struct View<'a> {
    placement: &'a Placement,
    mv: &'a Move,
    evidence: &'a Evidence,
    rules: Rules,
    cancelled: bool,
}

impl View<'_> {
    fn step(&self) -> Step {
        let id = self.mv.id;
        let hopeless = self.is_given_up(self.mv.add)
            || self.all_new(Standing::is_given_up)
            || self.costs_majority()
            || self.passes_over_leaver();
        if self.mv.stage.can_be_cancelled() && (self.cancelled || hopeless) {
            return self.call_off();
        }
        if self.mv.stage == Stage::Commit && self.needs_leaver_back() {
            return self.enter(Stage::ReadNew); // where it can be called off
        }
        let needed = !self.mv.lost && self.mv.stage < Stage::Cleanup;
        if needed && self.mv.remove.is_some_and(|it| self.goes_on_without(it)) {
            return Ok(Change::GiveUpLeaver { id });
        }
        match self.mv.stage {
            Stage::Prepare => self.prepare(),
            Stage::Dual => self.dual(),
            Stage::Stream => self.stream(),
            Stage::Verify => self.verify(),
            Stage::ReadNew => self.read_new(),
            Stage::Commit => self.commit(),
            Stage::Cleanup => self.cleanup(),
        }
    }

    /// Whether the new owners can't do without the leaver, although it has missed the writes since COMMIT.
    ///
    /// If all of them are destroyed, its copy is the best there is. If they lack a majority, they can't agree on a
    /// `strong` key that the drain brings, and no lost owner is replaced before the drain ends. Then it returns if no read
    /// can miss those writes: one copy is no quorum, and a majority of the new owners is one of the old ones, too.
    fn needs_leaver_back(&self) -> bool {
        let is_odd = self.placement.old_owners(self.mv.partition()).len() % 2 == 1;
        let do_overlap = is_odd && self.rules.read_min.min(self.rules.write_min) > 1;
        self.all_new(|it| it == Standing::Destroyed) || (do_overlap && self.costs_majority())
    }

    /// Whether a sound owner leaves without a successor, while half or more of those that stay are given up.
    fn costs_majority(&self) -> bool {
        let leaver = self.mv.remove.map(|it| self.id_of(it));
        let is_gone = |node: NodeId| self.evidence.standing(node).is_given_up();
        self.mv.add.is_none()
            && !self.mv.lost
            && costs_majority(self.placement, self.mv.partition(), leaver, is_gone)
    }

    /// Whether the leaver's data is no longer waited for. Silence is not enough if it alone may have a promised write.
    fn goes_on_without(&self, leaver: NodeIndex) -> bool {
        let standing = self.standing(leaver);
        standing.cannot_answer() || (self.is_leaver_spare() && standing.is_given_up())
    }

    /// Whether a lost leaver is back, and alone may have a promised write. This move would never copy from it.
    fn passes_over_leaver(&self) -> bool {
        let is_back = |leaver: NodeIndex| self.standing(leaver) == Standing::Alive;
        self.mv.lost && self.mv.remove.is_some_and(is_back) && !self.is_leaver_spare()
    }

    /// Whether every promised write is on another owner than the leaver, too.
    fn is_leaver_spare(&self) -> bool {
        let has_others = self.placement.old_owners(self.mv.partition()).len() > 1;
        has_others && self.rules.write_min > 1
    }

    /// Takes a cancelled move back to the old owners, who have received all writes in the meantime.
    ///
    /// Reads that asked the new owners must be over before writes to the old owners alone are enough. So READ_NEW goes
    /// back to VERIFY, and VERIFY ends with a barrier, whichever way it was entered.
    fn call_off(&self) -> Step {
        let id = self.mv.id;
        match self.mv.stage {
            Stage::ReadNew => self.enter(Stage::Verify),
            Stage::Verify => {
                self.barrier()?;
                Ok(Change::Close { id })
            }
            _ => Ok(Change::Close { id }),
        }
    }

    fn prepare(&self) -> Step {
        if let Some(joins) = self.mv.add
            && !self.report(joins).is_some_and(|report| report.ready)
        {
            let node = self.name(joins);
            return Err(WaitReason::Ready { node });
        }
        self.enter(Stage::Dual)
    }

    fn dual(&self) -> Step {
        self.barrier()?;
        self.enter(match self.mv.add {
            Some(_) => Stage::Stream,
            None => Stage::Verify,
        })
    }

    fn stream(&self) -> Step {
        self.synchronised(|report| &report.streamed.from)
            .map_err(WaitReason::Stream)?;
        self.enter(Stage::Verify)
    }

    fn verify(&self) -> Step {
        self.verified()?;
        self.enter(Stage::ReadNew)
    }

    fn read_new(&self) -> Step {
        self.barrier()?;
        self.enter(Stage::Commit)
    }

    fn commit(&self) -> Step {
        self.barrier()?;
        let id = self.mv.id;
        let Some(leaver) = self.mv.remove else {
            return Ok(Change::Close { id });
        };
        if !self.mv.lost {
            self.drained(leaver)?;
        }
        self.enter(Stage::Cleanup)
    }

    /// Decides the last stage, in which the leaver deletes its copy.
    ///
    /// A leaver that was given up earlier did not push what only it had. Then the copies of the other owners are
    /// compared instead, unless the joining owner is lost as well: its own replacement repairs that.
    ///
    /// Where an owner is given up, the leaver keeps its copy until the partition has all its copies again. That takes
    /// another move, so this one ends before.
    fn cleanup(&self) -> Step {
        let id = self.mv.id;
        let Some(leaver) = self.mv.remove else {
            return Ok(Change::Close { id });
        };
        if self.mv.lost && !self.is_given_up(self.mv.add) {
            self.verified()?;
        }
        let cleaned = self.report(leaver).is_some_and(|report| report.cleaned);
        let mut owners = self.placement.owners(self.mv.partition()).iter();
        let lacks_owner = owners.any(|owner| self.standing(*owner).is_given_up());
        if cleaned || lacks_owner || self.standing(leaver).is_given_up() {
            return Ok(Change::Close { id });
        }
        let node = self.name(leaver);
        Err(WaitReason::Clean { node })
    }

    #[expect(clippy::unnecessary_wraps, reason = "the last step of each stage")]
    fn enter(&self, stage: Stage) -> Step {
        let id = self.mv.id;
        Ok(Change::Enter { id, stage })
    }

    fn barrier(&self) -> Result<(), WaitReason> {
        let missing = missing_acks(self.placement, self.mv, self.evidence, self.rules);
        if missing.is_empty() {
            return Ok(());
        }
        let named = missing
            .iter()
            .filter_map(|id| self.placement.node_by_id(*id));
        Err(WaitReason::Barrier {
            nodes: named.map(|node| node.name.clone()).collect(),
            epoch: self.mv.since,
        })
    }

    fn verified(&self) -> Result<(), WaitReason> {
        self.synchronised(|report| &report.verified)
            .map_err(WaitReason::Verify)
    }

    /// Checks that every node that synchronises has done so with enough sources. Sources whose data will never return
    /// are not waited for: the other copies are all there is.
    fn synchronised(&self, done: impl Fn(&MoveReport) -> &Vec<NodeId>) -> Result<(), Lack> {
        for syncer in self.placement.syncers(self.mv) {
            if self.mv.add.is_none() && self.standing(syncer).is_given_up() {
                continue;
            }
            let from = self
                .placement
                .sync_sources(self.mv, syncer, self.rules.write_min);
            let report = self.report(syncer);
            let is_done = |source: &NodeIndex| {
                let source = self.id_of(*source);
                report.is_some_and(|report| done(report).contains(&source))
            };
            let is_left = |source: &NodeIndex| {
                is_done(source) || self.standing(*source) != Standing::Destroyed
            };
            let needed = from.at_least.min(from.iter().filter(is_left).count());
            let had = from.iter().filter(is_done).count();
            if had < needed {
                let open = from.iter().filter(|source| !is_done(source));
                return Err(Lack {
                    node: self.name(syncer),
                    sources: open.map(|source| self.name(source)).collect(),
                    needed: needed - had,
                });
            }
        }
        Ok(())
    }

    /// Checks that the leaver has pushed all its data to every new owner that is not given up, and to at least W
    /// owners, or to as many as are left. Further copies come with the replacement of the lost owners, which waits for
    /// this move.
    fn drained(&self, leaver: NodeIndex) -> Result<(), WaitReason> {
        let new = self.placement.new_owners(self.mv.partition());
        let report = self.report(leaver);
        let has_all = |owner: &NodeIndex| {
            let owner = self.id_of(*owner);
            report.is_some_and(|report| report.drained.contains(&owner))
        };
        let left = new
            .iter()
            .filter(|owner| !self.standing(*owner).is_given_up());
        let needed = usize::from(self.rules.write_min).min(left.count()).max(1);
        let enough = new.iter().filter(has_all).count() >= needed;
        let mut lacking: Vec<NodeIndex> = new.iter().filter(|owner| !has_all(owner)).collect();
        if enough {
            lacking.retain(|owner| !self.standing(*owner).is_given_up());
        }
        if lacking.is_empty() {
            return Ok(());
        }
        Err(WaitReason::Drain {
            node: self.name(leaver),
            to: lacking.into_iter().map(|owner| self.name(owner)).collect(),
        })
    }

    fn id_of(&self, node: NodeIndex) -> NodeId {
        self.placement.node(node).id
    }

    fn name(&self, node: NodeIndex) -> String {
        self.placement.node(node).name.clone()
    }

    fn standing(&self, node: NodeIndex) -> Standing {
        self.evidence.standing(self.id_of(node))
    }

    fn all_new(&self, is: impl Fn(Standing) -> bool) -> bool {
        let mut new = self.placement.new_owners(self.mv.partition()).iter();
        new.all(|owner| is(self.standing(owner)))
    }

    fn is_given_up(&self, node: Option<NodeIndex>) -> bool {
        node.is_some_and(|node| self.standing(node).is_given_up())
    }

    fn report(&self, node: NodeIndex) -> Option<&MoveReport> {
        self.evidence.of_move(self.id_of(node), self.mv.id)
    }
}

#[cfg(test)]
mod tests;
