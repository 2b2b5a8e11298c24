//! Fixed sequences with two sites. Each keeps the promises, and breaks one as soon as the nodes make its mistake.
//!
//! Regular comparisons would mend what most of these mistakes leave out, so they come only once a day.

use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_node::simulation::{Mistake, SyncTakes};
use annulus_proto::model::{Consistency, Key, KeyspaceName};

use super::group::{self, Group, Setup, Ties, key, request};
use super::promises::Name;
use super::site::{Shape, THREE};
use crate::asking::What;
use crate::broken::Broken;
use crate::recording::{Answer, Asked};
use crate::turmoil::world::Far;

/// Time that a segment takes from one site to the other.
pub(super) const DISTANCE: Duration = Duration::from_millis(40);

/// Time within which a write reaches the other site, if nothing is in its way.
pub(super) const SOON: Duration = Duration::from_secs(3);

/// Time within which it does after a fault that has to be noticed first.
pub(super) const LATER: Duration = Duration::from_secs(45);

/// Runs a scenario without mistakes, and with each of these. The second site has this shape.
pub(super) fn check(
    scenario: fn(&mut Group) -> Result<(), Broken>,
    other: Shape,
    mistakes: &[Mistake],
) {
    group::check(mistakes, |mistake| {
        let mut group = Group::start(&Setup {
            seed: 1,
            shapes: vec![THREE, other],
            ties: Ties::Shared,
            distance: DISTANCE,
            mends_every: Duration::from_hours(24),
            mistake,
        })?;
        let ended = scenario(&mut group);
        group.judge(ended, mistake.is_some())
    });
}

fn put(key: &Key, value: &str) -> Asked {
    request(key.clone(), What::Put(value.to_owned(), None))
}

pub(super) fn name(key: &Key) -> Name {
    (KeyspaceName::kv(), key.clone())
}

/// Writes keys through a node, this long apart. Returns what each write knew.
pub(super) fn write(
    group: &mut Group,
    at: usize,
    (keys, value): (&[Key], &str),
    apart: Duration,
) -> Result<Vec<VersionVector>, Broken> {
    let puts = keys.iter().map(|key| put(key, value)).collect();
    Ok(group.ask(at, puts, apart)?.into_iter().map(clock).collect())
}

fn clock(answer: Answer) -> VersionVector {
    match answer {
        Answer::Done(done) => done.clock,
        other => panic!("a write was answered {other}"),
    }
}

pub(super) fn keys(count: usize, bytes: usize) -> Vec<Key> {
    let padded = |number| key(format!("{number:0bytes$}"));
    (0..count).map(padded).collect()
}

pub(super) fn become_equal(
    group: &mut Group,
    keys: &[Key],
    within: Duration,
) -> Result<(), Broken> {
    let names: Vec<_> = keys.iter().map(name).collect();
    group.eventually(within, |group| group.are_equal(&names))
}

#[test]
fn a_key_that_is_written_while_it_is_sent_arrives_as_it_is_last_and_nothing_circulates() {
    let scenario = |group: &mut Group| {
        let twice = [key("hot"), key("hot")];
        write(group, 0, (&twice[..1], "first"), Duration::ZERO)?;
        group.wait(SOON)?;
        write(group, 0, (&twice, "again"), 2 * DISTANCE)?;
        become_equal(group, &twice, SOON)?;
        group.rests()
    };
    let mistakes = [Mistake::RewrittenNoteGoes, Mistake::MergesAreNoted];
    check(scenario, THREE, &mistakes);
}

#[test]
fn a_write_for_each_quorum_waits_for_the_slow_disks_of_the_other_site() {
    let scenario = |group: &mut Group| {
        for slow in &group.world.machines()[4..] {
            slow.disk().set_sync_takes(SyncTakes::UpTo(1_000));
        }
        for key in keys(5, 1) {
            let mut asked = put(&key, "everywhere");
            asked.terms.write = Some(Consistency::EachQuorum);
            let answer = group.ask(0, vec![asked], Duration::ZERO)?.remove(0);
            group.is_held(&name(&key), &clock(answer))?;
        }
        Ok(())
    };
    check(scenario, THREE, &[Mistake::SiteHoldsAfterOne]);
}

#[test]
fn what_a_lost_node_had_yet_to_send_is_sent_by_whichever_owner_has_it() {
    let scenario = |group: &mut Group| {
        // Nodes compare their copies with each other after a start, which would bring the write to the first owner.
        group.wait(LATER / 2)?;
        group.cut_off(0);
        group.world.split("n1", "n3", false);
        let orphan = [key("orphan")];
        let written = write(group, 2, (&orphan, "on two disks"), Duration::ZERO)?;
        group.world.cut_power(2);
        group.connect();
        group.eventually(LATER, |group| group.is_held(&name(&orphan[0]), &written[0]))
    };
    check(scenario, THREE, &[Mistake::OneSurvivorCompares]);
}

#[test]
fn keys_without_room_for_a_note_arrive_also_if_they_are_written_during_a_comparison() {
    let scenario = |group: &mut Group| {
        group.set_links(0, Far::Takes(Duration::from_millis(500)));
        // Some 120 notes of such keys fill the memory.
        let keys = keys(1_000, 250);
        write(group, 0, (&keys, "x"), Duration::from_millis(4))?;
        become_equal(group, &keys, LATER)
    };
    check(scenario, THREE, &[Mistake::NewerMarkGoes]);
}

#[test]
fn keys_that_a_site_refuses_hold_up_no_others() {
    let scenario = |group: &mut Group| {
        let lost = [5, 6];
        for at in lost {
            group.world.kill(at);
        }
        let is_refused = |key: &Key| {
            let (owners, _) = group.sites[1].locate(&KeyspaceName::kv(), key);
            lost.iter().all(|at| owners.contains(at))
        };
        let (refused, taken): (Vec<_>, Vec<_>) = keys(300, 1).into_iter().partition(is_refused);
        write(group, 0, (&refused, "x"), Duration::from_millis(1))?;
        group.wait(4 * SOON)?;
        let written = write(group, 0, (&taken[..1], "x"), Duration::ZERO)?;
        // Each address of a lost node that is tried first takes five seconds.
        group.eventually(4 * SOON, |group| {
            group.is_held(&name(&taken[0]), &written[0])
        })?;
        let before = group.sent();
        // Retries come in bursts, between those waits of five seconds.
        group.wait(4 * SOON)?;
        match group.sent() - before {
            0..60_000 => Ok(()), // the refused keys take some 20 KB each time
            sent => Err(Broken::new("G6 refused keys wait", format!("{sent} bytes"))),
        }
    };
    let four = Shape { nodes: 4, ..THREE };
    check(scenario, four, &[Mistake::RefusedKeyHoldsUp]);
}

#[test]
fn comparisons_carry_writes_around_a_cut_at_a_cost_that_does_not_grow_with_the_data() {
    const INTERVAL: Duration = Duration::from_secs(5);
    let one = Shape {
        nodes: 1,
        replicas: 1,
        ..THREE
    };
    let mut group = Group::start(&Setup {
        seed: 1,
        shapes: vec![one; 3],
        ties: Ties::Shared,
        distance: DISTANCE,
        mends_every: INTERVAL,
        mistake: None,
    })
    .unwrap();
    group.world.set_far((0, 2), Far::Cut);
    let keys = keys(1_000, 100);
    let mut carry = |keys: &[Key]| {
        let before = group.sent();
        write(&mut group, 0, (keys, "x"), Duration::from_millis(1))?;
        become_equal(&mut group, keys, INTERVAL + SOON)?;
        group.wait(INTERVAL + SOON)?;
        Ok::<_, Broken>(group.sent() - before)
    };
    let (all, few) = (carry(&keys).unwrap(), carry(&keys[..10]).unwrap());
    assert!(few < all / 10, "{few} bytes for 10 keys, {all} for all");
}

#[test]
fn states_are_compressed_on_their_way() {
    const VALUE_BYTES: usize = 10_000;
    let scenario = |group: &mut Group| {
        let (keys, before) = (keys(200, 1), group.sent());
        let value = "0123456789".repeat(VALUE_BYTES / 10);
        write(group, 0, (&keys, &value), Duration::from_millis(20))?;
        become_equal(group, &keys, SOON)?;
        let sent = group.sent() - before;
        assert!(sent < keys.len() * VALUE_BYTES / 5, "{sent} bytes");
        Ok(())
    };
    check(scenario, THREE, &[]);
}
