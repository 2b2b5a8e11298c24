//! A site whose disks are all set back to an earlier moment, which none of its own nodes can notice.

use std::time::Duration;

use annulus_node::simulation::Mistake;
use annulus_proto::model::Key;

use super::group::Group;
use super::scenarios::{LATER, SOON, become_equal, check, keys, name, write};
use super::site::{Shape, THREE};
use crate::broken::Broken;
use crate::turmoil::machine::Machine;

/// Position of the first node of the second site.
const THERE: usize = 3;

/// Kills all nodes of a site, does something to each machine, and starts them again.
pub(super) fn restart_all(
    group: &mut Group,
    site: usize,
    mut meanwhile: impl FnMut(&Machine),
) -> Result<(), Broken> {
    let machines = group.sites[site].machines.clone();
    machines.clone().for_each(|at| group.world.kill(at));
    group.wait(SOON)?;
    for at in machines {
        meanwhile(&group.world.machines()[at]);
        group.world.start(at);
    }
    group.wait(2 * SOON)
}

/// Restarts the second site, and returns a function that takes its disks back to that moment.
pub(super) fn take_snapshots(group: &mut Group) -> Result<impl FnMut(&Machine) + use<>, Broken> {
    let mut snapshots = Vec::new();
    restart_all(group, 1, |it| {
        snapshots.push((it.disk().snapshot(), it.files().read_keyspaces()));
    })?;
    Ok(move |machine: &Machine| {
        let (disk, keyspaces) = snapshots.remove(0);
        machine.disk().restore(disk);
        machine.files().write_keyspaces(keyspaces);
    })
}

/// Checks that all owners at all sites have both values of each key.
fn have_both(group: &Group, keys: &[Key]) -> Result<(), Broken> {
    for name in keys.iter().map(name) {
        if let Some(state) = group.states(&name).find(|it| it.siblings().len() != 2) {
            let broken = Broken::new("G8 a restored site loses no write", format!("{state:?}"));
            return Err(broken.of_key(&name.0, &name.1));
        }
    }
    Ok(())
}

fn set_back(group: &mut Group) -> Result<(), Broken> {
    let (keys, apart) = (keys(40, 1), Duration::from_millis(10));
    let go_back = take_snapshots(group)?;
    write(group, THERE, (&keys, "forgotten"), apart)?;
    become_equal(group, &keys, LATER)?;
    // The first site has compared all that it had to.
    group.wait(LATER / 2)?;
    group.cut_off(1);
    restart_all(group, 1, go_back)?;
    let twice = &keys[..20];
    write(group, THERE, (twice, "later"), apart)?;
    group.connect();
    group.eventually(LATER, |group| have_both(group, twice))?;
    become_equal(group, &keys, LATER)
}

#[test]
fn a_restored_site_repeats_no_dot_and_is_sent_what_it_has_lost() {
    let mistakes = [
        Mistake::UnwitnessedKeepsIds,
        Mistake::UnwitnessedStartIgnored,
    ];
    check(set_back, THREE, &mistakes);
}

#[test]
fn so_does_a_site_of_one_node() {
    let one = Shape {
        nodes: 1,
        replicas: 1,
        ..THREE
    };
    check(set_back, one, &[]);
}
