//! Files of a local ring besides its nodes' data: the placement, the secret for contexts, and the nodes'
//! configurations. Each file is replaced atomically.
//!
//! If the directory of a member is gone, the member gets its identity back. Its node then notices that its database is
//! lost, and fills its copies from the other nodes before it answers for them.

use std::fs;
use std::path::Path;

use annulus_ring::{NodeId, Placement, PlacementDocument};
use anyhow::Context;
use serde::Serialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::layout::{Layout, NodeOrdinal, member};
use crate::{clock, disk, output};

/// Creates the secret (once), the node's directory and its configuration. Returns whether the node is a member that had
/// lost its data.
pub(super) fn prepare(
    layout: &Layout,
    node: NodeOrdinal,
    ring: Option<&Placement>,
) -> anyhow::Result<bool> {
    let key_file = layout.context_key_file();
    if !key_file.exists() {
        replace(&key_file, &clock::random_secret())?;
    }
    let dir = layout.data_dir(node);
    fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    write_config(layout, node)?;
    let Some((ring, member)) = ring.and_then(|ring| Some((ring, member(ring, node)?))) else {
        return Ok(false);
    };
    let is_lost = is_lost(layout, node);
    if is_lost {
        let identity = Identity {
            format_version: 1,
            node_id: member.id,
            cluster_id: ring.cluster_id(),
        };
        replace(&dir.join(IDENTITY), &serde_json::to_vec_pretty(&identity)?)?;
    }
    Ok(is_lost)
}

/// Identity file in a node's data directory, in the format that nodes write.
#[derive(Serialize)]
struct Identity {
    format_version: u32,
    node_id: NodeId,
    cluster_id: Uuid,
}

const IDENTITY: &str = "identity.json";

/// Returns whether the data directory has neither an identity nor anything that could be a node's data.
pub(super) fn is_lost(layout: &Layout, node: NodeOrdinal) -> bool {
    let dir = layout.data_dir(node);
    !dir.join(IDENTITY).exists() && !dir.join("rocksdb").exists()
}

const CONFIG_HEAD: &str =
    "# Written by `annulus dev` whenever it starts this node: changes get lost.\n";

fn write_config(layout: &Layout, node: NodeOrdinal) -> anyhow::Result<()> {
    let yaml = output::yaml(&layout.config(node)).context("write a configuration")?;
    let text = format!("{CONFIG_HEAD}{yaml}");
    replace(&layout.config_file(node), text.as_bytes())
}

/// Reads the further fields for the nodes' configuration from a file, if there is one.
pub(super) fn read_settings(path: Option<&Path>) -> anyhow::Result<Map<String, Value>> {
    let Some(path) = path else {
        return Ok(Map::new());
    };
    let read = || {
        anyhow::Ok(serde_saphyr::from_str(&annulus_tls::text_of(&fs::read(
            path,
        )?))?)
    };
    read().with_context(|| format!("--settings: read {}", path.display()))
}

/// Reads the placement of the ring in this directory; `None` if the ring has not been founded.
pub(super) fn read_ring(path: &Path) -> anyhow::Result<Option<Placement>> {
    let Some(text) = disk::read(path)? else {
        return Ok(None);
    };
    let document: PlacementDocument = serde_json::from_slice(&text).with_context(|| {
        let path = path.display();
        format!(
            "{path} is damaged; delete it, and start the ring with its --base-port: \
                 its nodes know the rest"
        )
    })?;
    let placement = Placement::try_from(document)
        .with_context(|| format!("{} can't be used", path.display()))?;
    Ok(Some(placement))
}

/// Stores the placement on disk. Nodes must get it only after that.
pub(super) fn write_ring(path: &Path, placement: &Placement) -> anyhow::Result<()> {
    let document = serde_json::to_vec_pretty(&PlacementDocument::from(placement));
    replace(path, &document.context("write the placement")?)
}

/// Replaces a file's content atomically: after a crash it is the old or the new content. Only the file's owner may read
/// it, as one of the files is a secret.
pub(super) fn replace(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    disk::replace_by(&path.with_extension("new"), path, content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::fixtures::founded;

    #[test]
    fn the_placement_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ring.json");
        assert_eq!(read_ring(&path).unwrap(), None);
        write_ring(&path, &founded(3)).unwrap();
        assert_eq!(read_ring(&path).unwrap(), Some(founded(3)));
    }

    #[test]
    fn a_damaged_placement_is_refused_by_file_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ring.json");
        std::fs::write(&path, "{}").unwrap();
        let message = format!("{:#}", read_ring(&path).unwrap_err());
        assert!(
            message.contains("ring.json is damaged; delete it"),
            "{message}"
        );
    }

    #[test]
    fn the_secret_is_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 2).unwrap();
        prepare(&layout, 0, None).unwrap();
        let secret = std::fs::read(layout.context_key_file()).unwrap();
        prepare(&layout, 1, None).unwrap();
        assert_eq!(std::fs::read(layout.context_key_file()).unwrap(), secret);
        assert_eq!(secret.len(), 32);
        assert!(layout.config_file(1).exists());
    }

    #[test]
    fn a_member_without_its_directory_gets_its_identity_back_and_nobody_else_does() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 4).unwrap();
        let ring = founded(3);
        let identity = |node| layout.data_dir(node).join(IDENTITY);
        assert!(prepare(&layout, 1, Some(&ring)).unwrap());
        let text = std::fs::read_to_string(identity(1)).unwrap();
        assert!(text.contains(&ring.nodes()[1].id.to_string()), "{text}");
        assert!(!prepare(&layout, 1, Some(&ring)).unwrap(), "it has one");
        assert!(!prepare(&layout, 3, Some(&ring)).unwrap(), "it joins");
        assert!(!identity(3).exists());
        std::fs::create_dir_all(layout.data_dir(2).join("rocksdb")).unwrap();
        assert!(
            !prepare(&layout, 2, Some(&ring)).unwrap(),
            "whose data is it?"
        );
    }
}
