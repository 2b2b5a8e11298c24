//! Decides when a starting node has asked enough others about its disk, and may answer requests: pure.
//!
//! Each answer carries what its sender knows of this node's log, and is checked before it gets here
//! ([`crate::peer::Witness`]). A node waits for all others that it can reach. The evidence of one that comes later counts
//! all the same, however late that is.

use std::time::Duration;

use annulus_ring::RingEpoch;

/// Time after which a node that has not answered, while others have, counts as unreachable.
const PATIENCE: Duration = Duration::from_secs(3);

/// What follows from other nodes' knowledge about this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// All other nodes have answered, and one has heard an earlier run.
    Latest,
    /// All other nodes have answered, or none is heard; and none has heard an earlier run. So the whole ring may have been
    /// restored from older disks.
    Unwitnessed,
    /// Some nodes can't be reached. This node serves, although they may know that its disk is an older copy.
    Unchecked,
    /// This node has served alone, and now hears others. It must ask them before it answers.
    Met,
    /// Other nodes know nothing of this one, and hold a later placement. So it was probably removed, and nobody can tell
    /// whether its disk is the latest. It must not act as the owner that its own placement names.
    Forgotten,
    /// Another node has heard a run with this restart count, or a higher one: the disk is an older copy.
    LaterRun,
    /// Another process runs as this node, and was there first.
    Twin,
    /// No other process runs as this node.
    Sole,
    /// Gossip would take an ended run for a later one. This run takes the given restart count, which is higher.
    Outbids(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No other node was heard yet.
    Waiting,
    /// None was heard for long, and the node serves what it can without a quorum.
    Alone,
    /// The first other node was heard at this time.
    Asking(Duration),
    /// The node waits for the placement that the others hold.
    Forgotten,
    Done,
}

/// What a starting node has heard so far.
#[derive(Debug)]
pub(super) struct Recognition {
    phase: Phase,
    /// Whether a node that answered has heard an earlier run.
    has_witness: bool,
    /// Latest epoch among the nodes that have heard no earlier run. This node may have been removed since its own.
    unknown_under: RingEpoch,
}

impl Recognition {
    /// Starts the check. The first run on a disk has no earlier data that could be outdated.
    pub(super) fn new(is_first: bool) -> Self {
        Self {
            phase: if is_first {
                Phase::Done
            } else {
                Phase::Waiting
            },
            has_witness: false,
            unknown_under: RingEpoch(0),
        }
    }

    /// Whether the node answers nothing until others have answered it.
    pub(super) fn is_asking(&self) -> bool {
        matches!(self.phase, Phase::Waiting | Phase::Asking(_))
    }

    pub(super) fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    pub(super) fn serves_alone(&self) -> bool {
        self.phase == Phase::Alone
    }

    /// Notes that another node was heard.
    pub(super) fn met(&mut self, now: Duration) -> Option<Verdict> {
        let verdict = self.serves_alone().then_some(Verdict::Met);
        if matches!(self.phase, Phase::Waiting | Phase::Alone) {
            self.phase = Phase::Asking(now);
        }
        verdict
    }

    /// Notes an answer of a node that holds this epoch. `is_witness`: that node has heard an earlier run.
    pub(super) fn answered(&mut self, epoch: RingEpoch, is_witness: bool) {
        self.has_witness |= is_witness;
        if !is_witness {
            self.unknown_under = self.unknown_under.max(epoch);
        }
    }

    /// Returns the verdict that is due, for a node that holds this epoch. `is_alone`: it has heard nobody for long.
    pub(super) fn judge(
        &mut self,
        held: RingEpoch,
        have_all_answered: bool,
        is_alone: bool,
        now: Duration,
    ) -> Option<Verdict> {
        let is_over = match self.phase {
            Phase::Done | Phase::Alone => return None,
            Phase::Waiting => false,
            Phase::Asking(since) => now >= since + PATIENCE,
            Phase::Forgotten => true,
        };
        let (phase, verdict) = if held < self.unknown_under {
            is_over.then_some((Phase::Forgotten, Verdict::Forgotten))?
        } else if have_all_answered && self.has_witness {
            (Phase::Done, Verdict::Latest)
        } else if have_all_answered {
            (Phase::Done, Verdict::Unwitnessed)
        } else if is_over {
            (Phase::Done, Verdict::Unchecked)
        } else {
            is_alone.then_some((Phase::Alone, Verdict::Unwitnessed))?
        };
        (std::mem::replace(&mut self.phase, phase) != phase).then_some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD: RingEpoch = RingEpoch(3);

    #[test]
    fn a_node_waits_for_all_others_that_it_can_reach() {
        for (is_witness, verdict) in [(true, Verdict::Latest), (false, Verdict::Unwitnessed)] {
            let (mut node, now) = (Recognition::new(false), Duration::ZERO);
            assert_eq!(node.met(now), None);
            node.answered(HELD, is_witness);
            assert_eq!(node.judge(HELD, false, false, now), None);
            assert_eq!(node.judge(HELD, true, false, now), Some(verdict));
            assert_eq!(node.judge(HELD, true, false, now), None, "said once");
        }
    }

    #[test]
    fn a_node_that_served_alone_asks_again_before_it_answers_others() {
        let (mut node, at) = (Recognition::new(false), Duration::from_secs);
        assert_eq!(node.judge(HELD, false, false, at(9)), None);
        let alone = node.judge(HELD, false, true, at(10));
        assert_eq!(alone, Some(Verdict::Unwitnessed));
        assert_eq!(node.met(at(100)), Some(Verdict::Met));
        assert_eq!(node.met(at(101)), None, "said once");
        assert_eq!(node.judge(HELD, false, false, at(102)), None);
        let unreached = node.judge(HELD, false, false, at(100) + PATIENCE);
        assert_eq!(unreached, Some(Verdict::Unchecked));
    }
}
