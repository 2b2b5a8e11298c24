//! A leaving owner needs more requests for its drain than succeed in a row.

use annulus_ring::Stage;

use super::cluster::{Ask, Fault};
use super::hints::until;
use super::moves::Operator;

#[tokio::test]
async fn a_drain_that_is_interrupted_again_and_again_comes_to_its_end() {
    let mut operator = Operator::start().await;
    let ask = Ask::key("k").w("all");
    let (leaver, stays) = (operator.cluster.owners(&ask).0[0], operator.stayers[1]);
    operator.node(leaver).put(&ask, "value").await.unwrap();
    let state = operator.node(leaver).copy(&ask).await.unwrap();
    for stage in Stage::ALL.into_iter().filter(|it| *it < Stage::Commit) {
        operator.walk_on(stage).await;
    }
    operator.cluster.fail(stays, Fault::Refuses);
    operator.enter(Some(Stage::Commit)).await;
    // The leaver gets no more writes, so these leaves stay different. A round covers about 32 of them.
    for later in operator.keys("later", 200) {
        operator.node(stays).merge(&later, &state).await;
    }

    operator.cluster.fail(stays, Fault::RefusesSomeListings);
    let moves = &operator.node(leaver).components.moves;
    until("all new owners are drained to", async || {
        moves.report().iter().any(|it| it.drained.len() == 3)
    })
    .await;
    assert!(moves.comparison_progress() > 0);
}
