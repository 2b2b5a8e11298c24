//! What must hold between sites. The checks look at disks and connections, so that they repair nothing.

use std::time::Duration;

use annulus_causality::{KeyState, VersionVector};
use annulus_node::simulation::id_of;
use annulus_proto::model::{Key, KeyspaceName};

use super::group::Group;
use super::site::Site;
use crate::broken::Broken;
use crate::copies::{self, Copy};

/// Time for which the calls between sites are watched once all is equal.
const WATCHED: Duration = Duration::from_secs(5);

/// Most bytes that a node sends to another site in that time: its pings, and the histories of its keyspaces.
const AT_REST_BYTES: usize = 3_000;

/// A key with its keyspace.
pub(super) type Name = (KeyspaceName, Key);

impl Group {
    /// Returns the copies of a key that its owners at a site hold.
    pub(super) fn copies_at(&self, site: &Site, (space, key): &Name) -> Vec<Copy> {
        let (owners, stored) = site.locate(space, key);
        let copies = owners.into_iter().map(|at| {
            let node = id_of(u16::try_from(at + 1).expect("a few nodes"));
            (node, self.world.machines()[at].disk().live_state(&stored))
        });
        copies.collect()
    }

    /// Returns the copies of a key at all sites.
    pub(super) fn copies(&self, name: &Name) -> Vec<Copy> {
        let sites = self.sites.iter();
        sites.flat_map(|site| self.copies_at(site, name)).collect()
    }

    /// Returns the states of a key at all sites.
    pub(super) fn states(&self, name: &Name) -> impl Iterator<Item = KeyState> {
        let copies = self.copies(name).into_iter();
        copies.filter_map(|(_, copy)| copy.ok().flatten())
    }

    /// Checks that all owners at all sites hold the same.
    pub(super) fn are_equal(&self, names: &[Name]) -> Result<(), Broken> {
        let differs = |name: &Name| {
            let how = copies::difference(&name.0, &name.1, &self.copies(name))?;
            Some(Broken::new("G1 sites become equal", how).of_key(&name.0, &name.1))
        };
        names.iter().find_map(differs).map_or(Ok(()), Err)
    }

    /// Checks that sites which hold the same send each other next to nothing.
    pub(super) fn rests(&mut self) -> Result<(), Broken> {
        let before = self.sent();
        self.wait(WATCHED)?;
        let ways = self.world.machines().len() * (self.sites.len() - 1);
        let sent = self.sent() - before;
        if sent > ways * AT_REST_BYTES {
            let what = format!("{sent} bytes in {WATCHED:?}");
            return Err(Broken::new("G2 equal sites rest", what));
        }
        Ok(())
    }

    /// Checks that no owner at any site has a record of a key without values.
    pub(super) fn have_no_tombstones(&self, names: &[Name]) -> Result<(), Broken> {
        let has_ended = |name: &&Name| self.states(name).any(|it| it.ended_at_ms().is_some());
        match names.iter().find(has_ended) {
            Some(name) => {
                let what = format!("{:?}", self.copies(name));
                Err(Broken::new("G3 tombstones go", what).of_key(&name.0, &name.1))
            }
            None => Ok(()),
        }
    }

    /// Checks that no owner at any site has a value of a key that was deleted.
    pub(super) fn is_deleted(&self, name: &Name) -> Result<(), Broken> {
        match self.states(name).find(|it| it.ended_at_ms().is_none()) {
            Some(state) => Err(Broken::new(
                "G4 a delete holds everywhere",
                format!("{state:?}"),
            )),
            None => Ok(()),
        }
    }

    /// Checks that a write is on the disks of a majority of its owners at every site, where a crash now would leave it.
    pub(super) fn is_held(&self, (space, key): &Name, write: &VersionVector) -> Result<(), Broken> {
        for site in self.sites.iter() {
            let (owners, stored) = site.locate(space, key);
            let has_it = |at: &&usize| {
                let state = self.world.machines()[**at].disk().durable_state(&stored);
                matches!(state, Ok(Some(state)) if state.clock().descends(write))
            };
            let disks = owners.iter().filter(has_it).count();
            if disks <= site.replicas / 2 {
                let what = format!("{space}/{key} is on {disks} disks of site {}", site.name);
                return Err(
                    Broken::new("G5 a quorum at each site holds it", what).of_key(space, key)
                );
            }
        }
        Ok(())
    }
}
