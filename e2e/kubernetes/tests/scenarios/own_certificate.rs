//! Clients see a certificate from the user's own Secret, as cert-manager writes it, and its renewal restarts nothing.

use std::time::Duration;

use annulus_e2e::{
    application,
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, three_secure_nodes},
    namespace::{TestNamespace, with_namespace},
    programs::call,
    user::User,
};
use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    ResourceExt,
    api::{Patch, PatchParams},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

/// Time that a changed Secret may take to reach pods.
const NOTICE: Duration = Duration::from_secs(150);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn clients_see_the_users_certificate_and_its_renewal() -> Result<()> {
    with_namespace("own-certificate", |namespace| async move {
        let company = issue(&namespace, "orders.example.com").await?;
        let manifest = three_secure_nodes("orders") + "  tls: {clientSecret: orders-clients}\n";
        let cluster = KvCluster::create(&namespace, &manifest).await?;
        cluster.await_ready(FOUNDING).await?;
        cluster.await_condition("Encrypted", "True", NOTICE).await?;
        all_nodes_show(&cluster, "orders.example.com", &company).await?;
        an_application_needs_the_authority(&cluster, &company, "hello").await?;
        let exec = ["exec", "-n", &namespace.name, "orders-default-0", "--"];
        let state = call("kubectl", &[&exec[..], &["annulus", "status"]].concat()).await?;
        ensure!(state.contains("orders-default-2"), "in a pod: {state}");

        let before = starts(&cluster).await?;
        let company = issue(&namespace, "renewed.example.com").await?;
        all_nodes_show(&cluster, "renewed.example.com", &company).await?;
        an_application_needs_the_authority(&cluster, &company, "welcome").await?;
        assert_eq!(starts(&cluster).await?, before, "a node was restarted");
        Ok(())
    })
    .await
}

/// Writes a certificate for this host and the cluster's own names into the Secret. Returns its new authority, as PEM.
async fn issue(namespace: &TestNamespace, host: &str) -> Result<String> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let subject = &mut authority.distinguished_name;
    subject.push(DnType::CommonName, format!("authority of {host}"));
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let names = [
        host.to_owned(),
        format!("orders.{}.svc", namespace.name),
        format!("*.orders-peers.{}.svc", namespace.name),
    ];
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(names)?.signed_by(&key, &authority)?;
    let secret = Patch::Apply(json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "orders-clients"},
        "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": certificate.pem(), "tls.key": key.serialize_pem()},
    }));
    let (secrets, manager) = (namespace.api::<Secret>(), PatchParams::apply("e2e"));
    secrets.patch("orders-clients", &manager, &secret).await?;
    Ok(authority.pem())
}

async fn all_nodes_show(cluster: &KvCluster, host: &str, authority: &str) -> Result<()> {
    for node in cluster.all_endpoints(3).await? {
        eventually("the node shows the certificate", NOTICE, || async {
            let app = User::trusting(cluster, "orders-app", authority).await?;
            app.believes(&node, host).await
        })
        .await?;
    }
    Ok(())
}

/// Runs pods without and with the authority. The operator does not know it, so the user's Secret lacks it.
async fn an_application_needs_the_authority(
    cluster: &KvCluster,
    authority: &str,
    greeting: &str,
) -> Result<()> {
    let put = ["put", "greeting", greeting];
    let said = application::run(cluster, "orders-app", &put, |_| {}).await?;
    ensure!(said.contains("set ANNULUS_CA"), "without it: {said}");
    let trusting = |spec: &mut Value| {
        spec["containers"][0]["env"] = json!([{"name": "ANNULUS_CA", "value": authority}]);
    };
    application::run(cluster, "orders-app", &put, trusting).await?;
    let said = application::run(cluster, "orders-app", &["get", "greeting"], trusting).await?;
    ensure!(said.trim() == greeting, "with it: {said}");
    Ok(())
}

/// Returns the id of each node's pod, and how often its container was restarted.
async fn starts(cluster: &KvCluster) -> Result<Vec<(Option<String>, Option<i32>)>> {
    let pods = cluster.pods().await?.into_iter().map(|pod| {
        let id = pod.uid();
        let containers = pod.status.and_then(|status| status.container_statuses);
        let restarts = containers.and_then(|all| Some(all.first()?.restart_count));
        (id, restarts)
    });
    Ok(pods.collect())
}
