//! `annulus dev add` and `remove`, `annulus drain`, `annulus move cancel`: writes a requested change down for the ring
//! of a directory, then waits and reports what came of it. A change counts as in progress only once it has begun.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_ring::{Placement, RingEpoch};
use anyhow::{Context, bail};
use nix::sys::statvfs::statvfs;
use tokio::time::sleep;

use super::layout::{self, ENOUGH_SPACE_PERCENT, Layout, NodeOrdinal};
use super::node_calls::report;
use super::wanted::{self, Request, Wanted};
use super::{check_ports, data_dir, files, lock};
use crate::exit::{Exit, UsageError};
use crate::output::say;
use crate::{clock, disk};

/// Time within which a running ring must have begun the change; a joining node has to start first.
const BEGINS_WITHIN: Duration = Duration::from_secs(30);

/// Pause between two checks whether the change has begun.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Passes a request to the ring in the directory: to the one that runs there, or to the one that is started there next.
pub(super) async fn ask(dir: Option<PathBuf>, request: &Request) -> anyhow::Result<Exit> {
    let layout = Layout::of_files(&data_dir(dir)?);
    let ring = ring_of(&layout)?;
    let turn = lock::take_turn(layout.dir())?;
    let now = wanted::read(&layout.wanted_file())?.unwrap_or_else(|| Wanted::of(&ring));
    if let Request::Remove(name) | Request::Drain(name) = request
        && let Err(why) = now.known(name)
    {
        say!("error: {why}");
        return Ok(Exit::NotFound);
    }
    let reached = wanted::read(&layout.reached_file())?;
    let copies = usize::from(ring.replication_factor().get());
    let members = Wanted::of(&ring).nodes.into_iter();
    let has_ended = |node: &NodeOrdinal| !layout.pid_file(*node).exists();
    let ended: Vec<_> = members.filter(has_ended).collect();
    let (next, told) = now.clone().after(request, reached, copies, &ended)?;
    if next == now && Wanted::of(&ring) == now && ring.moves().is_empty() {
        say!("nothing changes: the ring is so already");
        return Ok(Exit::Done);
    }
    if *request == Request::Add {
        check_space(layout.dir())?;
        check_added(&layout, &ring, &next.nodes - &now.nodes).await?;
    }
    disk::remove(&layout.refused_file())?;
    wanted::write(&layout.wanted_file(), &next)?;
    drop(turn);
    if !lock::is_held(&layout.lock_file()) {
        let dir = layout.dir().display();
        say!("{told} when the ring in {dir} is started; it does not run");
        return Ok(Exit::Done);
    }
    warn_of_ended(&ring, ended.iter().filter(|node| next.nodes.contains(node))).await;
    let give_up = clock::now() + BEGINS_WITHIN;
    while clock::now() < give_up {
        if has_begun(&ring_of(&layout)?, ring.epoch(), &next) {
            say!("{told}; `annulus status --watch` shows how far it is");
            return Ok(Exit::Done);
        }
        if let Some(why) = disk::read_text(&layout.refused_file())? {
            bail!("the ring can't be changed so: {why}; `annulus move cancel` takes it back");
        }
        sleep(LOOK_EVERY).await;
    }
    say!(
        "error: {told} as soon as it can be, but that has not begun within {BEGINS_WITHIN:?}: look at \
         `annulus status` and at the logs in {}",
        layout.dir().display()
    );
    Ok(Exit::NoQuorum)
}

/// Names the members that moves may wait for: those of `ended` that nobody has started by hand.
async fn warn_of_ended(ring: &Placement, ended: impl Iterator<Item = &NodeOrdinal>) {
    for member in ended.filter_map(|node| layout::member(ring, *node)) {
        let name = &member.name;
        // Any program may have taken its port.
        let answer = report(&member.addresses.admin, false).await;
        if answer.is_none_or(|answer| answer.node.id != member.id) {
            say!(
                "warning: {name} has ended, and moves may wait for it: start the ring again, or give the node up with \
                 `annulus dev remove {name}`"
            );
        }
    }
}

/// Fails if a port of a node that a running ring would start is taken: it would end at once, and never join.
async fn check_added(
    layout: &Layout,
    ring: &Placement,
    mut added: BTreeSet<NodeOrdinal>,
) -> anyhow::Result<()> {
    // A node that was to leave may still run.
    added.retain(|node| !layout.pid_file(*node).exists());
    let base_port = layout::base_port_of(ring).filter(|_| lock::is_held(&layout.lock_file()));
    let Some((base_port, last)) = base_port.zip(added.last()) else {
        return Ok(());
    };
    let layout = Layout::new(layout.dir(), base_port, last + 1).map_err(UsageError)?;
    check_ports(&layout, &added, "start the ring with another --base-port").await
}

/// Fails if the disk is too full: the new node would join but get no data.
fn check_space(dir: &Path) -> anyhow::Result<()> {
    let disk =
        statvfs(dir).with_context(|| format!("ask how full the disk of {} is", dir.display()))?;
    let usable = disk.blocks().saturating_sub(disk.blocks_free()) + disk.blocks_available();
    let free = (disk.blocks_available() * 100)
        .checked_div(usable)
        .unwrap_or(100);
    if free < ENOUGH_SPACE_PERCENT {
        bail!(
            "the disk of {} is full: {free} % are free, and a node takes data from {ENOUGH_SPACE_PERCENT} % on; \
             free some space first",
            dir.display()
        );
    }
    Ok(())
}

fn ring_of(layout: &Layout) -> anyhow::Result<Placement> {
    Ok(files::read_ring(&layout.ring_file())?.ok_or_else(|| {
        let dir = layout.dir().display();
        UsageError(format!(
            "there is no local ring in {dir}; start one with `annulus dev`, or name another one's with --data-dir"
        ))
    })?)
}

/// Returns whether vnodes move for the wanted state, or it is already reached.
fn has_begun(ring: &Placement, before: RingEpoch, wanted: &Wanted) -> bool {
    let moves = ring.epoch() > before && !ring.moves().is_empty();
    moves || Wanted::of(ring) == *wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::fixtures::founded;

    #[tokio::test]
    async fn a_node_that_the_ring_lacks_is_not_found() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 4).unwrap();
        files::write_ring(&layout.ring_file(), &founded(4)).unwrap();
        for request in [Request::Remove("node-9".into()), Request::Drain("x".into())] {
            let exit = ask(Some(dir.path().to_owned()), &request).await.unwrap();
            assert_eq!(exit, Exit::NotFound);
        }
    }

    #[test]
    fn changes_that_are_asked_for_at_once_all_count() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 4).unwrap();
        files::write_ring(&layout.ring_file(), &founded(3)).unwrap();
        let add = || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            runtime.block_on(ask(Some(dir.path().to_owned()), &Request::Add))
        };
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| add().unwrap());
            }
        });
        let wanted = wanted::read(&layout.wanted_file()).unwrap().unwrap();
        assert_eq!(wanted.nodes.len(), 11);
    }

    #[tokio::test]
    async fn a_node_that_has_ended_and_is_leaving_is_not_the_one_that_is_added() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 4).unwrap();
        files::write_ring(&layout.ring_file(), &founded(4)).unwrap();
        for request in [Request::Remove("node-2".into()), Request::Add] {
            ask(Some(dir.path().to_owned()), &request).await.unwrap();
        }
        let wanted = wanted::read(&layout.wanted_file()).unwrap().unwrap();
        assert_eq!(wanted.nodes, [0, 2, 3, 4].into());
    }
}
