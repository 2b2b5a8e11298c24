use super::*;
use crate::keyspace::examples::{first, ring};
use crate::keyspace::{ConflictPolicy, Eviction};

fn name(name: &str) -> KeyspaceName {
    KeyspaceName::new(name).unwrap()
}

fn ttl(seconds: i64) -> KeyspaceRules {
    KeyspaceRules {
        default_ttl: Some(seconds),
        ..KeyspaceRules::default()
    }
}

fn conflict(policy: ConflictPolicy) -> KeyspaceRules {
    KeyspaceRules {
        conflict: Some(policy),
        ..KeyspaceRules::default()
    }
}

fn create(keyspace: &str, rules: KeyspaceRules, manager: &str) -> Change {
    Change::Create {
        name: name(keyspace),
        rules,
        manager: manager.to_owned(),
    }
}

fn set(keyspace: &str, rules: KeyspaceRules, manager: &str) -> Change {
    Change::Set {
        name: name(keyspace),
        rules,
        manager: manager.to_owned(),
    }
}

fn delete(keyspace: &str, manager: &str) -> Change {
    Change::Delete {
        name: name(keyspace),
        manager: manager.to_owned(),
    }
}

fn code(document: &Document, change: &Change) -> ErrorCode {
    document.after(change, &ring(3)).unwrap_err().code
}

#[test]
fn what_is_asked_for_again_changes_nothing() {
    let held = first(&[]);
    let wanted = create("sessions", ttl(60), "");
    let next = held.after(&wanted, &ring(3)).unwrap().unwrap();
    assert_eq!((next.version, held.version), (2, 1));
    assert_eq!(next.after(&wanted, &ring(3)), Ok(None));
    assert_eq!(
        next.after(&set("sessions", ttl(60), ""), &ring(3)),
        Ok(None)
    );
    assert_eq!(next.after(&Change::Voters, &ring(3)), Ok(None));
    let other = create("sessions", ttl(61), "");
    assert_eq!(code(&next, &other), ErrorCode::Conflict);
}

#[test]
fn what_is_left_out_is_wanted_as_the_default() {
    let made = create("sessions", conflict(ConflictPolicy::Lww), "");
    let held = first(&[]).after(&made, &ring(3)).unwrap().unwrap();
    let nothing_given = KeyspaceRules::default();
    let refused = create("sessions", nothing_given.clone(), "");
    assert_eq!(code(&held, &refused), ErrorCode::Conflict, "it is lww");
    let level = KeyspaceRules {
        read: Some(Consistency::Quorum),
        ..conflict(ConflictPolicy::Lww)
    };
    let refused = create("sessions", level, "");
    assert_eq!(code(&held, &refused), ErrorCode::Conflict, "as the cluster");
    let same = create("data", nothing_given, "");
    assert_eq!(held.after(&same, &ring(3)), Ok(None));
    let spelled_out = KeyspaceRules {
        default_ttl: Some(0),
        ..conflict(ConflictPolicy::Lww)
    };
    let same = create("sessions", spelled_out, "");
    assert_eq!(held.after(&same, &ring(3)), Ok(None));
}

#[test]
fn a_restored_keyspace_is_the_one_that_its_application_creates() {
    let original = ttl(60).keyspace(name("carts"), Levels::QUORUM).unwrap();
    let restored = create("carts", KeyspaceRules::of(&original), "");
    let mut ring = ring(3);
    let held = first(&[]).after(&restored, &ring).unwrap().unwrap();
    let again = create("carts", ttl(60), "");
    assert_eq!(held.after(&again, &ring), Ok(None));
    ring.levels.write = Consistency::All;
    let refused = held.after(&again, &ring).unwrap_err().message;
    assert!(
        refused.contains(r#"(write is "quorum", not "all")"#),
        "{refused}"
    );
}

#[test]
fn two_names_of_a_level_are_the_same_rule() {
    let with = |read: &str, write: &str| {
        let rules = KeyspaceRules {
            read: Some(read.parse().unwrap()),
            write: Some(write.parse().unwrap()),
            ..KeyspaceRules::default()
        };
        create("a", rules, "")
    };
    let held = first(&[]).after(&with("1", "quorum"), &ring(3));
    let again = with("one", "local_quorum");
    assert_eq!(held.unwrap().unwrap().after(&again, &ring(3)), Ok(None));
}

#[test]
fn a_refused_creation_says_what_differs() {
    let why = |(made, wanted): (Change, Change)| {
        let held = first(&[]).after(&made, &ring(3)).unwrap().unwrap();
        held.after(&wanted, &ring(3)).unwrap_err().message
    };
    let by = |seconds, manager| create("a", ttl(seconds), manager);
    for (changes, expected) in [
        ((by(1, ""), by(2, "")), "(default_ttl is 1, not 2)"),
        ((by(1, "operator"), by(1, "")), "managed by operator"),
        ((by(1, ""), by(1, "operator")), "(it has no manager)"),
    ] {
        let message = why(changes);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_deletion_means_the_keyspace_that_was_there() {
    let (create, delete) = (create("a", ttl(1), ""), delete("a", ""));
    let held = first(&[]).after(&create, &ring(3)).unwrap().unwrap();
    let meant = held.deleted_by(&delete);
    assert!(meant.is_some() && held.deleted_by(&create).is_none());
    let unchanged = held.unchanged();
    assert_eq!(unchanged.version, held.version + 1);
    assert_eq!(unchanged.deleted_by(&delete), meant);
    let gone = held.after(&delete, &ring(3)).unwrap().unwrap();
    assert_eq!(gone.deleted_by(&delete), None);
    let again = gone.after(&create, &ring(3)).unwrap().unwrap();
    assert!(
        again
            .deleted_by(&delete)
            .is_some_and(|it| Some(it) != meant)
    );
}

#[test]
fn the_conflict_policy_is_for_ever() {
    let made = create("sessions", conflict(ConflictPolicy::Lww), "");
    let held = first(&[]).after(&made, &ring(3)).unwrap().unwrap();
    let change = set("sessions", conflict(ConflictPolicy::Siblings), "");
    let refused = held.after(&change, &ring(3)).unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidArgument);
    assert!(refused.message.contains("can't be changed"), "{refused}");
    let same = set("sessions", conflict(ConflictPolicy::Lww), "");
    assert_eq!(held.after(&same, &ring(3)), Ok(None));
}

#[test]
fn a_cache_is_one_for_ever_and_may_evict_otherwise() {
    let evict = |evict| KeyspaceRules {
        evict: Some(evict),
        ..KeyspaceRules::default()
    };
    let made = create("pages", evict(Eviction::Lru), "");
    let held = first(&["carts"]).after(&made, &ring(3)).unwrap().unwrap();
    let change = set("pages", evict(Eviction::Lfu), "");
    assert!(held.after(&change, &ring(3)).unwrap().is_some());
    let change = set("carts", evict(Eviction::Lru), "");
    assert_eq!(code(&held, &change), ErrorCode::InvalidArgument);
}

#[test]
fn what_can_not_be_is_refused() {
    let held = first(&["carts"]);
    let level = |read: &str| KeyspaceRules {
        read: Some(read.parse().unwrap()),
        ..KeyspaceRules::default()
    };
    for (change, expected) in [
        (create("a", ttl(-1), ""), ErrorCode::InvalidArgument),
        (create("a", level("4"), ""), ErrorCode::InvalidArgument),
        (
            set("data", conflict(ConflictPolicy::Siblings), ""),
            ErrorCode::InvalidArgument,
        ),
        (set("absent", ttl(1), ""), ErrorCode::NotFound),
        (delete("absent", ""), ErrorCode::NotFound),
        (delete("kv", ""), ErrorCode::InvalidArgument),
        (
            set("types", conflict(ConflictPolicy::Lww), ""),
            ErrorCode::InvalidArgument,
        ),
    ] {
        assert_eq!(code(&held, &change), expected, "{change:?}");
    }
    let mut full = held;
    for number in 0..MAX_KEYSPACES {
        full.keyspaces
            .insert(format!("k{number}"), Entry::default());
    }
    assert_eq!(code(&full, &create("a", ttl(1), "")), ErrorCode::TooLarge);
}

#[test]
fn who_looks_after_a_keyspace_changes_it_alone() {
    let manager = "KVKeyspace shop/carts";
    let held = first(&["carts"]);
    let held = held.after(&set("carts", ttl(5), manager), &ring(3));
    let held = held.unwrap().unwrap();
    for change in [
        set("carts", ttl(6), ""),
        delete("carts", ""),
        delete("carts", "KVKeyspace other/carts"),
        create("carts", ttl(5), ""),
    ] {
        assert_eq!(code(&held, &change), ErrorCode::Conflict, "{change:?}");
    }
    let gone = held.after(&delete("carts", manager), &ring(3));
    assert!(gone.unwrap().is_some());
}

#[test]
fn the_nodes_that_stay_are_the_next_voters() {
    let held = first(&[]);
    let mut grown = ring(4);
    let next = held.after(&Change::Voters, &grown).unwrap().unwrap();
    assert_eq!(next.voters.len(), 4);
    grown.staying.pop_first();
    let next = next.after(&create("a", ttl(1), ""), &grown);
    assert_eq!(next.unwrap().unwrap().voters.len(), 3);
}
