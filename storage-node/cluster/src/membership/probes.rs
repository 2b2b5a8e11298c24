//! The messages whose answers this node waits for, and what a missing answer means: pure.
//!
//! A missing answer alone proves little: the network path may be at fault, or this node. So other nodes are asked to
//! try. If one of them reports that it failed too, it is a witness: it shows that this node gets answers in time, and
//! that the fault is not the path between this node and the target. Without a witness nobody is accused.

use super::members::Place;

/// Most probes that wait for an answer at a time. Beyond that, the oldest is dropped without a verdict. Chosen to
/// exceed the fanout of a minute.
const MAX_PROBES: usize = 256;

/// Identifies a message whose answer is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeId(u64);

#[derive(Debug, Clone)]
struct Probe {
    id: ProbeId,
    target: Place,
    /// Number of helpers that have not reported yet.
    asked: usize,
    witnesses: usize,
    silent: usize,
}

/// How an attempt to reach a node through helpers ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// A helper reached the target.
    Reached,
    /// At least one helper tried in vain and said so; `silent` helpers did not answer.
    Witnessed { silent: usize },
    /// No helper answered.
    Alone,
}

/// The probes that wait for an answer.
#[derive(Debug, Clone, Default)]
pub(super) struct Probes {
    waiting: Vec<Probe>,
    next: u64,
}

impl Probes {
    /// Registers a message to a node, and returns its id.
    pub(super) fn begin(&mut self, target: Place) -> ProbeId {
        if self.waiting.len() >= MAX_PROBES {
            self.waiting.remove(0);
        }
        self.next += 1;
        let id = ProbeId(self.next);
        self.waiting.push(Probe {
            id,
            target,
            asked: 0,
            witnesses: 0,
            silent: 0,
        });
        id
    }

    /// Drops all pending probes, so that nobody is judged by them.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }

    /// Removes the probe of a node that answered. Returns whether it was still pending.
    pub(super) fn answered(&mut self, id: ProbeId) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|probe| probe.id != id);
        self.waiting.len() < before
    }

    /// Returns the target of a probe that is still pending.
    pub(super) fn target(&self, id: ProbeId) -> Option<Place> {
        self.find(id).map(|at| self.waiting[at].target)
    }

    /// Notes how many helpers were asked to reach the target.
    pub(super) fn ask(&mut self, id: ProbeId, helpers: usize) {
        if let Some(at) = self.find(id) {
            self.waiting[at].asked = helpers;
        }
    }

    /// Notes whether a helper reached the target (`None`: it did not answer). Returns the target and the outcome once
    /// that is certain.
    pub(super) fn helper_said(
        &mut self,
        id: ProbeId,
        reached: Option<bool>,
    ) -> Option<(Place, Outcome)> {
        let at = self.find(id)?;
        let probe = &mut self.waiting[at];
        probe.asked = probe.asked.saturating_sub(1);
        match reached {
            Some(true) => {
                let target = probe.target;
                self.waiting.remove(at);
                return Some((target, Outcome::Reached));
            }
            Some(false) => probe.witnesses += 1,
            None => probe.silent += 1,
        }
        (probe.asked == 0).then(|| {
            let probe = self.waiting.remove(at);
            let outcome = if probe.witnesses > 0 {
                Outcome::Witnessed {
                    silent: probe.silent,
                }
            } else {
                Outcome::Alone
            };
            (probe.target, outcome)
        })
    }

    fn find(&self, id: ProbeId) -> Option<usize> {
        self.waiting.iter().position(|probe| probe.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(helpers: usize) -> (Probes, ProbeId) {
        let mut probes = Probes::default();
        let id = probes.begin(7);
        probes.ask(id, helpers);
        (probes, id)
    }

    #[test]
    fn one_helper_that_reaches_it_is_enough() {
        let (mut probes, id) = asked(3);
        assert_eq!(probes.helper_said(id, Some(false)), None);
        let reached = Some((7, Outcome::Reached));
        assert_eq!(probes.helper_said(id, Some(true)), reached);
        assert_eq!(probes.helper_said(id, Some(false)), None, "decided already");
    }

    #[test]
    fn it_takes_a_witness_to_accuse() {
        let (mut probes, id) = asked(2);
        assert_eq!(probes.helper_said(id, None), None);
        assert_eq!(probes.helper_said(id, None), Some((7, Outcome::Alone)));
        let (mut probes, id) = asked(2);
        assert_eq!(probes.helper_said(id, None), None);
        let witnessed = Outcome::Witnessed { silent: 1 };
        assert_eq!(probes.helper_said(id, Some(false)), Some((7, witnessed)));
    }

    #[test]
    fn what_is_waited_for_is_bounded() {
        let mut probes = Probes::default();
        let first = probes.begin(1);
        for _ in 0..MAX_PROBES {
            probes.begin(2);
        }
        assert_eq!(probes.target(first), None);
        assert!(!probes.answered(first));
    }
}
