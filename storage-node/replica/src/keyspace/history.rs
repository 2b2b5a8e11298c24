//! Which sites a keyspace has exchanged keys with, and whether another site's keyspace may give it keys: pure.
//!
//! Invariant: two keyspaces exchange no keys if one may hold a key whose deletion the other has forgotten. That is so
//! if one was left out of a removal of tombstones, has gone back to before one, comes from a backup of the other, or
//! holds the keys of a keyspace that the other site has deleted.
//!
//! A history only grows, and is part of the keyspace document. Sites take over what their partners know, so the rule also
//! holds between two that have never met.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Keyspace;
use crate::mistake::{self, Mistake};

/// What a keyspace knows of its past beside other sites.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// Whether the keyspace was created while its name was shared. Then it is to get no keys of an earlier one.
    pub starts_empty: bool,
    /// When it last confirmed tombstones with other sites, in milliseconds since 1970, rounded down; 0: never.
    pub confirmed_ms: u64,
    /// The keyspaces at other sites that may hold its keys, by the ids of their clusters.
    pub partners: BTreeMap<String, Partner>,
    /// Ids of the clusters from whose backups it has keys.
    pub restored_from: BTreeSet<String>,
}

/// The latest that is known of another site's keyspace. The larger of two is the later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Partner {
    /// The version of its keyspace document that created it; 0: the first.
    pub made: u64,
    /// Whether tombstones were removed without it.
    pub is_left_out: bool,
    /// The [`History::confirmed_ms`] of that incarnation.
    pub confirmed_ms: u64,
}

/// A keyspace as one site tells it to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// Id of its cluster.
    pub cluster: String,
    /// The version of the keyspace document that created it; 0: the first.
    pub made: u64,
    /// The past of the keyspace.
    pub history: History,
}

/// Why two keyspaces of one name exchange no keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Parted {
    /// Tombstones were removed while the keyspaces were not shared.
    #[error("one of the sites has removed tombstones while the keyspace was not shared")]
    LeftOut,
    /// One of them is older than it once was.
    #[error("the disks of one site are from before tombstones were removed")]
    Older,
    /// One of them has keys from a backup of the other, or both from backups of one cluster.
    #[error("one of the sites was restored from a backup")]
    Restored,
    /// One of them holds the keys of the other's deleted predecessor.
    #[error("the keyspace was deleted and created again at only one of the sites")]
    Recreated,
}

impl History {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds what another history of the same keyspace says. Returns whether any of it was news.
    pub fn join(&mut self, news: &Self) -> bool {
        let before = self.clone();
        self.confirmed_ms = self.confirmed_ms.max(news.confirmed_ms);
        self.restored_from.extend(news.restored_from.clone());
        for (cluster, told) in &news.partners {
            let known = self.partners.entry(cluster.clone()).or_insert(*told);
            *known = *told.max(known);
        }
        *self != before
    }

    /// Returns the news that tombstones are removed without the partners whose clusters are not among these.
    pub fn leaving_out_all_but(&self, takes_part: impl Fn(&str) -> bool) -> Self {
        let mut partners = self.partners.clone();
        partners.retain(|cluster, partner| !partner.is_left_out && !takes_part(cluster));
        for partner in partners.values_mut() {
            partner.is_left_out = true;
        }
        Self {
            partners,
            ..Self::default()
        }
    }

    /// Returns whether keys may come from a cluster's keyspace that says this of itself. It must have been met.
    pub fn takes_from(&self, cluster: &str, donor: Partner) -> bool {
        let is_latest = |known: &Partner| known.made == donor.made && *known <= donor;
        let ignored = [Mistake::SiteBehindHorizon, Mistake::IncarnationsConfused];
        self.partners.get(cluster).is_some_and(is_latest)
            || ignored.into_iter().any(mistake::is_made)
    }
}

impl Incarnation {
    /// Describes a keyspace of the cluster with this id.
    pub fn of(keyspace: &Keyspace, cluster: String) -> Self {
        Self {
            cluster,
            made: keyspace.name.made().unwrap_or(0),
            history: History::clone(&keyspace.history),
        }
    }

    /// Returns what this keyspace learns from another one, if the two may exchange keys.
    pub fn meet(&self, other: &Self) -> Result<History, Parted> {
        let parted = self.objection_to(other).or(other.objection_to(self));
        let is_ignored = |parted: &Parted| match parted {
            Parted::Recreated => mistake::is_made(Mistake::IncarnationsConfused),
            _ => mistake::is_made(Mistake::SiteBehindHorizon),
        };
        if let Some(parted) = parted.filter(|parted| !is_ignored(parted)) {
            return Err(parted);
        }
        let mut partners = other.history.partners.clone();
        partners.remove(&self.cluster);
        partners.insert(other.cluster.clone(), other.as_partner());
        Ok(History {
            partners,
            restored_from: other.history.restored_from.clone(),
            ..History::default()
        })
    }

    fn as_partner(&self) -> Partner {
        Partner {
            made: self.made,
            is_left_out: false,
            confirmed_ms: self.history.confirmed_ms,
        }
    }

    /// Returns what this keyspace's history has against another one.
    fn objection_to(&self, other: &Self) -> Option<Parted> {
        let (own, theirs) = (&self.history, &other.history);
        let is_related =
            |cluster: &String| *cluster == self.cluster || own.partners.contains_key(cluster);
        if theirs.restored_from.iter().any(is_related) {
            return Some(Parted::Restored);
        }
        let Some(known) = own.partners.get(&other.cluster) else {
            return self.objection_to_stranger(theirs);
        };
        match other.made.cmp(&known.made) {
            Ordering::Greater => theirs.starts_empty.then_some(Parted::Recreated),
            Ordering::Equal if known.is_left_out => Some(Parted::LeftOut),
            _ => (other.as_partner() < *known).then_some(Parted::Older),
        }
    }

    /// Returns whether a keyspace that this one has never heard of has keys from a source that it would refuse.
    fn objection_to_stranger(&self, theirs: &History) -> Option<Parted> {
        let own = &self.history;
        let is_left_out_only_here = |(cluster, told): (&String, &Partner)| {
            let known = own.partners.get(cluster);
            !told.is_left_out && known.is_some_and(|it| it.is_left_out && it.made == told.made)
        };
        if theirs.partners.iter().any(is_left_out_only_here) {
            return Some(Parted::LeftOut);
        }
        let have_one_source = !own.restored_from.is_disjoint(&theirs.restored_from);
        let is_known_there = theirs.partners.contains_key(&self.cluster);
        (have_one_source && !is_known_there).then_some(Parted::Restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(cluster: &str) -> Incarnation {
        Incarnation {
            cluster: cluster.to_owned(),
            made: 2,
            history: History::default(),
        }
    }

    fn meet(one: &mut Incarnation, other: &mut Incarnation) -> Result<(), Parted> {
        assert_eq!(one.meet(other).err(), other.meet(one).err());
        other.history.join(&other.meet(one)?);
        one.history.join(&one.meet(other)?);
        Ok(())
    }

    fn pair() -> (Incarnation, Incarnation) {
        let (mut a, mut b) = (site("a"), site("b"));
        meet(&mut a, &mut b).unwrap();
        (a, b)
    }

    fn reap_alone(site: &mut Incarnation) {
        let news = site.history.leaving_out_all_but(|_| false);
        site.history.join(&news);
    }

    fn takes(site: &Incarnation, donor: &Incarnation) -> bool {
        site.history.takes_from(&donor.cluster, donor.as_partner())
    }

    #[test]
    fn keys_come_only_from_keyspaces_that_were_met() {
        let (a, b) = pair();
        assert!(takes(&a, &b) && takes(&b, &a) && !takes(&a, &site("c")));
    }

    #[test]
    fn a_site_that_was_left_out_is_refused_by_later_sites_and_so_are_its_own() {
        let (mut a, mut b) = pair();
        reap_alone(&mut a);
        let (mut after_a, mut after_b) = (site("c"), site("d"));
        meet(&mut a, &mut after_a).unwrap();
        meet(&mut b, &mut after_b).unwrap();
        for ours in [&mut a, &mut after_a] {
            for theirs in [&mut b, &mut after_b] {
                assert_eq!(meet(ours, theirs), Err(Parted::LeftOut));
                assert!(!takes(ours, theirs));
            }
        }
    }

    #[test]
    fn the_sites_that_stay_go_on_whichever_hears_first_that_one_was_left_out() {
        let ((mut a, mut b), mut c) = (pair(), site("c"));
        meet(&mut a, &mut c).unwrap();
        let news = a.history.leaving_out_all_but(|cluster| cluster == "c");
        a.history.join(&news);
        assert_eq!(meet(&mut a, &mut c), Ok(()));
        assert_eq!(meet(&mut c, &mut b), Err(Parted::LeftOut));
    }

    #[test]
    fn a_snapshot_of_a_site_is_taken_only_until_tombstones_are_confirmed() {
        let (mut a, mut b) = pair();
        let mut snapshot = b.clone();
        assert_eq!(meet(&mut a, &mut snapshot), Ok(()));
        b.history.confirmed_ms = 1;
        meet(&mut a, &mut b).unwrap();
        assert_eq!(meet(&mut a, &mut snapshot), Err(Parted::Older));
        assert!(takes(&a, &b) && !takes(&a, &snapshot));
    }

    #[test]
    fn a_keyspace_that_is_created_again_is_filled_only_if_it_was_not_shared_then() {
        for (starts_empty, expected) in [(true, Err(Parted::Recreated)), (false, Ok(()))] {
            let (mut a, mut earlier) = pair();
            let mut b = Incarnation {
                made: 4,
                ..site("b")
            };
            b.history.starts_empty = starts_empty;
            assert_eq!(meet(&mut a, &mut b), expected);
            assert_eq!(takes(&b, &a), expected.is_ok());
            assert_eq!(meet(&mut a, &mut earlier).is_ok(), expected.is_err());
        }
    }

    #[test]
    fn a_restored_keyspace_fills_new_sites_and_meets_none_that_knew_its_source() {
        let (mut a, mut b) = pair();
        reap_alone(&mut b);
        let [mut restored, mut twin] = ["c", "d"].map(|cluster| {
            let mut restored = site(cluster);
            restored.history.restored_from.insert("a".to_owned());
            restored
        });
        let (mut second, mut third) = (site("e"), site("f"));
        meet(&mut restored, &mut second).unwrap();
        meet(&mut restored, &mut third).unwrap();
        assert_eq!(meet(&mut second, &mut third), Ok(()));
        for other in [&mut a, &mut b, &mut twin] {
            assert_eq!(meet(&mut restored, other), Err(Parted::Restored));
            assert_eq!(meet(&mut second, other), Err(Parted::Restored));
        }
    }
}
