//! Tests of the removal of what deleted keys and members leave behind.

use annulus_causality::Sight;
use annulus_proto::model::Key;
use proptest::prelude::*;

use super::*;
use crate::replica::{Finding, Reclaim, ReclaimStep, Reclaimed, digest_together};

/// Removes the owner's present record of a key in both phases, if that is allowed.
async fn reap(owner: &Fixture, address: &KeyAddress) -> Reclaimed {
    let state = owner.replica.read(address).await.unwrap().unwrap();
    let digest = state.record_digest();
    match reclaim(owner, address, ReclaimStep::Confirm { digest }).await {
        Reclaimed::Same { vnode } => {
            reclaim(owner, address, ReclaimStep::Remove { digest, vnode }).await
        }
        other => other,
    }
}

async fn reclaim(owner: &Fixture, address: &KeyAddress, step: ReclaimStep) -> Reclaimed {
    let reclaim = Reclaim {
        address: address.clone(),
        through: None,
        step,
        deadline: soon(),
        fence: EPOCH,
    };
    owner.replica.reclaim(reclaim).await.unwrap()
}

#[tokio::test]
async fn a_deleted_counter_that_one_owner_has_forgotten_adds_nothing_to_a_new_value() {
    let (one, other, counter) = two(vec![Change::Add(100), Change::Delete]).await;
    for owner in [&one, &other] {
        owner.clock.set_wall_ms(NOW_MS + 2 * 24 * 3600 * 1000);
    }
    let reaped = reap(&other, &counter).await;
    assert!(matches!(reaped, Reclaimed::Same { .. }), "{reaped:?}");
    update(&other, &counter, set(Scalar::Number(5))).await;
    exchange(&one, &other).await;
    let shown = show(&one, &counter).await.0;
    assert_eq!(shown, Some(Whole::One(Scalar::Number(5))));
}

#[tokio::test]
async fn the_members_of_a_deleted_key_go_before_its_own_record() {
    let (one, _, set) = two(vec![members(Kind::Set, [put("old")]), Change::Delete]).await;
    let old = member_named(HashSeed(1), Kind::Set, b"old");
    let old = set.clone().with_member(old);
    one.clock.set_wall_ms(NOW_MS + 2 * 24 * 3600 * 1000);
    assert_eq!(reap(&one, &set).await, Reclaimed::Other);
    assert_eq!(reap(&one, &old).await, Reclaimed::Other, "it has a value");
    let dropped = reclaim(&one, &old, ReclaimStep::DropExpired).await;
    assert!(
        matches!(dropped, Reclaimed::Dropped { values: 1, .. }),
        "{dropped:?}"
    );
    for gone in [&old, &set] {
        let reaped = reap(&one, gone).await;
        assert!(matches!(reaped, Reclaimed::Same { .. }), "{reaped:?}");
        assert_eq!(one.replica.read(gone).await, Ok(None));
    }
    update(&one, &set, members(Kind::Set, [put("new")])).await;
    assert_eq!(show(&one, &set).await.1, ["new"]);
}

#[tokio::test]
async fn a_field_that_counts_again_after_each_deletion_of_its_key_does_not_grow() {
    let (one, other, map) = two(Vec::new()).await;
    let field = member_named(HashSeed(1), Kind::Map, b"f");
    let field = map.clone().with_member(field);
    let add = || members(Kind::Map, [change("f", MemberWrite::Add(1))]);
    for second in 1..=20 {
        update(&one, &map, add()).await;
        update(&one, &map, Change::Delete).await;
        exchange(&one, &other).await;
        for owner in [&one, &other] {
            owner.clock.set_wall_ms(NOW_MS + second * 1000);
        }
        let dropped = reclaim(&one, &field, ReclaimStep::DropExpired).await;
        assert!(matches!(dropped, Reclaimed::Dropped { .. }), "{dropped:?}");
    }
    update(&one, &map, add()).await;
    exchange(&one, &other).await;
    for owner in [&one, &other] {
        let state = owner.replica.read(&field).await.unwrap().unwrap();
        assert_eq!((state.siblings().len(), state.clock().len()), (1, 1));
        let (cut, now_ms) = (&Cut::default(), NOW_MS);
        assert_eq!(state.shown(Sight { cut, now_ms }).added, Some(1));
    }
}

#[tokio::test]
async fn what_a_queue_leaves_behind_goes_at_once() {
    let (one, _, list) = two(vec![push(End::Right, &["a", "b", "c"])]).await;
    assert_eq!(pop(&one, &list, End::Left, 3).await, ["a", "b", "c"]);
    one.clock.set_wall_ms(NOW_MS + 2 * 24 * 3600 * 1000);
    let page = one.scan(list.partition(), None, 100).await;
    let gone = page.findings.iter();
    let gone = gone.filter_map(|it| Some((it.member.as_ref()?, it.state.record_digest())));
    let gone: Vec<_> = gone.collect();
    let [(first, _), _, (last, _)] = gone[..] else {
        panic!("three elements were taken: {gone:?}");
    };
    let digest = digest_together(gone.iter().copied());
    let step = |step| {
        one.replica.reclaim(Reclaim {
            address: list.clone().with_member(Some(first.clone())),
            through: Some(last.clone()),
            step,
            deadline: soon(),
            fence: EPOCH,
        })
    };
    let confirmed = step(ReclaimStep::Confirm { digest }).await.unwrap();
    let Reclaimed::Same { vnode } = confirmed else {
        panic!("{confirmed:?}");
    };
    let remove = ReclaimStep::Remove { digest, vnode };
    assert_eq!(step(remove).await, Ok(confirmed));
    assert_eq!(step(remove).await, Ok(Reclaimed::Absent { vnode }));
}

/// What happens to a key, as one of its two owners sees it.
#[derive(Debug, Clone)]
enum Event {
    Here(Change, Expiry),
    /// The other owner makes a change, which this one learns with the next exchange.
    There(Change, Expiry),
    Exchange,
    /// Time passes, in hours.
    Wait(u64),
    /// This owner reclaims the record with this number among those that a scan finds.
    Reclaim(usize),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let changes = vec![
        members(Kind::Set, [put("a")]),
        members(Kind::Set, [put("b")]),
        members(Kind::Set, [remove("a"), remove("b")]),
        set(text("value")),
        Change::Add(1),
        Change::Delete,
    ];
    let soon = Expiry::In(Duration::from_hours(2));
    let expiries = vec![Expiry::Keep, Expiry::Keep, Expiry::Never, soon];
    let change = (
        prop::sample::select(changes),
        prop::sample::select(expiries),
    );
    let event = prop_oneof![
        2 => change.clone().prop_map(|(change, expiry)| Event::Here(change, expiry)),
        2 => change.prop_map(|(change, expiry)| Event::There(change, expiry)),
        2 => Just(Event::Exchange),
        2 => prop::sample::select(vec![1, 3, 25]).prop_map(Event::Wait),
        3 => (0..3_usize).prop_map(Event::Reclaim),
    ];
    prop::collection::vec(event, 0..40)
}

/// Returns the findings of a scan, and the emptied collections.
async fn found(owner: &Fixture) -> (Vec<Finding>, Vec<(KeyspaceName, Key)>) {
    let pages = owner.scan_all(1).await.into_iter();
    let (findings, emptied): (Vec<_>, Vec<_>) = pages.map(|it| (it.findings, it.emptied)).unzip();
    (findings.concat(), emptied.concat())
}

/// Scans after each event: first as the marks say, then everywhere.
async fn compare_scans(events: Vec<Event>) {
    let (one, other, address) = two(Vec::new()).await;
    let change = async |owner, change, expiry| {
        let step = PlacedStep {
            expiry,
            ..step(&address, change)
        };
        let _ = try_update(owner, vec![step]).await; // the key may have another type
    };
    let mut findings: Vec<Finding> = Vec::new();
    for event in events {
        match event {
            Event::Here(to, expiry) => change(&one, to, expiry).await,
            Event::There(to, expiry) => change(&other, to, expiry).await,
            Event::Exchange => exchange(&one, &other).await,
            Event::Wait(hours) => {
                let now_ms = one.clock.wall_ms() + hours * 3_600_000;
                one.clock.set_wall_ms(now_ms);
                other.clock.set_wall_ms(now_ms);
            }
            Event::Reclaim(at) if at < findings.len() => {
                let record = address.clone().with_member(findings[at].member.clone());
                reclaim(&one, &record, ReclaimStep::DropExpired).await;
                reap(&one, &record).await;
            }
            Event::Reclaim(_) => {}
        }
        let marked = found(&one).await;
        one.replica.scan_everywhere();
        assert_eq!(marked, found(&one).await);
        findings = marked.0;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_scan_that_skips_finds_all_that_a_whole_one_does(events in events()) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(compare_scans(events));
    }
}
