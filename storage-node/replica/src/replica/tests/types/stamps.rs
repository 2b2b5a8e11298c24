//! Tests of updates at an owner whose last stamp is ahead of its wall clock.

use annulus_proto::model::{ErrorCode, Outcome};

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Returns a step after which the key expires at this time.
fn ending(address: &KeyAddress, change: Change, at_ms: u64) -> PlacedStep {
    PlacedStep {
        expiry: Expiry::At(at_ms),
        ..step(address, change)
    }
}

#[tokio::test]
async fn other_keys_can_be_written_and_expire_after_all_clocks_were_set_back() {
    let (one, other) = (Fixture::new().await, Fixture::new().await);
    let [old, counter, group] = ["{t}old", "{t}counter", "{t}group"].map(|name| key(&one, name));
    let set_clocks = |ms: u64| {
        one.clock.set_wall_ms(ms);
        other.clock.set_wall_ms(ms);
    };
    set_clocks(NOW_MS + HOUR_MS);
    update(&one, &old, Change::Add(1)).await;
    exchange(&one, &other).await;

    set_clocks(NOW_MS);
    let end_ms = NOW_MS + 10_000;
    let steps = vec![
        ending(&old, Change::Add(1), end_ms),
        ending(&counter, Change::Add(1), end_ms),
        step(&group, members(Kind::Set, [put("x")])),
    ];
    try_update(&one, steps).await.unwrap();
    exchange(&one, &other).await;
    let shown = show(&other, &counter).await.0;
    assert_eq!(shown, Some(Whole::One(Scalar::Number(1))));
    assert_eq!(show(&other, &group).await.1, ["x"]);

    set_clocks(end_ms);
    assert_eq!(show(&other, &counter).await.0, None);
    set_clocks(NOW_MS + HOUR_MS);
    assert_eq!(show(&other, &old).await.0, None, "it ends with its sum");
}

#[tokio::test]
async fn what_is_added_just_before_a_counter_expires_ends_with_it() {
    let (fast, owner) = (Fixture::new().await, Fixture::new().await);
    let [busy, counter] = ["{t}busy", "{t}counter"].map(|name| key(&owner, name));
    let steps = vec![ending(&counter, Change::Add(5), NOW_MS + 200)];
    try_update(&owner, steps).await.unwrap();
    fast.clock.set_wall_ms(NOW_MS + 400);
    update(&fast, &busy, Change::Add(1)).await;
    exchange(&fast, &owner).await;
    update(&owner, &busy, Change::Add(1)).await;

    let added = update(&owner, &counter, Change::Add(1)).await;
    assert_eq!(added.value, Some(Scalar::Number(6)));
    owner.clock.set_wall_ms(NOW_MS + HOUR_MS);
    assert_eq!(show(&owner, &counter).await.0, None);
}

/// Makes a set whose first owner has added a member an hour ahead, and sets the clocks back. Then the other owner
/// deletes the set, which the first one misses.
async fn deleted_after_set_back() -> (Fixture, Fixture, KeyAddress) {
    let (one, other, group) = two(vec![members(Kind::Set, [put("old")])]).await;
    for owner in [&one, &other] {
        owner.clock.set_wall_ms(NOW_MS + HOUR_MS);
    }
    update(&one, &group, members(Kind::Set, [put("ahead")])).await;
    exchange(&one, &other).await;
    for owner in [&one, &other] {
        owner.clock.set_wall_ms(NOW_MS + 10_000);
    }
    assert!(update(&other, &group, Change::Delete).await.existed);
    (one, other, group)
}

/// Returns an update that adds the member "new" to a set.
fn adding_new(group: &KeyAddress, seen: Seen) -> Apply {
    Apply {
        steps: vec![step(group, members(Kind::Set, [put("new")]))].into(),
        seen,
        deadline: soon(),
        fence: EPOCH,
    }
}

/// Asserts that the owner of [`deleted_after_set_back`] asks for the set's record before it adds a member.
async fn assert_asks_first(one: &Fixture, other: &Fixture, group: &KeyAddress) {
    let applied = one.replica.apply(adding_new(group, Seen::default())).await;
    match applied.unwrap() {
        Applied::Unsure(unsure) => {
            assert!(matches!(&unsure[..], [Unsure::Record(it)] if it.member().is_none()));
        }
        Applied::Done { written, .. } => {
            for (address, minted) in written {
                let sent = merge(&address, &minted.state);
                other.replica.merge(sent).await.unwrap();
            }
            let shown = show(other, group).await.1;
            assert_eq!(shown, ["new"], "it was acknowledged");
        }
        Applied::Refused { why, .. } => panic!("{why:?}"),
    }
}

#[tokio::test]
async fn a_missed_deletion_takes_no_later_member_after_all_clocks_were_set_back() {
    let (one, other, group) = deleted_after_set_back().await;
    assert_asks_first(&one, &other, &group).await;
}

#[tokio::test]
async fn an_owner_whose_cut_lies_in_the_future_leaves_new_members_to_the_next() {
    let (one, other, group) = deleted_after_set_back().await;
    exchange(&one, &other).await;
    let mut seen = Seen::default();
    seen.record(&group);
    seen.members(&group, crowd(&one, &group).await);
    let applied = one.replica.apply(adding_new(&group, seen)).await;
    let error = applied.expect_err("no other owner would take its stamp");
    assert_eq!(error.outcome(), Outcome::Rejected);
    assert_eq!(error.code(), ErrorCode::Unavailable);

    update(&other, &group, members(Kind::Set, [put("new")])).await;
    exchange(&one, &other).await;
    for owner in [&one, &other] {
        assert_eq!(show(owner, &group).await.1, ["new"]);
    }
}

#[tokio::test]
async fn a_restarted_owner_still_knows_that_its_stamps_were_ahead() {
    let (one, other, group) = deleted_after_set_back().await;
    one.replica.stop().await.unwrap();
    let one = one.restart().await;
    assert_asks_first(&one, &other, &group).await;
}

#[tokio::test]
async fn a_value_with_no_time_left_does_not_take_the_next_write_along() {
    let owner = Fixture::new().await;
    let address = key(&owner, "n");
    owner.clock.set_wall_ms(NOW_MS + 400);
    update(&owner, &address, Change::Add(1)).await;
    owner.clock.set_wall_ms(NOW_MS);
    let mut over = step(&address, set(Scalar::Number(1)));
    over.expiry = Expiry::In(Duration::ZERO);
    try_update(&owner, vec![over]).await.unwrap();
    update(&owner, &address, Change::Add(5)).await;
    owner.clock.set_wall_ms(NOW_MS + 1_000);
    let shown = show(&owner, &address).await.0;
    assert_eq!(shown, Some(Whole::One(Scalar::Number(5))));
}
