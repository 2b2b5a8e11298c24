//! The nodes that a local ring should have. `annulus dev add`, `annulus dev remove`, `annulus drain` and
//! `annulus move cancel` write them to a file. A running ring follows it at its next check, a stopped one when it is
//! started. Pure except for reading and writing this file.

use std::collections::BTreeSet;
use std::path::Path;

use annulus_ring::{NodeState, Placement};
use anyhow::Context;
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};

use super::files;
use super::layout::{Layout, MAX_NODES, NodeOrdinal, node_name, ordinal_of};
use crate::disk;
use crate::exit::UsageError;

/// The nodes that the ring should have.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Wanted {
    /// All nodes.
    pub(crate) nodes: BTreeSet<NodeOrdinal>,
    /// Nodes that should hold no data.
    pub(crate) draining: BTreeSet<NodeOrdinal>,
}

/// A requested change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Request {
    /// Add a node.
    Add,
    /// Remove the node with this name.
    Remove(String),
    /// Move all data off the node with this name.
    Drain(String),
    /// Return to the last state that was reached.
    Cancel,
}

impl Wanted {
    /// Returns the current nodes of a ring.
    pub(crate) fn of(ring: &Placement) -> Self {
        let ordinals = |state: Option<NodeState>| {
            let nodes = ring.nodes().iter();
            let nodes = nodes.filter(|node| state.is_none_or(|state| node.state == state));
            nodes.filter_map(|node| ordinal_of(&node.name)).collect()
        };
        Self {
            nodes: ordinals(None),
            draining: ordinals(Some(NodeState::Draining)),
        }
    }

    /// Returns the wanted state after `request`, with a message for people. `ended`: members without a process. One of
    /// them that is leaving can't be the node that is added, since nobody would start it.
    pub(crate) fn after(
        mut self,
        request: &Request,
        reached: Option<Self>,
        copies: usize,
        ended: &[NodeOrdinal],
    ) -> Result<(Self, String), UsageError> {
        let told = match request {
            Request::Add => {
                let free =
                    (0..MAX_NODES).find(|it| !self.nodes.contains(it) && !ended.contains(it));
                let free = free.ok_or_else(|| {
                    UsageError(format!("a local ring has at most {MAX_NODES} nodes"))
                })?;
                self.nodes.insert(free);
                self.draining.remove(&free);
                format!("{} joins", node_name(free))
            }
            Request::Remove(name) => {
                let node = self.known(name)?;
                self.nodes.remove(&node);
                self.draining.remove(&node);
                format!("{name} leaves")
            }
            Request::Drain(name) => {
                let node = self.known(name)?;
                self.draining.insert(node);
                format!("{name} is emptied")
            }
            Request::Cancel => {
                self = reached.unwrap_or(self);
                let mut names = self.nodes.iter().copied().map(node_name);
                format!("back to {}", names.join(", "))
            }
        };
        let active = self.nodes.difference(&self.draining).count();
        if active < copies {
            return Err(UsageError(format!(
                "{active} nodes can't hold {copies} replicas of everything; add a node first"
            )));
        }
        Ok((self, told))
    }

    /// Returns the node with this name, if it is wanted.
    pub(super) fn known(&self, name: &str) -> Result<NodeOrdinal, UsageError> {
        let node = ordinal_of(name).filter(|node| self.nodes.contains(node));
        node.ok_or_else(|| UsageError(format!("the local ring has no {name}")))
    }
}

/// Reads a wanted or reached state from its file; `None` if there is none yet.
pub(super) fn read(path: &Path) -> anyhow::Result<Option<Wanted>> {
    let wanted = disk::read(path)?.map(|text| serde_json::from_slice(&text));
    let damaged = || format!("{} is damaged; delete it", path.display());
    wanted.transpose().with_context(damaged)
}

/// Returns the members of a ring, and the nodes that will join it.
pub(super) fn members_and_joining(
    ring: &Placement,
    layout: &Layout,
) -> anyhow::Result<BTreeSet<NodeOrdinal>> {
    let wanted = read(&layout.wanted_file())?.unwrap_or_default();
    Ok(&Wanted::of(ring).nodes | &wanted.nodes)
}

/// Replaces the file's content.
pub(super) fn write(path: &Path, wanted: &Wanted) -> anyhow::Result<()> {
    files::replace(path, &serde_json::to_vec(wanted)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::fixtures::founded;

    fn asked(wanted: &Wanted, request: &Request) -> Wanted {
        let reached = Some(Wanted::of(&founded(4)));
        wanted.clone().after(request, reached, 3, &[]).unwrap().0
    }

    #[test]
    fn nodes_are_added_removed_drained_and_all_of_it_is_taken_back() {
        let four = Wanted::of(&founded(4));
        let five = asked(&four, &Request::Add);
        assert_eq!(five.nodes, (0..5).collect());
        let without = asked(&five, &Request::Remove("node-2".into()));
        assert_eq!(without.nodes, [0, 2, 3, 4].into());
        assert_eq!(
            asked(&without, &Request::Add).nodes,
            (0..5).collect(),
            "it stays after all"
        );
        let drained = asked(&without, &Request::Drain("node-5".into()));
        assert_eq!(drained.draining, [4].into());
        assert_eq!(asked(&drained, &Request::Cancel), four);
    }

    #[test]
    fn there_stay_as_many_nodes_as_copies_and_only_known_ones_go() {
        let three = Wanted::of(&founded(3));
        for request in [
            Request::Remove("node-1".into()),
            Request::Drain("node-1".into()),
            Request::Remove("node-9".into()),
            Request::Remove("orders-0".into()),
        ] {
            assert!(
                three.clone().after(&request, None, 3, &[]).is_err(),
                "{request:?}"
            );
        }
    }

    #[test]
    fn what_is_asked_for_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wanted.json");
        assert_eq!(read(&path).unwrap(), None);
        let wanted = Wanted::of(&founded(3));
        write(&path, &wanted).unwrap();
        assert_eq!(read(&path).unwrap(), Some(wanted));
    }
}
