//! Catalogue of the backups in a place.

use anyhow::bail;
use uuid::Uuid;

use super::encryption::Closed;
use super::format::{BACKUPS, Manifest};
use super::store::Store;
use crate::exit::UsageError;
use crate::output::say;

/// Largest number of interrupted backups that are searched for reusable pages.
const MOST_UNFINISHED: usize = 3;

/// All backups in a place.
#[derive(Debug, Default)]
pub(super) struct Catalogue {
    /// Complete backups, the newest first.
    pub(super) backups: Vec<Manifest>,
    /// Names of backups without a manifest, the newest first: these are in progress or were interrupted.
    pub(super) unfinished: Vec<String>,
    /// Names of backups whose manifest can't be read, the newest first, with the reason.
    pub(super) unreadable: Vec<(String, String)>,
    /// Why the newest of these can't be read that needs other keys; `None`: the keys open all backups.
    pub(super) locked: Option<String>,
}

impl Catalogue {
    /// Reads the manifests of all backups.
    pub(super) async fn read(store: &Store) -> anyhow::Result<Self> {
        let mut catalogue = Self::default();
        let mut ids = store.folders(BACKUPS).await?;
        ids.sort_unstable_by(|one, other| other.cmp(one)); // they begin with their time
        for id in ids {
            let path = Manifest::path(&id);
            match store.get(&path).await? {
                None => catalogue.unfinished.push(id),
                Some(Err(closed)) => {
                    let why = format!("{path} {closed}");
                    if closed != Closed::Damaged {
                        catalogue.locked.get_or_insert_with(|| why.clone());
                    }
                    catalogue.unreadable.push((id, why));
                }
                Some(Ok(file)) => match Manifest::read(&path, &file.content) {
                    Ok(manifest) => catalogue.backups.push(Manifest {
                        key: file.fingerprint(),
                        ..manifest
                    }),
                    Err(error) => catalogue.unreadable.push((id, format!("{error:#}"))),
                },
            }
        }
        Ok(catalogue)
    }

    /// Returns the names of the complete backups. Anybody who can write to the place may have made other folders.
    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.backups.iter().map(|manifest| manifest.id.as_str())
    }

    /// Returns the names of earlier backups whose pages may be reused: the cluster's last backup and those that were
    /// begun after it.
    pub(super) fn before(&self, cluster: Uuid) -> Vec<String> {
        let last = self.of(cluster).next().map(|manifest| &manifest.id);
        let newer = |id: &&String| last.is_none_or(|last| *id > last);
        let unfinished = self.unfinished.iter().filter(newer).take(MOST_UNFINISHED);
        unfinished.chain(last).cloned().collect()
    }

    /// Returns when the newest of a cluster's backups with this key began that was read back, in milliseconds since 1970.
    pub(super) fn last_verified_ms(&self, cluster: Uuid, key: Option<&str>) -> Option<u64> {
        let mut backups = self.of(cluster);
        let verified = backups.find(|it| it.verified && it.key.as_deref() == key)?;
        Some(verified.began_ms)
    }

    /// Returns a cluster's backups, the newest first.
    pub(super) fn of(&self, cluster: Uuid) -> impl Iterator<Item = &Manifest> {
        let backups = self.backups.iter();
        backups.filter(move |manifest| manifest.cluster == cluster)
    }

    /// Returns the backup with this name. Without a name, returns the newest one, provided that all are of the same
    /// cluster; if the newest is damaged, this fails rather than return an older one.
    pub(super) fn choose(mut self, id: Option<&str>) -> anyhow::Result<Manifest> {
        let asked_for = |(unreadable, _): &&(String, String)| match (id, self.backups.first()) {
            (Some(id), _) => unreadable == id,
            (None, newest) => newest.is_none_or(|newest| *unreadable > newest.id),
        };
        if let Some((_, why)) = self.unreadable.iter().find(asked_for) {
            bail!("{why}; `annulus backup list` shows others, for --backup ID");
        }
        let ids = || self.ids().collect::<Vec<_>>().join(", ");
        let at = match (id, self.backups.first()) {
            (_, None) => bail!("there is no complete backup"),
            (Some(id), _) => self.backups.iter().position(|manifest| manifest.id == id),
            (None, Some(newest)) => {
                if self.of(newest.cluster).count() < self.backups.len() {
                    let all = ids();
                    let why = format!("there are backups of several clusters: {all}; name one");
                    return Err(UsageError(format!("--backup: {why}")).into());
                }
                if let Some(newer) = self.unfinished.first().filter(|id| **id > newest.id) {
                    say(format_args!(
                        "hint: {newer} is newer than {}, but has no manifest: it is not finished",
                        newest.id
                    ));
                }
                Some(0)
            }
        };
        let Some(at) = at else {
            let all = ids();
            return Err(UsageError(format!("--backup: there is no such one, but {all}")).into());
        };
        Ok(self.backups.swap_remove(at))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use super::super::format::FORMAT;
    use super::*;

    /// Returns a manifest of an empty backup.
    pub(crate) fn manifest(id: &str, cluster: u128) -> Manifest {
        Manifest {
            format: FORMAT,
            seal: None,
            id: id.to_owned(),
            program: String::new(),
            cluster: Uuid::from_u128(cluster),
            began_ms: 0,
            ended_ms: 0,
            keyspaces: Vec::new(),
            keys: BTreeMap::new(),
            bytes: 0,
            new_bytes: 0,
            verified: false,
            key: None,
            lists: Vec::new(),
        }
    }

    fn catalogue(backups: &[(&str, u128)], unfinished: &[&str]) -> Catalogue {
        let backups = backups.iter().map(|(id, cluster)| manifest(id, *cluster));
        Catalogue {
            backups: backups.collect(),
            unfinished: unfinished.iter().map(|id| (*id).to_owned()).collect(),
            ..Catalogue::default()
        }
    }

    #[test]
    fn an_interrupted_backup_is_gone_on_with() {
        let there = catalogue(&[("t5", 1), ("t2", 2)], &["t9", "t7", "t3", "t1"]);
        assert_eq!(there.before(Uuid::from_u128(1)), ["t9", "t7", "t5"]);
        assert_eq!(there.before(Uuid::from_u128(2)), ["t9", "t7", "t3", "t2"]);
        assert_eq!(there.before(Uuid::from_u128(3)), ["t9", "t7", "t3"]);
    }

    #[test]
    fn the_newest_backup_is_meant_where_there_is_one_cluster() {
        let one = || catalogue(&[("t5", 1), ("t2", 1)], &["t9"]);
        assert_eq!(one().choose(None).unwrap().id, "t5");
        assert_eq!(one().choose(Some("t2")).unwrap().id, "t2");
        assert!(one().choose(Some("t9")).is_err(), "it is not complete");
        let two = || catalogue(&[("t5", 1), ("t2", 2)], &[]);
        let said = two().choose(None).unwrap_err().to_string();
        assert!(said.contains("t5, t2"), "{said}");
        assert_eq!(two().choose(Some("t2")).unwrap().id, "t2");
        assert!(catalogue(&[], &["t9"]).choose(None).is_err());
    }

    #[test]
    fn no_older_backup_is_taken_for_a_damaged_one() {
        let with_damaged = |id: &str| Catalogue {
            unreadable: vec![(id.to_owned(), format!("{id} is damaged"))],
            ..catalogue(&[("t5", 1), ("t2", 1)], &[])
        };
        for asked in [None, Some("t7")] {
            let said = with_damaged("t7").choose(asked).unwrap_err().to_string();
            assert!(said.starts_with("t7 is damaged"), "{said}");
        }
        assert_eq!(with_damaged("t7").choose(Some("t5")).unwrap().id, "t5");
        assert_eq!(with_damaged("t3").choose(None).unwrap().id, "t5");
    }
}
