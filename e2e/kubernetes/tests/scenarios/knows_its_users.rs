//! A cluster whose manifest says nothing of security answers only to its users, and only what they have rights for. An
//! application needs nothing but a Secret.

use std::time::Duration;

use annulus_e2e::{
    application,
    conditions::eventually,
    installation::{OPERATOR_NAMESPACE, RELEASE},
    kvcluster::{Endpoint, FOUNDING, KvCluster, annulus_api, three_secure_nodes},
    namespace::with_namespace,
    plain_http,
    programs::{annulus, call, forward},
    user::{self, User},
};
use anyhow::{Context, Result, ensure};
use kube::{
    ResourceExt,
    api::{DeleteParams, Patch, PatchParams},
};
use reqwest::{Client, Method};
use serde_json::{Value, json};

/// Time that a changed Secret may take to reach pods.
const NOTICE: Duration = Duration::from_secs(150);
/// Time for which nodes may continue with a user's old rights. It is less than the operator's interval at rest, so only
/// its watch can have caused the change.
const SOON: Duration = Duration::from_secs(12);
const PATIENCE: Duration = Duration::from_secs(7);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn nobody_reads_or_writes_but_who_may() -> Result<()> {
    with_namespace("knows-its-users", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_secure_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        cluster.await_condition("Encrypted", "True", NOTICE).await?;
        let app = eventually("the first user has a Secret", NOTICE, || async {
            User::read(&cluster, "orders-app").await
        })
        .await?;
        strangers_are_told_nothing(&cluster, &app).await?;
        nodes_show_their_names(&cluster, &app).await?;
        an_application_needs_a_secret(&cluster).await?;
        a_certificate_or_a_token_will_do(&cluster).await?;
        people_need_the_name_of_a_secret(&namespace.name).await?;
        a_nodes_pod_shows_the_state_and_no_key(&namespace.name).await?;
        users_may_do_what_they_are_granted(&cluster).await?;
        pods_hold_no_token(&cluster).await?;
        the_operator_reads_no_secret(&namespace.name).await
    })
    .await
}

/// Sends a request. Returns the status code and the body.
async fn ask(client: &Client, method: Method, url: String) -> Result<(u16, String)> {
    let mut request = client.request(method.clone(), url);
    if method == Method::PUT {
        request = request.json(&json!({"value": "aGVsbG8="}));
    }
    let answer = request.send().await?;
    Ok((answer.status().as_u16(), answer.text().await?))
}

/// Checks that nodes refuse plain connections, and encrypted ones without valid credentials of any kind.
async fn strangers_are_told_nothing(cluster: &KvCluster, app: &User) -> Result<()> {
    let anybody = plain_http::builder().timeout(PATIENCE).build()?;
    for node in cluster.all_endpoints(3).await? {
        let door = app.through_door(&node).await?;
        let url = format!("{}/kv/x", door.url);
        let (status, refusal) = ask(&anybody, Method::GET, url.clone()).await?;
        ensure!(status == 401, "{status}: {refusal}");
        for (name, password) in [
            (app.name.as_str(), "wrong"),
            ("nobody", app.password.as_str()),
        ] {
            let client = app.who_says(name, password).client(PATIENCE)?;
            let answer = ask(&client, Method::GET, url.clone()).await?;
            assert_eq!(answer, (401, refusal.clone()), "{name}");
        }
        let plain = format!("{}/kv/x", node.url);
        let (status, said) = ask(&anybody, Method::GET, plain).await?;
        ensure!(status == 400 && said.contains("https"), "{status}: {said}");
        let admin = Endpoint {
            url: node.url.replace(":9601", ":9603"),
            ..node
        };
        let encrypted = app.through_door(&admin).await?;
        for (way, probe) in [&admin, &encrypted]
            .into_iter()
            .flat_map(|way| [(way, "livez"), (way, "readyz")])
        {
            let (status, said) = ask(&anybody, Method::GET, format!("{}/{probe}", way.url)).await?;
            ensure!(status == 200, "probes have no password: {status}: {said}");
        }
    }
    Ok(())
}

async fn nodes_show_their_names(cluster: &KvCluster, app: &User) -> Result<()> {
    let namespace = &cluster.namespace().name;
    for node in cluster.all_endpoints(3).await? {
        for host in [
            "orders".to_owned(),
            format!("orders.{namespace}"),
            format!("orders.{namespace}.svc"),
            format!("{}.orders-peers.{namespace}.svc", node.pod),
        ] {
            let believed = app.believes(&node, &host).await;
            believed.with_context(|| format!("{} is not {host}", node.pod))?;
        }
        let mistaken = app.believes(&node, "example.com").await;
        ensure!(mistaken.is_err(), "{} is example.com", node.pod);
    }
    Ok(())
}

/// Runs a pod as people write it: its environment comes from the Secret, and it contains no addresses, authorities or
/// passwords.
async fn an_application_needs_a_secret(cluster: &KvCluster) -> Result<()> {
    application::run(cluster, "orders-app", &["put", "greeting", "hello"], |_| {}).await?;
    let said = application::run(cluster, "orders-app", &["get", "greeting"], |_| {}).await?;
    ensure!(said.trim() == "hello", "the application says {said}");
    Ok(())
}

/// Runs pods of users that have no password.
async fn a_certificate_or_a_token_will_do(cluster: &KvCluster) -> Result<()> {
    let access = json!([{"keyspaces": ["kv"], "rights": ["Read"]}]);
    let certified = json!({"access": access, "password": false, "certificate": true});
    user::create(cluster, "certified", certified).await?;
    let said = application::run(cluster, "certified", &["get", "greeting"], |_| {}).await?;
    ensure!(said.trim() == "hello", "with a certificate: {said}");

    let bearer =
        json!({"access": access, "password": false, "serviceAccounts": [{"name": "default"}]});
    user::create(cluster, "bearer", bearer).await?;
    let ours = format!("annulus.dev/{}/orders", cluster.namespace().name);
    for (audience, command, expected) in [
        (&*ours, "get", "hello"),
        (&*ours, "delete", "user bearer may not write"),
        ("annulus.dev/other/orders", "get", "another audience"),
    ] {
        let with_token = |spec: &mut Value| {
            let token = json!({"serviceAccountToken": {"audience": audience, "path": "token"}});
            spec["volumes"] = json!([{"name": "token", "projected": {"sources": [token]}}]);
            let container = &mut spec["containers"][0];
            container["volumeMounts"] = json!([{"name": "token", "mountPath": "/annulus"}]);
            container["env"] = json!([{"name": "ANNULUS_TOKEN_FILE", "value": "/annulus/token"}]);
        };
        let said = application::run(cluster, "bearer", &[command, "greeting"], with_token).await?;
        ensure!(
            said.contains(expected),
            "{command} with a token for {audience}: {said}"
        );
    }
    Ok(())
}

/// Reads over a forwarded port what the application wrote.
async fn people_need_the_name_of_a_secret(namespace: &str) -> Result<()> {
    let (endpoint, _forwarding) = forward(namespace, "orders", 9600).await?;
    let secret = format!("{namespace}/orders-app");
    let to = ["--endpoint", &endpoint, "--from-secret", &secret];
    let said = call(&annulus(), &[&to[..], &["get", "greeting"]].concat()).await?;
    ensure!(said == "hello", "annulus says {said:?}");
    Ok(())
}

async fn a_nodes_pod_shows_the_state_and_no_key(namespace: &str) -> Result<()> {
    let exec = ["exec", "-n", namespace, "orders-default-0", "--", "annulus"];
    let state = call("kubectl", &[&exec[..], &["status"]].concat()).await?;
    ensure!(state.contains("orders-default-2"), "{state}");
    let read = call("kubectl", &[&exec[..], &["get", "greeting"]].concat()).await;
    let refusal = read.err().context("a key was read")?.to_string();
    ensure!(refusal.contains("may not read"), "{refusal}");
    Ok(())
}

/// Gives more rights to a user who may only read in one keyspace, then another password, then deletes the user.
async fn users_may_do_what_they_are_granted(cluster: &KvCluster) -> Result<()> {
    let users = annulus_api(cluster.namespace(), "KVUser");
    let access = json!([{"keyspaces": ["kv"], "rights": ["Read"]}]);
    user::create(cluster, "cart", json!({"access": access})).await?;
    let first = User::read(cluster, "cart").await?;
    let nodes = cluster.all_endpoints(3).await?;
    let door = first.through_door(&nodes[0]).await?.url;
    let client = first.client(PATIENCE)?;
    for (method, path, expected) in [
        (Method::GET, "kv/greeting", 200),
        (Method::PUT, "kv/greeting", 403),
        (Method::DELETE, "kv/greeting", 403),
        (Method::GET, "v1/data/x", 403),
        (Method::GET, "v1/keyspaces/nosuch/kv/x", 403),
    ] {
        let (status, said) = ask(&client, method.clone(), format!("{door}/{path}")).await?;
        ensure!(status == expected, "{method} {path}: {status}: {said}");
    }

    let mut passwords = vec![first.clone()];
    for rotation in 1..=2 {
        let change = Patch::Merge(json!({"spec": {"rotation": rotation}}));
        users
            .patch("cart", &PatchParams::default(), &change)
            .await?;
        let before = passwords.last().map(|user| user.password.clone());
        let next = eventually("the Secret has another password", FOUNDING, || async {
            let user = User::read(cluster, "cart").await?;
            ensure!(Some(&user.password) != before.as_ref(), "it is the same");
            Ok(user)
        });
        passwords.push(next.await?);
    }
    let reverted = Patch::Merge(json!({"spec": {"rotation": null}}));
    let reverted = users
        .patch("cart", &PatchParams::default(), &reverted)
        .await;
    let refusal = reverted.err().context("the rotation went back")?;
    ensure!(refusal.to_string().contains("cannot go down"), "{refusal}");
    let url = format!("{door}/kv/greeting");
    for (user, expected) in passwords.iter().zip([401, 200, 200]) {
        let (status, _) = ask(&user.client(PATIENCE)?, Method::GET, url.clone()).await?;
        assert_eq!(status, expected, "one password back counts, and no more");
    }

    let last = passwords.pop().context("there are three")?;
    let client = last.client(PATIENCE)?;
    ask(&client, Method::GET, url.clone()).await?;
    users.delete("cart", &DeleteParams::default()).await?;
    eventually("a deleted user is nobody", SOON, || async {
        // Uses the connection that already exists.
        let (status, said) = ask(&client, Method::GET, url.clone()).await?;
        ensure!(status == 401, "{status}: {said}");
        Ok(())
    })
    .await
}

/// Checks the pods after admission, in a namespace that accepts only `restricted` ones.
async fn pods_hold_no_token(cluster: &KvCluster) -> Result<()> {
    for pod in cluster.pods().await? {
        let name = pod.name_any();
        let spec = pod.spec.context("the pod has no spec")?;
        let volumes = spec.volumes.into_iter().flatten();
        let mut sources = volumes.filter_map(|volume| volume.projected?.sources);
        let has_token = sources.any(|all| all.iter().any(|it| it.service_account_token.is_some()));
        ensure!(!has_token, "{name} has a token");
        let user = spec.security_context.and_then(|it| it.run_as_user);
        ensure!(user == Some(65532), "{name} runs as {user:?}");
        for container in spec.containers {
            let security = container.security_context.unwrap_or_default();
            let is_fixed = security.read_only_root_filesystem == Some(true);
            ensure!(is_fixed, "{name} may write to its image");
        }
    }
    Ok(())
}

async fn the_operator_reads_no_secret(namespace: &str) -> Result<()> {
    let account = format!("{RELEASE}-operator");
    // Without the service account, the checks above would prove nothing.
    let exists = ["get", "serviceaccount", &account, "-n", OPERATOR_NAMESPACE];
    call("kubectl", &exists).await?;
    let operator = format!("--as=system:serviceaccount:{OPERATOR_NAMESPACE}:{account}");
    for (verb, expected) in [
        ("create", true),
        ("get", false),
        ("list", false),
        ("watch", false),
        ("patch", false),
    ] {
        let may = ["auth", "can-i", verb, "secrets", &operator, "-n", namespace];
        let is_allowed = call("kubectl", &may).await.is_ok();
        ensure!(is_allowed == expected, "{verb} secrets: {is_allowed}");
    }
    Ok(())
}
