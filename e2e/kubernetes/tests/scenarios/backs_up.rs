//! A cluster with users makes an encrypted backup by the Job of its schedule. After it is deleted, a cluster of another shape gets
//! its keys by naming the backup in its manifest.

use annulus_e2e::{
    application,
    conditions::{await_object, eventually},
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_secure_nodes},
    namespace::{TestNamespace, with_namespace},
    programs::call,
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::{
    batch::v1::{CronJob, Job},
    core::v1::{PersistentVolumeClaim, Secret},
};
use kube::api::{DeleteParams, PostParams};
use serde_json::{from_value, json};

const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_deleted_cluster_comes_back_from_an_encrypted_backup() -> Result<()> {
    with_namespace("backs-up", |namespace| async move {
        let claim = json!({
            "metadata": {"name": "backups"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        let claims = namespace.api::<PersistentVolumeClaim>();
        claims.create(&PostParams::default(), &from_value(claim)?).await?;
        let backup = "  backup: {to: 'claim://backups/orders', suspended: true, encrypted: true, verifyEvery: 7d}\n";
        let old = KvCluster::create(&namespace, &(three_secure_nodes("orders") + backup)).await?;
        old.await_ready(FOUNDING).await?;
        application::run(&old, "orders-app", &["put", "greeting", "hello"], |_| {}).await?;

        let said = run_job(&old, "keyless").await?;
        ensure!(said.contains("there is no key"), "without a key: {said}");
        give_key(&namespace, "orders").await?;
        let said = run_job(&old, "first").await?;
        ensure!(said.contains("1 keys") && said.contains("encrypted; verified"), "{said}");
        let clusters = annulus_api(&namespace, "KVCluster");
        clusters.delete("orders", &DeleteParams::default()).await?;

        let manifest = three_secure_nodes("orders-2").replace("partitions: 64", "partitions: 16");
        give_key(&namespace, "orders-2").await?;
        let restore = "  restore: {from: 'claim://backups/orders'}\n";
        let new = KvCluster::create(&namespace, &(manifest + restore)).await?;
        new.await_ready(2 * FOUNDING).await?;
        let said = application::run(&new, "orders-2-app", &["get", "greeting"], |_| {}).await?;
        ensure!(said.trim() == "hello", "{said}");
        Ok(())
    })
    .await
}

async fn give_key(namespace: &TestNamespace, cluster: &str) -> Result<()> {
    let secret = json!({
        "metadata": {"name": format!("{cluster}-backup")},
        "stringData": {"ANNULUS_BACKUP_KEY": KEY},
    });
    let secrets = namespace.api::<Secret>();
    secrets
        .create(&PostParams::default(), &from_value(secret)?)
        .await?;
    Ok(())
}

/// Runs a Job from the cluster's CronJob once. Returns what it printed.
async fn run_job(cluster: &KvCluster, name: &str) -> Result<String> {
    let namespace = cluster.namespace();
    let (schedules, jobs) = (namespace.api::<CronJob>(), namespace.api::<Job>());
    let schedule = eventually("there is a CronJob", FOUNDING, || async {
        Ok(schedules.get(&format!("{}-backup", cluster.name())).await?)
    });
    let template = schedule.await?.spec.context("no spec")?.job_template.spec;
    let mut job = json!({"metadata": {"name": name}, "spec": template});
    job["spec"]["backoffLimit"] = json!(0);
    jobs.create(&PostParams::default(), &from_value(job)?)
        .await?;
    let has_ended = |job: Option<&Job>| {
        let status = job.and_then(|job| job.status.as_ref());
        status.is_some_and(|status| status.succeeded.or(status.failed).is_some())
    };
    await_object(&jobs, name, "the Job ends", FOUNDING, has_ended).await?;
    call(
        "kubectl",
        &["logs", &format!("job/{name}"), "-n", &namespace.name],
    )
    .await
}
