//! Finds and kills the operator's pods.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client,
    api::{DeleteParams, ListParams},
};
use rand::{RngExt, rngs::StdRng};

use crate::{
    conditions::eventually,
    installation::{OPERATOR_NAMESPACE, RELEASE},
    kvcluster::is_ready,
    programs::call,
};

/// Time within which a killed operator must have a successor.
pub(crate) const RECOVERY: Duration = Duration::from_secs(120);

/// Returns a random seed, or that in `ANNULUS_E2E_SEED`. Prints it, so that a run can be repeated.
pub fn seed() -> Result<u64> {
    let seed = match std::env::var("ANNULUS_E2E_SEED") {
        Ok(text) => text.parse().context("ANNULUS_E2E_SEED is a number")?,
        Err(_) => uuid::Uuid::new_v4().as_u64_pair().0,
    };
    eprintln!("repeat with ANNULUS_E2E_SEED={seed}");
    Ok(seed)
}

/// Waits for a random time, kills the operator without warning, and waits for the next one.
pub async fn kill_within(client: &Client, longest: Duration, random: &mut StdRng) -> Result<()> {
    let life = longest.mul_f64(random.random());
    tokio::time::sleep(life).await; // paced: the moment of the kill is the experiment
    let api: Api<Pod> = Api::namespaced(client.clone(), OPERATOR_NAMESPACE);
    let old = uids(&api).await?;
    for pod in pods(&api).await? {
        let name = pod.metadata.name.context("a pod has no name")?;
        let now = DeleteParams::default().grace_period(0);
        api.delete(&name, &now).await?;
    }
    eventually("another operator is ready", RECOVERY, || async {
        let pods = pods(&api).await?;
        let is_new = |pod: &Pod| {
            pod.metadata
                .uid
                .as_ref()
                .is_some_and(|uid| !old.contains(uid))
        };
        ensure!(
            pods.iter().any(|pod| is_new(pod) && is_ready(pod)),
            "no new operator is ready"
        );
        Ok(())
    })
    .await
}

/// Lets `replicas` operators run, and waits until they are ready and no other is left.
pub async fn scale(client: &Client, replicas: usize) -> Result<()> {
    let (deployment, count) = (
        format!("deployment/{RELEASE}-operator"),
        format!("--replicas={replicas}"),
    );
    call(
        "kubectl",
        &["scale", &deployment, &count, "-n", OPERATOR_NAMESPACE],
    )
    .await?;
    let api: Api<Pod> = Api::namespaced(client.clone(), OPERATOR_NAMESPACE);
    eventually("so many operators run", RECOVERY, || async {
        let pods = pods(&api).await?;
        ensure!(
            pods.len() == replicas && pods.iter().all(is_ready),
            "{} pods",
            pods.len()
        );
        Ok(())
    })
    .await
}

/// Returns the uids of the operator's pods, including those that are terminating.
pub(crate) async fn uids(api: &Api<Pod>) -> Result<Vec<String>> {
    let pods = pods(api).await?.into_iter();
    Ok(pods.filter_map(|pod| pod.metadata.uid).collect())
}

async fn pods(api: &Api<Pod>) -> Result<Vec<Pod>> {
    Ok(api
        .list(&ListParams::default())
        .await
        .context("list the operator's pods")?
        .items)
}
