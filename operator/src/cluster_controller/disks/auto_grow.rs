//! Automatic growth: computes which size the disks of a pool are to have when they fill up. Pure.
//!
//! All disks of a pool have the same size: that of the manifest, or that of the largest disk if it is larger. When the
//! fullest disk is as full as `autoGrow.at` says, all disks are to grow by one step. The claims are the only memory
//! of a step: the next follows when all disks have the present size, and an operator that was stopped in between
//! continues with the same step.
//!
//! A lost disk is first replaced by one of its own size, which its KVNode remembers, and no disk grows until that claim
//! is made. So it fits into a quota that is used up.
//!
//! A disk whose node is away, or that Kubernetes or the storage driver fail to grow, is ignored in both decisions:
//! otherwise the other disks would fill up while waiting for it, or grow because of it without any use. The manifest
//! is never changed, and nothing shrinks.

use crate::cluster_controller::build::{asked_size, granted};
use crate::cluster_controller::disks::growth::is_stuck;
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::spec::units::bytes;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::AutoGrow;
use crate::status::Reason;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Used part of a disk in percent from which its node accepts no planned copy: it needs a fifth free.
const TOO_FULL_FOR_MOVES: u64 = 81;

/// A cluster with the sizes that its disks are to have now.
pub(crate) struct Grown {
    /// The cluster, with the new sizes in its pools.
    pub(crate) cluster: ValidCluster,
    /// Growth steps that no claim asks for yet: pool, new size in bytes, and text of the event.
    begun: Vec<(String, u64, String)>,
}

/// Computes the sizes of all pools' disks.
pub(crate) fn grown(cluster: &ValidCluster, world: &ObservedCluster) -> Grown {
    let mut grown = Grown {
        cluster: cluster.clone(),
        begun: Vec::new(),
    };
    for (name, pool) in &mut grown.cluster.pools {
        let rule = pool.storage.auto_grow.as_ref().and_then(Rule::read);
        let (Some(rule), Some(asked)) = (rule, bytes(&pool.storage.size)) else {
            continue;
        };
        let mut lacks_claim = false;
        for (node, view, had) in lost_disks(cluster, name, world) {
            let size = rule.present(asked, [had].into_iter());
            grown
                .cluster
                .replacing_sizes
                .insert(node.clone(), quantity(size));
            lacks_claim |= view.claim.is_none();
        }
        if lacks_claim {
            continue;
        }
        let disks = disks(cluster, name, world);
        let sizes = nodes(cluster, name, world).filter_map(|(_, view)| view.disk_bytes());
        let present = rule.present(asked, sizes);
        let step = rule.step(present, &disks);
        let size = step.as_ref().map_or(present, |(size, _)| *size);
        if size > asked {
            pool.storage.size = quantity(size);
        }
        if let Some((size, why)) = step
            && disks.iter().all(|disk| disk.asks != size)
        {
            let (from, to) = (quantity(present), quantity(size));
            let text = format!("the disks of pool {name} grow from {from} to {to}: {why}");
            grown.begun.push((name.clone(), size, text));
        }
    }
    grown
}

impl Grown {
    /// Returns an event for each growth step that began in this run, which is when claims ask for its size.
    pub(crate) fn events(self, world: &ObservedCluster) -> Vec<(Reason, String)> {
        let Self { cluster, begun } = self;
        let is_asked = |(pool, size, _): &(String, u64, String)| {
            let mut disks = disks(&cluster, pool, world).into_iter();
            disks.any(|disk| disk.asks == *size)
        };
        let begun = begun.into_iter().filter(is_asked);
        let events = begun.map(|(_, _, text)| (Reason::DisksFillUp, text));
        events.collect()
    }
}

/// A disk of a pool. Sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Disk {
    node: String,
    /// Size that the disk certainly has.
    has: u64,
    /// Size that its claim asks for.
    asks: u64,
    /// Used part of the disk in percent, as its node reports; `None` if not known.
    full: Option<u64>,
    /// Whether the disk can grow now. Only such disks can cause a growth step, and the next step waits for them.
    can_grow: bool,
    /// Whether a move brings it a copy.
    receives: bool,
}

fn nodes<'a>(
    cluster: &ValidCluster,
    pool: &str,
    world: &'a ObservedCluster,
) -> impl Iterator<Item = (&'a String, &'a NodeView)> {
    let is_here = move |node: &str| cluster.seat_of(node).is_some_and(|seat| seat.pool == pool);
    world.nodes.iter().filter(move |(name, _)| is_here(name))
}

/// Returns the wanted nodes of a pool that have lost a disk and have no new one yet, with the bytes that it had.
fn lost_disks<'a>(
    cluster: &ValidCluster,
    pool: &str,
    world: &'a ObservedCluster,
) -> impl Iterator<Item = (&'a String, &'a NodeView, u64)> {
    nodes(cluster, pool, world).filter_map(move |(name, view)| {
        let is_lost =
            cluster.nodes.contains_key(name) && view.used_claim().and_then(granted).is_none();
        Some((name, view, view.disk_bytes().filter(|_| is_lost)?))
    })
}

fn disks(cluster: &ValidCluster, pool: &str, world: &ObservedCluster) -> Vec<Disk> {
    let receives = |name: &str| {
        world.ring.placement().is_some_and(|ring| {
            let mut receivers = ring.moves().iter().filter_map(|it| it.add);
            receivers.any(|index| ring.node(index).name == name)
        })
    };
    let disk = |(name, view): (&String, &NodeView)| {
        let claim = view.used_claim()?;
        Some(Disk {
            node: name.clone(),
            has: granted(claim)?.0,
            asks: bytes(&asked_size(claim)?.0)?,
            full: view.report.as_ref().and_then(|report| {
                let free = u128::from(report.disk_free_bytes) * 100;
                let free = free.checked_div(u128::from(report.disk_total_bytes))?;
                100_u64.checked_sub(u64::try_from(free).ok()?)
            }),
            can_grow: view.report.is_some() && !is_stuck(claim),
            receives: receives(name),
        })
    };
    nodes(cluster, pool, world).filter_map(disk).collect()
}

/// The settings of `autoGrow` as numbers.
#[derive(Clone, Copy, Debug)]
struct Rule {
    at_percent: u64,
    by_percent: u64,
    max_bytes: u64,
}

impl Rule {
    fn read(asked: &AutoGrow) -> Option<Self> {
        let percent = |text: &str| text.strip_suffix('%')?.parse().ok();
        Some(Self {
            at_percent: percent(&asked.at)?,
            by_percent: percent(&asked.by)?,
            max_bytes: bytes(&asked.max)?,
        })
    }

    /// Returns the size that the pool's disks are to have if no further step is due.
    fn present(self, asked: u64, sizes: impl Iterator<Item = u64>) -> u64 {
        let largest = sizes.max().unwrap_or_default();
        largest.min(self.max_bytes).max(asked)
    }

    /// Whether a disk is full enough for a step. A move must not wait for room that a step would bring.
    fn is_full(self, disk: &Disk) -> bool {
        let holds_up_move = |full| disk.receives && full >= TOO_FULL_FOR_MOVES;
        disk.full
            .is_some_and(|full| full >= self.at_percent || holds_up_move(full))
    }

    /// Returns the next size and the reason for it, if a step is due and all disks have the present size.
    fn step(self, present: u64, disks: &[Disk]) -> Option<(u64, String)> {
        // A claim that does not even ask for the size that another has by now was refused.
        let grows = |disk: &&Disk| disk.can_grow && disk.asks >= present;
        let mut growing = disks.iter().filter(grows);
        let filled = growing.clone().filter(|disk| self.is_full(disk));
        let fullest = filled.max_by_key(|disk| disk.full)?;
        let full = fullest.full?;
        let more = (present / 100).saturating_mul(self.by_percent);
        let next = present.saturating_add(more).min(self.max_bytes);
        let next = next.div_ceil(MIB).saturating_mul(MIB);
        let next = next.min(self.max_bytes);
        let is_due = next > present && growing.all(|disk| disk.has >= present);
        is_due.then(|| (next, format!("{} is {full} % full", fullest.node)))
    }
}

/// Formats a number of bytes as a Kubernetes quantity.
fn quantity(bytes: u64) -> String {
    if bytes.is_multiple_of(GIB) {
        format!("{}Gi", bytes / GIB)
    } else if bytes.is_multiple_of(MIB) {
        format!("{}Mi", bytes / MIB)
    } else {
        bytes.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(has: u64, asks: u64, full: u64) -> Disk {
        Disk {
            node: format!("of {has}"),
            has: has * GIB,
            asks: asks * GIB,
            full: Some(full),
            can_grow: true,
            receives: false,
        }
    }

    fn rule(max: &str) -> Rule {
        let asked = AutoGrow {
            at: "80%".into(),
            by: "20%".into(),
            max: max.into(),
        };
        Rule::read(&asked).unwrap()
    }

    #[test]
    fn disks_grow_by_a_step_when_one_is_full_and_all_have_the_last_step() {
        let next = |disks: &[Disk]| {
            let present = rule("1Ti").present(10 * GIB, disks.iter().map(|disk| disk.has));
            let step = rule("1Ti").step(present, disks);
            (present / GIB, step.map(|(size, _)| quantity(size)))
        };
        assert_eq!(next(&[]), (10, None));
        assert_eq!(next(&[disk(10, 10, 79), disk(10, 10, 5)]), (10, None));
        let twelve = Some("12Gi".to_owned());
        assert_eq!(
            next(&[disk(10, 10, 80), disk(10, 10, 5)]),
            (10, twelve.clone())
        );
        // The step is asked for, but the disk has not grown yet: the same step results, whichever disk is looked at.
        assert_eq!(next(&[disk(10, 12, 85), disk(10, 10, 5)]), (10, twelve));
        assert_eq!(next(&[disk(12, 12, 66), disk(10, 12, 85)]), (12, None));
        let more = (12, Some("14746Mi".to_owned()));
        assert_eq!(next(&[disk(12, 12, 80)]), more);
        let stuck = Disk {
            can_grow: false,
            ..disk(10, 12, 95)
        };
        assert_eq!(next(&[disk(12, 12, 80), stuck.clone()]), more);
        assert_eq!(next(&[disk(12, 12, 70), stuck]), (12, None));
    }

    #[test]
    fn disks_never_grow_beyond_the_most() {
        let full = [disk(10, 10, 99)];
        assert_eq!(rule("11Gi").step(10 * GIB, &full).unwrap().0, 11 * GIB);
        assert_eq!(rule("10Gi").step(10 * GIB, &full), None);
        assert_eq!(rule("5Gi").step(10 * GIB, &full), None);
        // A disk that somebody made larger by hand does not take the others beyond the maximum.
        assert_eq!(
            rule("20Gi").present(10 * GIB, [50 * GIB].into_iter()),
            20 * GIB
        );
    }
}
