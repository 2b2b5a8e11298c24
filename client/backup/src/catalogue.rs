//! Catalogue of the backups in a place.

use crate::encryption::Closed;
use crate::format::{BACKUPS, Manifest, Origin};
use crate::store::Store;

/// Largest number of interrupted backups that are searched for reusable pages.
const MOST_UNFINISHED: usize = 3;

/// All backups in a place.
#[derive(Debug, Default)]
pub struct Catalogue {
    /// Complete backups, the newest first.
    pub backups: Vec<Manifest>,
    /// Names of backups without a manifest, the newest first: these are in progress or were interrupted.
    pub unfinished: Vec<String>,
    /// Names of backups whose manifest can't be read, the newest first, with the reason.
    pub unreadable: Vec<(String, String)>,
    /// Why the newest of these can't be read that needs other keys; `None`: the keys open all backups.
    pub locked: Option<String>,
}

impl Catalogue {
    /// Reads the manifests of all backups.
    pub async fn read(store: &Store) -> anyhow::Result<Self> {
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
                    // Backups are sorted by their folders, but read and removed by their own names.
                    Ok(manifest) if manifest.id != id => {
                        let why = format!(
                            "{path} belongs to the backup {}: give the folder that name, or move it out of this location",
                            manifest.id
                        );
                        catalogue.unreadable.push((id, why));
                    }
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
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.backups.iter().map(|manifest| manifest.id.as_str())
    }

    /// Returns the names of earlier backups whose pages may be reused: the cluster's last backup, with its manifest, and
    /// those that were begun after it.
    pub(crate) fn before(&self, cluster: &Origin) -> Vec<(&str, Option<&Manifest>)> {
        let last = self.of(cluster).next();
        let newer = |id: &&String| last.is_none_or(|last| **id > last.id);
        let unfinished = self.unfinished.iter().filter(newer).take(MOST_UNFINISHED);
        let unfinished = unfinished.map(|id| (id.as_str(), None));
        unfinished
            .chain(last.map(|last| (last.id.as_str(), Some(last))))
            .collect()
    }

    /// Returns when the newest of a cluster's backups with this key began that was read back, in milliseconds since 1970.
    pub fn last_verified_ms(&self, cluster: &Origin, key: Option<&str>) -> Option<u64> {
        let mut backups = self.of(cluster);
        let verified = backups.find(|it| it.verified && it.key.as_deref() == key)?;
        Some(verified.began_ms)
    }

    /// Returns a cluster's backups, the newest first.
    pub fn of(&self, cluster: &Origin) -> impl Iterator<Item = &Manifest> + use<'_> {
        let (backups, cluster) = (self.backups.iter(), cluster.clone());
        backups.filter(move |manifest| manifest.cluster == cluster)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn catalogue(backups: &[(&str, u128)], unfinished: &[&str]) -> Catalogue {
        let backups = backups
            .iter()
            .map(|(id, cluster)| Manifest::empty(id, Uuid::from_u128(*cluster)));
        Catalogue {
            backups: backups.collect(),
            unfinished: unfinished.iter().map(|id| (*id).to_owned()).collect(),
            ..Catalogue::default()
        }
    }

    #[test]
    fn an_interrupted_backup_is_gone_on_with() {
        let there = catalogue(&[("t5", 1), ("t2", 2)], &["t9", "t7", "t3", "t1"]);
        let before = |cluster| {
            let before = there.before(&Uuid::from_u128(cluster).into());
            before.into_iter().map(|(id, _)| id).collect::<Vec<_>>()
        };
        assert_eq!(before(1), ["t9", "t7", "t5"]);
        assert_eq!(before(2), ["t9", "t7", "t3", "t2"]);
        assert_eq!(before(3), ["t9", "t7", "t3"]);
    }
}
