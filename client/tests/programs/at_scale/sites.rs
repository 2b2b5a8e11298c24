//! Two or three sites under load, cuts and losses.

use annulus_proto::kv::v1::PutRequest;
use annulus_proto::kv::v1::batch_request::Request;
use annulus_proto::model::{ErrorCode, Outcome};
use annulus_proto::read_status;
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::group::{Group, INTERVAL, THREE};
use super::load::{
    VALUE_BYTES, change, count, delete, door, fill, get, has_all, insist, other_disk, p99, put,
    records, seconds, steadily, times_beside, value, within,
};
use crate::dev_process::DevRing;

const LINK: (usize, usize) = (0, 1);

const MANY: u32 = 200_000;

async fn two() -> Group {
    Group::start(&[THREE, THREE], &Value::Null).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures, and needs a quiet machine"]
async fn writes_arrive_within_moments_and_do_not_wait_for_that() {
    const ROUNDS: usize = 11;
    let group = two().await;
    let (here, there) = (group.door(0).await, group.door(1).await);
    let own = here.clone();
    let looks_needed = move |number, _| {
        let (mut here, mut there) = (own.clone(), there.clone());
        async move {
            here.put(put("data", number, value(number))).await.unwrap();
            let answered = Instant::now();
            for (look, after) in [seconds(1) / 5, seconds(1)].into_iter().enumerate() {
                sleep_until(answered + after).await;
                if there.get(get("data", number)).await.is_ok() {
                    return look;
                }
            }
            2
        }
    };
    let (looks, ()) = steadily(300, looks_needed, sleep(seconds(60))).await;
    let share = |most| looks.iter().filter(|it| **it <= most).count() as f64 / looks.len() as f64;
    let (soon, later) = (share(0), share(1));
    println!(
        "of {} writes {soon:.4} are there after 200 ms, {later:.4} after 1 s",
        looks.len()
    );
    assert!(soon >= 0.5 && later >= 0.99);
    assert!(has_all(group.door(1).await, looks.len().try_into().unwrap()).await);

    group.give_way(1);
    let p99_of_puts = async |is_cut| {
        group.until_even().await;
        sleep(seconds(2)).await; // comparisons catch up, too
        group.set_cut(LINK, is_cut);
        let (times, ()) = times_beside((&here, 300), sleep(seconds(5))).await;
        group.set_cut(LINK, false);
        p99(times)
    };
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let (linked, cut) = (p99_of_puts(false).await, p99_of_puts(true).await);
        println!("p99 of puts: {linked:.2?} linked, {cut:.2?} cut");
        ratios.push(linked.div_duration_f64(cut));
    }
    ratios.sort_by(f64::total_cmp);
    let [least, median, most] = [0, ROUNDS / 2, ROUNDS - 1].map(|place| ratios[place]);
    println!("linked to cut: {median:.2} in the median, from {least:.2} to {most:.2}");
    assert!(median <= 1.2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn after_a_cut_of_two_minutes_both_sites_have_what_both_wrote_and_rest() {
    const KEYS: u32 = 2_000;
    let group = two().await;
    let of_kinds = |kinds: [u32; 2]| (0..KEYS).filter(move |it| kinds.contains(&(it % 4)));
    let write = |text: &'static str| move |it| Request::Put(put("kv", it, text.into()));
    change(group.door(0).await, 0..KEYS, write("old")).await;
    group.until_even().await;
    group.set_cut(LINK, true);
    let ends = Instant::now() + seconds(120);
    for (site, text, deleted, written) in [(0, "a", [1, 2], [0, 3]), (1, "b", [2, 3], [0, 1])] {
        change(group.door(site).await, of_kinds(deleted), |it| {
            delete("kv", it)
        })
        .await;
        change(group.door(site).await, of_kinds(written), write(text)).await;
    }
    sleep_until(ends).await;
    group.set_cut(LINK, false);
    let expected = |number: u32| {
        let values: [&[&'static str]; 4] = [&["a", "b", "old"], &["b"], &[], &["a"]];
        values[number as usize % 4]
            .iter()
            .copied()
            .map(Bytes::from)
            .collect()
    };
    let is_right =
        async |site| count(group.door(site).await, ("kv", 0..KEYS), expected).await == KEYS;
    let took = within(seconds(60), "equal", async || {
        is_right(0).await && is_right(1).await
    })
    .await;
    let mut rate = 0.0;
    let rests = async || {
        let before = group.carried();
        sleep(INTERVAL).await;
        rate = (group.carried() - before) / INTERVAL.as_secs_f64();
        rate < 5_000.0
    };
    let until_rest = within(seconds(180), "the sites rest", rests).await;
    let until_rest = until_rest.saturating_sub(INTERVAL);
    println!(
        "equal {took:.1?} after the cut; {until_rest:.0?} later {rate:.0} bytes a second pass"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn what_a_killed_node_had_yet_to_send_arrives() {
    let group = two().await;
    group.set_cut(LINK, true);
    fill(group.door(0).await, 0..100).await;
    let mut minted = Vec::new();
    for node in 1..=3 {
        minted.push((group.figure_of((0, node), "site_pending_keys").await, node));
    }
    minted.sort_by(|one, other| other.0.total_cmp(&one.0));
    group.ring(0).kill_node(minted[0].1);
    group.set_cut(LINK, false);
    let took = within(seconds(60), "all arrive", async || {
        has_all(group.door(1).await, 100).await
    })
    .await;
    println!(
        "the killed node had minted {} of 100 keys; all arrived after {took:.1?}",
        minted[0].0
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn what_a_node_had_yet_to_send_when_it_lost_its_disk_arrives_before_it_is_mended() {
    let mut group = Group::of(&[THREE; 2]).await;
    for site in [0, 1] {
        group.start_site(site, 2, &Value::Null, &["--respawn"]);
    }
    group.until_even().await;
    group.set_cut(LINK, true);
    fill(group.door(0).await, 0..100).await;
    assert!(group.figure_of((0, 1), "site_pending_keys").await > 0.0);
    // It is back before it counts as down, and waits 30 s before it is filled.
    group.ring(0).kill_node(1);
    std::fs::remove_dir_all(group.ring(0).dir.join("node-1/data")).unwrap();
    group.set_cut(LINK, false);
    let lags = async || group.figure_of((0, 1), "site_lag_seconds").await > 5.0;
    within(seconds(15), "it does not know what is missing", lags).await;
    let have_arrived = async || has_all(group.door(1).await, 100).await;
    within(seconds(15), "the other owners send all", have_arrived).await;
    group.until_even().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn a_hot_key_is_sent_once_a_round_trip() {
    let group = two().await;
    let (here, began) = (group.door(0).await, Instant::now());
    let twenty = move |_, _| {
        change(here.clone(), 0..20, |_| {
            Request::Put(put("data", 0, value(0)))
        })
    };
    let (rounds, ()) = steadily(50, twenty, sleep(seconds(20))).await;
    let (writes, took) = (20 * rounds.len(), began.elapsed());
    group.until_even().await;
    assert!(has_all(group.door(1).await, 1).await);
    let states = group.figure(0, "site_sent_bytes_total").await / VALUE_BYTES as f64;
    println!("{writes} writes in {took:.1?}: {states:.0} states sent at most");
    assert!(writes >= 20_000 && states <= 400.0);
}

/// Returns the most memory that any node of a ring has ever had, in MiB.
fn peak_memory(ring: &DevRing) -> u64 {
    let peak = |node| {
        let status = format!("/proc/{}/status", ring.pid(node).unwrap());
        let status = std::fs::read_to_string(status).unwrap();
        let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
        words.nth(1).unwrap().parse::<u64>().unwrap() >> 10
    };
    (1..=ring.nodes).map(peak).max().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_long_cut_costs_little_memory_and_little_is_sent_twice() {
    let alone = {
        let group = Group::start(&[THREE], &Value::Null).await;
        fill(group.door(0).await, 0..MANY).await;
        peak_memory(group.ring(0))
    };
    let group = Group::start(&[THREE, THREE], &json!({"notes_bytes": 4 << 20})).await;
    group.set_cut(LINK, true);
    fill(group.door(0).await, 0..MANY).await;
    let (cut, began) = (peak_memory(group.ring(0)), Instant::now());
    group.set_cut(LINK, false);
    group.until_even().await;
    let (took, sent) = (
        began.elapsed(),
        group.carried() / f64::from(MANY) / (VALUE_BYTES + 10) as f64,
    );
    assert!(has_all(group.door(1).await, MANY).await);
    println!(
        "{cut} MiB in the cut, {alone} MiB alone; even after {took:.0?}; sent {sent:.2} times keys and values"
    );
    assert!(cut <= alone + 50 && sent <= 1.8);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn deleted_keys_outlast_a_cut_and_go_everywhere_and_a_backup_brings_them_back() {
    const KEYS: u32 = 1_000;
    let (group, place) = (two().await, other_disk());
    let place = place.path().to_str().unwrap();
    fill(group.door(0).await, 0..KEYS).await;
    group.until_even().await;
    group.ring(0).annulus(1, &["backup", "create", place]).ok();
    group.set_cut(LINK, true);
    change(group.door(0).await, 0..KEYS, |it| delete("data", it)).await;
    sleep(seconds(240)).await;
    let held_up = group
        .figure(0, r#"tombstones_blocked{reason="site_away"}"#)
        .await;
    assert_eq!(records(group.ring(0)).await, 3 * u64::from(KEYS));
    assert!(held_up >= f64::from(KEYS), "{held_up}");
    group.set_cut(LINK, false);
    let are_gone = async || {
        assert_eq!(
            count(group.door(0).await, ("data", 0..KEYS), |_| Vec::new()).await,
            KEYS
        );
        sleep(seconds(2)).await;
        records(group.ring(0)).await + records(group.ring(1)).await == 0
    };
    let took = within(seconds(240), "no tombstone is left", are_gone).await;
    println!("no tombstone is left {took:.0?} after the cut");

    let restore = ["backup", "restore", place, "--keyspace", "data"];
    group.ring(0).annulus(1, &restore).ok();
    group.until_even().await;
    assert!(has_all(group.door(0).await, KEYS).await && has_all(group.door(1).await, KEYS).await);
}

/// Writes at the first site, and returns the size of the state that it sends to the only other one.
async fn bytes_of(group: &Group, write: PutRequest) -> f64 {
    let sent = async || group.figure(0, "site_sent_bytes_total").await;
    let before = sent().await;
    insist(&mut group.door(0).await, write).await;
    group.until_even().await;
    sent().await - before
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_third_site_joins_under_load_and_losses_and_never_says_that_a_key_is_not_there() {
    const SENT: &str = r#"site_sent_bytes_total{site="site-2"}"#;
    let mut group = Group::of(&[THREE; 3]).await;
    for site in [0, 1] {
        group.start_site(site, 2, &Value::Null, &[]);
    }
    let state_bytes = bytes_of(&group, put("data", 0, value(0))).await;
    let load_bytes = bytes_of(&group, put("kv", u32::MAX, "load".into())).await;
    fill(group.door(0).await, 1..MANY).await;
    group.until_even().await;
    for site in [0, 1] {
        group.start_site(site, 3, &Value::Null, &[]);
    }
    group.start_site(2, 3, &json!({"join": true}), &["--respawn"]);
    let (here, there) = (group.door(0).await, group.door(2).await);
    let ask = move |number: u32, _| {
        let (mut here, mut there) = (here.clone(), there.clone());
        async move {
            insist(&mut here, put("kv", number, "load".into())).await;
            let found = there.get(get("data", number * 7_919 % MANY)).await;
            found.err().map(|status| read_status(&status).code)
        }
    };
    let joining = async {
        let is_far = async || records(group.ring(2)).await > u64::from(MANY);
        within(seconds(120), "a third is there", is_far).await;
        let sent_by_killed = group.figure_of((0, 3), SENT).await;
        group.ring(0).kill_node(3);
        group.ring(2).kill_node(3);
        let is_open = async || group.figure(2, "site_joining").await == 0.0;
        within(seconds(600), "it opens", is_open).await;
        sent_by_killed
    };
    let began = Instant::now();
    let (answers, sent_by_killed) = steadily(100, ask, joining).await;
    let took = began.elapsed();
    let refused = answers.iter().flatten().count();
    assert!(
        refused > 0
            && answers
                .iter()
                .flatten()
                .all(|code| code.http_status() == 503)
    );
    assert!(has_all(group.door(2).await, MANY).await);
    let load = ("kv", u32::try_from(answers.len()).unwrap());
    let has_load = async || {
        count(group.door(2).await, (load.0, 0..load.1), |_| {
            vec!["load".into()]
        })
        .await
            == load.1
    };
    within(seconds(120), "what was written meanwhile arrives", has_load).await;
    let sent = sent_by_killed + group.figure(0, SENT).await + group.figure(1, SENT).await;
    let once = state_bytes * f64::from(MANY) + load_bytes * f64::from(load.1);
    let twice = 100.0 * (sent / once - 1.0);
    println!("it opened after {took:.0?} and {refused} refusals; {twice:.1} % were sent twice");
    assert!(twice < 5.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn a_write_for_each_quorum_is_read_at_once_at_the_other_site_or_rejected_at_once() {
    let group = two().await;
    let doors = (group.door(0).await, door(group.ring(1), 2).await);
    let write = async |number| {
        let mut write = put("data", number, value(number));
        "each_quorum".clone_into(&mut write.write_consistency);
        doors.0.clone().put(write).await
    };
    for first in (0..1_000).step_by(20) {
        let twenty = (first..first + 20).map(async |number| {
            write(number).await.unwrap();
            doors.1.clone().get(get("data", number)).await.unwrap();
        });
        futures::future::join_all(twenty).await;
    }
    group.set_cut(LINK, true);
    sleep(seconds(15)).await;
    let began = Instant::now();
    let refused = read_status(&write(0).await.unwrap_err());
    let took = began.elapsed();
    println!(
        "1,000 of 1,000 were read at once; in the cut a write is {} after {took:.1?}",
        refused.outcome.as_str()
    );
    assert_eq!(
        (refused.code, refused.outcome),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected)
    );
    assert!(took < seconds(1) / 10);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn sites_of_other_shapes_reach_each_other_by_way_of_a_third() {
    let group = Group::start(&[THREE, (1, 256), (3, 256)], &Value::Null).await;
    group.set_cut((0, 2), true);
    for keys in [2, 1_000] {
        fill(group.door(0).await, 0..keys / 2).await;
        fill(group.door(2).await, keys / 2..keys).await;
        let has = async |site| has_all(group.door(site).await, keys).await;
        let are_equal = async || has(0).await && has(1).await && has(2).await;
        let took = within(2 * INTERVAL + seconds(10), "equal", are_equal).await;
        println!("{keys} writes are everywhere after {took:.1?}");
    }
}
