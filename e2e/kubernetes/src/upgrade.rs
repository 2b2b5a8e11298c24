//! Upgrades the operator to other defaults, as its next release may have them, and sets them back.

use std::panic::{AssertUnwindSafe, resume_unwind};

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use serde_json::Value;

use crate::{
    conditions::eventually,
    installation::{OPERATOR_NAMESPACE, RELEASE, operator_chart},
    operator::{RECOVERY, uids},
    programs::call,
};

/// Upgrades the operator's release with other defaults for the nodes' image (`nodeImage` in the chart's values). All
/// other values are kept. When this returns, the old operator has ended.
pub async fn upgrade(client: &Client, node_image: &Value) -> Result<()> {
    let operators: Api<Pod> = Api::namespaced(client.clone(), OPERATOR_NAMESPACE);
    let old = uids(&operators).await?;
    let chart = operator_chart();
    let chart = chart.to_str().context("the chart's path is UTF-8")?;
    let value = format!("nodeImage={node_image}");
    let arguments = [
        "upgrade",
        RELEASE,
        chart,
        "--namespace",
        OPERATOR_NAMESPACE,
        "--reuse-values",
        "--set-json",
        &value,
        "--wait",
        "--timeout",
        "3m",
    ];
    call("helm", &arguments).await?;
    eventually("the old operator has ended", RECOVERY, || async {
        let left = uids(&operators).await?;
        ensure!(!left.iter().any(|uid| old.contains(uid)), "it is there");
        Ok(())
    })
    .await
}

/// Runs `body`, which may upgrade the operator, and then restores the previous defaults in any case.
///
/// # Panics
/// When `body` does, after that.
pub async fn set_back_after(body: impl Future<Output = Result<()>>) -> Result<()> {
    let before = node_image().await?;
    let outcome = AssertUnwindSafe(body).catch_unwind().await;
    let set_back = set_back(&before).await;
    if let Err(error) = &set_back {
        eprintln!("the operator could not be set back: {error:#}");
    }
    match outcome {
        Ok(outcome) => outcome.and(set_back),
        Err(panic) => resume_unwind(panic),
    }
}

async fn set_back(before: &Value) -> Result<()> {
    if node_image().await? == *before {
        return Ok(());
    }
    let client = Client::try_default().await.context("find the cluster")?;
    upgrade(&client, before).await
}

/// Returns the current `nodeImage` value of the operator's release.
async fn node_image() -> Result<Value> {
    let arguments = [
        "get",
        "values",
        RELEASE,
        "--namespace",
        OPERATOR_NAMESPACE,
        "--output",
        "json",
    ];
    let values: Value = serde_json::from_str(&call("helm", &arguments).await?)?;
    Ok(values["nodeImage"].clone())
}
