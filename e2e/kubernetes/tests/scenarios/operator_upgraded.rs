//! Upgrades the operator to a release with other defaults. No node may be restarted, a lost node must come back
//! unchanged, and the new operator must continue to scale. Also measures how often the operator sends requests to the
//! API server.

use std::{collections::BTreeMap, time::Duration};

use annulus_e2e::{
    api_requests::{ApiRequests, Rates},
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    large_values::{read_large_values, write_large_values},
    namespace::{TestNamespace, with_namespace},
    picture::Picture,
    scaling::{is_settled, limit_rate, scale},
    upgrade::{set_back_after, upgrade},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodSpec};
use kube::{Api, api::DeleteParams};
use serde_json::json;

/// Number of keys: 20 MB of data, of which a fourth node gets three quarters. At the rate limit `SLOWLY` that takes
/// about 15 s.
const KEYS: usize = 200;
const SLOWLY: &str = "1Mi";
/// Time at rest, without writes. If the operator wanted other pods, it would start to replace them within this time.
const AT_REST: Duration = Duration::from_secs(60);
/// Tag of an image that no machine has: a node that was created from it could not run.
const NEXT: &str = "of-the-next-release";
const LOST: &str = "orders-default-1";
/// Largest number of operator requests per minute at rest. Renewing its lease every 2 s takes two requests each time.
const MOST_REQUESTS_AT_REST: f64 = 240.0;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn other_defaults_touch_no_node() -> Result<()> {
    let scenario = with_namespace("operator-upgraded", |namespace| async move {
        ApiRequests::count_apart(&namespace.client).await?;
        let manifest = three_nodes("orders").replace("partitions: 64", "partitions: 16");
        let cluster = KvCluster::create(&namespace, &manifest).await?;
        cluster.await_ready(FOUNDING).await?;
        let before = Picture::take(&cluster).await?;
        let made_from = MadeFrom::read(&cluster, LOST).await?;

        let defaults = json!({"tag": NEXT, "pullPolicy": "Always"});
        upgrade(&namespace.client, &defaults).await?;
        // Any change makes the new operator check the whole cluster again.
        limit_rate(&cluster, SLOWLY).await?;
        cluster.await_ready(FOUNDING).await?;
        write_large_values(&cluster, KEYS).await?;
        let at_rest = ApiRequests::rates_for(AT_REST).await?;
        assert_eq!(Picture::take(&cluster).await?, before);

        let how = DeleteParams::default();
        cluster.replace_pod(LOST, &how).await?;
        assert_eq!(MadeFrom::read(&cluster, LOST).await?, made_from);

        let requests = ApiRequests::so_far().await?;
        scale(&cluster, 4).await?;
        is_settled(&cluster, 4).await?;
        let joining = requests.rates_since().await?;
        read_large_values(&cluster, KEYS).await?;
        a_new_cluster_has_the_new_defaults(&namespace).await?;

        let rates = [("at rest", at_rest), ("while a node joins", joining)];
        eprintln!("{}", Rates::table(&rates));
        let total = at_rest.total();
        ensure!(total > 0.0, "the API server does not count");
        ensure!(total < MOST_REQUESTS_AT_REST, "{total:.0} at rest");
        Ok(())
    });
    set_back_after(Box::pin(scenario)).await
}

/// What a pod was created from: its labels, its spec, and its files.
#[derive(Debug, PartialEq)]
struct MadeFrom {
    labels: Option<BTreeMap<String, String>>,
    spec: PodSpec,
    files: Vec<Option<BTreeMap<String, String>>>,
}

impl MadeFrom {
    async fn read(cluster: &KvCluster, name: &str) -> Result<Self> {
        let namespace = cluster.namespace();
        let pod = namespace.api::<Pod>().get(name).await?;
        let spec = pod.spec.context("the pod has no spec")?;
        let maps: Api<ConfigMap> = namespace.api();
        let mut files = Vec::new();
        for volume in spec.volumes.iter().flatten() {
            if let Some(map) = &volume.config_map {
                files.push(maps.get(&map.name).await?.data);
            }
        }
        ensure!(!files.is_empty(), "{name} has no configuration");
        Ok(Self {
            labels: pod.metadata.labels,
            spec,
            files,
        })
    }
}

/// Checks that the new defaults apply to a new cluster; otherwise the rest of the test would prove nothing.
async fn a_new_cluster_has_the_new_defaults(namespace: &TestNamespace) -> Result<()> {
    // A storage class that does not exist: the cluster need not run, so no disk is created for it.
    let manifest = three_nodes("later").replace("size: 1Gi", "size: 1Gi, storageClassName: none");
    KvCluster::create(namespace, &manifest).await?;
    let pods: Api<Pod> = namespace.api();
    eventually("a new cluster gets the next release", FOUNDING, || async {
        let pod = pods.get("later-default-0").await?;
        let containers = pod.spec.context("the pod has no spec")?.containers;
        let image = containers.first().and_then(|it| it.image.as_deref());
        let image = image.unwrap_or_default();
        ensure!(image.ends_with(NEXT), "it gets {image}");
        Ok(())
    })
    .await
}
