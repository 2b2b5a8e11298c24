//! All objects of a cluster with users come back as a backup of Kubernetes brings them: with new uids, and without owners
//! and statuses. The operator takes them over, and applications get in. It does so without a restart if only the KVCluster
//! is made anew.

use annulus_e2e::{
    application,
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, three_secure_nodes},
    namespace::with_namespace,
    programs::call,
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{ResourceExt as _, api::DeleteParams};
use serde_json::{Value, json};

/// The KVCluster comes last, which is as if the operator had been stopped meanwhile.
const KINDS: &str = "serviceaccounts,secrets,configmaps,services,poddisruptionbudgets,pods,kvnodes,kvrings,kvusers,kvclusters";

const OWN: &str = "annulus.dev/cluster=orders";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_cluster_whose_objects_were_restored_serves_its_users() -> Result<()> {
    with_namespace("namespace-restored", |namespace| async move {
        let kubectl = async |words: &[&str]| {
            call(
                "kubectl",
                &[&["--namespace", &namespace.name], words].concat(),
            )
            .await
        };
        let cluster = KvCluster::create(&namespace, &three_secure_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        application::run(
            &cluster,
            "orders-app",
            &["put", "greeting", "hello"],
            |_| {},
        )
        .await?;
        kubectl(&["label", "kvcluster", "orders", OWN]).await?;
        let saved = kubectl(&["get", KINDS, "--selector", OWN, "--output=json"]).await?;
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, as_restored(saved.parse()?)?.to_string())?;

        kubectl(&["delete", "kvcluster", "orders"]).await?;
        kubectl(&["delete", KINDS, "--selector", OWN, "--ignore-not-found"]).await?;
        kubectl(&["create", "--filename", &file.path().to_string_lossy()]).await?;
        eventually("all pods are the operator's", FOUNDING, || async {
            let pods = cluster.pods().await?;
            let owned = pods.iter().filter(|pod| !pod.owner_references().is_empty());
            ensure!(owned.count() == 3, "{}", cluster.status().await?);
            Ok(())
        })
        .await?;
        cluster.await_ready(FOUNDING).await?;
        kubectl(&["wait", "kvuser/orders-app", "--for=condition=Ready"]).await?;
        let said = application::run(&cluster, "orders-app", &["get", "greeting"], |_| {}).await?;
        ensure!(said.trim() == "hello", "{said}");
        orphans_are_taken_over(&cluster).await
    })
    .await
}

/// Deletes the KVCluster alone, and makes it again. Pods and passwords stay, and a pod that is made later fits in.
async fn orphans_are_taken_over(cluster: &KvCluster) -> Result<()> {
    let namespace = cluster.namespace();
    let pods_and_password = async || {
        let pods: Vec<_> = cluster.pods().await?.iter().map(Pod::uid).collect();
        let secret = namespace.api::<Secret>().get("orders-app").await?;
        let password = secret.data.unwrap_or_default().remove("ANNULUS_PASSWORD");
        anyhow::Ok((pods, password.context("orders-app has a password")?))
    };
    let before = pods_and_password().await?;
    let delete = ["delete", "kvcluster", "orders", "--cascade=orphan", "-n"];
    call("kubectl", &[&delete[..], &[&namespace.name]].concat()).await?;
    KvCluster::create(namespace, &three_secure_nodes("orders")).await?;
    cluster.await_ready(FOUNDING).await?;
    ensure!(pods_and_password().await? == before, "something is new");

    let first = cluster.pods().await?[0].name_any();
    cluster
        .replace_pod(&first, &DeleteParams::default())
        .await?;
    cluster.await_ready(FOUNDING).await?;
    let said = application::run(cluster, "orders-app", &["get", "greeting"], |_| {}).await?;
    ensure!(said.trim() == "hello", "{said}");
    Ok(())
}

fn as_restored(mut list: Value) -> Result<Value> {
    for object in list["items"].as_array_mut().context("a list has items")? {
        let old = object["metadata"].take();
        object["metadata"] = json!({"name": old["name"], "labels": old["labels"], "annotations": old["annotations"]});
        object.as_object_mut().and_then(|it| it.remove("status"));
    }
    Ok(list)
}
