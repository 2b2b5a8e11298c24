//! Decides from what is known of a site whether tombstones may be removed together with it. Pure.
//!
//! Invariant: a site under whose name two clusters were met stays an obstacle until this node restarts.

use std::collections::{BTreeMap, BTreeSet};

/// Most clusters that are remembered under one site's name: two are enough to show that the name is ambiguous.
const MOST_CLUSTERS: usize = 2;

/// Length of a cluster's id.
const ID_CHARS: usize = 36;

/// All sites that share keyspaces, this one included: the id of each one's cluster, by the site's name.
pub type Group = BTreeMap<String, String>;

/// Why a tombstone has to be kept for another site. It converts into its name in metrics and the admin API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(prefix = "site_", serialize_all = "snake_case")]
pub enum Obstacle {
    /// The site can't be reached.
    Away,
    /// An owner there lacks the tombstone, holds another state, or finds it too young.
    Differs,
    /// Something at the site is in the way, such as a node that is down.
    NotReady,
    /// The site does not accept the keyspace.
    RefusesKeyspace,
    /// A node runs a version that takes no part in this.
    TooOld,
    /// Some node names other sites than this one does. Those may still hold the deleted value.
    ListsDiffer,
    /// Two clusters were met under the site's name. The one that does not answer may still hold the deleted value.
    Replaced,
}

/// What is known of one site.
#[derive(Debug, Default)]
pub struct SiteState {
    clusters: BTreeSet<String>,
    /// What follows from the sites that it last named; `None`: it has not answered yet.
    named: Option<Result<(), Obstacle>>,
}

impl SiteState {
    /// Notes that a cluster has called or answered under the site's name. An empty id says nothing.
    pub fn met(&mut self, cluster: &str) {
        if !cluster.is_empty() && self.clusters.len() < MOST_CLUSTERS {
            self.clusters
                .insert(cluster.chars().take(ID_CHARS).collect());
        }
    }

    /// Notes which sites it names, beside those that this node names. Each list includes its own site.
    pub fn names(&mut self, theirs: &BTreeSet<String>, own: &BTreeSet<String>) {
        self.named = Some(if theirs.is_empty() {
            Err(Obstacle::TooOld)
        } else if theirs == own {
            Ok(())
        } else {
            Err(Obstacle::ListsDiffer)
        });
    }

    /// Returns the ids of the clusters that were met under the site's name.
    pub fn clusters(&self) -> &BTreeSet<String> {
        &self.clusters
    }

    /// Returns what is known to be in the way, if anything is.
    pub fn obstacle(&self) -> Option<Obstacle> {
        if self.clusters.len() > 1 {
            return Some(Obstacle::Replaced);
        }
        self.named.unwrap_or(Err(Obstacle::Away)).err()
    }
}

/// Checks that two sites mean the same clusters by "all sites".
pub fn same_group(own: &Group, theirs: &Group) -> Result<(), Obstacle> {
    if !own.keys().eq(theirs.keys()) {
        Err(Obstacle::ListsDiffer)
    } else if own == theirs {
        Ok(())
    } else {
        Err(Obstacle::Replaced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(letters: &str) -> BTreeSet<String> {
        letters.chars().map(String::from).collect()
    }

    #[test]
    fn only_a_site_that_names_the_same_sites_is_no_obstacle() {
        let mut standing = SiteState::default();
        assert_eq!(standing.obstacle(), Some(Obstacle::Away));
        for (theirs, obstacle) in [
            ("", Some(Obstacle::TooOld)),
            ("ab", Some(Obstacle::ListsDiffer)),
            ("abcd", Some(Obstacle::ListsDiffer)),
            ("abc", None),
        ] {
            standing.names(&names(theirs), &names("abc"));
            assert_eq!(standing.obstacle(), obstacle, "{theirs}");
        }
    }

    #[test]
    fn a_second_cluster_under_one_name_is_not_forgotten() {
        let mut standing = SiteState::default();
        standing.names(&names("ab"), &names("ab"));
        for cluster in ["first", "", "first"] {
            standing.met(cluster);
        }
        assert_eq!(standing.obstacle(), None);
        standing.met("second");
        standing.met("first");
        assert_eq!(standing.obstacle(), Some(Obstacle::Replaced));
    }

    #[test]
    fn the_same_name_has_to_mean_the_same_cluster() {
        let group = |name: &str, cluster: &str| Group::from([(name.into(), cluster.into())]);
        let own = group("a", "1");
        assert_eq!(same_group(&own, &group("a", "1")), Ok(()));
        assert_eq!(same_group(&own, &group("a", "2")), Err(Obstacle::Replaced));
        let other = same_group(&own, &group("b", "1"));
        assert_eq!(other, Err(Obstacle::ListsDiffer));
    }
}
