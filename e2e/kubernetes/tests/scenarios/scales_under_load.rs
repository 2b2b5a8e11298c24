//! Founds three nodes, and scales to five and to four under recorded load, while the operator is killed again and again.
//! No acknowledged write may be lost, no read may be stale, and almost no request may fail. `cargo xtask bench scaling`
//! runs it on a quiet machine, for its response times.

use std::time::Duration;

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster},
    namespace::with_namespace,
    operator::{kill_within, seed},
    picture::Picture,
    recorded::{Load, Told},
    ring::Owners,
    scaling::{SCALING, in_one_zone, is_moving, is_settled, limit_rate, scale},
    workload::{HttpClient, Workload, read_back},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use rand::{SeedableRng, rngs::StdRng};

const REQUESTS_PER_SECOND: u64 = 120;
/// Duration of the load before anything moves, and afterwards, for comparison.
const AT_REST: Duration = Duration::from_secs(15);
/// Number of keys written in advance, so that moving the data takes long enough to measure.
const KEYS: usize = 3_000;
const KEYS_PER_SECOND: u32 = 600;
const SLOWLY: &str = "20Ki";
const KILLS: u32 = 2;
const KILLS_WHILE_FOUNDING: u32 = 6;
const KILLS_AT_REST: u32 = 5;
const SHORT_LIFE: Duration = Duration::from_millis(2500);
const LONGEST_LIFE: Duration = Duration::from_secs(4);
/// Largest number of failed attempts, in a thousand.
const MOST_REFUSALS: usize = 1;
const COPIES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn no_write_is_lost_while_nodes_join_and_leave() -> Result<()> {
    let seed = seed()?;
    let mut random = StdRng::seed_from_u64(seed);
    with_namespace("scales-under-load", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &in_one_zone("orders")).await?;
        is_founded_whenever_the_operator_is_killed(&cluster, &mut random).await?;
        let written = Workload::new(&cluster).await?;
        let written = written.write(KEYS, KEYS_PER_SECOND).await?.acknowledged;
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;
        load.go_on(AT_REST).await;
        let of_three = Owners::read(&cluster).await?;

        let asked = load.elapsed();
        scale(&cluster, 5).await?;
        is_moving(&cluster, "ScaleOut").await?;
        let moving = load.elapsed();
        for _ in 0..KILLS {
            kill_within(&namespace.client, LONGEST_LIFE, &mut random).await?;
        }
        let spared = load.elapsed();
        let of_five = is_settled(&cluster, 5).await?;
        let moved = load.elapsed();
        has_its_share(
            &of_three,
            &of_five,
            &["orders-default-3", "orders-default-4"],
        )?;
        // The same once more without moves: as many nodes share the processors, and as many operators start.
        for _ in 0..KILLS {
            kill_within(&namespace.client, LONGEST_LIFE, &mut random).await?;
        }
        load.go_on(AT_REST.saturating_sub(load.elapsed().saturating_sub(moved)))
            .await;
        let rested = load.elapsed();

        scale(&cluster, 4).await?;
        is_moving(&cluster, "ScaleIn").await?;
        kill_within(&namespace.client, LONGEST_LIFE, &mut random).await?;
        let of_four = is_settled(&cluster, 4).await?;
        let left = of_five.gained(&of_four).len();
        assert_eq!(
            left,
            of_five.vnodes()["orders-default-4"],
            "nothing else moves"
        );
        let pods: Api<Pod> = namespace.api();
        eventually("the leaver's pod is gone", SCALING, || async {
            let leaver = pods.get_opt("orders-default-4").await?;
            ensure!(leaver.is_none(), "it is there");
            Ok(())
        })
        .await?;

        let told = load.stop().await?;
        is_noticed_little(&told, [asked, moving, spared, moved, rested])?;
        told.judge()?;
        read_back(&cluster.all_endpoints(4).await?, &written).await
    })
    .await
}

/// Kills the operator while it founds the ring, and again at rest. This may only cost time.
async fn is_founded_whenever_the_operator_is_killed(
    cluster: &KvCluster,
    random: &mut StdRng,
) -> Result<()> {
    let client = &cluster.namespace().client;
    for _ in 0..KILLS_WHILE_FOUNDING {
        kill_within(client, SHORT_LIFE, random).await?;
    }
    cluster.await_ready(FOUNDING * 2).await?;
    let founded = Picture::take(cluster).await?;
    assert_eq!(founded.rings.len(), 1, "one ring only: {:?}", founded.rings);
    assert_eq!(founded.pods.len(), 3);
    every_node_serves_one_epoch(cluster).await?;

    for _ in 0..KILLS_AT_REST {
        kill_within(client, SHORT_LIFE, random).await?;
    }
    // Any change makes the new operator check the whole cluster again.
    limit_rate(cluster, SLOWLY).await?;
    cluster.await_ready(FOUNDING).await?;
    assert_eq!(Picture::take(cluster).await?, founded);
    every_node_serves_one_epoch(cluster).await
}

async fn every_node_serves_one_epoch(cluster: &KvCluster) -> Result<()> {
    let http = HttpClient::new()?;
    let epoch = cluster.ring_epoch().await?;
    for node in cluster.all_endpoints(3).await? {
        assert_eq!(http.epoch(&node).await?, epoch, "{}", node.pod);
    }
    Ok(())
}

/// Checks that each member has the same share, and that only new members received partitions.
fn has_its_share(before: &Owners, after: &Owners, new: &[&str]) -> Result<()> {
    let vnodes = after.vnodes();
    let share = (after.of.len() * COPIES) as f64 / after.members.len() as f64;
    eprintln!("vnodes {vnodes:?}, an even share is {share:.1}");
    for (name, count) in &vnodes {
        ensure!(
            (*count as f64 - share).abs() < 1.0 + f64::EPSILON,
            "{name} has {count}"
        );
    }
    let gained = before.gained(after);
    let astray = gained.iter().filter(|(_, owner)| !new.contains(owner));
    assert_eq!(astray.count(), 0, "{gained:?}");
    let expected: usize = new.iter().map(|name| vnodes[name]).sum();
    assert_eq!(gained.len(), expected);
    Ok(())
}

/// Checks the failed attempts, and prints the response times. `spared` is the time from which the
/// operator was no longer killed during the moves; from `moved` to `rested` nothing moved, and it was killed as often.
fn is_noticed_little(
    told: &Told,
    [asked, moving, spared, moved, rested]: [Duration; 5],
) -> Result<()> {
    ensure!(told.not_retryable.is_empty(), "{:?}", told.not_retryable);
    let refused: usize = told.refusals.values().sum();
    eprintln!(
        "{refused} of {} attempts refused: {:?}",
        told.attempts, told.refusals
    );
    ensure!(
        refused * 1_000 <= told.attempts * MOST_REFUSALS,
        "{refused} of {} attempts: {:?}",
        told.attempts,
        told.refusals
    );
    let warm = AT_REST / 3;
    let before = told.percentile(99, warm, asked);
    let starting = told.percentile(99, asked, moving);
    let during = told.percentile(99, moving, moved);
    let without = told.percentile(99, moved, rested);
    // Starting pods slow everything down, whether data moves or not, so this time without them is reported separately.
    let of_moves = told.percentile(99, spared, moved);
    let took = moved.checked_sub(moving).context("time goes on")?;
    let alone = moved.checked_sub(spared).context("time goes on")?;
    eprintln!(
        "p99 {before:.1?} with three nodes at rest, {starting:.1?} while pods start, {during:.1?} in {took:.0?} of moves"
    );
    eprintln!(
        "p99 {without:.1?} with five nodes at rest, so moves make it {:.2} times as long",
        during.as_secs_f64() / without.as_secs_f64()
    );
    eprintln!("of these {of_moves:.1?} in the last {alone:.0?}, in which no operator was started");
    let moves = told.typical_percentile(99, moving, moved);
    let rest = told.typical_percentile(99, moved, rested);
    eprintln!("p99 of a typical second: {moves:.1?} with moves, {rest:.1?} without");
    Ok(())
}
