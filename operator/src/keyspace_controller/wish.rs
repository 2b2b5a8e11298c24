//! Translates a KVKeyspace into requests to the nodes. Pure.

use annulus_proto::kv::v1::{Keyspace, KeyspaceRules};
use kube::ResourceExt;

use crate::crd::{ConflictPolicy, Durability, KVCluster, KVKeyspace};
use crate::names::SUCCEEDS_ANNOTATION;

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

/// Returns the identifier of the keyspace's manager, as nodes are told. If the cluster's disks come from another
/// namespace, `held` has the identifier that the object had there, and that one stays. So does that of an
/// object which has handed the keyspace over to this one: nodes accept no other.
pub(super) fn manager(keyspace: &KVKeyspace, held: Option<&Keyspace>) -> String {
    let (namespace, name) = (
        keyspace.namespace().unwrap_or_default(),
        keyspace.name_any(),
    );
    let succeeds = keyspace.annotations().get(SUCCEEDS_ANNOTATION);
    let is_own = |it: &&String| {
        it.starts_with("KVKeyspace ")
            && (it.ends_with(&format!("/{name}")) || succeeds == Some(*it))
    };
    let former = held.map(|held| &held.managed_by).filter(is_own);
    former
        .cloned()
        .unwrap_or_else(|| format!("KVKeyspace {namespace}/{name}"))
}

/// Returns the object that takes over the keyspace of a deleted one: the oldest that asks for it and is not deleted.
pub(super) fn successor<'a>(deleted: &KVKeyspace, all: &'a [KVKeyspace]) -> Option<&'a KVKeyspace> {
    let keyspace = name(deleted);
    if ALWAYS_THERE.contains(&keyspace.as_str()) {
        return None; // it keeps its keys, and any object can adopt it
    }
    let asking = all.iter().filter(|other| {
        let is_same = other.spec.cluster == deleted.spec.cluster && name(other) == keyspace;
        is_same && other.metadata.deletion_timestamp.is_none()
    });
    asking.min_by_key(|other| (other.creation_timestamp(), other.name_any()))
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
