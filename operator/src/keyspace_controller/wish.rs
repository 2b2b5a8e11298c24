//! Translates a KVKeyspace into requests to the nodes. Pure.

use annulus_proto::kv::v1::{Keyspace, KeyspaceRules};
use kube::ResourceExt;

use crate::crd::{ConflictPolicy, Durability, KVCluster, KVKeyspace, RetentionPolicy};

/// Default limit of a value's size in bytes.
const MAX_VALUE_BYTES: u64 = 1 << 20;

/// Default lifetime in seconds of keys in a cache: one day.
const CACHE_TTL_SECONDS: i64 = 24 * 60 * 60;

/// Keyspaces that always exist. To delete one only frees it of its manager.
const ALWAYS_THERE: [&str; 3] = ["kv", "data", "types"];

/// Request to make to a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// None: the keyspace is as wanted.
    None,
    /// Create the keyspace.
    Create,
    /// Change the rules of the keyspace, or make this object its manager.
    Change,
}

/// Returns the name by which clients know the keyspace.
pub(super) fn name(keyspace: &KVKeyspace) -> String {
    let name = keyspace.spec.name.clone();
    name.unwrap_or_else(|| keyspace.name_any())
}

/// Whether the deletion of the object has to wait for the nodes.
pub(super) fn needs_finalizer(keyspace: &KVKeyspace) -> bool {
    let is_always_there = ALWAYS_THERE.contains(&name(keyspace).as_str());
    is_always_there || keyspace.spec.when_deleted == Some(RetentionPolicy::Delete)
}

/// Returns the identifier of the keyspace's manager, as nodes are told. They accept no other than the first, so it stays
/// when another object takes over, or the cluster's disks move to another namespace.
pub(super) fn manager(keyspace: &KVKeyspace, held: Option<&Keyspace>) -> String {
    let former = held.map(|held| &held.managed_by);
    let former = former.filter(|it| named_object(it).is_some()).cloned();
    let namespace = keyspace.namespace().unwrap_or_default();
    former.unwrap_or_else(|| format!("KVKeyspace {namespace}/{}", keyspace.name_any()))
}

/// Returns the name of the object in a manager's identifier; `None` if the manager is no KVKeyspace.
pub(super) fn named_object(manager: &str) -> Option<&str> {
    Some(manager.strip_prefix("KVKeyspace ")?.split_once('/')?.1)
}

/// Returns the object that manages the keyspace of this one: of those that ask for it, the one that the nodes name, or
/// else the oldest.
pub(super) fn owner<'a>(
    keyspace: &'a KVKeyspace,
    named: &str,
    all: &'a [KVKeyspace],
) -> Option<&'a KVKeyspace> {
    asking(keyspace, all).min_by_key(|it| {
        (
            it.name_any() != named,
            it.creation_timestamp(),
            it.name_any(),
        )
    })
}

/// Whether another object takes over the keyspace of a deleted one.
pub(super) fn has_successor(deleted: &KVKeyspace, all: &[KVKeyspace]) -> bool {
    asking(deleted, all).next().is_some()
}

/// Returns the objects that ask for the same keyspace as this one, and are not deleted.
fn asking<'a>(
    keyspace: &'a KVKeyspace,
    all: &'a [KVKeyspace],
) -> impl Iterator<Item = &'a KVKeyspace> {
    all.iter().filter(move |other| {
        let is_same = other.spec.cluster == keyspace.spec.cluster && name(other) == name(keyspace);
        is_same && other.metadata.deletion_timestamp.is_none()
    })
}

/// Returns the wanted keyspace with all of its rules. A rule that was removed from the object has its default again.
pub(super) fn wanted(keyspace: &KVKeyspace, cluster: &KVCluster, managed_by: String) -> Keyspace {
    let (spec, usual) = (&keyspace.spec, &cluster.spec.consistency);
    // In keyspaces with strong consistency a majority of the owners takes part, whatever the cluster's default is.
    let is_strong = spec.conflict == Some(ConflictPolicy::Strong);
    let is_cache = spec.evict.is_some();
    let level = |own: Option<&str>, usual: &str| {
        let usual = match (is_strong, is_cache) {
            (true, _) => "quorum",
            (_, true) => "one",
            _ => usual,
        };
        Some(own.unwrap_or(usual).to_owned())
    };
    let (usual_ttl, usual_durability) = if is_cache {
        (CACHE_TTL_SECONDS, Durability::Async)
    } else {
        (0, Durability::Sync)
    };
    let bytes = |asked: Option<i64>| u64::try_from(asked?).ok();
    let rules = KeyspaceRules {
        conflict: spec.conflict.map(|it| it.to_string()),
        read: level(spec.read.as_deref(), &usual.read),
        write: level(spec.write.as_deref(), &usual.write),
        default_ttl: Some(spec.default_ttl_seconds.unwrap_or(usual_ttl)),
        durability: Some(spec.durability.unwrap_or(usual_durability).to_string()),
        max_value_bytes: Some(bytes(spec.max_value_bytes).unwrap_or(MAX_VALUE_BYTES)),
        allow_sloppy: Some(spec.allow_sloppy),
        evict: spec.evict.map(|it| it.to_string()),
        max_bytes: is_cache.then(|| bytes(spec.max_bytes).unwrap_or_default()),
    };
    Keyspace {
        name: name(keyspace),
        rules: Some(rules),
        managed_by,
        made: 0,
    }
}

/// Returns the request that changes the keyspace from `held`, as a node has it, to `wanted`.
pub(super) fn step(held: Option<&Keyspace>, wanted: &Keyspace) -> Step {
    let Some(held) = held else {
        return Step::Create;
    };
    let mut wanted = wanted.clone();
    wanted.made = held.made;
    // If the object names no conflict policy, the keyspace keeps the one that was the default when it was created.
    if let (Some(held), Some(rules)) = (&held.rules, &mut wanted.rules)
        && rules.conflict.is_none()
    {
        rules.conflict.clone_from(&held.conflict);
    }
    if *held == wanted {
        Step::None
    } else {
        Step::Change
    }
}
