//! Fixed sequences in which a new site joins one that has data. Clients there never miss an acknowledged write.

use std::time::Duration;

use annulus_node::simulation::Mistake;
use annulus_proto::model::Key;
use futures::future::join_all;

use super::group::{self, Group, Setup, Ties, request};
use super::scenarios::{DISTANCE, LATER, keys, write};
use super::site::THREE;
use crate::asking::What;
use crate::broken::Broken;
use crate::recording::Answer;
use crate::turmoil::clients::Lines;

/// Positions of the new site's machines.
const NEW: [usize; 3] = [3, 4, 5];

/// Pause between two rounds of reads at the new site.
const READ_EVERY: Duration = Duration::from_millis(200);

fn check(scenario: fn(&mut Group) -> Result<(), Broken>, mistakes: &[Mistake]) {
    group::check(mistakes, |mistake| {
        let mut group = Group::start(&Setup {
            seed: 1,
            shapes: vec![THREE, THREE],
            ties: Ties::LastJoins,
            distance: DISTANCE,
            mends_every: Duration::from_hours(24),
            mistake,
        })?;
        let ended = scenario(&mut group);
        group.judge(ended, mistake.is_some())
    });
}

/// Reads keys at the new site until all of its nodes serve, or for this long. Returns whether they do.
fn serves(group: &mut Group, keys: &[Key], within: Duration) -> Result<bool, Broken> {
    let latest = group.world.now() + within;
    while group.world.now() < latest {
        let reads = keys.iter().zip(NEW.into_iter().cycle()).map(|(key, at)| {
            let asked = request(key.clone(), What::Get);
            async move { Lines::default().ask(at, &asked).await }
        });
        let answers = group.run(join_all(reads))?;
        let is_missed =
            |answer: &Answer| matches!(answer, Answer::Found(it) if it.values.is_empty());
        if let Some(at) = answers.iter().position(is_missed) {
            let what = format!("{} is not found", keys[at]);
            return Err(Broken::new("G7 a new site serves once it is whole", what));
        }
        if answers.iter().all(Answer::is_success) {
            return Ok(true);
        }
        group.wait(READ_EVERY)?;
    }
    Ok(false)
}

#[test]
fn a_new_site_serves_once_it_has_everything_and_then_also_alone() {
    let scenario = |group: &mut Group| {
        let keys = keys(12, 1);
        write(group, 0, (&keys, "earlier"), Duration::ZERO)?;
        // Without the cut, the keys may arrive before the first read.
        group.cut_off(1);
        group.found_last()?;
        assert!(!serves(group, &keys, 5 * READ_EVERY)?);
        group.connect();
        group.world.kill(0);
        assert!(serves(group, &keys, 2 * LATER)?, "it never opens");
        group.cut_off(1);
        for at in NEW {
            group.world.kill(at);
        }
        group.wait(READ_EVERY)?;
        for at in NEW {
            group.world.start(at);
        }
        assert!(serves(group, &keys, LATER)?, "it waits for the other site");
        Ok(())
    };
    check(scenario, &[Mistake::JoiningSiteServes]);
}

#[test]
fn a_new_site_waits_for_the_owners_that_have_what_one_of_them_missed() {
    let scenario = |group: &mut Group| {
        let keys = keys(3, 1);
        group.world.kill(0);
        write(group, 1, (&keys, "on two disks"), Duration::ZERO)?;
        for at in [1, 2] {
            group.world.kill(at);
        }
        group.wait(READ_EVERY)?;
        group.world.start(0);
        group.found_last()?;
        assert!(!serves(group, &keys, LATER)?);
        group.world.start(1);
        assert!(serves(group, &keys, 2 * LATER)?, "it never opens");
        Ok(())
    };
    check(scenario, &[Mistake::FilledByOneOwner]);
}
