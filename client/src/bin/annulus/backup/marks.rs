//! Marks of restores that are not complete: keyspaces that are named after the backup, and hold only its checkpoints.
//!
//! Invariant: a whole backup is merged only into a cluster that had no keys when it got the backup's mark. So neither a
//! wrong endpoint nor another backup mixes old states into live data.
//!
//! A mark is a keyspace because more than half of the cluster's nodes decide on each of these, one after the other: of
//! two restores that begin at the same time, at least one sees both marks. While a cluster has a mark, it refuses clients, it is not
//! backed up, and its nodes do not reap the own records of collections, nor strong keys.

use annulus_backup::Kept;
use annulus_client::{Client, ErrorCode, KeyspaceName, KeyspaceRules};
use anyhow::{Context as _, bail};

use super::keyspaces;
use crate::exit::UsageError;
use crate::waiting::insist;

/// What users can do if a cluster does not take a whole backup.
pub(super) const INSTEAD: &str =
    "restore it into a new cluster, or single keyspaces with --keyspace";

/// Returns the mark of a backup's restore.
pub(super) fn mark_of(backup: &str) -> anyhow::Result<KeyspaceName> {
    let name = format!("restoring-{}", backup.to_lowercase());
    KeyspaceName::new(&name).with_context(|| format!("{backup} is not a name of a backup"))
}

/// Marks the cluster before anything is restored into it. Fails if the backup may not be merged into this cluster.
pub(super) async fn set(
    client: &Client,
    own: &KeyspaceName,
    has_keys: bool,
    goes_on: bool,
) -> anyhow::Result<()> {
    if is_set(own, &keyspaces::newest(client).await?, has_keys, goes_on)? {
        return Ok(());
    }
    insist(|| client.create_keyspace(own, KeyspaceRules::default())).await?;
    match is_set(own, &keyspaces::newest(client).await?, has_keys, goes_on) {
        Ok(true) => Ok(()),
        Ok(false) => bail!(
            "the cluster does not list the keyspace {own}, which was just created: a restore needs a user who may read and \
             write all keyspaces"
        ),
        Err(refused) => {
            remove(client, own).await?;
            Err(refused.into())
        }
    }
}

/// Removes the mark, because the restore is complete, or has not brought any keys.
pub(super) async fn remove(client: &Client, own: &KeyspaceName) -> anyhow::Result<()> {
    // A mark holds no data, so it may be deleted twice.
    match insist(|| client.delete_keyspace(own)).await {
        Err(error) if error.code != ErrorCode::NotFound => Err(error).with_context(|| {
            format!("`annulus keyspace delete {own}` is still to be done: the keyspace only marks a restore")
        }),
        _ => Ok(()),
    }
}

/// Fails if a restore into a cluster with these keyspaces is not complete, because a backup would lack the rest.
pub(super) fn check_none(there: &[Kept]) -> anyhow::Result<()> {
    if let Some(mark) = marks(there).next() {
        bail!(
            "a backup is being restored into this cluster, or was not restored completely, so a new backup would \
             lack keys: wait, or continue the restore, or give up the rest with `annulus keyspace delete {mark}`"
        );
    }
    Ok(())
}

/// Returns whether the cluster has the mark already. Fails if the backup may not be merged into this cluster.
fn is_set(
    own: &KeyspaceName,
    there: &[Kept],
    has_keys: bool,
    goes_on: bool,
) -> Result<bool, UsageError> {
    if let Some(other) = marks(there).find(|mark| *mark != own.as_str()) {
        let why = format!(
            "the restore of another backup into this cluster is not complete: {INSTEAD}. If nothing of that one is \
             there yet, run `annulus keyspace delete {other}`, which only marks it"
        );
        return Err(UsageError(why));
    }
    let is_there = there.iter().any(|it| it.name == own.as_str());
    let why = match (has_keys, is_there, goes_on) {
        (false, _, _) | (true, true, true) => return Ok(is_there),
        (true, true, false) => {
            "a part of this backup is there already: give --continue to restore the rest".to_owned()
        }
        (true, false, false) => {
            format!("the cluster is not empty (deleted keys count for some time): {INSTEAD}")
        }
        (true, false, true) => format!(
            "the cluster is not empty, and no restore of this backup was interrupted there. If one was begun there and \
             nobody has deleted the keyspace {own} by hand, it is complete. Otherwise {INSTEAD}. If you are \
             sure that the cluster has nothing but a part of this backup, run `annulus keyspace create {own}` first"
        ),
    };
    Err(UsageError(why))
}

/// Returns the names of all marks among these keyspaces.
fn marks(there: &[Kept]) -> impl Iterator<Item = &str> {
    let names = there.iter().map(|it| it.name.as_str());
    names.filter(|name| KeyspaceName::new(name).is_ok_and(|name| name.marks_a_restore()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(name: &str) -> Kept {
        Kept {
            name: name.to_owned(),
            stored: name.to_owned(),
            rules: KeyspaceRules::default(),
        }
    }

    const BACKUP: &str = "20260102T030405Z-89abcdef";

    fn asked(there: &[&str], has_keys: bool, goes_on: bool) -> Result<bool, String> {
        let there: Vec<Kept> = there.iter().map(|name| kept(name)).collect();
        let own = mark_of(BACKUP).unwrap();
        is_set(&own, &there, has_keys, goes_on).map_err(|error| error.to_string())
    }

    #[test]
    fn only_an_interrupted_restore_of_the_same_backup_goes_on_among_keys() {
        let own = "restoring-20260102t030405z-89abcdef";
        for goes_on in [false, true] {
            assert_eq!(asked(&["kv"], false, goes_on), Ok(false));
            assert_eq!(asked(&["kv", own], false, goes_on), Ok(true));
        }
        assert_eq!(asked(&["kv", own], true, true), Ok(true));
        assert!(asked(&["kv", own], true, false).is_err());
        assert!(asked(&["kv"], true, false).is_err());
        let said = asked(&["kv"], true, true).unwrap_err();
        assert!(said.contains(own), "{said}");
    }

    #[test]
    fn a_restore_of_another_backup_is_in_the_way_and_users_keyspaces_are_not() {
        let other = "restoring-20250102t030405z-89abcdef";
        for has_keys in [false, true] {
            let said = asked(&[other], has_keys, true).unwrap_err();
            assert!(said.contains(other), "{said}");
        }
        let users = ["restoring-chairs", "restoring-20250102t030405z-89abcdefg"];
        assert_eq!(asked(&users, false, false), Ok(false));
        assert!(check_none(&users.map(kept)).is_ok());
        assert!(check_none(&[kept(other)]).is_err());
    }
}
