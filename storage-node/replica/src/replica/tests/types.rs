//! Tests of typed values: several owners change them at the same time, and exchange their states later.

mod churn;
mod conditions;
mod lists;
mod overtaken;
mod reclaiming;
mod stamps;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use annulus_causality::{Cut, Sight};
use annulus_proto::model::KeyspaceName;
use annulus_ring::HashSeed;
use bytes::Bytes;

use super::fixture::{EPOCH, Fixture, NOW_MS, merge, soon};
use crate::clock::Clock as _;
use crate::keyspace::{ConflictPolicy, Keyspace};
use crate::replica::recent::MOST_KEYS;
use crate::replica::{
    Applied, Apply, Crowd, Elements, KeyAddress, MembersWanted, PlacedStep, Seen, Unsure,
};
use crate::types::{
    Answer, Change, End, Expiry, Field, Kind, MemberAnswer, MemberChange, MemberWrite, Only,
    Refusal, Scalar, Whole, member_named,
};

/// Source of the random numbers for list elements. Here each update gets a different one.
static LOT: AtomicU32 = AtomicU32::new(0);

fn key(owner: &Fixture, key: &str) -> KeyAddress {
    let keyspace = Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types);
    owner.at(&Arc::new(keyspace), key)
}

fn text(text: &str) -> Scalar {
    Scalar::Text(Bytes::from(text.to_owned()))
}

fn set(value: Scalar) -> Change {
    let only = Only::Always;
    Change::Set { value, only }
}

fn put(name: &str) -> MemberChange {
    change(name, MemberWrite::Put(text("")))
}

fn remove(name: &str) -> MemberChange {
    change(name, MemberWrite::Remove)
}

fn change(name: &str, to: MemberWrite) -> MemberChange {
    MemberChange {
        name: Bytes::from(name.to_owned()),
        to,
        only: Only::Always,
    }
}

fn members(kind: Kind, changes: impl Into<Vec<MemberChange>>) -> Change {
    let changes = changes.into();
    Change::Members { kind, changes }
}

fn step(address: &KeyAddress, change: Change) -> PlacedStep {
    let named = |kind, change: &MemberChange| {
        let member = member_named(HashSeed(1), kind, &change.name);
        address.clone().with_member(member)
    };
    let members = match &change {
        Change::Members { kind, changes } => {
            changes.iter().map(|change| named(*kind, change)).collect()
        }
        _ => Vec::new(),
    };
    PlacedStep {
        address: address.clone(),
        change,
        expiry: Expiry::Keep,
        members,
        lot: LOT.fetch_add(1, Ordering::Relaxed),
    }
}

/// Applies steps like a coordinator, but asks only this owner.
async fn try_update(owner: &Fixture, steps: Vec<PlacedStep>) -> Result<Vec<Answer>, Refusal> {
    try_after(owner, Seen::default(), steps).await
}

/// Applies steps like [`try_update`], with what was read earlier.
async fn try_after(
    owner: &Fixture,
    mut seen: Seen,
    steps: Vec<PlacedStep>,
) -> Result<Vec<Answer>, Refusal> {
    let steps: Arc<[PlacedStep]> = steps.into();
    loop {
        let apply = Apply {
            steps: steps.clone(),
            seen: seen.clone(),
            deadline: soon(),
            fence: EPOCH,
        };
        match owner.replica.apply(apply).await.unwrap() {
            Applied::Done {
                answers, written, ..
            } => {
                for (_, minted) in written {
                    minted.durable.await.unwrap();
                }
                return Ok(answers);
            }
            Applied::Refused { why, .. } => return Err(why),
            Applied::Unsure(unsure) => {
                assert!(!unsure.is_empty(), "it would ask for ever");
                for one in unsure {
                    match one {
                        Unsure::Record(address) => seen.record(&address),
                        Unsure::Members(address) => {
                            seen.members(&address, crowd(owner, &address).await);
                        }
                        Unsure::AnyMember(address) => {
                            let own = owner.replica.read(&address).await.unwrap();
                            let crowd = crowd(owner, &address).await;
                            seen.any_member(&address, own.as_ref(), crowd.kind(None).is_some());
                        }
                        Unsure::Elements { list, end, most } => {
                            let page = elements(owner, &list, end, most).await;
                            seen.list(&list, end, page);
                        }
                    }
                }
            }
        }
    }
}

async fn update(owner: &Fixture, address: &KeyAddress, change: Change) -> Answer {
    let answers = try_update(owner, vec![step(address, change)]).await;
    answers.unwrap().remove(0)
}

async fn crowd(owner: &Fixture, address: &KeyAddress) -> Crowd {
    let crowd = owner.replica.crowd(address, &Cut::default(), false).await;
    crowd.unwrap()
}

/// Returns the first elements from an end of a list.
async fn elements(owner: &Fixture, list: &KeyAddress, end: End, most: usize) -> Elements {
    let state = owner.replica.read(list).await.unwrap().unwrap_or_default();
    let wanted = MembersWanted {
        kind: Kind::List,
        after: None,
        backwards: end == End::Right,
        most,
        cut: state.cut(owner.clock.wall_ms()).unwrap_or_default(),
        states: false,
    };
    let page = owner.replica.members(list, wanted).await.unwrap();
    let members = page.members.into_iter();
    let members = members.map(|known| list.clone().with_member(Some(known.member)));
    Elements {
        members: members.collect(),
        are_all: page.through.is_none(),
        is_full: false,
    }
}

/// Returns the content of the key's own record, and the names of its members.
async fn show(owner: &Fixture, address: &KeyAddress) -> (Option<Whole>, Vec<String>) {
    let now_ms = owner.clock.wall_ms();
    let state = owner.replica.read(address).await.unwrap();
    let state = state.unwrap_or_default();
    let cut = &state.cut(now_ms).unwrap_or_default();
    let mut names = Vec::new();
    for kind in Kind::OF_MEMBERS {
        let wanted = MembersWanted {
            kind,
            after: None,
            backwards: false,
            most: 100,
            cut: cut.clone(),
            states: true,
        };
        let page = owner.replica.members(address, wanted).await.unwrap();
        let states = page.members.iter().filter_map(|known| known.state.as_ref());
        let shown = states.filter_map(|state| Field::of(state, Sight { cut, now_ms }));
        names.extend(shown.map(|field| String::from_utf8(field.name.to_vec()).unwrap()));
    }
    names.sort();
    assert_eq!(
        crowd(owner, address).await.members.iter().sum::<u64>(),
        names.len() as u64,
        "what is counted is what is there"
    );
    (Whole::of(&state, now_ms), names)
}

/// Lets two owners merge all of each other's states.
async fn exchange(one: &Fixture, other: &Fixture) {
    for (from, to) in [(one, other), (other, one)] {
        for partition in super::fixture::partitions() {
            let states = from.replica.states(partition, None, 1 << 20).await;
            for stored in states.unwrap().states {
                let address = key(from, std::str::from_utf8(stored.key.as_bytes()).unwrap());
                let address = address.with_member(stored.member);
                let state = from.replica.read(&address).await.unwrap().unwrap();
                to.replica.merge(merge(&address, &state)).await.unwrap();
            }
        }
    }
}

/// Creates two owners with the same data: these changes, made at the first one.
async fn two(changes: Vec<Change>) -> (Fixture, Fixture, KeyAddress) {
    let (one, other) = (Fixture::new().await, Fixture::new().await);
    let address = key(&one, "k");
    for change in changes {
        update(&one, &address, change).await;
    }
    exchange(&one, &other).await;
    (one, other, address)
}

#[tokio::test]
async fn what_is_added_at_the_same_time_adds_up() {
    let (one, other, counter) = two(vec![Change::Add(5)]).await;
    assert_eq!(
        update(&one, &counter, Change::Add(1)).await.value,
        Some(Scalar::Number(6))
    );
    update(&other, &counter, Change::Add(1)).await;
    exchange(&one, &other).await;
    for owner in [&one, &other] {
        let shown = show(owner, &counter).await.0;
        assert_eq!(shown, Some(Whole::One(Scalar::Number(7))));
    }
    // Setting the value replaces only what the owner had seen. A concurrent addition still counts.
    update(&one, &counter, set(text("10"))).await;
    update(&other, &counter, Change::Add(1)).await;
    exchange(&one, &other).await;
    let shown = show(&one, &counter).await.0;
    assert_eq!(shown, Some(Whole::One(Scalar::Number(11))));
}

#[tokio::test]
async fn an_addition_wins_over_a_removal_at_the_same_time() {
    let added = members(Kind::Set, [put("x"), put("y")]);
    let (one, other, set) = two(vec![added]).await;
    let removed = update(&one, &set, members(Kind::Set, [remove("x"), remove("y")])).await;
    assert!(removed.members.iter().all(|member| member.existed));
    update(&other, &set, members(Kind::Set, [put("x")])).await;
    exchange(&one, &other).await;
    for owner in [&one, &other] {
        assert_eq!(show(owner, &set).await.1, ["x"]);
    }
}

#[tokio::test]
async fn a_deleted_key_keeps_only_what_came_at_the_same_time() {
    let added = members(Kind::Set, [put("old"), put("older")]);
    let (one, other, set) = two(vec![added]).await;
    update(&other, &set, members(Kind::Set, [put("new")])).await;
    assert!(update(&one, &set, Change::Delete).await.existed);
    assert!(!update(&one, &set, Change::Delete).await.existed);
    // Another owner sets an expiry at the same time, which must not restore the deleted members.
    let expire = PlacedStep {
        expiry: Expiry::In(Duration::from_secs(60)),
        ..step(&set, Change::Expire)
    };
    assert!(try_update(&other, vec![expire]).await.unwrap()[0].existed);
    exchange(&one, &other).await;
    for owner in [&one, &other] {
        assert_eq!(show(owner, &set).await.1, ["new"]);
    }
    update(&one, &set, members(Kind::Set, [put("newest")])).await;
    assert_eq!(show(&one, &set).await.1, ["new", "newest"]);
}

#[tokio::test]
async fn a_set_that_seems_empty_begins_anew_without_losing_a_member_on_its_way() {
    let (one, other, set) = two(vec![members(Kind::Set, [put("y")])]).await;
    let expire = PlacedStep {
        expiry: Expiry::In(Duration::from_secs(60)),
        ..step(&set, Change::Expire)
    };
    try_update(&one, vec![expire]).await.unwrap();
    exchange(&one, &other).await;
    update(&other, &set, members(Kind::Set, [put("x")])).await;
    update(&other, &set, members(Kind::Set, [remove("y")])).await;
    // The removal overtakes the addition.
    let y = member_named(HashSeed(1), Kind::Set, b"y");
    let y = set.clone().with_member(y);
    let removed = other.replica.read(&y).await.unwrap().unwrap();
    one.replica.merge(merge(&y, &removed)).await.unwrap();
    update(&one, &set, members(Kind::Set, [put("z")])).await;
    exchange(&one, &other).await;
    assert_eq!(show(&one, &set).await.1, ["x", "z"]);
}

#[tokio::test]
async fn what_expired_is_gone_with_its_members_and_can_be_made_anew() {
    let (one, _, set) = two(vec![members(Kind::Set, [put("old")])]).await;
    let expire = PlacedStep {
        expiry: Expiry::In(Duration::from_millis(5)),
        ..step(&set, Change::Expire)
    };
    try_update(&one, vec![expire]).await.unwrap();
    one.clock.set_wall_ms(NOW_MS + 5);
    assert_eq!(show(&one, &set).await, (None, Vec::new()));
    let made = update(&one, &set, members(Kind::Set, [put("new")])).await;
    assert!(!made.existed);
    assert_eq!(show(&one, &set).await.1, ["new"]);
    one.clock.set_wall_ms(NOW_MS + 1_000_000);
    assert_eq!(show(&one, &set).await.1, ["new"], "it does not end again");
}

#[tokio::test]
async fn what_is_added_in_the_moment_of_its_end_begins_anew() {
    let (one, _, counter) = two(vec![Change::Add(5)]).await;
    let expire = PlacedStep {
        expiry: Expiry::In(Duration::from_millis(5)),
        ..step(&counter, Change::Expire)
    };
    try_update(&one, vec![expire]).await.unwrap();
    one.clock.set_wall_ms(NOW_MS + 5);
    for sum in [2, 4] {
        let added = update(&one, &counter, Change::Add(2)).await;
        assert_eq!(added.value, Some(Scalar::Number(sum)));
    }
    let shown = show(&one, &counter).await.0;
    assert_eq!(shown, Some(Whole::One(Scalar::Number(4))));
}

#[tokio::test]
async fn a_key_is_of_one_type_until_its_last_member_is_gone() {
    let (one, _, key) = two(vec![members(Kind::Set, [put("x")])]).await;
    for change in [
        Change::Add(1),
        members(Kind::Map, [change("f", MemberWrite::Add(1))]),
    ] {
        let refused = try_update(&one, vec![step(&key, change)]).await;
        assert_eq!(refused, Err(Refusal::WrongType(Kind::Set)));
    }
    update(&one, &key, members(Kind::Set, [remove("x")])).await;
    let field = members(Kind::Map, [change("f", MemberWrite::Add(3))]);
    let answer = update(&one, &key, field).await;
    let number = MemberAnswer {
        existed: false,
        done: true,
        value: Some(Scalar::Number(3)),
    };
    assert_eq!(answer.members, [number]);
    let shown = show(&one, &key).await;
    assert_eq!(shown, (Some(Whole::Members(Kind::Map)), vec!["f".into()]));
    update(&one, &key, set(text("s"))).await;
    assert_eq!(show(&one, &key).await.1, [""; 0]);
}

#[tokio::test]
async fn all_steps_are_made_or_none() {
    let one = Fixture::new().await;
    let [a, b] = ["{t}a", "{t}b"].map(|name| key(&one, name));
    update(&one, &b, set(text("no number"))).await;
    let steps = vec![step(&a, Change::Add(1)), step(&b, Change::Add(1))];
    let refused = try_update(&one, steps).await;
    assert_eq!(refused, Err(Refusal::NotANumber));
    assert_eq!(show(&one, &a).await.0, None);
    let only = Only::Absent;
    let steps = [&a, &b].map(|key| {
        let value = text("v");
        step(key, Change::Set { value, only })
    });
    let refused = try_update(&one, steps.into()).await;
    assert_eq!(refused, Err(Refusal::NotMet));
    assert_eq!(show(&one, &a).await.0, None);
    let steps = vec![
        step(&b, Change::Delete),
        step(&b, members(Kind::Set, [put("x")])),
        step(&b, members(Kind::Set, [remove("x"), put("y")])),
    ];
    let answers = try_update(&one, steps).await.unwrap();
    assert!(answers[0].existed && answers[2].members[0].existed);
    assert_eq!(show(&one, &b).await.1, ["y"]);
}

fn push(end: End, values: &[&str]) -> Change {
    let values = values.iter().map(|value| Bytes::from((*value).to_owned()));
    let values = values.collect();
    Change::Push { end, values }
}

async fn pop(owner: &Fixture, list: &KeyAddress, end: End, most: usize) -> Vec<String> {
    let taken = update(owner, list, Change::Pop { end, most }).await.members;
    let text = |value: Scalar| String::from_utf8(value.to_bytes().to_vec()).unwrap();
    let taken = taken.into_iter().map(|taken| text(taken.value.unwrap()));
    taken.collect()
}

#[tokio::test]
async fn a_condition_holds_for_what_a_read_showed() {
    let (one, _, key) = two(vec![set(text("a"))]).await;
    let version = one.replica.digest(&key).await.unwrap().unwrap();
    let append = |to| {
        let (value, only) = (text(to), Only::Unchanged(version));
        vec![step(&key, Change::Set { value, only })]
    };
    assert!(try_update(&one, append("ab")).await.is_ok());
    let refused = try_update(&one, append("ac")).await;
    assert_eq!(refused, Err(Refusal::NotMet));
}

#[tokio::test]
async fn a_look_sees_whether_anything_has_changed() {
    let one = Fixture::new().await;
    let [set_key, other] = ["{t}set", "{t}other"].map(|name| key(&one, name));
    update(&one, &set_key, members(Kind::Set, [put("x")])).await;
    let version = one.replica.digest(&set_key).await.unwrap().unwrap();
    let same = Change::Look {
        only: Only::Unchanged(version),
        members: Some(crowd(&one, &set_key).await.version(0)),
    };
    let add = || step(&other, Change::Add(1));
    let steps = vec![step(&set_key, same.clone()), add()];
    let answers = try_update(&one, steps).await.unwrap();
    assert!(answers[0].existed && answers[0].value.is_none());
    update(&one, &set_key, members(Kind::Set, [put("y")])).await;
    let refused = try_update(&one, vec![step(&set_key, same), add()]).await;
    assert_eq!(refused, Err(Refusal::NotMet));
    let look = |only| {
        step(
            &other,
            Change::Look {
                only,
                members: None,
            },
        )
    };
    let refused = try_update(&one, vec![look(Only::Absent), add()]).await;
    assert_eq!(refused, Err(Refusal::NotMet));
    let answers = try_update(&one, vec![add(), look(Only::Present)]).await;
    assert_eq!(answers.unwrap()[1].value, Some(Scalar::Number(2)));
}

#[tokio::test]
async fn a_member_that_was_added_since_its_set_was_read_as_empty_is_not_written_over() {
    let (only, wrong) = (Only::Absent, Refusal::WrongType(Kind::Set));
    for (change, why) in [
        (
            Change::Set {
                value: text("v"),
                only,
            },
            Refusal::NotMet,
        ),
        (
            Change::Look {
                only,
                members: None,
            },
            Refusal::NotMet,
        ),
        (Change::Add(1), wrong),
        (members(Kind::Map, [put("field")]), wrong),
    ] {
        let emptied = [put("old"), remove("old")].map(|it| members(Kind::Set, [it]));
        let (one, _, address) = two(emptied.into()).await;
        let mut seen = Seen::default();
        seen.members(&address, crowd(&one, &address).await);
        update(&one, &address, members(Kind::Set, [put("new")])).await;
        let refused = try_after(&one, seen, vec![step(&address, change)]).await;
        assert_eq!(refused, Err(why));
    }
}

/// Returns more keys of one partition than a vnode remembers.
fn too_many_keys(owner: &Fixture) -> Vec<KeyAddress> {
    let keys = (0..).map(|number| key(owner, &format!("k{number}")));
    let keys = keys.filter(|key| key.partition().0 == 0);
    keys.take(MOST_KEYS + 1).collect()
}

#[tokio::test]
async fn an_update_may_push_to_more_lists_than_a_vnode_remembers() {
    let owner = Fixture::new().await;
    let push = |list| {
        let (end, values) = (End::Right, vec![Bytes::from("v")]);
        step(list, Change::Push { end, values })
    };
    let lists = too_many_keys(&owner);
    let answers = try_update(&owner, lists.iter().map(push).collect()).await;
    assert_eq!(answers.unwrap().len(), lists.len());
}

#[tokio::test]
async fn an_update_may_change_more_emptied_keys_than_a_vnode_counts() {
    let owner = Fixture::new().await;
    let keys = too_many_keys(&owner);
    for change in [
        members(Kind::Set, [put("old")]),
        members(Kind::Set, [remove("old")]),
        Change::Add(1),
    ] {
        let steps = keys.iter().map(|key| step(key, change.clone()));
        let answers = try_update(&owner, steps.collect()).await;
        assert_eq!(answers.unwrap().len(), keys.len());
    }
}

/// The owner may have missed that the whole key was deleted, which the member's record does not show.
#[tokio::test]
async fn what_depends_on_a_member_asks_for_the_record_of_its_key() {
    let (one, _, map) = two(vec![members(Kind::Map, [put("f")])]).await;
    let if_absent = MemberChange::put("f".into(), "new".into(), Only::Absent);
    for change in [if_absent, remove("f"), change("f", MemberWrite::Add(1))] {
        let step = step(&map, members(Kind::Map, [change]));
        let mut seen = Seen::default();
        seen.record(&step.members[0]);
        let apply = Apply {
            steps: vec![step].into(),
            seen,
            deadline: soon(),
            fence: EPOCH,
        };
        let applied = one.replica.apply(apply).await.unwrap();
        let Applied::Unsure(unsure) = applied else {
            panic!("{applied:?}");
        };
        assert!(matches!(&unsure[..], [Unsure::Record(it)] if it.member().is_none()));
    }
}

/// The owner may have missed a change of the expiry, and would write the old one again.
#[tokio::test]
async fn a_value_that_keeps_its_expiry_asks_for_it() {
    let (one, _, key) = two(vec![set(text("old"))]).await;
    for (expiry, asks) in [(Expiry::Keep, true), (Expiry::Never, false)] {
        let step = step(&key, set(text("new")));
        let apply = Apply {
            steps: vec![PlacedStep { expiry, ..step }].into(),
            seen: Seen::default(),
            deadline: soon(),
            fence: EPOCH,
        };
        let applied = one.replica.apply(apply).await.unwrap();
        assert_eq!(matches!(applied, Applied::Unsure(_)), asks, "{expiry:?}");
    }
}
