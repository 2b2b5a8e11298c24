//! A key whose copies are too large to be merged holds up no rebuild and no move.

use std::time::Duration;

use annulus_causality::{
    ConflictPolicy, Content, HlcStamp, NewWrite, VersionVector, VnodeClock, VnodeId,
};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::replica::VnodeStatus;
use annulus_ring::Stage;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::cluster::{Ask, Cluster, TestNode};
use super::moves::Operator;

/// Size of a value, in bytes. Three of them can be merged, and four can't.
const LARGE_BYTES: usize = 14 << 20;

fn ask() -> Ask {
    Ask::key("k").within_ms(30_000)
}

/// Gives a node's copy one large value of each of these vnodes, which knew nothing of each other.
async fn give(node: &TestNode, vnodes: [u64; 2]) {
    for vnode in vnodes {
        let mut clock = VnodeClock::create(VnodeId(vnode));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let write = NewWrite {
            content: Content::Value(Bytes::from(vec![b'v'; LARGE_BYTES])),
            stamp: HlcStamp::at_ms(SystemClock.wall_ms()),
            expires_at_ms: None,
            request_id: None,
        };
        let nothing = VersionVector::new();
        let minted = clock.mint(None, &nothing, write, ConflictPolicy::Siblings);
        node.merge(&ask(), &minted.unwrap().state).await;
    }
}

async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            if let Some(found) = look() {
                return found;
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    let found = timeout(Duration::from_secs(60), waiting).await;
    found.expect("it comes to pass")
}

#[tokio::test]
async fn a_rebuild_ends_without_the_key_and_gets_it_once_some_values_are_replaced() {
    let cluster = Cluster::start(3).await;
    let [rebuilt, one, other] = &cluster.nodes[..] else {
        panic!("the cluster has three nodes");
    };
    give(one, [1, 2]).await;
    give(other, [3, 4]).await;
    let (partition, _) = cluster.placement(1).locate("kv", b"k");
    rebuilt.replica.assume_damaged(partition);
    let serves_the_rest = |it: &VnodeStatus| it.is_serving && it.has_unproven;
    until(|| rebuilt.replica.vnode(partition).filter(serves_the_rest)).await;
    assert_eq!(rebuilt.replica.unproven(partition).unwrap().len(), 1);
    assert!(one.get(&ask()).await.is_err(), "no quorum can hold it all");

    let seen = one.get(&ask().r("one")).await.unwrap().state.context();
    one.put(&ask().context(&seen), "new").await.unwrap();
    until(|| (!rebuilt.replica.has_unsound()).then_some(())).await;
    let copy = rebuilt.copy(&ask()).await.unwrap();
    assert_eq!(copy.value_bytes(), 2 * LARGE_BYTES + "new".len());
}

#[tokio::test]
async fn a_move_ends_without_the_key() {
    let mut operator = Operator::start().await;
    operator.walk_on(Stage::Prepare).await;
    operator.walk_on(Stage::Dual).await;
    let leaver = operator.cluster.owners(&ask()).0[0];
    give(operator.node(leaver), [1, 2]).await;
    give(operator.node(operator.joiner), [3, 4]).await;
    for stage in [Stage::Stream, Stage::Verify] {
        operator.walk_on(stage).await;
    }
    let (partition, _) = operator.cluster.placement(1).locate("kv", b"k");
    let joined = &operator.node(operator.joiner).replica;
    assert_eq!(joined.unproven(partition).unwrap().len(), 1);
    for stage in [Stage::ReadNew, Stage::Commit, Stage::Cleanup] {
        operator.walk_on(stage).await;
    }
}
