//! Tests of small collections from which many members were removed.

use std::collections::BTreeSet;

use super::*;
use crate::replica::record::Record;
use crate::storage::{Batch, Engine as _, Persistence, Space, key_encoding, recovery};
use crate::types::{id_of, member_at};

/// Reads the names of a set's members in small pages.
async fn names(owner: &Fixture, address: &KeyAddress, backwards: bool) -> BTreeSet<String> {
    let (mut names, mut after) = (BTreeSet::new(), None);
    loop {
        let wanted = MembersWanted {
            kind: Kind::Set,
            after,
            backwards,
            most: 5,
            cut: Cut::default(),
            states: true,
        };
        let page = owner.replica.members(address, wanted).await.unwrap();
        for known in page.members {
            let name = Field::name_in(&known.state.unwrap()).unwrap();
            assert!(names.insert(String::from_utf8(name.to_vec()).unwrap()));
        }
        let Some(through) = page.through else {
            return names;
        };
        after = Some(id_of(&through));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_skip_removed_members_and_find_those_that_return() {
    let owner = Fixture::new().await;
    let set = key(&owner, "set");
    for hundred in 0..40 {
        for change in [put, remove] {
            let changes: Vec<_> = (0..100)
                .map(|at| change(&(100 * hundred + at).to_string()))
                .collect();
            update(&owner, &set, members(Kind::Set, changes)).await;
        }
    }
    let mut expected = BTreeSet::new();
    let before = owner.engine.scanned();
    for round in 0..200 {
        // Half of these were members before.
        let name = (round * 37).to_string();
        update(&owner, &set, members(Kind::Set, [put(&name)])).await;
        expected.insert(name);
        if round >= 10 {
            let oldest = ((round - 10) * 37).to_string();
            update(&owner, &set, members(Kind::Set, [remove(&oldest)])).await;
            expected.remove(&oldest);
        }
        assert_eq!(names(&owner, &set, round % 2 == 1).await, expected);
    }
    let each = (owner.engine.scanned() - before) / 200;
    assert!(each < 200, "{each} records were read for ten members");
}

#[tokio::test]
async fn reads_of_a_large_set_skip_removed_members() {
    const EXISTING: usize = 1500;
    const APART: usize = 40;
    let owner = Fixture::new().await;
    let (model, set) = (key(&owner, "model"), key(&owner, "set"));
    update(&owner, &model, members(Kind::Set, [put("a"), put("b")])).await;
    update(&owner, &model, members(Kind::Set, [remove("b")])).await;
    let state_of = async |name: &str| {
        let member = member_named(HashSeed(1), Kind::Set, name.as_bytes());
        let address = model.clone().with_member(member);
        owner.replica.read(&address).await.unwrap().unwrap()
    };
    let (existing, removed) = (state_of("a").await, state_of("b").await);
    // So many updates would take too long.
    let mut batch = Batch::new();
    for at in 0..EXISTING * APART {
        let member = member_at(Kind::Set, &at.to_be_bytes()).unwrap();
        let stored = key_encoding::encode_member(set.stored(), &member);
        let state = if at % APART == 0 { &existing } else { &removed };
        let record = Record::of(&stored, state);
        batch.put(Space::Data, stored, record.bytes().clone());
    }
    owner.engine.write(&batch, Persistence::Synced).unwrap();
    for most_read in [usize::MAX, 2 * EXISTING] {
        let before = owner.engine.scanned();
        let (mut found, mut after) = (0, None);
        loop {
            let wanted = MembersWanted {
                kind: Kind::Set,
                after,
                backwards: false,
                most: 1000,
                cut: Cut::default(),
                states: false,
            };
            let page = owner.replica.members(&set, wanted).await.unwrap();
            found += page.members.len();
            let Some(through) = page.through else {
                break;
            };
            after = Some(id_of(&through));
        }
        assert_eq!(found, EXISTING);
        let read = owner.engine.scanned() - before;
        assert!(read < most_read, "{read} records were read");
    }
}

#[tokio::test]
async fn that_a_set_has_members_is_known_until_it_is_deleted() {
    let owner = Fixture::new().await;
    let set = key(&owner, "s");
    update(&owner, &set, members(Kind::Set, [put("a")])).await;
    let own = async || owner.replica.read(&set).await.unwrap();
    let mut seen = Seen::default();
    seen.any_member(&set, own().await.as_ref(), true);
    let renew = PlacedStep {
        expiry: Expiry::In(Duration::from_secs(9)),
        ..step(&set, Change::Expire)
    };
    try_update(&owner, vec![renew]).await.unwrap();
    assert_eq!(seen.has_any_member(&set, own().await.as_ref()), Some(true));
    update(&owner, &set, Change::Delete).await;
    assert_eq!(seen.has_any_member(&set, own().await.as_ref()), None);
}

/// Stops an owner cleanly, and starts it again.
async fn restarted(owner: Fixture) -> Fixture {
    owner.replica.stop().await.unwrap();
    owner.restart().await
}

/// Makes a set from which 2,000 members were removed, and reads it.
async fn churned_set(owner: &Fixture) -> KeyAddress {
    let set = key(owner, "set");
    for change in [put, remove] {
        let changes: Vec<_> = (0..2000).map(|at| change(&at.to_string())).collect();
        update(owner, &set, members(Kind::Set, changes)).await;
    }
    update(owner, &set, members(Kind::Set, [put("stays")])).await;
    assert_eq!(names(owner, &set, false).await.len(), 1);
    assert_eq!(crowd(owner, &set).await.count(Kind::Set), 1);
    set
}

#[tokio::test]
async fn removed_members_are_not_read_again_whenever_the_key_begins_anew() {
    let owner = Fixture::new().await;
    let set = churned_set(&owner).await;
    let before = owner.engine.scanned();
    for round in 0..20 {
        let name = format!("round {round}");
        update(&owner, &set, Change::Delete).await;
        update(&owner, &set, members(Kind::Set, [put(&name)])).await;
        assert_eq!(show(&owner, &set).await.1, [name]);
    }
    let each = (owner.engine.scanned() - before) / 20;
    assert!(each < 500, "{each} records were read for one member");
}

#[tokio::test]
async fn removed_members_are_not_read_again_after_clean_restarts() {
    let mut owner = Fixture::new().await;
    let (set, queue) = (churned_set(&owner).await, key(&owner, "queue"));
    let (end, values) = (End::Right, vec![Bytes::from("job"); 2001]);
    update(&owner, &queue, Change::Push { end, values }).await;
    for _ in 0..100 {
        update(
            &owner,
            &queue,
            Change::Pop {
                end: End::Left,
                most: 20,
            },
        )
        .await;
    }
    let look = async |owner: &Fixture| {
        let first = format!("{:?}", elements(owner, &queue, End::Left, 1).await);
        let counts = [crowd(owner, &set).await, crowd(owner, &queue).await];
        (first, counts, names(owner, &set, false).await)
    };
    let expected = look(&owner).await;
    for _ in 0..2 {
        owner = restarted(owner).await;
        let before = owner.engine.scanned();
        assert_eq!(look(&owner).await, expected);
        let read = owner.engine.scanned() - before;
        assert!(read < 100, "{read} records were read");
    }
}

#[tokio::test]
async fn what_an_earlier_run_knew_is_not_believed_after_a_crash_or_an_earlier_program() {
    for ends_cleanly in [false, true] {
        let owner = Fixture::new().await;
        let set = churned_set(&owner).await;
        let owner = restarted(owner).await;
        update(&owner, &set, members(Kind::Set, [put("7")])).await;
        if ends_cleanly {
            // An earlier program leaves the memos as they are.
            recovery::end(&*owner.engine, owner.replica.generation(), Batch::new()).unwrap();
        }
        let owner = owner.restart().await;
        assert_eq!(crowd(&owner, &set).await.count(Kind::Set), 2);
        assert_eq!(names(&owner, &set, false).await.len(), 2);
    }
}
