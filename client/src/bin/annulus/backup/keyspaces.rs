//! Lists the keyspaces of a cluster as backups keep them, and creates those of a backup again.

use annulus_backup::Kept;
use annulus_client::{Client, KeyspaceName};
use anyhow::Context as _;

use crate::exit::UsageError;

/// Returns the keyspaces of a cluster, by name.
pub(super) async fn all(client: &Client) -> anyhow::Result<Vec<Kept>> {
    let all = client.keyspaces().await?.into_iter();
    all.map(Kept::of).collect()
}

/// Creates the keyspaces that the cluster lacks; existing ones keep their rules. Fails before creating any if an
/// existing one resolves concurrent writes in a different way, or has become a cache.
pub(super) async fn make(client: &Client, kept: &[Kept]) -> anyhow::Result<()> {
    let there = all(client).await?;
    let mut missing = Vec::new();
    for wanted in kept {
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
            Some(held) if held.rules.conflict == wanted.rules.conflict || !is_known => {}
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
        let created = client.create_keyspace(&name, wanted.rules.clone()).await;
        created.with_context(|| format!("create keyspace {name} with the rules that it had; if they don't fit this cluster, create it with others first"))?;
    }
    Ok(())
}
