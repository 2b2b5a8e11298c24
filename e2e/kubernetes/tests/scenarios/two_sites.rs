//! A new cluster joins one that has data, 80 ms away, by the steps of the manual. Both take writes while the link is cut,
//! say how far the other is behind, and hold the same afterwards.

use std::{net::SocketAddr, ops::Range, time::Duration};

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{Endpoint, FOUNDING, KvCluster, three_secure_nodes},
    namespace::{TestNamespace, with_namespace},
    operator::seed,
    plain_http,
    recorded::Load,
    workload::{Attempt, HttpClient, value_of},
};
use annulus_test_support::long_way::LongWay;
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

const REQUESTS_PER_SECOND: u64 = 40;

/// Time that a byte takes from one site to the other.
const ONE_WAY: Duration = Duration::from_millis(40);

/// Duration of the cut, unless `ANNULUS_E2E_CUT_MINUTES` says otherwise.
const CUT: Duration = Duration::from_secs(25);

/// Largest lag of a site when it is cut, on a machine that stalls.
const MOST_BEHIND: Duration = Duration::from_secs(10);

/// Time in which sites catch up.
const CATCHING_UP: Duration = Duration::from_secs(60);

/// Time in which a new site gets all keys. A comparison that meets a restarting node rests for a minute.
const JOINING: Duration = Duration::from_secs(150);

/// Time in which the operator looks at a cluster at rest again.
const LOOKS_AGAIN: Duration = Duration::from_secs(20);

const ROLLING: Duration = Duration::from_secs(300);

/// Number of writes whose time is measured, at a site and at a cluster that is alone.
const MEASURED: usize = 1_500;

/// A cluster, and the way to it from the other site.
struct Site {
    cluster: KvCluster,
    way: LongWay,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn two_sites_take_writes_while_they_are_cut_and_catch_up() -> Result<()> {
    let seed = seed()?;
    let minutes = std::env::var("ANNULUS_E2E_CUT_MINUTES").ok();
    let minutes: Option<u64> = minutes.map(|it| it.parse()).transpose()?;
    with_namespace("two-sites", |namespace| async move {
        let [fra, ams] = found_and_join(&namespace).await?;
        catch_up([&fra, &ams], JOINING).await?;
        if minutes.is_some() {
            writes_wait_for_no_other_site(&fra.cluster, seed).await?;
        }

        let mut here = Load::start(&fra.cluster, REQUESTS_PER_SECOND, seed).await?;
        let mut there = here
            .also_at(&ams.cluster, REQUESTS_PER_SECOND, seed)
            .await?;
        here.go_on(Duration::from_secs(5)).await;
        let cut_at = Instant::now();
        for site in [&fra, &ams] {
            site.way.set_cut(true);
        }
        let behind = f64::max(lag(&fra.cluster).await?, lag(&ams.cluster).await?);
        let behind = Duration::from_secs_f64(behind);
        ensure!(behind < MOST_BEHIND, "a lag of {behind:?} at the cut");
        for site in [&fra, &ams] {
            put(&site.cluster, "both", "quorum")
                .await?
                .error_for_status()?;
        }
        let oldest = cut_at - behind..Instant::now();
        let cut = minutes.map_or(CUT, |minutes| Duration::from_secs(60 * minutes));
        here.go_on(cut).await;
        for site in [&fra, &ams] {
            says_that_it_is_cut(&site.cluster, &oldest).await?;
        }

        for site in [&fra, &ams] {
            site.way.set_cut(false);
        }
        here.go_on(Duration::from_secs(5)).await;
        tokio::try_join!(here.end_clients(), there.end_clients())?;
        catch_up([&fra, &ams], CATCHING_UP).await?;
        eprintln!(
            "equal {:.0?} after the cut",
            cut_at.elapsed().saturating_sub(cut)
        );
        for site in [&fra, &ams] {
            let found = get(&site.cluster, "both").await?;
            ensure!(
                found.len() == 2,
                "siblings at {}: {found:?}",
                site.cluster.name()
            );
        }
        put(&fra.cluster, "each", "each_quorum")
            .await?
            .error_for_status()?;
        ensure!(get(&ams.cluster, "each").await?.len() == 1);
        let (here, there) = (here.stop().await?, there.stop().await?);
        here.is_noticed_little()?;
        there.is_noticed_little()?;
        here.judge_with(there)
    })
    .await
}

/// Creates a cluster with a key, and a second one that joins it. That one serves only once it has the key.
async fn found_and_join(namespace: &TestNamespace) -> Result<[Site; 2]> {
    let mut fra = site(namespace, "fra", &Value::Null).await?;
    let earlier = put(&fra.cluster, "earlier", "quorum").await?;
    earlier.error_for_status()?;
    let mut joins = sites("ams", &described(&fra).await?);
    joins["join"] = json!(true);
    let mut ams = site(namespace, "ams", &joins).await?;
    let refused = put(&ams.cluster, "early", "quorum").await?;
    let (status, said) = (refused.status(), refused.text().await?);
    ensure!(status == 503 && said.contains("joining"), "{said}");
    let knows = json!({"spec": {"sites": sites("fra", &described(&ams).await?)}});
    fra.cluster.patch(knows).await?;
    tokio::try_join!(lead_to(&mut fra), lead_to(&mut ams))?;
    fra.cluster.await_ready(ROLLING).await?;
    ams.cluster.await_ready(JOINING + LOOKS_AGAIN).await?;
    for node in ams.cluster.all_endpoints(3).await? {
        let metrics = node.admin_page("/metrics").await?;
        ensure!(metrics.contains("annulus_node_site_joining 0"));
    }
    ensure!(get(&ams.cluster, "earlier").await?.len() == 1);
    Ok([fra, ams])
}

/// Creates a cluster whose nodes have certificates. `sites`: that field of its manifest.
async fn cluster(namespace: &TestNamespace, name: &str, sites: &Value) -> Result<KvCluster> {
    let mut manifest = three_secure_nodes(name) + "  tls: {nodes: Required, clients: Disabled}\n";
    if !sites.is_null() {
        manifest = format!("{manifest}  sites: {sites}\n");
    }
    let cluster = KvCluster::create(namespace, &manifest).await?;
    if sites["join"] == true {
        eventually("the site waits to join", FOUNDING, || {
            waits_to_join(&cluster)
        })
        .await?;
    } else {
        cluster.await_ready(FOUNDING).await?;
    }
    Ok(cluster)
}

/// Checks that only the data of another site keeps the cluster from being ready and available.
async fn waits_to_join(cluster: &KvCluster) -> Result<()> {
    for type_ in ["Ready", "Available"] {
        let found = cluster.condition(type_).await?.context("no status yet")?;
        ensure!(found.reason == "SiteJoining", "{type_}: {}", found.reason);
    }
    Ok(())
}

async fn site(namespace: &TestNamespace, name: &str, sites: &Value) -> Result<Site> {
    let cluster = cluster(namespace, name, sites).await?;
    let way = LongWay::beside(first_node(&cluster).await?.address(9606).parse()?).await?;
    Ok(Site { cluster, way })
}

async fn first_node(cluster: &KvCluster) -> Result<Endpoint> {
    Ok(cluster.all_endpoints(3).await?.remove(0))
}

/// Returns what the other site's manifest says of a site.
async fn described(site: &Site) -> Result<Value> {
    let (name, maps) = (
        site.cluster.name(),
        site.cluster.namespace().api::<ConfigMap>(),
    );
    let authority = maps.get(&format!("{name}-authority")).await?.data;
    let authority = authority.and_then(|mut data| data.remove("ca.crt"));
    Ok(json!({"name": name, "addresses": [site.way.address], "authority": authority}))
}

/// Returns the field `sites` of a cluster's manifest.
fn sites(name: &str, other: &Value) -> Value {
    json!({
        "name": name,
        "keyspaces": ["kv", "data"],
        "others": [other],
        "service": {"type": "NodePort"},
    })
}

/// Leads the way to a site through its Service, and waits until all its nodes know the other site.
async fn lead_to(site: &mut Site) -> Result<()> {
    let cluster = &site.cluster;
    let door = eventually("the Service has a port", FOUNDING, || node_port(cluster)).await?;
    site.way.lead_to(door, ONE_WAY);
    eventually("all nodes know the other site", ROLLING, || lag(cluster)).await?;
    Ok(())
}

async fn node_port(cluster: &KvCluster) -> Result<SocketAddr> {
    let services = cluster.namespace().api::<Service>();
    let service = services.get(&format!("{}-sites", cluster.name())).await?;
    let port = service.spec.and_then(|spec| spec.ports?.first()?.node_port);
    let pods = cluster.pods().await?;
    let machine = pods.into_iter().find_map(|pod| pod.status?.host_ip);
    let (machine, port) = machine.zip(port).context("no machine or no port")?;
    Ok(SocketAddr::new(machine.parse()?, port.try_into()?))
}

/// Returns by how many seconds the other site is behind: the most that a node says.
async fn lag(cluster: &KvCluster) -> Result<f64> {
    let mut most = 0.0;
    for node in cluster.all_endpoints(3).await? {
        let metrics = node.admin_page("/metrics").await?;
        let mut lines = metrics.lines();
        let line = lines.find(|line| line.starts_with("annulus_node_site_lag_seconds{"));
        let seconds = line.and_then(|line| line.rsplit(' ').next());
        most = f64::max(
            most,
            seconds.context("a node knows no other site")?.parse()?,
        );
    }
    Ok(most)
}

async fn catch_up(sites: [&Site; 2], within: Duration) -> Result<()> {
    eventually("no site is behind", within, || async {
        for site in sites {
            let lag = lag(&site.cluster).await?;
            ensure!(lag == 0.0, "{lag} s at {}", site.cluster.name());
        }
        Ok(())
    })
    .await
}

/// Checks that the lag is the age of the oldest write that the cut holds up, and that writes for all sites are refused.
/// `oldest`: the span in which that write was made, around the beginning of the cut.
async fn says_that_it_is_cut(cluster: &KvCluster, oldest: &Range<Instant>) -> Result<()> {
    let before = oldest.end.elapsed().as_secs_f64();
    let lag = lag(cluster).await?;
    let after = oldest.start.elapsed().as_secs_f64();
    eprintln!(
        "{}: a lag of {lag:.2} s, {before:.2} to {after:.2} s after the first write that waits",
        cluster.name()
    );
    ensure!(
        (before - 1.0..after + 1.0).contains(&lag),
        "a lag of {lag} s"
    );
    let refused = put(cluster, "never", "each_quorum").await?;
    let status = refused.status();
    let body: Value = refused.json().await?;
    ensure!(
        status == 503 && body["error"]["outcome"] == "rejected",
        "{body}"
    );
    Ok(())
}

/// Writes in turn to a site and to a cluster that is alone, and compares the medians of their times.
async fn writes_wait_for_no_other_site(site: &KvCluster, seed: u64) -> Result<()> {
    let alone = cluster(site.namespace(), "alone", &Value::Null).await?;
    let nodes = [first_node(site).await?, first_node(&alone).await?];
    let (http, mut chance) = (HttpClient::new()?, StdRng::seed_from_u64(seed));
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..2 * MEASURED {
        let key = format!("measured-{number}");
        // At a fixed pace, the sending of one write would always meet the same later one.
        sleep(Duration::from_millis(chance.random_range(0..28))).await;
        let began = Instant::now();
        let written = http.put(&nodes[number % 2], &key, &value_of(&key)).await;
        times[number % 2].push(began.elapsed());
        ensure!(written == Attempt::Acknowledged, "{written:?}");
    }
    let [at_site, alone] = times.map(|mut times| *times.select_nth_unstable(MEASURED / 2).1);
    eprintln!("median of writes: {at_site:.2?} at a site, {alone:.2?} alone");
    ensure!(at_site < alone.mul_f64(1.1), "writes at a site are slower");
    Ok(())
}

/// Writes the cluster's name to a key with siblings, without a context.
async fn put(cluster: &KvCluster, key: &str, level: &str) -> Result<reqwest::Response> {
    let url = format!(
        "{}/kv/{key}?w={level}&timeout=10s",
        first_node(cluster).await?.url
    );
    let request = plain_http::builder().build()?.put(url);
    let request = request.header("content-type", "application/octet-stream");
    Ok(request.body(cluster.name().to_owned()).send().await?)
}

async fn get(cluster: &KvCluster, key: &str) -> Result<Vec<Value>> {
    let url = format!("{}/kv/{key}?timeout=10s", first_node(cluster).await?.url);
    let answer = plain_http::builder().build()?.get(url).send().await?;
    let body: Value = answer.json().await?;
    Ok(body["values"].as_array().cloned().unwrap_or_default())
}
