//! Lists the keyspaces of a cluster as backups keep them, and creates those of a backup again.

use annulus_backup::Kept;
use annulus_client::{Client, KeyspaceName};
use anyhow::Context as _;

use super::levels;
use crate::exit::UsageError;
use crate::output::say;
use crate::waiting::insist;

/// Returns the keyspaces with all changes that were acknowledged so far.
pub(super) async fn newest(client: &Client) -> anyhow::Result<Vec<Kept>> {
    let all = insist(|| client.newest_keyspaces()).await?.into_iter();
    all.map(Kept::of).collect()
}

/// Fails if one of the keyspaces that were restored into has been deleted, even if another has its name now.
pub(super) async fn check_still_there<'a>(
    client: &Client,
    filled: impl IntoIterator<Item = &'a Kept>,
) -> anyhow::Result<()> {
    let there = newest(client).await?;
    for kept in filled {
        anyhow::ensure!(
            kept.is_among(&there),
            "keyspace {} was deleted meanwhile",
            kept.name
        );
    }
    Ok(())
}

/// Returns the number of copies that the cluster keeps of each key.
pub(super) async fn copies(client: &Client) -> anyhow::Result<usize> {
    let ring = insist(|| client.ring()).await?;
    Ok(ring.replication_factor().get().into())
}

/// Creates the keyspaces that the cluster lacks; existing ones keep their rules. Fails before creating any if an
/// existing one resolves concurrent writes in a different way, or has become a cache.
pub(super) async fn make(client: &Client, kept: &[Kept]) -> anyhow::Result<()> {
    let there = newest(client).await?;
    let copies = copies(client).await?;
    let kept: Vec<Kept> = kept.iter().map(|it| fitted(it, copies)).collect();
    let mut missing = Vec::new();
    for wanted in &kept {
        let held = there.iter().find(|held| held.name == wanted.name);
        let is_known = wanted.rules.conflict.is_some();
        match held {
            Some(held) if held.rules.evict.is_some() && wanted.rules.evict.is_none() => {
                let name = &wanted.name;
                let why = format!(
                    "keyspace {name} is a cache here, which would forget the keys of the backup: delete it first"
                );
                return Err(UsageError(why).into());
            }
            Some(held) if held.rules.conflict == wanted.rules.conflict || !is_known => {
                warn_of_other_rules(held, wanted)?;
            }
            None if is_known => missing.push(wanted),
            _ => {
                let (name, policy) = (&wanted.name, wanted.rules.conflict.as_deref());
                let policy = policy.unwrap_or("unknown");
                let why = format!(
                    "the cluster has no keyspace {name} that treats concurrent writes as that of the backup does ({policy}): \
                     make one first"
                );
                return Err(UsageError(why).into());
            }
        }
    }
    for wanted in missing {
        let name = KeyspaceName::new(&wanted.name)?;
        let created = insist(|| client.create_keyspace(&name, wanted.rules.clone())).await;
        created.with_context(|| format!("create keyspace {name} with the rules that it had; if they don't fit this cluster, create it with others first"))?;
    }
    Ok(())
}

/// Returns the keyspace with levels that this number of copies can meet. Warns if they lose their meaning here.
fn fitted(kept: &Kept, copies: usize) -> Kept {
    let (name, rules) = (&kept.name, levels::fitted(&kept.rules, copies));
    if rules != kept.rules {
        say!(
            "warning: a consistency level of keyspace {name} in the backup needs more replicas than the {copies} of \
             this cluster, and counts as `all`"
        );
    }
    if let Some((reads, writes)) = levels::apart(&rules, copies) {
        say!(
            "warning: with its levels from the backup, keyspace {name} reads {reads} and writes {writes} of this \
             cluster's {copies} replicas, so a read may miss an acknowledged write. To prevent that: `annulus \
             keyspace set {name} --read-consistency quorum --write-consistency quorum`"
        );
    }
    Kept {
        rules,
        ..kept.clone()
    }
}

/// Names the rules of the backup that an existing keyspace lacks. Even a new cluster has `kv`, `data` and `types`.
fn warn_of_other_rules(held: &Kept, wanted: &Kept) -> anyhow::Result<()> {
    let (now, then) = (serde_json::to_value(held)?, serde_json::to_value(wanted)?);
    let mut others = Vec::new();
    for (rule, value) in then.as_object().into_iter().flatten() {
        if rule != "stored" && !value.is_null() && now.get(rule) != Some(value) {
            others.push(format!("{rule} {value}"));
        }
    }
    if !others.is_empty() {
        let (name, others) = (&held.name, others.join(", "));
        say!(
            "warning: keyspace {name} keeps its rules, but had {others} in the backup: `annulus keyspace set {name}` \
             changes them"
        );
    }
    Ok(())
}
