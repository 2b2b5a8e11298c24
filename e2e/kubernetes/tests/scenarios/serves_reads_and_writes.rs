//! First use of Annulus: apply a cluster of three nodes, write through one node, read through another, and look at it
//! with kubectl.

use std::{collections::BTreeSet, env::temp_dir, fs};

use annulus_e2e::{
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::{TestNamespace, with_namespace},
    programs::call,
    workload::{HttpClient, value_of},
};
use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_key_written_through_one_node_is_read_through_the_others() -> Result<()> {
    with_namespace("serves-reads-and-writes", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        cluster
            .await_condition("Available", "True", FOUNDING)
            .await?;

        let nodes = cluster.all_endpoints(3).await?;
        let http = HttpClient::new()?;
        for (position, through) in nodes.iter().enumerate() {
            let key = format!("written-through-{position}");
            http.put_for_sure(through, &key, &value_of(&key)).await?;
            for node in &nodes {
                let found = http.first_answer(node, &key).await?;
                assert_eq!(
                    found,
                    Some(value_of(&key)),
                    "{key} read through {}",
                    node.pod
                );
            }
            assert_eq!(http.first_answer(through, "never-written").await?, None);
        }

        assert_eq!(
            zones(&namespace, &cluster).await?.len(),
            3,
            "one node in each zone"
        );
        tools_find_what_was_written(&namespace, &cluster).await?;
        columns_show_the_state(&namespace, &cluster).await
    })
    .await
}

/// Checks what tools need: GitOps tools compare lists as a whole, and autoscalers read the subresource `scale`.
async fn tools_find_what_was_written(namespace: &TestNamespace, cluster: &KvCluster) -> Result<()> {
    let written: Value = serde_saphyr::from_str(&three_nodes(cluster.name()))?;
    let clusters = annulus_api(namespace, "KVCluster");
    let found = clusters.get(cluster.name()).await?;
    assert_eq!(found.data["spec"]["pools"], written["spec"]["pools"]);
    let scale = clusters.get_scale(cluster.name()).await?;
    assert_eq!(scale.spec.and_then(|spec| spec.replicas), Some(3));

    let file = temp_dir().join(format!("{}.yaml", namespace.name));
    fs::write(&file, three_nodes(cluster.name()))?;
    let file = file.to_str().context("the path is UTF-8")?;
    let apply = ["apply", "--namespace", &namespace.name, "--filename", file];
    // The cluster was created without kubectl, whose first `apply` therefore adds an annotation.
    call("kubectl", &apply).await?;
    let again = call("kubectl", &apply).await?;
    assert!(again.trim().ends_with("unchanged"), "{again}");
    Ok(fs::remove_file(file)?)
}

async fn zones(namespace: &TestNamespace, cluster: &KvCluster) -> Result<BTreeSet<String>> {
    let machines: Api<Node> = Api::all(namespace.client.clone());
    let mut zones = BTreeSet::new();
    for pod in cluster.pods().await? {
        let machine = pod
            .spec
            .and_then(|spec| spec.node_name)
            .context("a pod is unscheduled")?;
        let labels = machines
            .get(&machine)
            .await?
            .metadata
            .labels
            .unwrap_or_default();
        zones.extend(labels.get("topology.kubernetes.io/zone").cloned());
    }
    Ok(zones)
}

async fn columns_show_the_state(namespace: &TestNamespace, cluster: &KvCluster) -> Result<()> {
    let arguments = ["get", "kvc", cluster.name(), "--namespace", &namespace.name];
    let table = call("kubectl", &arguments).await?;
    let (header, row) = table
        .trim()
        .split_once('\n')
        .with_context(|| format!("no table: {table}"))?;
    let columns: Vec<_> = header.split_whitespace().collect();
    assert_eq!(
        columns,
        ["NAME", "READY", "STATUS", "EPOCH", "OPERATION", "AGE"]
    );
    // Cells may be empty or contain spaces, so each is cut out by its header's position.
    let cell = |name: &str| -> Option<&str> {
        let start = header.find(name)?;
        let end = columns
            .iter()
            .filter_map(|column| header.find(column))
            .find(|end| *end > start);
        Some(
            row.get(start..end.unwrap_or(row.len()).min(row.len()))?
                .trim(),
        )
    };
    assert_eq!(cell("READY"), Some("3/3"), "{table}");
    assert!(
        cell("STATUS").is_some_and(|status| !status.is_empty()),
        "{table}"
    );
    assert_eq!(
        cell("EPOCH"),
        Some(cluster.ring_epoch().await?.to_string().as_str()),
        "{table}"
    );
    Ok(())
}
