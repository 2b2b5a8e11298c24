//! A vnode that is being repaired under one placement, and the other owners that it can be repaired from.

use std::sync::Arc;
use std::time::Duration;

use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::{StatesPage, UnsoundVnode, owners_needed};
use annulus_ring::{NodeId, Placement, Stage};

use super::{CopyFetcher, CopyId, RebuildMetrics, RebuildOptions};
use crate::overload::{BackgroundClass, Pacer};
use crate::parts::NodeParts;

/// What all repairs of this node's vnodes work with. Clones share one rate limit.
#[derive(Debug, Clone)]
pub struct Repairs {
    pub(super) parts: NodeParts,
    pub(super) options: RebuildOptions,
    pub(super) metrics: RebuildMetrics,
    pace: Arc<Pacer>,
}

/// A vnode that is being repaired, under one placement.
pub(super) struct Job {
    pub(super) copy: CopyId,
    /// The partition's other owners.
    pub(super) others: Vec<NodeId>,
    /// Number of them that have every acknowledged write between them.
    pub(super) needed: usize,
    /// Another node that is no owner any more, but has yet to hand over what only it has.
    pub(super) leaver: Option<NodeId>,
}

impl Repairs {
    pub fn new(parts: &NodeParts, options: RebuildOptions, metrics: RebuildMetrics) -> Self {
        let rate = options.bytes_per_second;
        Self {
            pace: Arc::new(parts.pacer(BackgroundClass::Stream, rate, Duration::ZERO)),
            parts: parts.clone(),
            options,
            metrics,
        }
    }

    /// Returns the job of repairing a vnode; `None`: it is not for this node to do. Owners repair their replicas, and
    /// so does a node that is leaving the partition, until the others have everything that it had.
    pub(super) fn job(&self, placement: &Arc<Placement>, vnode: &UnsoundVnode) -> Option<Job> {
        let own = self.parts.placement.own_index(placement)?;
        let owners = placement.owners(vnode.partition);
        let mv = placement.move_of(vnode.partition);
        let leaves = mv.is_some_and(|mv| mv.remove == Some(own));
        if !leaves && !owners.contains(&own) {
            return None;
        }
        let others = owners.iter().filter(|owner| **owner != own);
        let others: Vec<_> = others.map(|owner| placement.node(*owner).id).collect();
        let hands_over = mv
            .filter(|mv| !leaves && !mv.lost && matches!(mv.stage, Stage::ReadNew | Stage::Commit));
        Some(Job {
            leaver: hands_over
                .and_then(|mv| mv.remove)
                .map(|it| placement.node(it).id),
            copy: CopyId {
                placement: placement.clone(),
                partition: vnode.partition,
                incarnation: vnode.incarnation,
            },
            needed: sources_needed(&self.parts.keyspaces, others.len()),
            others,
        })
    }

    pub(super) fn fetcher<'a>(&'a self, job: &'a Job) -> CopyFetcher<'a, Pacer> {
        CopyFetcher {
            parts: &self.parts,
            copy: &job.copy,
            peers: &self.parts.peers,
            throttle: &self.pace,
            page_bytes: self.options.page_bytes,
            counters: (&self.metrics.keys, &self.metrics.bytes),
        }
    }

    /// Returns what the other owners say about their vnodes, without those that refuse or are silent.
    pub(super) async fn ask_others(&self, job: &Job) -> Vec<StatesPage> {
        let (fetcher, mut answers) = (self.fetcher(job), Vec::new());
        for other in &job.others {
            answers.extend(fetcher.ask_about(*other).await);
        }
        answers
    }

    /// Returns whether enough other owners answer for all their keys, so that the vnode can do without its own data.
    pub(super) async fn others_are_whole(&self, job: &Job) -> bool {
        job.is_covered_by(&self.ask_others(job).await)
    }
}

impl Job {
    /// Returns whether enough of the owners that gave these answers are whole.
    pub(super) fn is_covered_by(&self, answers: &[StatesPage]) -> bool {
        answers.iter().filter(|it| it.is_whole()).count() >= self.needed
    }
}

/// Returns how many of a vnode's `others` must be read: N-W+1 for the smallest W of any keyspace, or all of them.
pub(super) fn sources_needed(keyspaces: &Keyspaces, others: usize) -> usize {
    let (owners, levels) = (others + 1, keyspaces.levels());
    let writes = levels.iter().filter_map(|it| it.write.resolve(owners));
    let below_majority = writes.filter(|writes| 2 * writes <= owners);
    let needed = below_majority.map(|writes| others.min(owners - writes + 1));
    needed.max().unwrap_or(owners_needed(others))
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::KeyspaceName;
    use annulus_replica::keyspace::{ConflictPolicy, Keyspace};

    use super::*;

    #[test]
    fn a_keyspace_that_writes_to_fewer_owners_needs_more_sources() {
        for (write, others, needed) in [
            ("quorum", 4, 3),
            ("all", 4, 3),
            ("2", 4, 4),
            ("one", 4, 4),
            ("2", 3, 3),
            ("one", 2, 2),
            ("one", 0, 1),
        ] {
            let keyspaces = Keyspaces::new([Keyspace {
                write: write.parse().unwrap(),
                ..Keyspace::new(KeyspaceName::kv(), ConflictPolicy::Siblings)
            }]);
            assert_eq!(sources_needed(&keyspaces, others), needed, "{write}");
        }
    }
}
