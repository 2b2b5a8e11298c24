use super::*;
use crate::document::PlacementDocument;
use crate::epoch::RingEpoch;
use crate::moves::plan::{Desired, next_batch};
use crate::moves::{MoveLimits, MoveReport, NodeEvidence, PlannedMove};
use crate::partition::{PartitionId, ReplicationFactor};
use crate::placement::tests::document;

const P: PartitionId = PartitionId(0);
const RULES: Rules = Rules {
    read_min: 2,
    write_min: 2,
};

/// Numbers of the nodes: A, B and C own partition 0, D joins.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const D: usize = 3;

/// One partition in a move, and what nodes report of it.
struct Story {
    placement: Placement,
    evidence: Evidence,
    cancelled: BTreeSet<MoveId>,
    rules: Rules,
}

impl Story {
    fn new(add: Option<usize>, remove: Option<usize>) -> Self {
        let owners = [0, 1, if remove.is_some() { 2 } else { u16::MAX }];
        Self::among(&owners, add, remove)
    }

    fn among(owners: &[u16], add: Option<usize>, remove: Option<usize>) -> Self {
        let mut document = document();
        let copies = u8::try_from(owners.len()).unwrap();
        document.replication_factor = ReplicationFactor::new(copies).unwrap();
        document.owners = owners.repeat(4).into_iter().map(NodeIndex).collect();
        let stable = Placement::try_from(PlacementDocument { ..document }).unwrap();
        let id = |node: usize| stable.nodes()[node].id;
        let planned = PlannedMove {
            partition: P,
            add: add.map(id),
            remove: remove.map(id),
            lost: false,
        };
        let placement = stable.apply(&[Change::Start(planned)]).unwrap();
        let mut story = Self {
            evidence: Evidence::default(),
            cancelled: BTreeSet::new(),
            rules: RULES,
            placement,
        };
        for node in 0..4 {
            let report = NodeEvidence {
                standing: Standing::Alive,
                acknowledged: RingEpoch(0),
                moves: vec![MoveReport::new(story.id())],
            };
            let id = story.node(node);
            story.evidence.0.insert(id, report);
        }
        story
    }

    /// Returns an exchange of A for D that has reached this stage, with everything done on the way.
    fn at(stage: Stage) -> Self {
        let mut story = Self::new(Some(D), Some(A));
        while story.stage() != Some(stage) {
            story.do_all();
            assert!(story.goes_on());
        }
        for report in story.evidence.0.values_mut() {
            report.acknowledged = RingEpoch(0);
            report.moves = vec![MoveReport::new(report.moves[0].id)];
        }
        story
    }

    fn id(&self) -> MoveId {
        self.placement.moves()[0].id
    }

    fn node(&self, node: usize) -> NodeId {
        self.placement.nodes()[node].id
    }

    fn stage(&self) -> Option<Stage> {
        self.placement.move_of(P).map(|it| it.stage)
    }

    fn stands(&mut self, node: usize, standing: Standing) {
        let id = self.node(node);
        self.evidence.0.get_mut(&id).unwrap().standing = standing;
    }

    fn ack(&mut self, nodes: &[usize]) {
        for node in nodes {
            let (id, epoch) = (self.node(*node), self.placement.epoch());
            self.evidence.0.get_mut(&id).unwrap().acknowledged = epoch;
        }
    }

    fn report(&mut self, node: usize) -> &mut MoveReport {
        let id = self.node(node);
        &mut self.evidence.0.get_mut(&id).unwrap().moves[0]
    }

    fn nodes(&self, nodes: &[usize]) -> Vec<NodeId> {
        nodes.iter().map(|node| self.node(*node)).collect()
    }

    fn do_all(&mut self) {
        let everybody = self.nodes(&[A, B, C, D]);
        self.ack(&[A, B, C, D]);
        for node in [A, B, C, D] {
            let report = self.report(node);
            report.ready = true;
            report.streamed.from.clone_from(&everybody);
            report.verified.clone_from(&everybody);
            report.drained.clone_from(&everybody);
            report.cleaned = true;
        }
    }

    /// Decides once, and applies the changes. If there are none, returns the reason for waiting as text.
    fn decide(&mut self) -> Result<(), String> {
        let decided = advance(&self.placement, &self.evidence, self.rules, &self.cancelled);
        if let Some(wait) = decided.waits.first() {
            assert!(decided.changes.is_empty());
            return Err(wait.to_string());
        }
        self.placement = self.placement.apply(&decided.changes).unwrap();
        Ok(())
    }

    fn goes_on(&mut self) -> bool {
        self.decide().is_ok()
    }

    #[track_caller]
    fn waits(&mut self, words: &str) {
        assert_eq!(self.decide().unwrap_err(), words);
    }

    #[track_caller]
    fn enters(&mut self, stage: Stage) {
        let before = self.stage();
        self.decide().unwrap();
        assert_eq!(self.stage(), Some(stage), "from {before:?}");
    }

    #[track_caller]
    fn ends_with(&mut self, owners: &[usize]) {
        self.decide().unwrap();
        assert_eq!(self.stage(), None);
        let held: Vec<usize> = self
            .placement
            .owners(P)
            .iter()
            .map(|it| it.0.into())
            .collect();
        assert_eq!(held, owners);
    }
}

#[test]
fn each_stage_waits_for_what_it_says_and_names_it() {
    let mut it = Story::new(Some(D), Some(A));
    it.waits("e6-p0 PREPARE: node-3 has not made its vnode");
    it.report(D).ready = true;
    it.enters(Stage::Dual);
    it.waits("e6-p0 DUAL: barrier: node-0, node-3 have not acknowledged epoch 7");
    it.ack(&[A, B]);
    it.waits("e6-p0 DUAL: barrier: node-3 has not acknowledged epoch 7");
    it.ack(&[D]);
    it.enters(Stage::Stream);
    it.waits("e6-p0 STREAM: node-3 has yet to copy from node-0");
    it.report(D).streamed.from = it.nodes(&[B, C]);
    it.waits("e6-p0 STREAM: node-3 has yet to copy from node-0");
    it.report(D).streamed.from = it.nodes(&[A]);
    it.enters(Stage::Verify);
    it.waits("e6-p0 VERIFY: node-3 has yet to compare with node-0");
    it.report(D).verified = it.nodes(&[A]);
    it.enters(Stage::ReadNew);
    assert_eq!(it.placement.owners(P), [3, 1, 2].map(NodeIndex));
    it.waits("e6-p0 READ_NEW: barrier: node-0, node-3 have not acknowledged epoch 10");
    it.ack(&[A, D]);
    it.enters(Stage::Commit);
    it.waits("e6-p0 COMMIT: barrier: node-0, node-3 have not acknowledged epoch 11");
    it.ack(&[A, D]);
    it.report(A).drained = it.nodes(&[B, D]);
    it.waits("e6-p0 COMMIT: node-0 drains: node-2 may lack something");
    it.report(A).drained = it.nodes(&[B, C, D]);
    it.enters(Stage::Cleanup);
    it.waits("e6-p0 CLEANUP: node-0 has not deleted its replica");
    it.report(A).cleaned = true;
    it.ends_with(&[D, B, C]);
}

#[test]
fn a_joining_owner_that_dies_before_read_new_is_called_off() {
    for stage in [Stage::Prepare, Stage::Dual, Stage::Stream] {
        let mut it = Story::at(stage);
        it.stands(D, Standing::Silent);
        assert!(!it.goes_on(), "silence is waited for");
        it.stands(D, Standing::GivenUp);
        it.ends_with(&[A, B, C]);
    }
    let mut it = Story::at(Stage::Verify);
    it.stands(D, Standing::GivenUp);
    let behind = "node-0, node-1, node-2, node-3 have not acknowledged epoch 9";
    it.waits(&format!("e6-p0 VERIFY: barrier: {behind}"));
    it.ack(&[A, B, C]);
    it.ends_with(&[A, B, C]);
}

#[test]
fn a_joining_owner_that_dies_in_read_new_leads_back() {
    let mut it = Story::at(Stage::ReadNew);
    it.ack(&[A, B, C]);
    it.stands(D, Standing::GivenUp);
    it.enters(Stage::Verify);
    assert_eq!(it.placement.owners(P), [0, 1, 2].map(NodeIndex));
    // Reads made under READ_NEW may still get an answer from D, and one more answer would be enough for them.
    it.ack(&[A, B]);
    it.waits("e6-p0 VERIFY: barrier: node-2, node-3 have not acknowledged epoch 11");
    it.stands(D, Standing::Fenced);
    it.ends_with(&[A, B, C]);
}

#[test]
fn a_joining_owner_that_dies_later_is_an_owner_that_died() {
    let mut it = Story::at(Stage::Commit);
    it.stands(D, Standing::GivenUp);
    it.ack(&[A, B, C]);
    it.report(A).drained = it.nodes(&[B, C]);
    it.enters(Stage::Cleanup);
    it.ends_with(&[D, B, C]);
}

#[test]
fn an_owner_that_dies_late_is_replaced_before_the_leaver_has_deleted_its_copy() {
    for dies in [B, C, D] {
        let mut it = Story::at(Stage::Cleanup);
        it.waits("e6-p0 CLEANUP: node-0 has not deleted its replica");
        it.stands(dies, Standing::GivenUp);
        it.ends_with(&[D, B, C]);
    }
}

#[test]
fn a_leaver_that_dies_early_makes_it_a_replacement() {
    for stage in [Stage::Prepare, Stage::Dual, Stage::Stream, Stage::Verify] {
        let mut it = Story::at(stage);
        it.stands(A, Standing::GivenUp);
        it.decide().unwrap();
        assert!(it.placement.moves()[0].lost);
        assert_eq!(it.stage(), Some(stage));
        it.report(D).ready = true;
        if stage < Stage::Stream {
            while it.stage() != Some(Stage::Dual) {
                it.decide().unwrap();
            }
            it.ack(&[B, D]);
            let words = it.decide().unwrap_err();
            let behind = "barrier: node-0, node-2 have not acknowledged";
            assert!(words.contains(behind), "{words}");
            it.ack(&[C]);
            it.enters(Stage::Stream);
        }
        if stage < Stage::Verify {
            it.report(D).streamed.from = it.nodes(&[A, B]);
            let words = it.decide().unwrap_err();
            assert!(
                words.ends_with("node-3 has yet to copy from node-2"),
                "{words}"
            );
            it.report(D).streamed.from = it.nodes(&[B, C]);
            it.enters(Stage::Verify);
        }
        it.report(D).verified = it.nodes(&[B, C]);
        it.enters(Stage::ReadNew);
        it.ack(&[B, C, D]);
        it.enters(Stage::Commit);
        it.ack(&[B, C, D]);
        it.enters(Stage::Cleanup);
        it.ends_with(&[D, B, C]);
    }
}

#[test]
fn a_leaver_that_dies_late_is_replaced_by_a_comparison() {
    for stage in [Stage::ReadNew, Stage::Commit] {
        let mut it = Story::at(stage);
        it.stands(A, Standing::Fenced);
        it.decide().unwrap();
        assert!(it.placement.moves()[0].lost);
        while it.stage() != Some(Stage::Cleanup) {
            it.ack(&[B, C, D]);
            it.decide().unwrap();
        }
        it.waits("e6-p0 CLEANUP: node-3 has yet to compare with node-1 and node-2");
        it.report(D).verified = it.nodes(&[B, C]);
        it.ends_with(&[D, B, C]);
    }
    let mut it = Story::at(Stage::Cleanup);
    it.stands(A, Standing::GivenUp);
    it.ends_with(&[D, B, C]);
}

#[test]
fn a_bystander_holds_nobody_up_unless_the_leaver_may_still_run() {
    for stage in [Stage::Dual, Stage::ReadNew, Stage::Commit] {
        let mut it = Story::at(stage);
        it.rules.read_min = 1;
        it.stands(B, Standing::GivenUp);
        it.stands(C, Standing::Silent);
        it.ack(&[A, D]);
        it.report(A).drained = it.nodes(&[C, D]);
        it.decide().unwrap();
        let mut it = Story::at(stage);
        it.stands(A, Standing::GivenUp);
        it.stands(B, Standing::Silent);
        it.decide().unwrap();
        it.ack(&[C, D]);
        let words = it.decide().unwrap_err();
        assert!(
            words.contains("barrier: node-0, node-1 have not acknowledged"),
            "{words}"
        );
        it.ack(&[B]);
        it.decide().unwrap();
    }
}

#[test]
fn a_source_whose_disk_is_lost_is_not_waited_for() {
    let mut it = Story::at(Stage::Stream);
    it.stands(A, Standing::Destroyed);
    it.decide().unwrap();
    it.stands(B, Standing::Fenced);
    it.report(D).streamed.from = it.nodes(&[C]);
    it.waits("e6-p0 STREAM: node-3 has yet to copy from node-1");
    it.stands(B, Standing::Destroyed);
    it.enters(Stage::Verify);
}

#[test]
fn minds_are_changed_until_commit() {
    for stage in [Stage::Prepare, Stage::Dual, Stage::Stream] {
        let mut it = Story::at(stage);
        it.cancelled.insert(it.id());
        it.ends_with(&[A, B, C]);
    }
    let mut it = Story::at(Stage::ReadNew);
    it.cancelled.insert(it.id());
    it.enters(Stage::Verify);
    it.ack(&[A]);
    it.waits("e6-p0 VERIFY: barrier: node-3 has not acknowledged epoch 11");
    it.ack(&[D]);
    it.ends_with(&[A, B, C]);

    let mut it = Story::at(Stage::Commit);
    it.cancelled.insert(it.id());
    it.do_all();
    it.enters(Stage::Cleanup);
    it.ends_with(&[D, B, C]);
}

#[test]
fn the_last_copy_is_not_deleted_when_every_new_owner_is_lost() {
    let mut it = Story::at(Stage::Commit);
    for node in [B, C, D] {
        it.stands(node, Standing::Destroyed);
    }
    it.enters(Stage::ReadNew);
    it.enters(Stage::Verify);
    it.waits("e6-p0 VERIFY: barrier: node-0 has not acknowledged epoch 13");
    it.ack(&[A]);
    it.ends_with(&[A, B, C]);
}

#[test]
fn adding_and_removing_alone_skip_what_they_do_not_need() {
    let mut it = Story::new(Some(D), None);
    for stage in [
        Stage::Dual,
        Stage::Stream,
        Stage::Verify,
        Stage::ReadNew,
        Stage::Commit,
    ] {
        it.do_all();
        it.enters(stage);
    }
    it.do_all();
    it.ends_with(&[A, B, D]);

    let mut it = Story::new(None, Some(A));
    it.enters(Stage::Dual);
    it.ack(&[A]);
    it.enters(Stage::Verify);
    it.report(B).verified = it.nodes(&[A]);
    it.waits("e6-p0 VERIFY: node-2 has yet to compare with node-0");
    it.report(C).verified = it.nodes(&[A]);
    it.enters(Stage::ReadNew);
    it.do_all();
    for stage in [Stage::Commit, Stage::Cleanup] {
        it.do_all();
        it.enters(stage);
    }
    it.ends_with(&[B, C]);
}

/// Epochs that other partitions caused do not delay a move.
#[test]
fn a_move_waits_for_its_own_epoch_only() {
    let mut it = Story::at(Stage::Dual);
    it.ack(&[A, D]);
    let other = PlannedMove {
        partition: PartitionId(1),
        add: Some(it.node(D)),
        remove: Some(it.node(B)),
        lost: false,
    };
    it.placement = it.placement.apply(&[Change::Start(other)]).unwrap();
    let decided = advance(&it.placement, &it.evidence, RULES, &BTreeSet::new());
    let id = it.id();
    let stage = Stage::Stream;
    assert_eq!(decided.changes, [Change::Enter { id, stage }]);
    assert_eq!(
        decided.waits[0].to_string(),
        "e8-p1 PREPARE: node-3 has not made its vnode"
    );
}

#[test]
fn the_only_owner_is_waited_for_however_long_it_is_away() {
    let mut story = Story::at(Stage::Stream);
    let document = PlacementDocument {
        replication_factor: ReplicationFactor::new(1).unwrap(),
        owners: vec![NodeIndex(0); 4],
        fingerprint: None,
        ..PlacementDocument::from(&story.placement)
    };
    story.placement = document.try_into().unwrap();
    story.rules = Rules::of_majorities(&story.placement);
    story.stands(A, Standing::GivenUp);
    while story.goes_on() {}
    assert_eq!(story.stage(), Some(Stage::Stream), "D has copied nothing");
    story.stands(A, Standing::Destroyed);
    assert!(story.goes_on());
}

#[test]
fn a_sound_copy_stays_in_place_of_one_that_is_lost_while_n_shrinks() {
    let story = Story::new(None, Some(A));
    let plan = |placement: &Placement, gone: usize| {
        let desired = Desired {
            nodes: story.placement.nodes(),
            replication_factor: ReplicationFactor::new(2).unwrap(),
            gone: &BTreeSet::from([story.node(gone)]),
            away: &BTreeSet::new(),
        };
        let limits = MoveLimits {
            per_node: 9,
            overall: 9,
        };
        next_batch(placement, &desired, limits).unwrap()
    };
    let id = story.id();
    assert_eq!(plan(&story.placement, A).cancel, BTreeSet::new());
    assert_eq!(plan(&story.placement, B).cancel, BTreeSet::from([id]));
    let called_off = story.placement.apply(&[Change::Close { id }]).unwrap();
    let next = called_off.apply(&plan(&called_off, B).changes).unwrap();
    assert!(next.move_of(P).unwrap().lost);
}

#[test]
fn a_sound_copy_stays_while_one_of_the_two_others_is_away_for_long() {
    let mut it = Story::new(None, Some(A));
    it.enters(Stage::Dual);
    it.ack(&[A]);
    it.enters(Stage::Verify);
    it.ack(&[A, B]);
    it.report(B).verified = it.nodes(&[A]);
    it.stands(C, Standing::GivenUp);
    it.ends_with(&[A, B, C]);
}

/// Returns a removal of A in COMMIT, whose drain is not done, and in which C is lost.
fn committed(owners: &[u16], lost: Standing) -> Story {
    let mut it = Story::among(owners, None, Some(A));
    while it.stage() != Some(Stage::Commit) {
        it.do_all();
        assert!(it.goes_on());
    }
    it.ack(&[A, B]);
    it.report(A).drained.clear();
    it.stands(C, lost);
    it
}

#[test]
fn a_sound_copy_returns_from_commit_if_those_that_stay_have_no_majority() {
    for lost in [Standing::GivenUp, Standing::Destroyed] {
        let mut it = committed(&[0, 1, 2], lost);
        it.enters(Stage::ReadNew);
        it.enters(Stage::Verify);
        assert!(!it.goes_on(), "requests to the new owners may still run");
        it.ack(&[A, B]);
        it.ends_with(&[B, C, A]);
    }
}

#[test]
fn a_copy_that_has_missed_writes_does_not_return_if_one_copy_is_a_quorum() {
    for (read_min, write_min) in [(1, 2), (2, 1)] {
        let mut it = committed(&[0, 1, 2], Standing::Destroyed);
        it.rules = Rules {
            read_min,
            write_min,
        };
        assert!(!it.goes_on());
    }
}

#[test]
fn a_copy_that_has_missed_writes_does_not_return_if_majorities_grow_with_it() {
    let mut it = committed(&[0, 1, 2, 3], Standing::GivenUp);
    it.stands(D, Standing::GivenUp);
    assert!(!it.goes_on(), "a write may be on only two of the four");
}

#[test]
fn a_silent_leaver_is_waited_for_if_writes_need_only_one_disk() {
    for stage in [Stage::Stream, Stage::Commit] {
        let mut it = Story::at(stage);
        it.rules.write_min = 1;
        it.stands(A, Standing::GivenUp);
        assert!(!it.goes_on());
        it.stands(A, Standing::Destroyed);
        assert!(it.goes_on());
    }
}

#[test]
fn a_lost_leaver_that_returns_keeps_its_copy_if_writes_need_only_one_disk() {
    for stage in [Stage::Dual, Stage::Stream, Stage::Verify] {
        let mut it = Story::at(stage);
        it.rules.write_min = 1;
        it.stands(A, Standing::Fenced);
        it.decide().unwrap();
        assert!(it.placement.moves()[0].lost);
        it.stands(A, Standing::Alive);
        it.do_all();
        it.ends_with(&[A, B, C]);
    }
}

/// Old owners that went on answering reads among themselves could miss writes that the added owners hold.
#[test]
fn an_owner_is_added_only_when_no_majority_of_the_old_ones_reads_without_it() {
    let mut it = Story::new(Some(D), None);
    for stage in [Stage::Dual, Stage::Stream, Stage::Verify, Stage::ReadNew] {
        it.do_all();
        it.enters(stage);
    }
    it.ack(&[D]);
    it.waits("e6-p0 READ_NEW: barrier: node-0, node-1 have not acknowledged epoch 10");
    it.ack(&[A]);
    it.enters(Stage::Commit);
}
