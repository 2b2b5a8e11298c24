//! Replication to a site that the test itself plays, so that it can refuse what it wants.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_node::config::{Config, EngineKind};
use annulus_proto::site::v1::sites_server::{Sites, SitesServer};
use annulus_proto::site::v1::{
    CompareRequest, CompareResponse, ConfirmTombstonesRequest, ConfirmTombstonesResponse,
    GetFillingRequest, GetFillingResponse, MergeRequest, MergeResponse, Record,
    RemoveTombstonesRequest, RemoveTombstonesResponse, ShareRequest, ShareResponse, Verdict,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::cluster::{Cluster, until};
use crate::plain_http;
use crate::reaping::{hurry, keys};
use crate::sites::{figure, held_up};

/// Number of keys that put four into one of the 16 partitions at least.
const KEYS: usize = 49;

/// Bytes of a value of which three fill a call.
const VALUE_BYTES: usize = 400_000;

/// What the played site has received, and how it answers.
#[derive(Default)]
struct Played {
    /// Whether it accepts the shared keyspaces.
    takes_keyspaces: bool,
    /// Whether it refuses the first record of each call, and the same records from then on.
    refuses_first: bool,
    /// Most bytes of states that the line to it carries within the time of a call; `None`: any number.
    line_bytes: Option<usize>,
    /// Number of connections, from the first, that lead to a node which does not reach the others.
    cut_off: usize,
    /// Whether that node has missed the creation of the keyspaces.
    cut_off_is_stale: bool,
    /// The id of its cluster, after a common beginning.
    cluster: usize,
    /// The id of the cluster that takes states; empty if it is not told.
    merges_as: String,
    /// The sites that it names.
    sites: Vec<String>,
    /// What each comparison waits for before it is answered; `None`: nothing.
    gate: Option<Arc<Notify>>,
    connections: Vec<SocketAddr>,
    /// The connection of each question about tombstones. The first leads to a node that is never ready to confirm them.
    confirming: Vec<SocketAddr>,
    held: BTreeSet<Vec<u8>>,
    refused: BTreeSet<Vec<u8>>,
}

impl Played {
    fn is_cut_off(&mut self, caller: Option<SocketAddr>) -> bool {
        let caller = caller.unwrap();
        if !self.connections.contains(&caller) {
            self.connections.push(caller);
        }
        self.connections
            .iter()
            .take(self.cut_off)
            .any(|it| *it == caller)
    }
}

/// A site that accepts whatever it is not set to refuse.
#[derive(Clone, Default)]
struct PlayedSite(Arc<Mutex<Played>>);

impl PlayedSite {
    /// Starts to play, and returns the site's address.
    async fn start(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = SitesServer::new(self.clone()).max_decoding_message_size(64 << 20);
        let serving = Server::builder()
            .add_service(service)
            .serve_with_incoming(TcpIncoming::from(listener));
        tokio::spawn(serving);
        address
    }
}

fn key_of(record: Option<Record>) -> Vec<u8> {
    record.unwrap().key.to_vec()
}

#[tonic::async_trait]
impl Sites for PlayedSite {
    async fn get_filling(
        &self,
        _: Request<GetFillingRequest>,
    ) -> Result<Response<GetFillingResponse>, Status> {
        Err(Status::unimplemented("this site is too old"))
    }

    async fn share(
        &self,
        request: Request<ShareRequest>,
    ) -> Result<Response<ShareResponse>, Status> {
        let mut played = self.0.lock();
        let is_stale = played.is_cut_off(request.remote_addr()) && played.cut_off_is_stale;
        let takes = played.takes_keyspaces && !is_stale;
        let places = (0_u32..).zip(request.into_inner().keyspaces);
        let refused = places.filter(|_| !takes).map(|(place, _)| place);
        Ok(Response::new(ShareResponse {
            refused: refused.collect(),
            cluster_id: format!("played-{}", played.cluster),
            sites: played.sites.clone(),
            ..ShareResponse::default()
        }))
    }

    async fn merge(
        &self,
        request: Request<MergeRequest>,
    ) -> Result<Response<MergeResponse>, Status> {
        let mut played = self.0.lock();
        let is_cut_off = played.is_cut_off(request.remote_addr());
        let states = request.into_inner().states;
        let bytes: usize = states.iter().map(|it| it.state.len()).sum();
        if played.line_bytes.is_some_and(|most| bytes > most) {
            return Err(Status::deadline_exceeded("the call took too long"));
        }
        let keys = states.into_iter();
        let keys: Vec<_> = keys.map(|state| key_of(state.record)).collect();
        if played.refuses_first {
            played.refused.extend(keys.first().cloned());
        }
        let mut refusals = Vec::new();
        for key in keys {
            let refusal = if is_cut_off {
                "quorum_unavailable"
            } else if played.refused.contains(&key) {
                "too_large"
            } else {
                played.held.insert(key);
                ""
            };
            refusals.push(refusal.to_owned());
        }
        Ok(Response::new(MergeResponse {
            refusals,
            cluster_id: played.merges_as.clone(),
            ..MergeResponse::default()
        }))
    }

    async fn compare(
        &self,
        request: Request<CompareRequest>,
    ) -> Result<Response<CompareResponse>, Status> {
        let gate = self.0.lock().gate.clone();
        if let Some(gate) = gate {
            gate.notified().await;
        }
        let played = self.0.lock();
        let records = (0_u32..).zip(request.into_inner().records);
        let lacking = records.filter(|(_, sent)| {
            let key = key_of(sent.record.clone());
            !played.held.contains(&key)
        });
        let differing = lacking.map(|(place, _)| place).collect();
        let absent = Vec::new();
        Ok(Response::new(CompareResponse { differing, absent }))
    }

    async fn confirm_tombstones(
        &self,
        request: Request<ConfirmTombstonesRequest>,
    ) -> Result<Response<ConfirmTombstonesResponse>, Status> {
        let caller = request.remote_addr().unwrap();
        let mut played = self.0.lock();
        played.confirming.push(caller);
        if played.confirming[0] == caller {
            return Ok(Response::new(ConfirmTombstonesResponse {
                verdicts: vec![Verdict::NotReady.into(); request.get_ref().tombstones.len()],
                ..ConfirmTombstonesResponse::default()
            }));
        }
        Err(Status::unimplemented("as an earlier version"))
    }

    async fn remove_tombstones(
        &self,
        _: Request<RemoveTombstonesRequest>,
    ) -> Result<Response<RemoveTombstonesResponse>, Status> {
        Err(Status::unimplemented("as an earlier version"))
    }
}

/// Starts a cluster of one node that shares `data` with a played site.
async fn start_beside(site: &PlayedSite) -> Cluster {
    start_beside_with(site, |_| ()).await
}

async fn start_beside_with(site: &PlayedSite, change: impl Fn(&mut Config)) -> Cluster {
    start_nodes_beside(1, site, change).await
}

async fn start_nodes_beside(
    nodes: usize,
    site: &PlayedSite,
    change: impl Fn(&mut Config),
) -> Cluster {
    let addresses = vec![site.start().await.to_string()];
    let configure = |config: &mut Config| {
        "fra".clone_into(&mut config.sites.name);
        config.sites.others = BTreeMap::from([("ams".to_owned(), addresses.clone())]);
        config.sites.keyspaces = BTreeSet::from(["data".to_owned()]);
        config.sites.listen = "127.0.0.1:0".parse().unwrap();
        config.sites.compare_interval = Duration::from_secs(1);
        config.sites.compare_bytes_per_second = 1 << 30;
        change(config);
    };
    Cluster::start_with(nodes, EngineKind::Memory, configure).await
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_records_hold_up_no_others_of_their_partition() {
    let site = PlayedSite::default();
    site.0.lock().refuses_first = true;
    let cluster = start_beside(&site).await;
    // Nothing is noted of a keyspace that the site does not accept, so only comparisons find these keys.
    until(async || figure(&cluster, 0, "refused_keyspaces").await > 0.0).await;
    let body = json!({"value": "v".repeat(VALUE_BYTES)}).to_string();
    for key in 0..KEYS {
        let path = format!("/v1/data/k-{key}");
        let answer = cluster.send(0, "PUT", &path, body.clone()).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }
    site.0.lock().takes_keyspaces = true;
    until(async || {
        let played = site.0.lock();
        played.held.len() + played.refused.len() == KEYS
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_to_a_node_that_reaches_no_owners_are_replaced() {
    let site = PlayedSite::default();
    {
        let mut played = site.0.lock();
        played.takes_keyspaces = true;
        played.cut_off = 5; // all that a node makes to a site at a time
    }
    let cluster = start_beside(&site).await;
    // A refused key rests ever longer, but each new one is sent at once.
    let mut keys = 0;
    until(async || {
        keys += 1;
        let path = format!("/v1/data/k-{keys}");
        let answer = cluster.send(0, "PUT", &path, r#"{"value": 1}"#).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        !site.0.lock().held.is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_does_not_say_that_a_majority_holds_a_write_has_not_confirmed_it() {
    let site = PlayedSite::default();
    site.0.lock().takes_keyspaces = true;
    let cluster = start_beside(&site).await;
    let path = "/v1/data/k?w=each_quorum&timeout=20s";
    let answer = cluster.send(0, "PUT", path, r#"{"value": 1}"#).await;
    let error = &answer.body["error"];
    assert_eq!(error["outcome"], "unknown", "{answer:?}");
    assert!(error["message"].as_str().unwrap().contains("too old"));
    assert_eq!(cluster.get(0, "/v1/data/k").await.body["value"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn where_a_removal_can_not_be_shown_to_be_safe_the_tombstone_stays_and_the_status_says_why() {
    let site = PlayedSite::default();
    let cluster = start_beside_with(&site, hurry).await;
    for (method, body) in [("PUT", r#"{"value": 1}"#), ("DELETE", "")] {
        let answer = cluster.send(0, method, "/v1/data/k", body).await;
        assert!(answer.status < 300, "{answer:?}");
    }
    for (sites, number, reason) in [
        ("", 0, "site_too_old"),
        ("ams fra zrh", 0, "site_lists_differ"),
        ("ams fra", 0, "site_refuses_keyspace"),
        ("ams fra", 1, "site_replaced"),
    ] {
        {
            let mut played = site.0.lock();
            played.sites = sites.split_whitespace().map(str::to_owned).collect();
            played.cluster = number;
        }
        until(async || held_up(&cluster, reason).await == 1).await;
    }
    assert_eq!(keys(&cluster, 0).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reaper_leaves_a_node_that_is_not_ready_for_another() {
    let site = PlayedSite::default();
    {
        let mut played = site.0.lock();
        played.takes_keyspaces = true;
        played.sites = ["ams", "fra"].map(str::to_owned).to_vec();
    }
    let cluster = start_beside_with(&site, hurry).await;
    for (method, body) in [("PUT", r#"{"value": 1}"#), ("DELETE", "")] {
        let answer = cluster.send(0, method, "/v1/data/k", body).await;
        assert!(answer.status < 300, "{answer:?}");
    }
    until(async || site.0.lock().confirming.windows(2).any(|it| it[0] != it[1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_stays_if_states_went_to_another_cluster_than_the_one_that_is_asked() {
    let site = PlayedSite::default();
    {
        let mut played = site.0.lock();
        played.takes_keyspaces = true;
        played.sites = ["ams", "fra"].map(str::to_owned).to_vec();
        "another".clone_into(&mut played.merges_as);
    }
    let cluster = start_beside_with(&site, hurry).await;
    for (method, body) in [("PUT", r#"{"value": 1}"#), ("DELETE", "")] {
        let answer = cluster.send(0, method, "/v1/data/k", body).await;
        assert!(answer.status < 300, "{answer:?}");
    }
    until(async || held_up(&cluster, "site_replaced").await == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_is_too_large_for_the_line_holds_up_no_others_of_its_partition() {
    const SMALL: usize = 128;
    let site = PlayedSite::default();
    site.0.lock().line_bytes = Some(1 << 20);
    let cluster = start_beside(&site).await;
    // Nothing is noted of a keyspace that the site does not accept, so only comparisons find these keys.
    until(async || figure(&cluster, 0, "refused_keyspaces").await > 0.0).await;
    for key in 0..=SMALL {
        let bytes = if key == SMALL { (1 << 20) - 16 } else { 1 };
        let body = json!({"value": "v".repeat(bytes)}).to_string();
        let path = format!("/v1/data/k-{key}");
        let answer = cluster.send(0, "PUT", &path, body).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }
    site.0.lock().takes_keyspaces = true;
    until(async || site.0.lock().held.len() >= SMALL).await;
    assert_eq!(site.0.lock().held.len(), SMALL);
    assert!(figure(&cluster, 0, "marked_partitions").await >= 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_passes_a_line_that_is_too_narrow_for_full_calls() {
    const BACKLOG: usize = 160;
    for is_noted in [true, false] {
        let site = PlayedSite::default();
        site.0.lock().line_bytes = Some(0);
        site.0.lock().takes_keyspaces = is_noted;
        let cluster = start_beside(&site).await;
        until(async || is_noted || figure(&cluster, 0, "refused_keyspaces").await > 0.0).await;
        if is_noted {
            site.0.lock().gate = Some(Arc::default()); // no comparison helps
        }
        let body = json!({"value": "v".repeat(20_000)}).to_string();
        for key in 0..BACKLOG {
            let path = format!("/v1/data/k-{key}");
            let answer = cluster.send(0, "PUT", &path, body.clone()).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        }
        site.0.lock().line_bytes = Some(150_000);
        site.0.lock().takes_keyspaces = true;
        until(async || site.0.lock().held.len() == BACKLOG).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_that_has_missed_a_keyspace_does_not_speak_for_its_site() {
    let site = PlayedSite::default();
    {
        let mut played = site.0.lock();
        played.takes_keyspaces = true;
        (played.cut_off, played.cut_off_is_stale) = (1, true);
    }
    let cluster = start_beside(&site).await;
    // Nothing is written yet, so only comparisons make connections.
    until(async || site.0.lock().connections.len() > 1).await;
    let answer = cluster.send(0, "PUT", "/v1/data/k", r#"{"value": 1}"#);
    assert_eq!(answer.await.status, 200);
    until(async || !site.0.lock().held.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_counts_as_not_shared_although_the_site_would_take_it() {
    let site = PlayedSite::default();
    site.0.lock().takes_keyspaces = true;
    let name_pages = |config: &mut Config| {
        config.sites.keyspaces.insert("pages".to_owned());
    };
    let cluster = start_beside_with(&site, name_pages).await;
    let (path, rules) = (
        "/v1/keyspaces/pages",
        r#"{"conflict": "lww", "evict": "lru"}"#,
    );
    until(async || cluster.send(0, "PUT", path, rules).await.status < 300).await;
    until(async || figure(&cluster, 0, "refused_keyspaces").await > 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_owner_counts_in_the_lag_before_a_long_round_of_comparisons_ends() {
    const PARTITIONS: f64 = 16.0;
    let site = PlayedSite::default();
    site.0.lock().takes_keyspaces = true;
    let mut cluster = start_nodes_beside(3, &site, |_| ()).await;
    // So many that each partition has some, and takes a call.
    for key in 0..200 {
        let path = format!("/v1/data/k-{key}?w=all");
        until(async || {
            cluster
                .send(0, "PUT", &path, r#"{"value": 1}"#)
                .await
                .status
                == 200
        })
        .await;
    }
    until(async || figure(&cluster, 0, "lag_seconds").await == 0.0).await;
    let gate = Arc::new(Notify::new());
    {
        let mut played = site.0.lock();
        played.gate = Some(gate.clone());
        played.cluster += 1; // all is compared with a new one
    }
    until(async || {
        let marked = figure(&cluster, 0, "marked_partitions").await;
        let is_amid_round = (1.0..PARTITIONS).contains(&marked);
        if !is_amid_round {
            gate.notify_waiters();
        }
        is_amid_round
    })
    .await;
    cluster.stop(2).await;
    let metrics = format!("http://{}/metrics", cluster.addresses(0).admin);
    until(async || {
        let text = plain_http::get(&metrics)
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
        text.contains("annulus_node_gossip_peers{state=\"down\"} 1")
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1)).await; // paced: a node looks for lost owners once a second at most
    gate.notify_waiters();
    until(async || figure(&cluster, 0, "marked_partitions").await >= PARTITIONS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_of_another_ring_gives_its_keys_to_no_site() {
    let site = PlayedSite::default();
    let on_disk = |config: &mut Config| config.storage.engine = EngineKind::Rocksdb;
    let mut cluster = start_nodes_beside(1, &site, on_disk).await;
    let body = r#"{"value": 1}"#;
    assert_eq!(cluster.send(0, "PUT", "/v1/data/k", body).await.status, 200);
    cluster.stop(0).await;
    site.0.lock().takes_keyspaces = true;

    cluster.reconfigure(0, |config| config.cluster_id = Some(uuid::Uuid::max()));
    cluster.start_again(0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(4)).await; // paced: several comparisons, which must send nothing
    cluster.stop(0).await;
    assert!(site.0.lock().held.is_empty());

    cluster.reconfigure(0, |config| config.cluster_id = None);
    cluster.restart(0).await;
    until(async || !site.0.lock().held.is_empty()).await;
}
