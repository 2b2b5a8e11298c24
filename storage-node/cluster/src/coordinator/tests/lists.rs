//! Lists that many clients take elements from at the same time.

use std::time::Duration;

use annulus_proto::model::{Consistency, ErrorCode, Key, KeyspaceName, Outcome};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{
    Change, Content, End, Expiry, Kind, Member, MemberChange, Only, Precision, ReadValue, Refusal,
    Scalar, Step, Update, Updated,
};
use bytes::Bytes;
use futures::future::{join, join_all};

use super::adds::change_key;
use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::half_updates::update;
use super::slow_logs::{before_the_logs, count};

/// Deadline of a request. Thousands of elements take seconds on a busy machine.
const SOON: Duration = Duration::from_secs(30);

async fn push(node: &TestNode, end: End, values: impl IntoIterator<Item = u32>) {
    let values = values.into_iter().map(|value| value.to_string().into());
    let values = values.collect();
    let pushed = change_key(node, "l", Change::Push { end, values }, SOON).await;
    assert!(matches!(pushed, Ok(Updated::Done(_))), "{pushed:?}");
}

async fn pop(node: &TestNode, end: End, most: usize) -> Vec<Bytes> {
    let popped = change_key(node, "l", Change::Pop { end, most }, SOON).await;
    let Ok(Updated::Done(answers)) = popped else {
        panic!("{popped:?}");
    };
    let taken = answers.iter().flat_map(|answer| &answer.members);
    let values = taken.filter_map(|taken| taken.value.as_ref());
    values.map(Scalar::to_bytes).collect()
}

async fn first_elements(node: &TestNode, limit: usize) -> Vec<Member> {
    let page = node.coordinator.read_value(ReadValue {
        keyspace: KeyspaceName::types(),
        key: Key::new("l".to_owned()).unwrap(),
        after: None,
        limit,
        backwards: false,
        read: None,
        deadline: SystemClock.now() + SOON,
    });
    let Content::Members { members, .. } = page.await.unwrap().unwrap().content else {
        panic!("no list");
    };
    members
}

#[tokio::test]
async fn many_pops_at_once_get_an_element_each_and_share_a_read() {
    const POPS: usize = 50;
    // Each pop may go to the owner that makes the change, which tells the other two.
    const MOST_MESSAGES: usize = 3 * POPS + 10;
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let mut messages = usize::MAX;
    // What was read is given for a moment only, which may be over at once while others use the processors.
    for _ in 0..5 {
        push(node, End::Right, 0..100).await;
        cluster.take_traffic();
        let popped = join_all((0..POPS).map(|_| pop(node, End::Left, 1))).await;
        let mut popped: Vec<u32> = popped
            .iter()
            .map(|one| std::str::from_utf8(&one[0]).unwrap().parse().unwrap())
            .collect();
        popped.sort_unstable();
        assert_eq!(popped, (0..50).collect::<Vec<_>>());
        messages = messages.min(cluster.take_traffic().0);
        assert_eq!(pop(node, End::Left, 100).await.len(), 50);
        assert_eq!(pop(node, End::Left, 1).await, [""; 0]);
        if messages <= MOST_MESSAGES {
            return;
        }
    }
    panic!("{messages} messages");
}

/// If pops waited on, each of a long line would begin when its time is nearly over, and might lose its element.
#[tokio::test]
async fn a_pop_that_waits_in_vain_is_refused_early_and_goes_to_no_other_owner() {
    let cluster = Cluster::start(3).await;
    let (owners, _) = cluster.owners(&Ask::key("l").typed());
    let node = &cluster.nodes[owners[0]];
    push(node, End::Right, 0..2).await;
    cluster.fail(owners[1], Fault::Hangs);
    cluster.fail(owners[2], Fault::Hangs);
    let (end, most) = (End::Left, 1);
    let pop = |within| change_key(node, "l", Change::Pop { end, most }, within);
    let behind = async {
        cluster.until_stuck(1).await; // the first has its turn, and reads in vain
        tokio::time::pause(); // from here on, only timers are waited for
        let second = pop(Duration::from_millis(1_600));
        tokio::time::timeout(Duration::from_millis(1_500), second).await
    };
    let told = tokio::select! {
        first = pop(SOON) => panic!("its owners stand still: {first:?}"),
        told = behind => told,
    };
    let error = told.expect("an early answer").unwrap_err();
    let (code, outcome) = (error.code, error.outcome);
    assert_eq!((code, outcome), (ErrorCode::Timeout, Outcome::Rejected));
}

#[tokio::test]
async fn a_crowd_empties_a_list_and_is_told_so() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    for end in [End::Left, End::Right, End::Left] {
        push(node, End::Right, 10..30).await;
        let popped = join_all((0..200).map(|_| pop(node, end, 1))).await;
        let mut popped: Vec<Bytes> = popped.into_iter().flatten().collect();
        popped.sort_unstable();
        let all: Vec<Bytes> = (10..30).map(|value| value.to_string().into()).collect();
        assert_eq!(popped, all);
        // What comes afterwards is found, at either end.
        push(node, End::Right, [7]).await;
        assert_eq!(pop(node, end, 1).await, ["7"]);
        assert_eq!(pop(node, end, 1).await, [""; 0]);
        push(node, End::Left, [8]).await;
        assert_eq!(pop(node, end, 1).await, ["8"]);
    }
}

#[tokio::test]
async fn what_is_pushed_to_an_end_is_popped_there_first() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    push(node, End::Right, 0..100).await;
    for end in [End::Left, End::Right] {
        pop(node, end, 1).await;
        for value in 200..205 {
            push(node, end, [value, value + 100]).await;
            assert_eq!(pop(node, end, 1).await, [(value + 100).to_string()]);
            assert_eq!(pop(node, end, 1).await, [value.to_string()]);
        }
    }
    assert_eq!(pop(node, End::Left, 2).await, ["1", "2"]);
    assert_eq!(pop(node, End::Right, 2).await, ["98", "97"]);
}

/// Gives all owners the list 0 to 9. Returns the owner that changes it, and the positions of the others.
async fn ten_elements(cluster: &Cluster) -> (&TestNode, Vec<usize>) {
    let (mut owners, _) = cluster.owners(&Ask::key("l").typed());
    let (node, end) = (&cluster.nodes[owners.remove(0)], End::Right);
    let values = (0..10).map(|value| value.to_string().into()).collect();
    let steps = [("l", Change::Push { end, values })];
    update(node, Consistency::All, steps).await.unwrap();
    (node, owners)
}

#[tokio::test]
async fn a_push_that_only_the_other_owners_have_written_is_popped_first() {
    let cluster = Cluster::start(3).await;
    let ((node, _), end) = (ten_elements(&cluster).await, End::Left);
    let steps = [("l", Change::Pop { end, most: 1 })];
    update(node, Consistency::All, steps).await.unwrap();
    node.engine.hold();
    push(node, end, [77]).await;
    assert_eq!(before_the_logs(&cluster, pop(node, end, 1)).await, ["77"]);
}

#[tokio::test]
async fn a_pop_during_an_insertion_does_not_hide_it_from_the_next_pop() {
    let cluster = Cluster::start(3).await;
    let (node, others) = ten_elements(&cluster).await;
    let insert = Change::Insert {
        beside: first_elements(node, 2).await[1].id.clone(),
        before: true,
        values: vec!["new".into()],
    };
    node.engine.hold();
    for other in others {
        cluster.fail(other, Fault::HoldsMerges);
    }
    let during = async {
        cluster.until_stuck(2).await;
        before_the_logs(&cluster, pop(node, End::Left, 1)).await
    };
    let (inserted, popped) = join(change_key(node, "l", insert, SOON), during).await;
    assert!(matches!(inserted, Ok(Updated::Done(_))), "{inserted:?}");
    assert_eq!(popped, ["0"]);
    assert_eq!(pop(node, End::Left, 1).await, ["new"]);
}

#[tokio::test]
async fn a_pop_that_meets_a_part_of_a_push_takes_its_first_element() {
    let cluster = Cluster::start(3).await;
    let ((node, others), end) = (ten_elements(&cluster).await, End::Right);
    update(
        node,
        Consistency::All,
        [("l", Change::Pop { end, most: 10 })],
    )
    .await
    .unwrap();
    node.engine.hold();
    for other in &others {
        cluster.fail(*other, Fault::HoldsAfterOneMerge);
    }
    let during = async {
        cluster.until_stuck(4).await;
        for other in &others {
            cluster.nodes[*other].replica.settled().await.unwrap();
        }
        before_the_logs(&cluster, pop(node, end, 1)).await
    };
    let ((), popped) = join(push(node, End::Left, [1, 2, 3]), during).await;
    assert_eq!(popped, ["1"]);
}

#[tokio::test]
async fn an_update_that_finds_a_list_unchanged_pops_its_first_element() {
    let cluster = Cluster::start(3).await;
    let ((node, _), end) = (ten_elements(&cluster).await, End::Left);
    let counted = count(node, "l", Precision::Exact).await.unwrap();
    let pop_if = async |only| {
        let members = Some(counted.members_version);
        let steps = [
            ("l", Change::Look { only, members }),
            ("l", Change::Pop { end, most: 1 }),
        ];
        update(node, Consistency::All, steps).await.unwrap()
    };
    join(pop_if(Only::Absent), pop_if(Only::Present)).await;
    assert_eq!(pop(node, end, 1).await, ["1"]);
}

#[tokio::test]
async fn thousands_of_deleted_elements_are_passed_over_in_a_few_reads() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    for _ in 0..4 {
        push(node, End::Right, 0..5_000).await;
    }
    let deleted = change_key(node, "l", Change::Delete, SOON).await;
    assert!(matches!(deleted, Ok(Updated::Done(_))), "{deleted:?}");
    push(node, End::Right, [7]).await;
    cluster.take_traffic();
    assert_eq!(pop(node, End::Left, 1).await, ["7"]);
    let (messages, _) = cluster.take_traffic();
    assert!(messages <= 12, "{messages} messages");
}

#[tokio::test]
async fn who_pops_more_in_one_update_than_it_may_is_told_so() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    for number in 0..12_u8 {
        let values = vec![Bytes::from(vec![number; 1_000_000])];
        let end = End::Right;
        let pushed = change_key(node, "l", Change::Push { end, values }, SOON).await;
        assert!(matches!(pushed, Ok(Updated::Done(_))), "{pushed:?}");
    }
    let most = 100;
    let take = || Step {
        key: Key::new("l".to_owned()).unwrap(),
        change: Change::Pop {
            end: End::Left,
            most,
        },
        expiry: Expiry::Keep,
    };
    let update = Update {
        keyspace: KeyspaceName::types(),
        steps: vec![take(), take()],
        read: None,
        write: None,
        short_pops: false,
        deadline: SystemClock.now() + SOON,
    };
    let refused = node.coordinator.update(update).await;
    let (step, why) = (1, Refusal::TooLarge);
    assert_eq!(refused, Ok(Updated::Refused { step, why }));
    // Nothing was removed, and one pop after the other gets everything in its order.
    let first = pop(node, End::Left, most).await;
    assert!(first.len() < 12, "all fit one update");
    let popped = [first, pop(node, End::Left, most).await].concat();
    let numbers: Vec<u8> = popped.iter().map(|value| value[0]).collect();
    assert_eq!(numbers, (0..12).collect::<Vec<u8>>());
}

#[tokio::test]
async fn a_pop_of_what_its_update_has_pushed_leaves_the_next_element_first() {
    let cluster = Cluster::start(3).await;
    let (node, end) = (&cluster.nodes[0], End::Left);
    push(node, End::Right, 0..10).await;
    for next in 0..5 {
        let values = vec!["x".into()];
        let steps = [
            ("l", Change::Push { end, values }),
            ("l", Change::Pop { end, most: 1 }),
        ];
        update(node, Consistency::All, steps).await.unwrap();
        assert_eq!(pop(node, end, 1).await, [next.to_string()]);
    }
}

#[tokio::test]
async fn a_pop_passes_what_its_update_has_removed_in_a_few_reads() {
    const REMOVED: usize = 500;
    let cluster = Cluster::start(3).await;
    let (node, end, kind) = (&cluster.nodes[0], End::Left, Kind::List);
    let values = (0..600).map(|value| value.to_string().into()).collect();
    let pushed = Change::Push {
        end: End::Right,
        values,
    };
    update(node, Consistency::All, [("l", pushed)])
        .await
        .unwrap();
    let changes = first_elements(node, REMOVED)
        .await
        .into_iter()
        .map(|it| MemberChange::remove(it.id, Only::Always))
        .collect();
    cluster.take_traffic();
    let steps = [
        ("l", Change::Members { kind, changes }),
        ("l", Change::Pop { end, most: 1 }),
    ];
    update(node, Consistency::All, steps).await.unwrap();
    let (_, bytes) = cluster.take_traffic();
    assert!(bytes < REMOVED * 2_000, "{bytes} bytes");
    assert_eq!(pop(node, end, 1).await, ["501"]);
}
