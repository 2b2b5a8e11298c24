//! Decides whether a node's disk is slow compared with those of other nodes: pure.
//!
//! A disk is slow if its syncs or its reads take more than `factor` times the median of the others, at every check for
//! as long as `lasting`. It stops being slow after as long without this. If a disk gets no requests because the others
//! are preferred, it eventually stops being slow too, and gets another chance.
//!
//! With fewer than two other nodes it is impossible to tell which disk is slow.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_replica::disk_meter::{DiskPace, DiskReport};
use annulus_ring::NodeId;
use tokio::time::Instant;

use super::SlowDiskRules;

/// Number of rounds for which a node's report stays valid.
const REMEMBERED_ROUNDS: u32 = 30;

/// Fewest other nodes whose median is used. The median of a single one would be only its own word.
const LEAST_OTHERS: usize = 2;

/// Compares this node's disk with the reports of other nodes.
#[derive(Debug)]
pub(super) struct Comparison {
    rules: SlowDiskRules,
    others: BTreeMap<NodeId, (Instant, DiskReport)>,
    is_slow: bool,
    /// Since when the measurements have contradicted the present verdict; `None`: they agree with it.
    otherwise_since: Option<Instant>,
}

impl Comparison {
    pub(super) fn new(rules: SlowDiskRules) -> Self {
        Self {
            rules,
            others: BTreeMap::new(),
            is_slow: false,
            otherwise_since: None,
        }
    }

    /// Stores another node's report on its disk.
    pub(super) fn heard(&mut self, node: NodeId, report: DiskReport, now: Instant) {
        self.others.insert(node, (now, report));
    }

    /// Forgets the reports of nodes that are not in `others`, and those that are too old.
    pub(super) fn keep(&mut self, others: &[NodeId], now: Instant) {
        let remembered = self.rules.every * REMEMBERED_ROUNDS;
        self.others.retain(|node, (heard, _)| {
            others.contains(node) && now.saturating_duration_since(*heard) <= remembered
        });
    }

    /// Evaluates this node's own measurements. Returns whether its disk is slow.
    pub(super) fn judge(&mut self, own: DiskPace, now: Instant) -> bool {
        if self.exceeds(own) == self.is_slow {
            self.otherwise_since = None;
            return self.is_slow;
        }
        let since = *self.otherwise_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= self.rules.lasting {
            self.is_slow = !self.is_slow;
            self.otherwise_since = None;
        }
        self.is_slow
    }

    /// Returns the other nodes that report their own disks as slow.
    pub(super) fn slow_others(&self) -> impl Iterator<Item = NodeId> + '_ {
        let slow = self.others.iter().filter(|(_, (_, said))| said.is_slow);
        slow.map(|(node, _)| *node)
    }

    fn exceeds(&self, own: DiskPace) -> bool {
        self.is_longer(own.sync, |pace| pace.sync) || self.is_longer(own.read, |pace| pace.read)
    }

    fn is_longer(&self, own: Option<Duration>, of: impl Fn(&DiskPace) -> Option<Duration>) -> bool {
        let Some(own) = own.filter(|own| *own > self.rules.at_least) else {
            return false;
        };
        let said = self.others.values().filter_map(|(_, said)| of(&said.pace));
        let mut said: Vec<_> = said.collect();
        said.sort_unstable();
        // For an even number of reports this is the larger of the two middle values, so that in doubt no disk counts as
        // slow.
        said.len() >= LEAST_OTHERS && own > said[said.len() / 2] * self.rules.factor
    }
}

#[cfg(test)]
#[path = "comparison_test.rs"]
mod tests;
