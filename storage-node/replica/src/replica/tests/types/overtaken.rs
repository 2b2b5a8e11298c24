//! Tests of updates that another one overtakes: it has its turn after their count of the members, and before their own.

use super::*;

/// Makes a set of `a` that expires, counts it, makes the changes of `between`, and then those that the count was for.
/// Returns whether these were made, and how many members are left.
async fn overtaken(between: Vec<Change>, changes: Vec<Change>) -> (bool, u64) {
    let owner = Fixture::new().await;
    let address = key(&owner, "s");
    let steps = |changes: Vec<Change>| changes.into_iter().map(|it| step(&address, it)).collect();
    let mut first = step(&address, add("a"));
    first.expiry = Expiry::In(Duration::from_secs(100));
    try_update(&owner, vec![first]).await.unwrap();
    let mut seen = Seen::default();
    seen.members(&address, crowd(&owner, &address).await);
    try_update(&owner, steps(between)).await.unwrap();
    let is_made = try_after(&owner, seen, steps(changes)).await.is_ok();
    (is_made, crowd(&owner, &address).await.count(Kind::Set))
}

fn add(name: &str) -> Change {
    members(Kind::Set, [put(name)])
}

#[tokio::test]
async fn a_key_that_was_deleted_and_filled_again_is_not_absent() {
    let (only, members) = (Only::Absent, None);
    let lock = vec![Change::Look { only, members }, add("c")];
    let left = overtaken(vec![Change::Delete, add("b")], lock).await;
    assert_eq!(left, (false, 1));
}

#[tokio::test]
async fn a_reader_that_takes_a_key_for_expired_does_not_make_it_absent() {
    let owner = Fixture::new().await;
    let (address, end_ms) = (key(&owner, "s"), NOW_MS + 100_000);
    let mut first = step(&address, add("a"));
    first.expiry = Expiry::At(end_ms);
    try_update(&owner, vec![first]).await.unwrap();
    update(&owner, &address, members(Kind::Set, [remove("a")])).await;
    let mut seen = Seen::default();
    seen.members(&address, crowd(&owner, &address).await);
    let mut second = step(&address, add("b"));
    second.expiry = Expiry::At(end_ms);
    try_update(&owner, vec![second]).await.unwrap();
    let expired = Cut::until_ms(end_ms);
    let counted = owner.replica.crowd(&address, &expired, false).await;
    assert!(counted.unwrap().is_empty());
    let (value, only) = (text("v"), Only::Absent);
    let lock = vec![step(&address, Change::Set { value, only })];
    assert_eq!(try_after(&owner, seen, lock).await, Err(Refusal::NotMet));
}

#[tokio::test]
async fn an_owner_that_cannot_tell_the_time_counts_members_that_seem_expired() {
    let owner = Fixture::new().await;
    let (address, end_ms) = (key(&owner, "s"), NOW_MS + 100_000);
    let mut first = step(&address, add("a"));
    first.expiry = Expiry::At(end_ms);
    try_update(&owner, vec![first]).await.unwrap();
    owner.clock.set_wall_ms(end_ms + 1);
    owner.clock.set_doubtful(true);
    let counted = owner.replica.crowd(&address, &Cut::default(), false).await;
    assert!(!counted.unwrap().is_empty());
}

#[tokio::test]
async fn replacing_the_last_counted_member_keeps_one_that_came_since() {
    let replace = vec![members(Kind::Set, [remove("a")]), add("c")];
    assert_eq!(overtaken(vec![add("b")], replace).await, (true, 2));
}

#[tokio::test]
async fn of_two_replacements_only_the_later_one_stays() {
    let replace = |name| vec![Change::Delete, add(name)];
    assert_eq!(overtaken(replace("b"), replace("c")).await, (true, 1));
}

#[tokio::test]
async fn a_delete_removes_what_came_since_its_count() {
    let left = overtaken(vec![add("b")], vec![Change::Delete]).await;
    assert_eq!(left, (true, 0));
}

#[tokio::test]
async fn members_move_with_the_values_and_the_expiry_that_they_have_in_the_turn() {
    let owner = Fixture::new().await;
    let (kind, from, to) = (Kind::Map, &key(&owner, "{k}a"), &key(&owner, "{k}b"));
    let mut first = step(from, members(kind, [change("f", MemberWrite::Add(7))]));
    first.expiry = Expiry::At(NOW_MS + 100_000);
    try_update(&owner, vec![first]).await.unwrap();
    let removal = members(kind, [remove("gone"), remove("f")]);
    let names = vec!["gone".into(), "f".into()];
    let put = PlacedStep {
        change: Change::PutRemoved { kind, names },
        ..step(to, removal.clone())
    };
    let steps = vec![step(from, removal.clone()), put];
    try_update(&owner, steps.clone()).await.unwrap();
    assert_eq!(try_update(&owner, steps).await, Err(Refusal::NotMet));
    let record = owner.replica.read(to).await.unwrap().unwrap();
    assert_eq!(Whole::ends_at_ms(&record, NOW_MS), Some(NOW_MS + 100_000));
    let moved = update(&owner, to, removal).await.members;
    let values: Vec<_> = moved.into_iter().map(|it| it.value).collect();
    assert_eq!(values, [None, Some(Scalar::Number(7))]);
}
