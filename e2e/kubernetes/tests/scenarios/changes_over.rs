//! A running cluster switches to another image and to encrypted connections while a machine is down, then to
//! authenticated clients, and gets a new certificate authority while a machine is down again. The operator is killed at
//! each step. Clients may see only retryable errors, and nothing may be lost.

use std::{collections::BTreeSet, time::Duration};

use annulus_e2e::{
    cluster::Lab,
    conditions::{await_object, eventually},
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::with_namespace,
    operator::{kill_within, seed},
    recorded::Load,
    user::User,
    workload::HttpClient,
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::{Api, ResourceExt, api::ListParams};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::json;

const REQUESTS_PER_SECOND: u64 = 60;
const LONGEST_LIFE: Duration = Duration::from_secs(2);
/// Time limit for one step: all pods are recreated one after the other, or Secrets are distributed, which takes up to
/// two minutes.
const STEP: Duration = Duration::from_secs(300);
const SECRET: &str = "orders-app";
/// Repository of the nodes' images, which all machines have.
const IMAGES: &str = "localhost/annulus-node";

/// Returns the manifest of a plain cluster with another image than the installed one. `ANNULUS_E2E_FORMER_TAG` may name
/// that of an earlier version.
fn former_cluster() -> String {
    let tag = std::env::var("ANNULUS_E2E_FORMER_TAG").unwrap_or_else(|_| "next".to_owned());
    three_nodes("orders") + &format!("  image: {IMAGES}:{tag}\n")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn connections_and_authorities_change_under_load() -> Result<()> {
    let seed = seed()?;
    let mut random = StdRng::seed_from_u64(seed);
    with_namespace("changes-over", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &former_cluster()).await?;
        cluster.await_ready(FOUNDING).await?;
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;

        // The nodes stay at this stage until one of them is lost.
        let tls = json!({"nodes": "Optional", "clients": "Optional"});
        let upgrade = json!({"spec": {"tls": tls, "image": format!("{IMAGES}:dev")}});
        cluster.patch(upgrade).await?;
        are_given(&cluster, "speak 0 accept", &mut random).await?;
        plain_is_taken_until_all_encrypt(&cluster, &mut random).await?;
        are_given(&cluster, "require 0 accept", &mut random).await?;
        cluster.await_condition("Encrypted", "True", STEP).await?;
        tell(&load, "nodes encrypt");

        let app = eventually("the first user has a Secret", STEP, || async {
            User::read(&cluster, SECRET).await
        })
        .await?;
        load.go_on_as(&app).await?;
        let clients = json!({"clients": "Authenticated"});
        cluster.patch(json!({"spec": {"tls": clients}})).await?;
        are_given(&cluster, "require 0 known", &mut random).await?;
        is_told(&cluster, "ConnectionsEncrypted").await?;
        plain_is_refused(&cluster).await?;
        tell(&load, "clients are users");

        let another = json!({"authority": "another", "keepFormerAuthority": true});
        cluster.patch(json!({"spec": {"tls": another}})).await?;
        eventually("the next authority is believed", STEP, || async {
            let given = given(&cluster).await?;
            ensure!(!given.contains("require 0 known"), "{given:?}");
            Ok(())
        })
        .await?;
        let renewed = without_a_machine(&cluster, &app, &mut random).await?;
        is_told(&cluster, "AuthorityAnnounced").await?;
        load.go_on_as(&renewed).await?;
        let no_more = json!({"keepFormerAuthority": null});
        cluster.patch(json!({"spec": {"tls": no_more}})).await?;
        are_given(&cluster, "require 3 known", &mut random).await?;
        is_told(&cluster, "ConnectionsEncrypted").await?;
        the_former_authority_is_nobody(&cluster, &app, &renewed).await?;
        tell(&load, "the authority is another one");

        cluster.await_ready(FOUNDING).await?;
        let told = load.stop().await?;
        eprintln!("refusals of {}: {:?}", told.attempts, told.refusals);
        ensure!(told.not_retryable.is_empty(), "{:?}", told.not_retryable);
        told.judge()
    })
    .await
}

/// Waits until the condition `Encrypted` has this reason.
async fn is_told(cluster: &KvCluster, reason: &str) -> Result<()> {
    eventually(reason, STEP, || async {
        let found = cluster.condition("Encrypted").await?;
        ensure!(
            found.as_ref().is_some_and(|it| it.reason == reason),
            "{found:?}"
        );
        Ok(())
    })
    .await
}

fn tell(load: &Load, what: &str) {
    eprintln!("{what} after {:.0} s", load.elapsed().as_secs_f64());
}

/// Returns the settings that the nodes got last: how they connect to each other, which authorities they trust, and how
/// clients connect.
async fn given(cluster: &KvCluster) -> Result<BTreeSet<String>> {
    let nodes = annulus_api(cluster.namespace(), "KVNode");
    let nodes = nodes.list(&ListParams::default()).await?;
    let given = nodes.iter().map(|node| {
        let issue = node.data["status"]["certificates"].as_str();
        let parts: Vec<&str> = issue.unwrap_or_default().split('.').collect();
        match &parts[..] {
            [nodes, rung, .., clients] => format!("{nodes} {rung} {clients}"),
            _ => "nothing".to_owned(),
        }
    });
    Ok(given.collect())
}

/// Waits until all nodes have these settings. Kills the operator at each step on the way.
async fn are_given(cluster: &KvCluster, wanted: &str, random: &mut StdRng) -> Result<()> {
    let mut seen = BTreeSet::new();
    loop {
        let now = eventually("nodes are given something new", STEP, || async {
            let now = given(cluster).await?;
            let is_news = !now.is_subset(&seen);
            ensure!(is_news || is_all(&now, wanted), "they have {now:?}");
            Ok(now)
        })
        .await?;
        if is_all(&now, wanted) {
            return Ok(());
        }
        eprintln!("the operator dies while nodes have {now:?}");
        seen.extend(now);
        kill_within(&cluster.namespace().client, LONGEST_LIFE, random).await?;
    }
}

fn is_all(given: &BTreeSet<String>, wanted: &str) -> bool {
    given.iter().all(|it| it == wanted)
}

async fn plain_is_refused(cluster: &KvCluster) -> Result<()> {
    let http = HttpClient::new()?;
    for node in cluster.all_endpoints(3).await? {
        eventually("plain requests are refused", STEP, || async {
            let answer = http.get(&node, "any").await;
            let refusal = answer.err().context("one was answered")?;
            let refusal = format!("{refusal:#}");
            ensure!(refusal.contains("https"), "{refusal}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Loses a machine during the switch to encrypted connections. Its node may still use plain ones when it returns, so
/// all others must continue to accept these.
async fn plain_is_taken_until_all_encrypt(cluster: &KvCluster, random: &mut StdRng) -> Result<()> {
    // Nodes are given this stage as soon as the last plain pod is gone, before its successor runs.
    eventually("the last node is back", STEP, || async {
        cluster.all_endpoints(3).await.map(drop)
    })
    .await?;
    let (node, machine) = a_node(cluster).await?;
    let meanwhile = async {
        let required = json!({"spec": {"tls": {"nodes": "Required"}}});
        cluster.patch(required).await?;
        let alone = format!("waiting for {node}");
        eventually("it alone is waited for", STEP, || async {
            let found = cluster.condition("Encrypted").await?;
            let found = found.context("there is no such condition")?;
            ensure!(found.message.ends_with(&alone), "{found:?}");
            Ok(())
        })
        .await?;
        let given = given(cluster).await?;
        ensure!(is_all(&given, "speak 0 accept"), "{given:?}");
        Ok::<_, anyhow::Error>(())
    };
    without(&machine, cluster, random, meanwhile).await
}

/// Loses a machine during the switch to the next authority, which waits for it. Returns the user of the new Secret;
/// applications still have the former one.
async fn without_a_machine(cluster: &KvCluster, app: &User, random: &mut StdRng) -> Result<User> {
    let (_, machine) = a_node(cluster).await?;
    let meanwhile = async {
        let renewed = eventually("the Secret has another password", STEP, || async {
            let user = User::read(cluster, SECRET).await?;
            ensure!(user.password != app.password, "it is the same");
            Ok(user)
        })
        .await?;
        let given = given(cluster).await?;
        ensure!(is_all(&given, "require 1 known"), "{given:?}");
        Ok::<_, anyhow::Error>(renewed)
    };
    without(&machine, cluster, random, meanwhile).await
}

/// Returns one of the nodes, and the machine that it runs on.
async fn a_node(cluster: &KvCluster) -> Result<(String, String)> {
    let pod = cluster.pods().await?.into_iter().next();
    let pod = pod.context("there are no nodes")?;
    let name = pod.name_any();
    let machine = pod.spec.and_then(|spec| spec.node_name);
    Ok((name, machine.context("the node is on no machine")?))
}

/// Keeps a machine down while `meanwhile` runs, which starts once Kubernetes has noticed the loss.
async fn without<T>(
    machine: &str,
    cluster: &KvCluster,
    random: &mut StdRng,
    meanwhile: impl Future<Output = Result<T>>,
) -> Result<T> {
    let lab = Lab::detect()?;
    lab.kill_node(machine)?;
    let outcome = async {
        let machines: Api<Node> = Api::all(cluster.namespace().client.clone());
        await_object(&machines, machine, "it is lost", STEP, is_lost).await?;
        // The operator may have been on that machine, too.
        kill_within(&cluster.namespace().client, LONGEST_LIFE, random).await?;
        meanwhile.await
    };
    let outcome = outcome.await;
    lab.start_node(machine)?;
    outcome
}

fn is_lost(node: Option<&Node>) -> bool {
    let conditions = node.and_then(|node| node.status.as_ref()?.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    !conditions.any(|found| found.type_ == "Ready" && found.status == "True")
}

async fn the_former_authority_is_nobody(
    cluster: &KvCluster,
    before: &User,
    now: &User,
) -> Result<()> {
    eventually("all nodes are back", FOUNDING, || async {
        cluster.all_endpoints(3).await.map(drop)
    })
    .await?;
    for node in cluster.all_endpoints(3).await? {
        now.believes(&node, "orders").await?;
        let former = before.believes(&node, "orders").await;
        ensure!(former.is_err(), "{} shows the former one", node.pod);
        let url = format!("{}/kv/any", now.through_door(&node).await?.url);
        let client = now.who_says(&before.name, &before.password).client(STEP)?;
        eventually("the former password is refused", STEP, || async {
            let status = client.get(&url).send().await?.status();
            ensure!(status == 401, "{status}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
