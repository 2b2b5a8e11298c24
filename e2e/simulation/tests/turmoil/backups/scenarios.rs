//! Fixed sequences with backups. Each keeps the promises, and breaks one as soon as its mistake is made.

use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_backup::{Files as _, Manifest, Mistake};
use annulus_node::simulation::Mistake as OfNodes;
use annulus_proto::model::Key;
use futures::FutureExt as _;
use tokio::time::sleep;

use super::promises::{Acknowledged, Writes, dots_are_unique, is_restored, is_whole};
use super::tool::{Content, Tool};
use crate::asking::What;
use crate::broken::Broken;
use crate::recording::Answer;
use crate::turmoil::sites::group::{self, Group, Setup, Ties, key, request};
use crate::turmoil::sites::site::{Shape, THREE};

/// An age at which no backup is in progress any more.
const DAYS: Duration = Duration::from_hours(2 * 24);

/// A rate at which a backup of some dozen keys takes half a minute, in bytes a second.
const SLOWLY: Option<u64> = Some(100);

const MOMENT: Duration = Duration::from_millis(100);

struct Run {
    group: Group,
    tool: Tool,
    writes: Writes,
}

impl Run {
    /// Runs a scenario with two clusters of this shape, which mend their copies only once a day.
    fn of(
        scenario: fn(&mut Self) -> Result<(), Broken>,
        shape: Shape,
        (own, mistake): (Option<Mistake>, Option<OfNodes>),
    ) -> Result<(), Broken> {
        Mistake::make(own);
        let group = Group::start(&Setup {
            seed: 1,
            shapes: vec![shape, shape],
            ties: Ties::Apart,
            distance: Duration::ZERO,
            mends_every: DAYS / 2,
            mistake,
        })?;
        let (tool, writes) = (Tool::new(&group, 1), Writes::default());
        let mut run = Self {
            group,
            tool,
            writes,
        };
        let ended = scenario(&mut run);
        run.group.judge(ended, own.is_some() || mistake.is_some())
    }

    fn write(&mut self, at: usize, keys: &[Key], value: &str) -> Result<(), Broken> {
        let put = |key: &Key| request(key.clone(), What::Put(value.to_owned(), None));
        let answers = self
            .group
            .ask(at, keys.iter().map(put).collect(), MOMENT / 10)?;
        for (key, answer) in keys.iter().zip(answers) {
            if let Answer::Done(done) = answer {
                let (at, key, clock) = (self.group.world.now(), key.clone(), Some(done.clock));
                self.writes
                    .acknowledged
                    .push(Acknowledged { at, key, clock });
            }
        }
        self.group.wait(MOMENT)
    }

    fn back_up(&mut self) -> Result<anyhow::Result<Manifest>, Broken> {
        let now = self.group.world.now();
        self.group.run(self.tool.clone().back_up(now, None))
    }

    /// Checks all complete backups, and returns the content of the newest one.
    fn check(&self) -> Result<Content, Broken> {
        let mut newest = Content::new();
        let all = self.tool.clone().list().now_or_never();
        for manifest in all.expect("memory does not wait").into_iter().rev() {
            let checked = is_whole(self.tool.clone(), manifest, &self.writes).now_or_never();
            newest = checked.expect("memory does not wait")?;
        }
        Ok(newest)
    }
}

fn check(scenario: fn(&mut Run) -> Result<(), Broken>, mistake: Mistake) {
    group::check(&[mistake], |made| Run::of(scenario, THREE, (made, None)));
}

fn keys(numbers: std::ops::Range<usize>) -> Vec<Key> {
    numbers.map(|number| key(number.to_string())).collect()
}

#[test]
fn a_backup_sees_changes_that_leave_the_number_of_keys_as_it_is() {
    let scenario = |run: &mut Run| {
        run.write(0, &keys(0..40), "first")?;
        run.back_up()?.unwrap();
        assert_eq!(run.back_up()?.unwrap().new_bytes, 0);
        run.write(0, &keys(0..1), "second")?;
        let third = run.back_up()?.unwrap();
        assert!(third.new_bytes < third.bytes / 2);
        run.check().map(drop)
    };
    check(scenario, Mistake::ReusedByCount);
}

#[test]
fn a_backup_has_what_an_owner_has_missed() {
    let scenario = |run: &mut Run| {
        for other in ["n2", "n3"] {
            run.group.world.split("n1", other, false);
        }
        run.write(1, &keys(0..40), "on two disks")?;
        run.back_up()?.unwrap();
        run.check().map(drop)
    };
    check(scenario, Mistake::CopyNotCompared);
}

#[test]
fn a_backup_whose_place_refuses_an_object_is_none_and_the_next_one_goes_on() {
    let scenario = |run: &mut Run| {
        run.write(0, &keys(0..40), "x")?;
        run.tool.place.refuses_objects.store(1, Ordering::Relaxed);
        let first = run.back_up()?;
        run.check()?;
        assert!(first.is_err());
        run.back_up()?.unwrap();
        run.check().map(drop)
    };
    check(scenario, Mistake::SealedWithoutObjects);
}

#[test]
fn what_a_running_backup_counts_on_is_not_removed() {
    let scenario = |run: &mut Run| {
        run.write(0, &keys(0..40), "x")?;
        let slow = |run: &Run| run.tool.clone().back_up(run.group.world.now(), SLOWLY);
        let (interrupted, place) = (slow(run), run.tool.place.clone());
        let has_begun = async move {
            while place.memory.files("objects").await.unwrap().is_empty() {
                sleep(5 * MOMENT).await;
            }
            sleep(5 * MOMENT).await;
        };
        run.group.run(async move {
            tokio::select! {
                biased;
                ended = interrupted => panic!("it ends too soon: {ended:?}"),
                () = has_begun => {}
            }
        })?;
        run.tool.place.memory.age(DAYS);
        let running = run.group.spawn(slow(run));
        run.group.wait(20 * MOMENT)?;
        run.group.run(run.tool.clone().keep(1))?;
        if let Err(error) = run.group.join(running)? {
            return Err(Broken::new(
                "K5 nothing in use is removed",
                error.to_string(),
            ));
        }
        run.check().map(drop)
    };
    check(scenario, Mistake::PurgedBesideBackup);
}

#[test]
fn deletes_that_are_on_their_way_hit_no_complete_backup() {
    let scenario = |run: &mut Run| {
        run.write(0, &keys(0..40), "x")?;
        let (id, place) = (run.back_up()?.unwrap().id, run.tool.place.clone());
        let manifest = format!("backups/{id}/manifest.json");
        let given_up = place.memory.delete(&manifest).now_or_never();
        given_up.expect("memory does not wait").unwrap();
        place.memory.age(DAYS);
        place.holds_deletes.store(true, Ordering::Relaxed);
        let sweep = run.group.spawn(run.tool.clone().keep(1));
        run.group.wait(100 * MOMENT)?;
        let beside = run.tool.clone().back_up(run.group.world.now(), None);
        let beside = run.group.spawn(beside);
        run.group.wait(100 * MOMENT)?;
        place.holds_deletes.store(false, Ordering::Relaxed);
        run.group.join(sweep)?;
        let _may_fail = run.group.join(beside)?;
        run.check()?;
        run.back_up()?.unwrap();
        run.check().map(drop)
    };
    group::check(&[], |made| Run::of(scenario, THREE, (made, None)));
}

#[test]
fn a_restored_cluster_mints_no_dot_that_the_old_one_has() {
    let scenario = |run: &mut Run| {
        let (backed_up, later) = (keys(0..1), keys(1..100));
        run.write(0, &backed_up, "before the backup")?;
        let backup = run.back_up()?.unwrap();
        let content = run.check()?;
        run.write(0, &later, "in the old cluster")?;
        run.group.run(run.tool.clone().restore(backup))?.unwrap();
        run.write(1, &later, "in the new one")?;
        dots_are_unique(&run.group, &later)?;
        is_restored(&run.group, &content)
    };
    let alone = Shape {
        nodes: 1,
        replicas: 1,
        ..THREE
    };
    let mistakes = [OfNodes::RestoredUnderOldIds];
    group::check(&mistakes, |made| Run::of(scenario, alone, (None, made)));
}

#[test]
fn a_partition_that_takes_minutes_outlasts_several_restarts() {
    let scenario = |run: &mut Run| {
        run.write(0, &keys(0..200), "x")?;
        let tool = run.tool.clone().with_many_pages();
        let running = run.group.spawn(tool.back_up(run.group.world.now(), SLOWLY));
        for _ in 0..3 {
            run.group.wait(Duration::from_secs(15))?;
            run.group.world.kill(0);
            run.group.wait(Duration::from_secs(20))?;
            run.group.world.start(0);
        }
        run.group.join(running)?.unwrap();
        assert_eq!(run.check()?.len(), 200);
        Ok(())
    };
    let alone = Shape {
        nodes: 1,
        replicas: 1,
        ..THREE
    };
    group::check(&[], |made| Run::of(scenario, alone, (made, None)));
}
