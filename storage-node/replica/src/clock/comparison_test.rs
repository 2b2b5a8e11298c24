use annulus_causality::MAX_SKEW_MS;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;

/// The correct time when the node's monotonic clock begins, in milliseconds since 1970.
const BEGAN_MS: u64 = 1_800_000_000_000;

fn node(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn ring_of(nodes: u128) -> Comparison {
    let mut comparison = Comparison::default();
    comparison.set_others((2..=nodes).map(node).collect());
    comparison
}

/// Returns what a clock shows at this time if it is `ahead_ms` ahead of the correct time.
fn shown(at: Duration, ahead_ms: i64) -> u64 {
    let right = BEGAN_MS + u64::try_from(at.as_millis()).unwrap();
    right.saturating_add_signed(ahead_ms)
}

/// Lets the nodes 2, 3, … answer at this time, each within 2 ms. `ahead_ms` says how far each clock is ahead.
fn hear_all(comparison: &mut Comparison, at: Duration, ahead_ms: &[i64]) {
    for (number, ahead_ms) in (2..).zip(ahead_ms) {
        let said = shown(at + ms(1), *ahead_ms);
        comparison.hear(node(number), said, (at, at + ms(2)));
    }
}

/// Returns the doubt of a node whose clock is ahead by the first number. The other numbers are for the other nodes'
/// clocks.
fn doubt_among(ahead_ms: &[i64]) -> Option<ClockDoubt> {
    let mut comparison = ring_of(ahead_ms.len() as u128);
    hear_all(&mut comparison, ms(100), &ahead_ms[1..]);
    let now = ms(200);
    comparison.standing(shown(now, ahead_ms[0]), now).doubt
}

fn is_wrong(doubt: Option<ClockDoubt>) -> bool {
    matches!(doubt, Some(ClockDoubt::Wrong { .. }))
}

fn is_disputed(doubt: Option<ClockDoubt>) -> bool {
    matches!(doubt, Some(ClockDoubt::Disputed { .. }))
}

#[test]
fn one_wrong_clock_of_three_is_known_and_the_others_go_on() {
    for hour in [3_600_000, -3_600_000] {
        assert!(is_wrong(doubt_among(&[hour, 0, 0])));
        assert_eq!(doubt_among(&[0, hour, 0]), None);
        assert_eq!(doubt_among(&[0, 0, hour]), None);
    }
    let Some(ClockDoubt::Wrong { ahead_ms }) = doubt_among(&[-60_000, 3, -2]) else {
        panic!("a minute behind");
    };
    assert!((-60_010..-59_990).contains(&ahead_ms), "{ahead_ms}");
}

#[test]
fn without_a_majority_nobody_is_right() {
    assert!(is_disputed(doubt_among(&[0, 3_600_000])));
    assert!(is_disputed(doubt_among(&[0, 0, 3_600_000, 3_600_000])));
    assert!(is_disputed(doubt_among(&[3_600_000, 3_600_000, 0, 0])));
    assert_eq!(doubt_among(&[0, 0, 0, 3_600_000]), None);
}

#[test]
fn two_clocks_may_be_as_far_apart_as_stamps() {
    assert_eq!(2 * MAX_OFF_MS.unsigned_abs(), MAX_SKEW_MS);
    assert_eq!(doubt_among(&[0, 490]), None);
    assert_eq!(doubt_among(&[490, 0]), None);
    assert!(is_disputed(doubt_among(&[0, 510])));
}

#[test]
fn a_node_that_starts_waits_for_a_majority_and_who_goes_down_later_takes_nothing_back() {
    let now = ms(10);
    let right = |comparison: &Comparison, at| comparison.standing(shown(at, 0), at).doubt;
    assert_eq!(right(&ring_of(1), now), None, "a ring of one");
    for (nodes, needed) in [(2, 1), (3, 1), (4, 2), (5, 2), (7, 3), (1_000, 7)] {
        let mut comparison = ring_of(nodes);
        for heard in 0..needed {
            let unheard = ClockDoubt::Unheard { heard, needed };
            assert_eq!(right(&comparison, now), Some(unheard), "of {nodes}");
            assert!(!comparison.has_heard_enough());
            let number = 2 + heard as u128;
            comparison.hear(node(number), shown(now, 0), (now, now));
        }
        assert_eq!(right(&comparison, now), None, "of {nodes}");
        assert!(comparison.has_heard_enough());
        assert_eq!(right(&comparison, 100 * COUNTS_FOR), None);
    }
    let nowhere = Comparison::default();
    assert!(right(&nowhere, now).is_some(), "before the first placement");
}

#[test]
fn a_step_of_the_own_clock_shows_before_anybody_is_heard_again() {
    let mut comparison = ring_of(3);
    hear_all(&mut comparison, ms(100), &[0, 0]);
    let standing = |ahead_ms| comparison.standing(shown(ms(101), ahead_ms), ms(101));
    assert_eq!(standing(0).doubt, None);
    assert!(is_wrong(standing(-3_000).doubt));
    assert_eq!(standing(0).doubt, None, "and set right again");
}

#[test]
fn a_wrong_clock_does_not_become_right_by_hearing_nobody() {
    let mut comparison = ring_of(3);
    hear_all(&mut comparison, ms(100), &[0, 0]);
    let later = 2 * COUNTS_FOR;
    let doubt = |ahead_ms| comparison.standing(shown(later, ahead_ms), later).doubt;
    assert!(is_wrong(doubt(3_600_000)));
    assert_eq!(doubt(0), None, "once it is set right");
}

#[test]
fn a_wrong_clock_does_not_become_right_when_the_only_node_that_was_heard_leaves() {
    let now = ms(200);
    let doubt =
        |comparison: &Comparison, ahead_ms| comparison.standing(shown(now, ahead_ms), now).doubt;
    let mut comparison = ring_of(3);
    hear_all(&mut comparison, ms(100), &[0]);
    comparison.set_others(vec![node(3)]);
    assert!(is_disputed(doubt(&comparison, 3_600_000)));
    assert_eq!(doubt(&comparison, 0), None, "a right clock goes on");
    assert_eq!(comparison.heard(), [], "only members are asked again");
}

#[test]
fn the_wrong_clock_of_a_node_that_has_left_counts_only_until_enough_members_are_heard() {
    let now = ms(200);
    let doubt = |comparison: &Comparison| comparison.standing(shown(now, 0), now).doubt;
    let after_it_left = |others: Vec<NodeId>| {
        let mut comparison = ring_of(3);
        hear_all(&mut comparison, ms(100), &[3_600_000]);
        comparison.set_others(others);
        comparison
    };
    assert_eq!(doubt(&after_it_left(Vec::new())), None, "a ring of one");
    let mut comparison = after_it_left(vec![node(3)]);
    assert!(is_disputed(doubt(&comparison)));
    comparison.hear(node(3), shown(now, 0), (now, now));
    assert_eq!(doubt(&comparison), None);
    assert_eq!(comparison.heard.len(), 1);
}

/// While a virtual machine is paused, its wall clock and its monotonic clock both stand still.
#[test]
fn a_paused_machine_learns_from_the_next_answers_that_it_is_behind() {
    let mut comparison = ring_of(3);
    hear_all(&mut comparison, ms(100), &[0, 0]);
    let own = |at| shown(at, 0);
    assert_eq!(comparison.standing(own(ms(101)), ms(101)).doubt, None);
    hear_all(&mut comparison, ms(200), &[3_000, 3_000]);
    assert!(is_wrong(comparison.standing(own(ms(203)), ms(203)).doubt));
    // The wall clock is corrected; the monotonic clock stays as it is.
    let set = shown(ms(204), 3_000);
    assert_eq!(comparison.standing(set, ms(204)).doubt, None);
}

#[test]
fn a_slow_link_makes_no_clock_wrong_and_a_quick_answer_counts_longer_than_a_slow_one() {
    let mut comparison = ring_of(2);
    // The question took 1 s, the answer no time. A symmetric estimate would be wrong by 500 ms.
    let slow = (ms(0), ms(1_000));
    comparison.hear(node(2), shown(ms(1_000), 0), slow);
    let standing = |comparison: &Comparison, ahead_ms| {
        comparison.standing(shown(ms(2_000), ahead_ms), ms(2_000))
    };
    assert_eq!(standing(&comparison, 0), ClockStanding::default());
    assert_eq!(standing(&comparison, 900).doubt, None, "it may be right");
    comparison.hear(node(2), shown(ms(1_100), 0), (ms(1_100), ms(1_101)));
    comparison.hear(node(2), shown(ms(1_200), 0), (ms(1_200), ms(2_000)));
    assert!(is_disputed(standing(&comparison, 900).doubt));
}

#[test]
fn who_does_not_say_what_time_it_is_was_heard_all_the_same() {
    let mut comparison = ring_of(3);
    comparison.hear(node(2), 0, (ms(1), ms(2)));
    let standing = comparison.standing(shown(ms(3), 99_999), ms(3));
    assert_eq!(standing, ClockStanding::default());
}

#[test]
fn who_does_not_answer_does_not_keep_others_from_being_asked() {
    let mut comparison = ring_of(40);
    let asked: Vec<_> = (0..3).flat_map(|_| comparison.next_to_ask()).collect();
    assert!((2..=40).all(|number| asked.contains(&node(number))));
}

#[test]
fn strangers_and_those_that_left_do_not_count() {
    let mut comparison = ring_of(3);
    comparison.hear(node(9), shown(ms(1), 0), (ms(1), ms(2)));
    assert!(comparison.standing(shown(ms(3), 0), ms(3)).doubt.is_some());
    hear_all(&mut comparison, ms(4), &[0, 5_000]);
    comparison.set_others(vec![node(3)]);
    assert!(is_disputed(
        comparison.standing(shown(ms(9), 0), ms(9)).doubt
    ));
}

proptest! {
    /// Whatever the other clocks show: two nodes that trust their clocks, and compared them with the same ones,
    /// differ by no more than timestamps may.
    #[test]
    fn two_sure_clocks_are_within_the_skew(
        ahead_ms in prop::collection::vec(-1_500..1_500_i64, 2..8),
    ) {
        let sure: Vec<i64> = (0..ahead_ms.len())
            .filter(|at| {
                let mut seen = ahead_ms.clone();
                seen.swap(0, *at);
                doubt_among(&seen).is_none()
            })
            .map(|at| ahead_ms[at])
            .collect();
        let (least, most) = (sure.iter().min(), sure.iter().max());
        // Answers take 2 ms, and all times are rounded down to whole milliseconds.
        let apart = least.zip(most).map_or(0, |(least, most)| most - least);
        prop_assert!(apart <= 500 + 10, "{sure:?} of {ahead_ms:?}");
    }

    #[test]
    fn a_majority_that_agrees_is_sure_whatever_the_others_say(
        agree in 2..6_usize,
        lies in prop::collection::vec(any::<u64>(), 0..5),
    ) {
        let lies = &lies[..lies.len().min(agree - 1)];
        let mut comparison = ring_of((agree + lies.len()) as u128);
        hear_all(&mut comparison, ms(100), &vec![0; agree - 1]);
        for (number, said) in (1 + agree as u128..).zip(lies) {
            comparison.hear(node(number), *said, (ms(100), ms(102)));
        }
        prop_assert_eq!(comparison.standing(shown(ms(200), 0), ms(200)).doubt, None);
    }

    #[test]
    fn absurd_times_are_taken(
        said in any::<u64>(),
        wall in any::<u64>(),
        now in any::<u64>(),
    ) {
        let mut comparison = ring_of(2);
        comparison.hear(node(2), said, (Duration::ZERO, ms(now)));
        comparison.hear(node(2), u64::MAX - said, (Duration::MAX, Duration::MAX));
        let _ = comparison.standing(wall, ms(now));
    }
}
