use annulus_causality::VnodeId;
use annulus_ring::NodeId;
use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

use super::{Origin, Page, Rebuilding, owners_needed};

fn node(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

fn page(vnode: u64, serving: bool, last: Option<&'static [u8]>) -> Page {
    let keys = u64::from(last.is_some());
    Page {
        vnode: VnodeId(vnode),
        serving,
        began_empty: false,
        last: last.map(Bytes::from_static),
        keys,
        bytes: 10 * keys,
    }
}

fn is_complete(rebuilding: &Rebuilding, others: &[NodeId]) -> bool {
    rebuilding.is_complete(others, owners_needed(others.len()))
}

fn begun(origin: Origin) -> Rebuilding {
    Rebuilding::begin(origin, 1)
}

#[test]
fn inherited_promises_only_grow_and_never_lie_far_ahead() {
    let (mut joining, now_ms) = (begun(Origin::Joining), 1000);
    for (end, kept) in [(7, 7), (0, 7), (u64::MAX, 61_000_000)] {
        joining.inherit_promises(end, now_ms);
        assert_eq!(joining.inherited_promises, kept);
    }
}

#[test]
fn it_takes_as_many_others_as_a_majority_can_not_avoid() {
    for (others, needed) in [(0, 1), (1, 1), (2, 2), (3, 2), (4, 3), (6, 4)] {
        assert_eq!(owners_needed(others), needed, "{others} others");
    }
}

#[test]
fn an_owner_counts_once_it_was_read_to_its_end() {
    let others = [node(1), node(2)];
    let mut lost = begun(Origin::Lost);
    assert!(lost.take(node(1), &page(7, true, Some(b"a"))));
    assert_eq!(lost.position(node(1)).as_deref(), Some(&b"a"[..]));
    assert!(!lost.is_read(node(1)));
    assert!(lost.take(node(1), &page(7, true, None)));
    assert!(
        lost.is_read(node(1)) && !is_complete(&lost, &others),
        "one of two"
    );
    assert!(lost.take(node(2), &page(8, true, None)));
    assert!(is_complete(&lost, &others));
    assert!(
        !is_complete(&lost, &[node(1), node(3)]),
        "the owners changed"
    );
    assert_eq!(
        (lost.sources[&node(1)].keys, lost.sources[&node(1)].bytes),
        (1, 10)
    );
}

#[test]
fn an_owner_that_lost_its_data_in_between_is_read_from_the_start() {
    let mut lost = begun(Origin::Lost);
    assert!(lost.take(node(1), &page(7, true, Some(b"a"))));
    assert!(!lost.take(node(1), &page(9, true, None)), "another vnode");
    assert_eq!(lost.position(node(1)), None);
    assert!(!lost.is_read(node(1)));
}

#[test]
fn new_owners_prove_nothing_to_one_that_lost_data() {
    let others = [node(1), node(2)];
    for origin in [Origin::Lost, Origin::Damaged] {
        let mut lost = begun(origin);
        assert!(!lost.take(node(1), &page(7, false, None)));
        assert!(lost.take(node(2), &page(8, true, None)));
        assert!(!is_complete(&lost, &others));
    }
}

#[test]
fn a_source_that_was_replaced_halfway_is_not_missed() {
    let mut new = begun(Origin::New);
    assert!(new.take(node(1), &page(7, true, Some(b"a"))));
    assert!(new.take(node(2), &page(8, true, None)));
    assert!(is_complete(&new, &[node(2)]));
    assert!(!new.began_empty());
}

#[test]
fn a_lost_copy_begins_empty_only_if_all_of_its_sources_did() {
    let marked = Page {
        began_empty: true,
        ..page(7, true, None)
    };
    for (origin, inherits) in [
        (Origin::Lost, true),
        (Origin::Damaged, true),
        (Origin::Older, false),
        (Origin::Joining, false),
    ] {
        let mut copy = begun(origin);
        assert!(!copy.inherits_empty_beginning(), "it has no source");
        assert!(copy.take(node(1), &marked));
        // Its node restarts.
        let text = serde_json::to_vec(&copy).unwrap();
        let mut copy: Rebuilding = serde_json::from_slice(&text).unwrap();
        assert!(copy.take(node(2), &marked));
        assert!(copy.take(node(3), &page(8, true, Some(b"a"))));
        assert_eq!(copy.inherits_empty_beginning(), inherits, "{origin:?}");
        assert!(copy.take(node(3), &page(8, true, None)));
        assert!(!copy.inherits_empty_beginning(), "one source has the data");
    }
}

#[test]
fn a_ring_of_new_nodes_begins_to_serve_and_a_lone_lost_copy_never() {
    let others = [node(1), node(2)];
    let mut new = begun(Origin::New);
    assert!(new.take(node(1), &page(7, false, None)));
    assert!(!is_complete(&new, &others));
    assert!(new.take(node(2), &page(8, true, None)));
    assert!(is_complete(&new, &others));
    assert!(is_complete(&begun(Origin::New), &[]));
    assert!(!is_complete(&begun(Origin::Lost), &[]));
}

#[test]
fn a_copy_that_a_move_has_made_the_only_one_serves_with_what_it_has() {
    let joining = begun(Origin::Joining);
    assert!(is_complete(&joining, &[]));
    assert!(!is_complete(&joining, &[node(1)]));
}

proptest! {
    /// Whatever the owners answer, and in whichever order: a vnode that lost its data serves only after enough
    /// others were read that every majority of the owners contains one of them, or this vnode itself.
    #[test]
    fn every_majority_of_the_others_and_itself_is_covered(
        others in 1_usize..7,
        pages in prop::collection::vec((0_u128..7, 1_u64..3, any::<bool>(), any::<bool>()), 0..40),
    ) {
        let owners: Vec<_> = (0..others as u128).map(node).collect();
        let mut lost = begun(Origin::Damaged);
        for (owner, vnode, serving, ends) in pages {
            let last = if ends { None } else { Some(&b"k"[..]) };
            lost.take(node(owner), &page(vnode, serving, last));
        }
        let read = owners.iter().filter(|owner| lost.is_read(**owner)).count();
        let all = others + 1;
        let majority = all / 2 + 1;
        // Acknowledged writes that counted this vnode are on at least `majority - 1` of the others.
        let avoidable = others - (majority - 1);
        prop_assert_eq!(is_complete(&lost, &owners), read > avoidable);
    }

    #[test]
    fn progress_survives_its_encoding(last in prop::option::of(prop::collection::vec(any::<u8>(), 0..9))) {
        let mut lost = begun(Origin::Lost);
        let taken = Page { last: last.map(Bytes::from), ..page(u64::MAX, true, None) };
        lost.take(node(3), &taken);
        let text = serde_json::to_vec(&lost).unwrap();
        prop_assert_eq!(serde_json::from_slice::<Rebuilding>(&text).unwrap(), lost);
    }
}
