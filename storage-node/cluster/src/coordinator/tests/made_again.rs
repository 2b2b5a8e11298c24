//! Keyspaces that are deleted and made again while other changes or requests wait.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::ContextKey;
use annulus_proto::model::{ErrorCode, KeyspaceName};
use annulus_proto::peer::v1::ShareKeyspaces;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::entropy::SystemRandomness;
use annulus_replica::keyspace::change::Change;
use annulus_replica::keyspace::examples::first;
use annulus_replica::keyspace::{KeyspaceRules, Levels};
use annulus_replica::storage::DataDir;
use futures::FutureExt as _;
use futures::future::join_all;

use super::cluster::Cluster;
use super::hints::until;
use super::network::Fault;
use crate::agreement::{Agreement, AgreementSettings, VoteStorage};

/// Returns an agreement at the first node, which knows the keyspace `orders`.
fn agreement_in(cluster: &Cluster, directory: &Path) -> Agreement {
    agreement_at(cluster, 0, directory)
}

/// Returns an agreement at a node, which knows the keyspace `orders`.
fn agreement_at(cluster: &Cluster, node: usize, directory: &Path) -> Agreement {
    let data_dir = DataDir::open(directory, &SystemRandomness).unwrap();
    let settings = AgreementSettings {
        storage: VoteStorage::DataDir(Arc::new(data_dir)),
        configured: Vec::new(),
        levels: Levels::QUORUM,
        secret: ContextKey::new([7; 32]),
    };
    let record = serde_json::json!({"document": first(&["orders"])});
    let record = serde_json::from_str(&record.to_string()).unwrap();
    Agreement::new(&cluster.nodes[node].parts, settings, record)
}

#[tokio::test]
async fn a_deletion_that_waits_spares_a_successor_of_the_same_name() {
    let cluster = Cluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let agreement = agreement_in(&cluster, directory.path());
    let name = KeyspaceName::new("orders").unwrap();
    let delete = Change::Delete {
        name: name.clone(),
        manager: String::new(),
    };
    let create = Change::Create {
        name: name.clone(),
        rules: KeyspaceRules::default(),
        manager: String::new(),
    };
    // The third change waits for a dozen fsyncs of the two before it.
    let deadline = SystemClock.now() + Duration::from_secs(60);
    let changes = [&delete, &create, &delete].map(|it| agreement.change(it, deadline));
    let ends = join_all(changes).await.into_iter();
    let codes: Vec<_> = ends.map(|end| end.err().map(|it| it.code)).collect();
    assert_eq!(codes, [None, None, Some(ErrorCode::Conflict)]);
    assert!(agreement.listed(&name).is_ok());
    agreement.change(&delete, deadline).await.unwrap();
}

#[tokio::test]
async fn those_who_wait_for_a_round_of_asking_ask_themselves_if_it_is_dropped() {
    let cluster = Cluster::start(3).await;
    let directory = tempfile::tempdir().unwrap();
    let agreement = agreement_in(&cluster, directory.path());
    cluster.fail(1, Fault::Hangs);
    let deadline = agreement.deadline(None);
    // The third comes before the round of the second begins, and so would share it.
    let mut callers = [deadline; 3].map(|until| Box::pin(agreement.ask_others(until)));
    for caller in &mut callers {
        assert!(caller.as_mut().now_or_never().is_none());
    }
    for (earlier, caller) in callers.into_iter().enumerate() {
        assert!(caller.now_or_never().is_none(), "it waits for an answer");
        assert_eq!(cluster.stuck(), earlier + 1);
    }
}

#[tokio::test]
async fn a_deletion_is_not_acknowledged_while_most_nodes_would_find_the_keyspace_made_already() {
    let cluster = Cluster::start(3).await;
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let at = |node: usize| agreement_at(&cluster, node, directories[node].path());
    let (asked, other) = (at(0), at(1));
    cluster.only_votes(1, other.clone());
    cluster.only_votes(2, at(2));
    let name = KeyspaceName::new("orders").unwrap();
    let delete = Change::Delete {
        name: name.clone(),
        manager: String::new(),
    };
    let deadline = SystemClock.now() + Duration::from_secs(1);
    let deleted = asked.change(&delete, deadline).await;
    assert!(other.listed(&name).is_ok(), "it has not been told");
    assert!(deleted.is_err(), "only one of three nodes knows of it");
}

#[tokio::test]
async fn nor_is_a_deletion_that_another_node_has_completed() {
    let cluster = Cluster::start(4).await;
    let directories = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let nodes = [0, 1, 2, 3].map(|node| agreement_at(&cluster, node, directories[node].path()));
    let [asked, _, _, rival] = &nodes;
    for (node, agreement) in nodes.iter().enumerate().take(3) {
        cluster.only_votes(node, agreement.clone());
    }
    cluster.fail(1, Fault::HoldsAccepts);
    cluster.fail(2, Fault::HoldsAccepts);
    cluster.fail(3, Fault::Hangs);
    let name = KeyspaceName::new("orders").unwrap();
    let delete = Change::Delete {
        name: name.clone(),
        manager: String::new(),
    };
    let deadline = SystemClock.now() + Duration::from_secs(2);
    let completing = async {
        cluster.until_stuck(4).await; // both requests to the rival, and the proposal to the two others
        let telling = async {
            cluster.until_stuck(7).await; // and the rival's proposal to all three
            cluster.heal();
            until("it is decided", async || rival.listed(&name).is_err()).await;
            let document = rival.shared(ShareKeyspaces::default()).await.unwrap();
            asked.shared(ShareKeyspaces { document }).await.unwrap();
        };
        let _ = tokio::join!(rival.change(&delete, deadline), telling);
        std::future::pending().await
    };
    let deleted = tokio::select! {
        deleted = asked.change(&delete, deadline) => deleted,
        never = completing => never,
    };
    assert!(deleted.is_err(), "only two of four nodes know of it");
}
