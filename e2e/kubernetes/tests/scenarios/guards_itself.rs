//! A cluster from the chart stays closed to strangers and open to its users in bad times: behind its NetworkPolicy, with
//! a spoilt certificate, and when all nodes restart while neither the operator nor the API server runs.

use std::time::Duration;

use annulus_e2e::{
    application,
    cluster::{Lab, Netns},
    conditions::eventually,
    installation::operator_chart,
    kvcluster::{Endpoint, FOUNDING, KvCluster, annulus_api},
    namespace::with_namespace,
    operator,
    programs::call,
    user::{self, User},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};

/// Time that a changed Secret may take to reach pods.
const NOTICE: Duration = Duration::from_secs(150);
/// Time within which nodes must know a new key for tokens, and have a new certificate for a spoilt one.
const FIVE_MINUTES: Duration = Duration::from_secs(300);
const PATIENCE: Duration = Duration::from_secs(5);
/// Source of the error that kube's client logs for each request that the API server does not serve: while it stops,
/// while it is away, and while it starts, when it answers 503.
const API_IS_AWAY: &str = "kube_client::client::builder";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn strangers_stay_out_and_users_in() -> Result<()> {
    let Lab::Netns(lab) = Lab::detect()? else {
        eprintln!("left out: only the lab can stop its API server");
        return Ok(());
    };
    with_namespace("guards-itself", |namespace| async move {
        let chart = operator_chart().with_file_name("annulus-cluster");
        let values =
            "networkPolicy.enabled=true,networkPolicy.operator=annulus-system,partitions=64";
        let install = [
            "install",
            "orders",
            &chart.to_string_lossy(),
            "--set",
            values,
            "-n",
            &namespace.name,
        ];
        call("helm", &install).await?;
        let cluster = KvCluster::named(&namespace, "orders");
        cluster.await_ready(FOUNDING).await?;
        cluster.await_condition("Encrypted", "True", NOTICE).await?;

        let closed = only_ports_for_clients_are_open(&cluster, &lab).await;
        lab.enforce_policies(false)?;
        closed?;
        users_outlast_kubernetes(&cluster, &lab).await?;
        a_spoilt_certificate_is_named_and_replaced(&cluster).await
    })
    .await
}

/// Returns the ports of a node that take a connection from outside of the cluster.
async fn open_ports(node: &Endpoint) -> Vec<u16> {
    let mut open = Vec::new();
    for port in 9600..=9605 {
        let connected = timeout(PATIENCE, TcpStream::connect(node.address(port))).await;
        open.extend(matches!(connected, Ok(Ok(_))).then_some(port));
    }
    open
}

async fn only_ports_for_clients_are_open(cluster: &KvCluster, lab: &Netns) -> Result<()> {
    let nodes = cluster.all_endpoints(3).await?;
    ensure!(
        open_ports(&nodes[0]).await.len() == 6,
        "all are open without a policy"
    );
    lab.enforce_policies(true)?;
    for node in &nodes {
        eventually(
            "the ports of nodes and the operator are closed",
            NOTICE,
            || async {
                let open = open_ports(node).await;
                ensure!(open == [9600, 9601, 9604, 9605], "{}: {open:?}", node.pod);
                Ok(())
            },
        )
        .await?;
    }
    // A new pod needs new connections, to the other nodes and from the operator.
    cluster
        .replace_pod(&nodes[0].pod, &DeleteParams::default())
        .await?;
    cluster.await_ready(FOUNDING).await?;
    user::create(cluster, "behind-a-policy", json!({})).await?;
    let app = User::read(cluster, "orders-app").await?;
    for node in cluster.all_endpoints(3).await? {
        is_answered(&app, &node, 404).await?;
    }
    let between_nodes = nodes[1].address(9602);
    let to_nodes = ["--endpoint", &between_nodes, "get", "x"];
    let said = application::run(cluster, "orders-app", &to_nodes, |_| {}).await?;
    // Either way there was no TCP connection. The kernel limits the rate of rejections, and drops the rest in silence.
    ensure!(
        said.contains("refused") || said.contains("no address of the name answers"),
        "a pod at the port of nodes: {said}"
    );
    Ok(())
}

/// Waits until a read by this user that needs all nodes is answered with this status.
async fn is_answered(user: &User, node: &Endpoint, expected: u16) -> Result<()> {
    let url = format!("{}/kv/absent?r=all", user.through_door(node).await?.url);
    eventually("the answer is as expected", FIVE_MINUTES, || async {
        let answer = user.client(PATIENCE)?.get(&url).send().await?;
        let (status, said) = (answer.status(), answer.text().await?);
        ensure!(
            status == expected,
            "{} at {}: {status} {said}",
            user.name,
            node.pod
        );
        Ok(())
    })
    .await
}

/// Returns a client with a new token of the namespace's ServiceAccount.
async fn with_token(app: &User, namespace: &str) -> Result<User> {
    let audience = format!("--audience=annulus.dev/{namespace}/orders");
    let token = call(
        "kubectl",
        &["create", "token", "default", &audience, "-n", namespace],
    )
    .await?;
    Ok(app.who_says("token", token.trim()))
}

/// Returns how often a node has been started.
async fn generation(node: &Endpoint) -> Result<u64> {
    let status: Value = serde_json::from_str(&node.admin_page("/v1/status").await?)?;
    status["generation"]
        .as_u64()
        .context("the status has no generation")
}

async fn users_outlast_kubernetes(cluster: &KvCluster, lab: &Netns) -> Result<()> {
    let namespace = cluster.namespace();
    let access = json!([{"keyspaces": ["kv"], "rights": ["Read"]}]);
    let accounts = json!([{"name": "default"}]);
    user::create(
        cluster,
        "bearer",
        json!({"access": access, "serviceAccounts": accounts}),
    )
    .await?;
    user::create(cluster, "former", json!({"access": access})).await?;
    let app = User::read(cluster, "orders-app").await?;
    let former = User::read(cluster, "former").await?;
    let bearer = with_token(&app, &namespace.name).await?;
    let nodes = cluster.all_endpoints(3).await?;

    namespace.expect_error(API_IS_AWAY);
    operator::scale(&namespace.client, 0).await?;
    let meanwhile = async {
        let users = annulus_api(namespace, "KVUser");
        users.delete("former", &DeleteParams::default()).await?;
        lab.stop_api()?;
        restart_all(&nodes, lab, &namespace.name).await?;
        for node in &nodes {
            for user in [&app, &bearer, &former] {
                is_answered(user, node, 404).await?;
            }
        }
        Ok::<_, anyhow::Error>(())
    };
    let meanwhile = meanwhile.await;
    lab.start_api()?;
    operator::scale(&namespace.client, 1).await?;
    meanwhile?;

    let by_new_key = with_token(&app, &namespace.name).await?;
    for node in &nodes {
        for (user, expected) in [(&former, 401), (&by_new_key, 404), (&bearer, 404)] {
            is_answered(user, node, expected).await?;
        }
    }

    // Once more, for an operator that runs and knows the keys so far.
    lab.stop_api()?;
    lab.start_api()?;
    let by_third_key = with_token(&app, &namespace.name).await?;
    for node in &nodes {
        is_answered(&by_third_key, node, 404).await?;
    }
    cluster.await_ready(FOUNDING).await
}

async fn restart_all(nodes: &[Endpoint], lab: &Netns, namespace: &str) -> Result<()> {
    let mut before = Vec::new();
    for node in nodes {
        before.push(generation(node).await?);
    }
    lab.kill_containers(namespace)?;
    for (node, before) in nodes.iter().zip(before) {
        eventually("the node runs again", FOUNDING, || async {
            ensure!(
                generation(node).await? > before,
                "{} was not killed",
                node.pod
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn a_spoilt_certificate_is_named_and_replaced(cluster: &KvCluster) -> Result<()> {
    // The other nodes have their certificates since the founding; the first has got a new one with its pod.
    let node = cluster.all_endpoints(3).await?.remove(2);
    let before = generation(&node).await?;
    let secrets = cluster.namespace().api::<Secret>();
    let all = secrets.list(&ListParams::default()).await?.into_iter();
    let mut names = all.map(|secret| secret.name_any());
    let own = names.find(|name| name.starts_with(&format!("{}-tls-", node.pod)));
    let own = own.context("the node has no Secret")?;
    let garbage = Patch::Merge(json!({"stringData": {"tls.crt": "garbage"}}));
    secrets
        .patch(&own, &PatchParams::default(), &garbage)
        .await?;

    // The metric is watched from the beginning, because the operator mends the Secret before it writes the condition.
    let counted = eventually("a metric tells", NOTICE, || async {
        let metrics = node.admin_page("/metrics").await?;
        ensure!(
            metrics.contains("annulus_node_certificates_refused 1"),
            "none does"
        );
        Ok(())
    });
    let told = cluster.await_condition("Encrypted", "False", NOTICE);
    let (told, ()) = tokio::try_join!(Box::pin(told), Box::pin(counted))?;
    ensure!(
        told.reason == "CertificateRefused" && told.message.contains(&node.pod),
        "{told:?}"
    );
    is_answered(&User::read(cluster, "orders-app").await?, &node, 404).await?;

    cluster
        .await_condition("Encrypted", "True", FIVE_MINUTES)
        .await?;
    ensure!(
        generation(&node).await? == before,
        "{} was restarted",
        node.pod
    );
    Ok(())
}
