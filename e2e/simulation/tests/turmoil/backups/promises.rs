//! What must hold of backups, judged by what clients were told.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_backup::Manifest;
use annulus_causality::{Dot, KeyState, VersionVector};
use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;

use super::tool::{Content, Tool};
use crate::broken::Broken;
use crate::turmoil::sites::group::Group;

/// A write or a delete that was acknowledged. No key is written after it was deleted.
#[derive(Debug, Clone)]
pub(super) struct Acknowledged {
    pub(super) at: Duration,
    pub(super) key: Key,
    /// What the write knew, itself included; `None`: it is a delete.
    pub(super) clock: Option<VersionVector>,
}

/// What clients have done.
#[derive(Debug, Default)]
pub(super) struct Writes {
    pub(super) acknowledged: Vec<Acknowledged>,
    /// Keys that a client has tried to delete. Their tombstones may be gone.
    pub(super) doomed: BTreeSet<Bytes>,
}

fn values(state: Option<&KeyState>) -> Vec<(Dot, Option<&Bytes>)> {
    let live = state.into_iter().flat_map(|state| state.live(0));
    live.map(|it| (it.dot, it.value(0))).collect()
}

/// Checks that a backup can be read to its end, and has every write that was acknowledged before it began, or a later one.
pub(super) async fn is_whole(
    tool: Tool,
    manifest: Manifest,
    writes: &Writes,
) -> Result<Content, Broken> {
    let (id, began) = (
        manifest.id.clone(),
        Duration::from_millis(manifest.began_ms),
    );
    let content = tool.read(manifest).await;
    let unreadable =
        |error| Broken::new("K1 a complete backup can be read", format!("{id}: {error}"));
    let content = content.map_err(unreadable)?;
    for write in writes.acknowledged.iter().filter(|write| write.at < began) {
        let state = content.get(write.key.as_bytes());
        let is_there = match (&write.clock, state) {
            (None, _) => values(state).is_empty(),
            (Some(_), _) if writes.doomed.contains(write.key.as_bytes()) => true,
            (Some(clock), state) => state.is_some_and(|state| state.clock().descends(clock)),
        };
        if !is_there {
            let what = format!("{id} lacks {write:?}: {state:?}");
            let broken = Broken::new("K2 a backup has all acknowledged writes", what);
            return Err(broken.of_key(&KeyspaceName::kv(), &write.key));
        }
    }
    Ok(content)
}

/// Returns what each owner of a key at a cluster has on its disk.
fn on_disks(group: &Group, site: usize, key: &Key) -> Vec<Option<KeyState>> {
    let (owners, stored) = group.sites[site].locate(&KeyspaceName::kv(), key);
    let state = |at: usize| group.world.machines()[at].disk().durable_state(&stored);
    let states = owners.into_iter().map(state);
    states
        .map(|state| state.expect("no damage").as_deref().cloned())
        .collect()
}

/// Checks that all owners at the last cluster have the values of a backup on their disks, to the byte.
pub(super) fn is_restored(group: &Group, content: &Content) -> Result<(), Broken> {
    for (key, state) in content {
        let key = Key::new(key.clone()).expect("a key");
        let held = on_disks(group, group.sites.len() - 1, &key);
        if held
            .iter()
            .any(|held| values(held.as_ref()) != values(Some(state)))
        {
            let what = format!("{key} is {held:?}, and was {state:?}");
            return Err(Broken::new("K3 a restore brings every value back", what));
        }
    }
    Ok(())
}

/// Checks that no dot names one value at the first cluster and another at the last.
pub(super) fn dots_are_unique(group: &Group, keys: &[Key]) -> Result<(), Broken> {
    for key in keys {
        let [old, new] =
            [0, group.sites.len() - 1].map(|site| on_disks(group, site, key).remove(0));
        let (old, new) = (values(old.as_ref()), values(new.as_ref()));
        let is_twin = |(dot, value): &(Dot, _)| new.iter().any(|it| it.0 == *dot && it.1 != *value);
        if old.iter().any(is_twin) {
            let what = format!("{key} is {old:?}, and {new:?} in the restored cluster");
            return Err(Broken::new("K4 a dot names one value", what));
        }
    }
    Ok(())
}
