//! Tests of what a script finds of a key after its own changes, and of what is written of it.

use annulus_proto::model::Key;
use annulus_replica::types::{Answer, Change, End, MemberChange, MemberWrite, Only, Refusal};

use super::*;

const NOW_MS: u64 = 1_000;

fn step(change: Change, expiry: Expiry) -> Step {
    Step {
        key: Key::new("k").unwrap(),
        change,
        expiry,
    }
}

fn found() -> Step {
    let (only, members) = (Only::Always, None);
    step(Change::Look { only, members }, Expiry::Keep)
}

fn text(value: &'static str) -> Scalar {
    Scalar::Text(Bytes::from_static(value.as_bytes()))
}

fn set(value: &'static str) -> Change {
    let only = Only::Always;
    Change::Set {
        value: text(value),
        only,
    }
}

fn element(id: u8, value: &'static str) -> Member {
    Member {
        id: Bytes::from(vec![0x80, id]),
        name: Bytes::new(),
        value: text(value),
        version: u64::from(id),
    }
}

/// A list of two elements, `a` and `b`.
fn list() -> (KeyDraft, Vec<Member>) {
    let head = Head {
        kind: Kind::List,
        expires_at_ms: Some(5_000),
        now_ms: NOW_MS,
        version: 7,
    };
    let counted = Counted {
        head,
        members: 2,
        members_version: MembersVersion::default(),
    };
    let stored = vec![element(1, "a"), element(2, "b")];
    (KeyDraft::collection(found(), &counted), stored)
}

fn push(end: End, values: &[&'static str]) -> Change {
    let values = values
        .iter()
        .map(|value| Bytes::from_static(value.as_bytes()));
    let values = values.collect();
    Change::Push { end, values }
}

fn values(draft: &KeyDraft, stored: &[Member], limit: usize) -> Vec<Bytes> {
    let (page, _) = draft.page((stored.to_vec(), None), &Start::default(), limit);
    page.iter()
        .map(|element| element.value.to_bytes())
        .collect()
}

fn change(draft: &mut KeyDraft, change: Change) -> Answer {
    let changed = draft.apply(&step(change, Expiry::Keep), Known::default(), NOW_MS);
    changed.unwrap()
}

#[test]
fn a_counter_that_is_only_added_to_is_written_as_an_addition() {
    let mut draft = KeyDraft::absent(found());
    assert_eq!(
        change(&mut draft, Change::Add(2)).value,
        Some(Scalar::Number(2))
    );
    assert_eq!(
        change(&mut draft, Change::Add(3)).value,
        Some(Scalar::Number(5))
    );
    let ends = Expiry::At(9_000);
    let expire = step(Change::Expire, ends);
    assert!(
        draft
            .apply(&expire, Known::default(), NOW_MS)
            .unwrap()
            .existed
    );
    assert_eq!(draft.clone().steps(), [step(Change::Add(5), ends)]);
    change(&mut draft, set("x"));
    let refused = draft.apply(
        &step(Change::Add(1), Expiry::Keep),
        Known::default(),
        NOW_MS,
    );
    assert_eq!(refused, Err(Refusal::NotANumber));
}

#[test]
fn a_member_that_is_left_as_it_is_takes_no_memory() {
    let (mut draft, stored) = list();
    let id = stored[0].id.clone();
    let put = MemberChange::put(id.clone(), Bytes::new(), Only::Absent);
    let (kind, changes) = (Kind::List, vec![put]);
    let known = Known {
        named: vec![(id.clone(), Some(stored[0].clone()))],
        ..Known::default()
    };
    let put = step(Change::Members { kind, changes }, Expiry::Keep);
    assert!(!draft.apply(&put, known, NOW_MS).unwrap().members[0].done);
    assert!(!draft.has_edited(&id));
}

#[test]
fn what_was_deleted_comes_back_without_what_it_had() {
    let (mut draft, stored) = list();
    change(&mut draft, Change::Delete);
    assert!(draft.counted(NOW_MS).is_none() && !draft.has_stored(Kind::List));
    change(&mut draft, push(End::Right, &["c"]));
    assert_eq!(values(&draft, &[], 9), ["c"]);
    let steps = draft
        .steps()
        .into_iter()
        .map(|step| (step.change, step.expiry));
    let expected = [Change::Delete, push(End::Right, &["c"])];
    assert!(steps.eq(expected.map(|change| (change, Expiry::Keep))));
    assert_eq!(stored.len(), 2);
}

#[test]
fn a_list_is_read_and_written_as_the_script_has_left_it() {
    let (mut draft, stored) = list();
    change(&mut draft, push(End::Left, &["x", "y"]));
    change(&mut draft, push(End::Right, &["z"]));
    assert_eq!(values(&draft, &stored, 9), ["y", "x", "a", "b", "z"]);
    assert_eq!(values(&draft, &stored, 2), ["y", "x"]);
    let (page, _) = draft.page((stored.clone(), None), &Start::default(), 3);
    let known = Known {
        taken: page,
        ..Known::default()
    };
    let (end, most) = (End::Left, 3);
    let pop = step(Change::Pop { end, most }, Expiry::Keep);
    let popped = draft.apply(&pop, known, NOW_MS).unwrap().members;
    let popped = popped.into_iter().filter_map(|element| element.value);
    assert!(popped.eq(["y", "x", "a"].map(text)));
    assert_eq!(values(&draft, &stored, 9), ["b", "z"]);
    assert_eq!(draft.counted(NOW_MS).unwrap().members, 2);
    let remove = MemberChange {
        name: stored[0].id.clone(),
        to: MemberWrite::Remove,
        only: Only::Always,
    };
    let (kind, changes) = (Kind::List, vec![remove]);
    let expected = [push(End::Right, &["z"]), Change::Members { kind, changes }];
    assert!(
        draft
            .steps()
            .into_iter()
            .map(|step| step.change)
            .eq(expected)
    );
}

#[test]
fn an_empty_collection_is_gone() {
    let (mut draft, stored) = list();
    let taken = stored;
    let known = Known {
        taken,
        ..Known::default()
    };
    let (end, most) = (End::Right, 5);
    let pop = step(Change::Pop { end, most }, Expiry::Keep);
    draft.apply(&pop, known, NOW_MS).unwrap();
    draft.settle();
    assert!(draft.counted(NOW_MS).is_none());
    assert_eq!(draft.steps(), [step(Change::Delete, Expiry::Keep)]);
}

#[test]
fn reading_changes_nothing() {
    let (draft, stored) = list();
    assert_eq!(values(&draft, &stored, 9), ["a", "b"]);
    assert_eq!(draft.steps(), []);
}

#[test]
fn a_key_that_takes_another_type_keeps_its_end_if_it_is_to() {
    let (mut draft, _) = list();
    change(&mut draft, set("x"));
    let steps = draft
        .steps()
        .into_iter()
        .map(|step| (step.change, step.expiry));
    let expected = [
        (Change::Delete, Expiry::Keep),
        (set("x"), Expiry::At(5_000)),
    ];
    assert!(steps.eq(expected));
}

#[test]
fn more_members_than_were_counted_are_no_matter() {
    let (mut draft, mut taken) = list();
    taken.push(element(3, "new"));
    let known = Known {
        taken,
        ..Known::default()
    };
    let (end, most) = (End::Left, 9);
    let pop = step(Change::Pop { end, most }, Expiry::Keep);
    let popped = draft.apply(&pop, known, NOW_MS).unwrap();
    assert_eq!(popped.members.len(), 3);
}

/// A command may keep thousands of pages, and only their members are counted.
#[test]
fn a_page_takes_no_memory_for_the_changed_members_behind_it() {
    let (mut draft, stored) = list();
    change(&mut draft, push(End::Right, &["c"; 1_000]));
    change(&mut draft, push(End::Right, &["x", "y", "z"]));
    for (backwards, expected) in [(false, ["a", "b", "c"]), (true, ["z", "y", "x"])] {
        let after = None;
        let (page, next) = draft.page((stored.clone(), None), &Start { after, backwards }, 3);
        let values: Vec<Bytes> = page.iter().map(|it| it.value.to_bytes()).collect();
        assert_eq!(values, expected.map(Bytes::from));
        assert_eq!(next.as_ref(), Some(&page[2].id));
        assert!(page.capacity() < 100, "{}", page.capacity());
    }
}
