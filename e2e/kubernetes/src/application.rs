//! Pods as people write them for their applications. They run the command `annulus` of the nodes' image.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::PostParams};
use serde_json::{Value, json};

use crate::{
    conditions::await_object,
    kvcluster::{FOUNDING, KvCluster},
    programs::call,
};

/// Runs `annulus` with these arguments in a pod, and returns what it printed. The pod's environment comes from the
/// Secret `secret`. `more` may change the pod's spec.
pub async fn run(
    cluster: &KvCluster,
    secret: &str,
    arguments: &[&str],
    more: impl FnOnce(&mut Value),
) -> Result<String> {
    let node = cluster.pods().await?.into_iter().next();
    let node = node.and_then(|pod| pod.spec?.containers.into_iter().next());
    let node = node.context("there are no nodes")?;
    let mut spec = json!({
        "restartPolicy": "Never",
        "containers": [{
            "name": "application",
            "image": node.image,
            "imagePullPolicy": node.image_pull_policy,
            "command": ["annulus"],
            "args": arguments,
            "envFrom": [{"secretRef": {"name": secret}}],
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "capabilities": {"drop": ["ALL"]},
                "runAsNonRoot": true,
                "runAsUser": 65532,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
        }],
    });
    more(&mut spec);
    let pod = json!({"metadata": {"generateName": "application-"}, "spec": spec});
    let pods: Api<Pod> = cluster.namespace().api();
    let pod = pods
        .create(&PostParams::default(), &serde_json::from_value(pod)?)
        .await?;
    let name = pod.metadata.name.context("the pod has no name")?;
    let has_ended = |pod: Option<&Pod>| {
        let phase = pod.and_then(|pod| pod.status.as_ref()?.phase.as_deref());
        matches!(phase, Some("Succeeded" | "Failed"))
    };
    await_object(&pods, &name, "the application ends", FOUNDING, has_ended).await?;
    call("kubectl", &["logs", &name, "-n", &cluster.namespace().name]).await
}
