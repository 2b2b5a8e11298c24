//! An owner makes a write, and its answer to the coordinator is lost while others replace the value. The coordinator's
//! second try must not bring that value back, however many writes have followed.
#![expect(clippy::unwrap_used, reason = "a test that can't go on has failed")]

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{RECENT_REQUESTS_MAX, RequestId};
use annulus_node::simulation::{Mistake, SimNode, Terms, Way};
use annulus_proto::model::{ErrorCode, Key, KeyspaceName, Outcome};
use annulus_ring::NodeIndex;
use bytes::Bytes;
use futures::future::join;
use tokio::time::sleep;

use crate::simulation::plan::{Plan, no_hints};
use crate::simulation::replaced;
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::two_losses::HEARD;

/// Returns the values that the key has in the end, after `newer` writes that each replace what a read shows.
fn values_after(keyspace: &KeyspaceName, newer: usize, mistake: Option<Mistake>) -> Vec<Bytes> {
    let plan = Plan {
        nodes: 4,
        ..Plan::three_at_rest(mistake)
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(Duration::from_secs(30)).await;
        let (cluster, key) = (&arena.cluster, Key::new("k").unwrap());
        let placement = cluster.layout().current();
        let (partition, stored) = cluster.layout().stored(keyspace, &key);
        let owners = placement.owners(partition);
        let node = |index| cluster.node(placement.node(index).id);
        let stranger = (0..4).map(NodeIndex).find(|it| !owners.contains(it));
        let coordinator = node(stranger.unwrap());
        let terms = Terms {
            timeout: Duration::from_secs(4),
            ..Terms::default()
        };
        let answers = |way| {
            for owner in owners {
                cluster
                    .network()
                    .set_way(node(*owner).id(), coordinator.id(), way);
            }
        };
        answers(Way::Lossy(1_000));
        let (first, reader) = (
            coordinator.put(keyspace, &key, "first".into(), &terms),
            node(owners[1]),
        );
        let read = async || reader.get(keyspace, &key, &terms).await.unwrap().state;
        let others = async {
            let has_it =
                |node: &Arc<SimNode>| matches!(node.disk().durable_state(&stored), Ok(Some(_)));
            while !cluster.nodes().iter().any(has_it) {
                sleep(Duration::from_millis(1)).await;
            }
            // The coordinator pauses until the others have written.
            cluster.set_stalled(coordinator, true);
            sleep(Duration::from_millis(300)).await;
            assert_eq!(read().await.siblings().len(), 1, "the first try was made");
            for _ in 0..newer {
                let terms = Terms {
                    context: read().await.context(),
                    ..terms.clone()
                };
                reader
                    .put(keyspace, &key, "newer".into(), &terms)
                    .await
                    .unwrap();
            }
            cluster.set_stalled(coordinator, false);
            sleep(Duration::from_millis(1)).await; // the answer that has waited gets lost
            answers(Way::Open);
        };
        let (written, ()) = join(first, others).await;
        let is_forgotten = newer >= RECENT_REQUESTS_MAX && mistake.is_none();
        let refusal = written.err().map(|error| (error.code, error.outcome));
        assert_eq!(
            refusal,
            is_forgotten.then_some((ErrorCode::Conflict, Outcome::Unknown)),
            "{keyspace}, {newer} writes"
        );
        let state = read().await;
        state
            .live(0)
            .filter_map(|sibling| sibling.value(0).cloned())
            .collect()
    })
}

#[test]
fn a_write_whose_answer_is_lost_takes_effect_once() {
    for keyspace in [KeyspaceName::data(), KeyspaceName::kv()] {
        for newer in [1, 7, 8, 9] {
            assert_eq!(
                values_after(&keyspace, newer, None),
                ["newer"],
                "{keyspace}, {newer} writes"
            );
        }
    }
}

#[test]
fn a_second_try_without_a_date_is_found() {
    for keyspace in [KeyspaceName::data(), KeyspaceName::kv()] {
        let values = values_after(&keyspace, 9, Some(Mistake::SecondTryIsNew));
        assert!(values.contains(&"first".into()), "{keyspace}: {values:?}");
    }
}

/// A client makes a request with an id and without an age, others write, all nodes restart, and the client repeats the
/// request at each node. `None`: it is a delete, which finds nothing. Returns whether the others' value is still all there is.
fn is_unharmed_by_repeats(
    first: Option<&'static str>,
    newer: usize,
    mistake: Option<Mistake>,
) -> bool {
    let plan = Plan::three_at_rest(mistake);
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let (nodes, key) = (arena.cluster.nodes(), Key::new("k").unwrap());
        let (client, sequence, usual) = (7, 1, replaced::terms());
        let named = Terms {
            request_id: Some(RequestId { client, sequence }),
            ..replaced::terms()
        };
        let mut is_unharmed = true;
        for space in [KeyspaceName::data(), KeyspaceName::kv()] {
            let ask = async |node: &SimNode| match first {
                Some(value) => node.put(&space, &key, value.into(), &named).await,
                None => node.delete(&space, &key, &named).await,
            };
            let read = async || nodes[0].get(&space, &key, &usual).await.unwrap().state;
            nodes[2].crash(); // it misses all of this
            ask(&nodes[0]).await.unwrap();
            for _ in 0..newer {
                let context = read().await.context();
                let terms = Terms {
                    context,
                    ..replaced::terms()
                };
                let written = nodes[0].put(&space, &key, "newer".into(), &terms);
                written.await.unwrap();
            }
            for node in nodes {
                node.crash();
                node.start().await.unwrap();
            }
            sleep(HEARD).await;
            for node in nodes.iter().rev() {
                let refusal = ask(node).await.err().map(|error| error.outcome);
                assert_ne!(refusal, Some(Outcome::Rejected));
            }
            let state = read().await;
            let values = state.live(0).filter_map(|sibling| sibling.value(0));
            is_unharmed &= values.eq(["newer"].iter());
        }
        is_unharmed
    })
}

#[test]
fn a_request_that_is_repeated_without_its_age_takes_effect_once() {
    for first in [Some("first"), None] {
        for newer in [1, 8, 30] {
            assert!(
                is_unharmed_by_repeats(first, newer, None),
                "{first:?}, {newer}"
            );
        }
    }
}

#[test]
fn owners_that_forget_a_request_are_found() {
    let (put, delete) = (
        Mistake::RequestIdsForgotten,
        Mistake::RetriedDeleteLeavesNothing,
    );
    assert!(!is_unharmed_by_repeats(Some("first"), 8, Some(put)));
    assert!(!is_unharmed_by_repeats(None, 1, Some(delete)));
}

/// An owner makes a write that reaches no other, and fails. The client's retry is made elsewhere and replaced many times.
/// Returns what the first read shows once the owner is back, an hour later.
fn values_beside_a_late_first_try(mistake: Option<Mistake>) -> Vec<Bytes> {
    let plan = Plan {
        hints: no_hints(),
        compared_every: None,
        ..Plan::three_at_rest(mistake)
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let (space, key) = (KeyspaceName::kv(), Key::new("k").unwrap());
        let [failed, other, third] = arena.cluster.nodes() else {
            panic!("the plan has three nodes");
        };
        let mut named = Terms {
            request_id: Some(RequestId::dated(7, 1)),
            ..replaced::terms()
        };
        for to in [other, third] {
            let network = arena.cluster.network();
            network.set_way(failed.id(), to.id(), Way::Cut);
        }
        let first = failed.put(&space, &key, "first".into(), &named).await;
        assert_eq!(first.unwrap_err().outcome, Outcome::Unknown);
        failed.crash();
        arena.cluster.network().open_all();
        sleep(HEARD).await;
        named.tried_for = Some(2 * HEARD);
        other
            .put(&space, &key, "first".into(), &named)
            .await
            .unwrap();
        let usual = replaced::terms();
        let read = async |node: &SimNode| node.get(&space, &key, &usual).await.unwrap().state;
        for round in 0..=RECENT_REQUESTS_MAX {
            if round == RECENT_REQUESTS_MAX {
                sleep(Duration::from_hours(1)).await;
            }
            let terms = Terms {
                context: read(other).await.context(),
                request_id: Some(RequestId::dated(8, round as u64)),
                ..replaced::terms()
            };
            other
                .put(&space, &key, "newer".into(), &terms)
                .await
                .unwrap();
        }
        third.crash();
        failed.start().await.unwrap();
        sleep(HEARD).await;
        let state = read(failed).await;
        state
            .live(0)
            .filter_map(|it| it.value(0).cloned())
            .collect()
    })
}

#[test]
fn a_first_try_that_only_a_failed_owner_has_does_not_return_with_it() {
    assert_eq!(values_beside_a_late_first_try(None), ["newer"]);
    let values = values_beside_a_late_first_try(Some(Mistake::FirstTryReturns));
    assert!(values.contains(&"first".into()), "{values:?}");
}

/// A retry is made at an owner that lacks the first try, so all owners have both. Its client replaces the retry, and the
/// key forgets the request. Returns whether a read shows the value then.
fn shows_a_replaced_double(mistake: Option<Mistake>, replaced_after: usize) -> bool {
    let plan = Plan {
        hints: no_hints(),
        compared_every: None,
        ..Plan::three_at_rest(mistake)
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let (space, key) = (KeyspaceName::kv(), Key::new("k").unwrap());
        let [alone, other, third] = arena.cluster.nodes() else {
            panic!("the plan has three nodes");
        };
        let named = |client, sequence: usize| Terms {
            request_id: Some(RequestId::dated(client, sequence as u64)),
            ..replaced::terms()
        };
        for to in [other, third] {
            arena
                .cluster
                .network()
                .set_way(alone.id(), to.id(), Way::Cut);
        }
        let mut terms = named(7, 1);
        alone
            .put(&space, &key, "first".into(), &terms)
            .await
            .unwrap_err();
        sleep(HEARD).await;
        terms.tried_for = Some(2 * HEARD);
        let retry = other
            .put(&space, &key, "first".into(), &terms)
            .await
            .unwrap();
        arena.cluster.network().open_all();
        sleep(HEARD).await;
        for round in 0..=RECENT_REQUESTS_MAX + 1 {
            let mut terms = named(8, round);
            if round == replaced_after {
                terms.context = retry.clock.clone();
            }
            alone
                .put(&space, &key, "other".into(), &terms)
                .await
                .unwrap();
        }
        let read = alone.get(&space, &key, &replaced::terms()).await.unwrap();
        let mut values = read.state.live(0).filter_map(|it| it.value(0));
        values.any(|it| it == "first")
    })
}

#[test]
fn a_write_that_was_made_twice_goes_when_either_event_is_replaced() {
    for replaced_after in [1, RECENT_REQUESTS_MAX + 1] {
        assert!(!shows_a_replaced_double(None, replaced_after));
        assert!(shows_a_replaced_double(
            Some(Mistake::FirstTryReturns),
            replaced_after
        ));
    }
}
