//! Tells a copy of a ring from its original.
//!
//! Cloned disks have everything in common with their originals: the identities of the ring and of the nodes, even the
//! addresses at which the nodes look for each other. They do not contain the name of the cluster that they run for now.
//!
//! Invariant: nodes that run for clusters of different names never exchange anything.

use std::sync::Arc;

/// Name of the cluster that this process runs for, such as `shop/orders`. If it is empty, none was configured, and the
/// node talks to nodes of any cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterName(Arc<str>);

impl ClusterName {
    /// Takes the name as it was configured.
    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    /// Returns the name as it is sent to other nodes.
    pub(super) fn to_wire(&self) -> String {
        self.0.to_string()
    }

    /// Refuses a node that runs for a cluster of another name. Nodes without a name are accepted.
    pub fn check(&self, theirs: &str) -> Result<(), String> {
        if self.0.is_empty() || theirs.is_empty() || *self.0 == *theirs {
            return Ok(());
        }
        Err(format!(
            "this node runs for the cluster {}, not for {theirs}: the disks of one are copies of the other's, and the two must \
             not mix",
            self.0
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clusters_of_the_same_name_mix_or_those_without_one() {
        let of = |mine: &str, theirs: &str| ClusterName::new(mine).check(theirs).is_ok();
        assert!(of("shop/orders", "shop/orders"));
        assert!(of("", "shop/orders") && of("shop/orders", ""));
        assert!(!of("shop/orders", "staging/orders"));
    }
}
