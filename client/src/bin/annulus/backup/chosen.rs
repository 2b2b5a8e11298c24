//! The arguments that say which backup is read, and how fast.

use annulus_backup::{Catalogue, Manifest, Rate, Store};
use anyhow::bail;
use itertools::Itertools as _;

use super::parse_rate;
use super::place::Place;
use crate::exit::UsageError;
use crate::output::say;

/// Which backup is read, and how fast.
#[derive(Debug, clap::Args)]
pub(super) struct Chosen {
    #[command(flatten)]
    place: Place,

    /// Which backup, as `annulus backup list` shows it; the newest by default.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,

    /// Read rate limit per second, such as 50MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    rate: Option<u64>,
}

impl Chosen {
    /// Opens the place, and reads the manifest of the chosen backup.
    ///
    /// If none is named, one whose restore `is_begun` comes before the newest.
    pub(super) async fn open(
        &self,
        is_begun: impl Fn(&str) -> bool,
    ) -> anyhow::Result<(Store, Manifest)> {
        let store = self.place.open_existing().await?;
        let catalogue = Catalogue::read(&store).await?;
        let begun = catalogue.ids().find(|id| is_begun(id)).map(str::to_owned);
        let manifest = choose(catalogue, self.backup.as_deref().or(begun.as_deref()))?;
        if self.backup.is_none() && manifest.key.is_none() && store.keys().fingerprint().is_some() {
            let why = format!(
                "--backup: {} is not encrypted, so anybody may have written it; name the one you mean",
                manifest.id
            );
            return Err(UsageError(why).into());
        }
        Ok((store, manifest))
    }

    pub(super) fn rate(&self) -> Rate {
        Rate::new(self.rate)
    }
}

/// Returns the backup with this name. Without a name, returns the newest one, provided that all are of the same
/// cluster; if the newest is damaged, this fails rather than return an older one.
fn choose(mut catalogue: Catalogue, id: Option<&str>) -> anyhow::Result<Manifest> {
    let asked_for = |(unreadable, _): &&(String, String)| match (id, catalogue.backups.first()) {
        (Some(id), _) => unreadable == id,
        (None, newest) => newest.is_none_or(|newest| *unreadable > newest.id),
    };
    if let Some((_, why)) = catalogue.unreadable.iter().find(asked_for) {
        bail!("{why}; `annulus backup list` shows others, for --backup ID");
    }
    let Some(newest) = catalogue.backups.first() else {
        bail!("there is no complete backup");
    };
    let all = catalogue.ids().join(", ");
    if let Some(id) = id {
        let Some(at) = catalogue.ids().position(|it| it == id) else {
            return Err(UsageError(format!("--backup: there is no such one, but {all}")).into());
        };
        return Ok(catalogue.backups.swap_remove(at));
    }
    if catalogue.of(&newest.cluster).count() < catalogue.backups.len() {
        let why = format!(
            "there are backups of several clusters: {all}; name one: `annulus backup list` shows whose each is"
        );
        return Err(UsageError(format!("--backup: {why}")).into());
    }
    if let Some(newer) = catalogue.unfinished.first().filter(|id| **id > newest.id) {
        say!(
            "hint: {newer} is newer than {}, but has no manifest: it is not finished",
            newest.id
        );
    }
    Ok(catalogue.backups.swap_remove(0))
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
    fn the_newest_backup_is_meant_where_there_is_one_cluster() {
        let one = || catalogue(&[("t5", 1), ("t2", 1)], &["t9"]);
        assert_eq!(choose(one(), None).unwrap().id, "t5");
        assert_eq!(choose(one(), Some("t2")).unwrap().id, "t2");
        assert!(choose(one(), Some("t9")).is_err(), "it is not complete");
        let two = || catalogue(&[("t5", 1), ("t2", 2)], &[]);
        let said = choose(two(), None).unwrap_err().to_string();
        assert!(said.contains("t5, t2"), "{said}");
        assert_eq!(choose(two(), Some("t2")).unwrap().id, "t2");
        assert!(choose(catalogue(&[], &["t9"]), None).is_err());
    }

    #[test]
    fn the_backup_of_a_copy_is_not_taken_for_that_of_its_original() {
        let named = |names: [&str; 2]| {
            let mut both = catalogue(&[("t5", 1), ("t2", 1)], &[]);
            for (manifest, name) in both.backups.iter_mut().zip(names) {
                name.clone_into(&mut manifest.cluster.name);
            }
            choose(both, None)
        };
        assert!(named(["test/orders", "shop/orders"]).is_err());
        assert!(named(["test/orders", ""]).is_err());
        assert_eq!(named(["shop/orders"; 2]).unwrap().id, "t5");
    }

    #[test]
    fn no_older_backup_is_taken_for_a_damaged_one() {
        let with_damaged = |id: &str| Catalogue {
            unreadable: vec![(id.to_owned(), format!("{id} is damaged"))],
            ..catalogue(&[("t5", 1), ("t2", 1)], &[])
        };
        for asked in [None, Some("t7")] {
            let said = choose(with_damaged("t7"), asked).unwrap_err().to_string();
            assert!(said.starts_with("t7 is damaged"), "{said}");
        }
        assert_eq!(choose(with_damaged("t7"), Some("t5")).unwrap().id, "t5");
        assert_eq!(choose(with_damaged("t3"), None).unwrap().id, "t5");
    }
}
