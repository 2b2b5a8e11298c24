//! A `KVCluster` as its user handles it: YAML as input, status as output.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{
    Api, Client, Config,
    api::{
        ApiResource, DeleteParams, DynamicObject, EvictParams, GroupVersionKind, ListParams, Patch,
        PatchParams, PostParams,
    },
};
use serde_json::Value;

use crate::{
    conditions::{await_object, eventually},
    namespace::TestNamespace,
    plain_http,
};

/// Port of a node's HTTP interface.
pub const HTTP_PORT: u16 = 9601;

/// Time that a cluster of three nodes may take from `apply` to Ready, on a slow machine.
pub const FOUNDING: Duration = Duration::from_secs(180);

/// Timeout for a page of a node's admin port.
const PAGE: Duration = Duration::from_secs(5);

/// A cluster that was created by a scenario.
#[derive(Clone)]
pub struct KvCluster {
    namespace: TestNamespace,
    name: String,
}

/// A condition in `status.conditions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterCondition {
    /// Value of the condition: `True`, `False` or `Unknown`.
    pub status: String,
    /// Reason in CamelCase, for programs.
    pub reason: String,
    /// Message for people.
    pub message: String,
}

/// Current address of a node's HTTP interface.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// Name of the pod.
    pub pod: String,
    /// Base URL: `http://<ip>:9601`.
    pub url: String,
}

impl Endpoint {
    /// Returns the pod's address with another port.
    pub fn address(&self, port: u16) -> String {
        let address = self.url.trim_start_matches("http://");
        let ip = address.rsplit_once(':').map_or(address, |(ip, _)| ip);
        format!("{ip}:{port}")
    }

    /// Returns a page of the node's admin port, as anybody gets it.
    pub async fn admin_page(&self, path: &str) -> Result<String> {
        let anybody = plain_http::builder().timeout(PAGE).build()?;
        let url = format!("http://{}{path}", self.address(9603));
        Ok(anybody.get(url).send().await?.text().await?)
    }
}

/// Returns the manifest of a cluster of three nodes with small volumes, and defaults otherwise: connections are
/// encrypted, and clients have to log in.
pub fn three_secure_nodes(name: &str) -> String {
    format!(
        "
apiVersion: annulus.dev/v1alpha1
kind: KVCluster
metadata: {{name: {name}}}
spec:
  replicationFactor: 3
  partitions: 64
  pools:
  - name: default
    nodes: 3
    storage: {{size: 1Gi}}
"
    )
}

/// Returns the same manifest for a cluster with plain connections that is open to everybody.
pub fn three_nodes(name: &str) -> String {
    three_secure_nodes(name) + "  tls: {nodes: Disabled, clients: Disabled}\n"
}

/// Returns the API of one of Annulus' kinds in the scenario's namespace.
pub fn annulus_api(namespace: &TestNamespace, kind: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("annulus.dev", "v1alpha1", kind));
    Api::namespaced_with(namespace.client.clone(), &namespace.name, &resource)
}

impl KvCluster {
    /// Creates a cluster from YAML. Errors of the API server are returned unchanged, so that scenarios can examine
    /// them.
    pub async fn create(namespace: &TestNamespace, yaml: &str) -> Result<Self> {
        let object: DynamicObject = serde_saphyr::from_str(yaml).context("read the manifest")?;
        let name = object
            .metadata
            .name
            .clone()
            .context("the manifest has no name")?;
        annulus_api(namespace, "KVCluster")
            .create(&PostParams::default(), &object)
            .await?;
        Ok(Self::named(namespace, &name))
    }

    /// Returns the cluster with this name, which somebody else has created.
    pub fn named(namespace: &TestNamespace, name: &str) -> Self {
        Self {
            namespace: namespace.clone(),
            name: name.to_owned(),
        }
    }

    fn api(&self) -> Api<DynamicObject> {
        annulus_api(&self.namespace, "KVCluster")
    }

    /// Returns the cluster's namespace.
    pub fn namespace(&self) -> &TestNamespace {
        &self.namespace
    }

    /// Returns the object's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Merges a change into the object, as `kubectl patch --type merge` does.
    pub async fn patch(&self, change: Value) -> Result<()> {
        self.api()
            .patch(&self.name, &PatchParams::default(), &Patch::Merge(change))
            .await?;
        Ok(())
    }

    /// Returns the whole status; null before the operator has written one.
    pub async fn status(&self) -> Result<Value> {
        let object = self
            .api()
            .get(&self.name)
            .await
            .context("get the cluster")?;
        Ok(object.data.get("status").cloned().unwrap_or(Value::Null))
    }

    /// Returns `status.ringEpoch`.
    pub async fn ring_epoch(&self) -> Result<u64> {
        let status = self.status().await?;
        status["ringEpoch"]
            .as_u64()
            .with_context(|| format!("no ringEpoch in {status}"))
    }

    /// Returns a condition; `None` if the operator has not written it yet.
    pub async fn condition(&self, type_: &str) -> Result<Option<ClusterCondition>> {
        Ok(condition_in(
            &self
                .api()
                .get(&self.name)
                .await
                .context("get the cluster")?,
            type_,
        ))
    }

    /// Waits until a condition has a status (`True`, `False`) for the current generation of the object.
    pub async fn await_condition(
        &self,
        type_: &str,
        status: &str,
        deadline: Duration,
    ) -> Result<ClusterCondition> {
        let what = format!("{type_}={status} for the present generation");
        let holds = |object: Option<&DynamicObject>| {
            object.is_some_and(|object| {
                is_observed(object)
                    && condition_in(object, type_).is_some_and(|found| found.status == status)
            })
        };
        let found = await_object(&self.api(), &self.name, &what, deadline, holds).await?;
        found
            .and_then(|object| condition_in(&object, type_))
            .with_context(|| format!("{} vanished", self.name))
    }

    /// Waits until the cluster is Ready.
    pub async fn await_ready(&self, deadline: Duration) -> Result<()> {
        self.await_condition("Ready", "True", deadline)
            .await
            .map(drop)
    }

    /// Returns how many nodes may be evicted now, according to the PodDisruptionBudget.
    pub async fn disruptions_allowed(&self) -> Result<i32> {
        let budgets: Api<PodDisruptionBudget> = self.namespace.api();
        let status = budgets.get(&self.name).await?.status;
        let status = status.context("the budget has no status yet")?;
        Ok(status.disruptions_allowed)
    }

    /// Returns whether Kubernetes would evict a pod now, or its disruption budget refuses that. The pod is not evicted.
    pub async fn may_be_evicted(&self, pod: &str) -> Result<bool> {
        let mut config = Config::infer().await.context("find the cluster")?;
        // With retries, the client would repeat the request until the budget allows it.
        config.default_retry = false;
        let client = Client::try_from(config).context("make a client")?;
        let pods: Api<Pod> = Api::namespaced(client, &self.namespace.name);
        let only_asking = EvictParams {
            post_options: PostParams {
                dry_run: true,
                ..PostParams::default()
            },
            ..EvictParams::default()
        };
        match pods.evict(pod, &only_asking).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.code == 429 => Ok(false),
            Err(error) => Err(error).with_context(|| format!("evict {pod}")),
        }
    }

    /// Deletes a pod, and waits until a new pod with the same name serves.
    pub async fn replace_pod(&self, name: &str, how: &DeleteParams) -> Result<()> {
        let pods: Api<Pod> = self.namespace.api();
        let old = pods.get(name).await?.metadata.uid;
        pods.delete(name, how).await?;
        eventually("the deleted pod is back and ready", FOUNDING, || async {
            let found = pods.get_opt(name).await?;
            let new = found.and_then(|pod| pod.metadata.uid);
            ensure!(new.is_some() && new != old, "{name} is not back");
            let serve = self.endpoints().await?;
            ensure!(serve.iter().any(|it| it.pod == name), "{serve:?}");
            Ok(())
        })
        .await
    }

    /// Deletes the disk of a node, and waits until it is gone. The claim remains while the pod uses it, so the pod is
    /// deleted, too.
    pub async fn delete_disk(&self, node: &str) -> Result<()> {
        let claims: Api<PersistentVolumeClaim> = self.namespace.api();
        let pods: Api<Pod> = self.namespace.api();
        let old = claims.get(node).await?.metadata.uid;
        claims.delete(node, &DeleteParams::default()).await?;
        pods.delete(node, &DeleteParams::default()).await?;
        let is_gone =
            |found: Option<&PersistentVolumeClaim>| found.is_none_or(|it| it.metadata.uid != old);
        await_object(&claims, node, "the old claim is gone", FOUNDING, is_gone).await?;
        Ok(())
    }

    /// Returns the nodes' pods, found by the selector in the status.
    pub async fn pods(&self) -> Result<Vec<Pod>> {
        let status = self.status().await?;
        let selector = status["selector"].as_str().unwrap_or_default();
        ensure!(!selector.is_empty(), "the status has no selector: {status}");
        let api: Api<Pod> = self.namespace.api();
        let mut pods = api
            .list(&ListParams::default().labels(selector))
            .await?
            .items;
        pods.sort_by(|left, right| left.metadata.name.cmp(&right.metadata.name));
        Ok(pods)
    }

    /// Fails unless the pods of all nodes have this image.
    pub async fn runs_everywhere(&self, image: &str) -> Result<()> {
        for pod in self.pods().await? {
            let containers = pod.spec.map_or_default(|spec| spec.containers);
            let has = containers.first().and_then(|it| it.image.as_deref());
            ensure!(has == Some(image), "a node has {has:?}");
        }
        Ok(())
    }

    /// Returns the current addresses of all running pods, sorted by pod name.
    pub async fn endpoints(&self) -> Result<Vec<Endpoint>> {
        Ok(self.pods().await?.iter().filter_map(endpoint_of).collect())
    }

    /// Returns the addresses of all pods. Fails if there are not exactly `count`.
    pub async fn all_endpoints(&self, count: usize) -> Result<Vec<Endpoint>> {
        let endpoints = self.endpoints().await?;
        if endpoints.len() != count {
            bail!("{count} nodes should be reachable, not {endpoints:?}");
        }
        Ok(endpoints)
    }
}

fn endpoint_of(pod: &Pod) -> Option<Endpoint> {
    let status = pod.status.as_ref()?;
    let leaving = pod.metadata.deletion_timestamp.is_some();
    let ip = status
        .pod_ip
        .as_ref()
        .filter(|_| !leaving && is_ready(pod))?;
    Some(Endpoint {
        pod: pod.metadata.name.clone()?,
        url: format!("http://{ip}:{HTTP_PORT}"),
    })
}

/// Returns whether a pod passes its readiness probe.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    conditions
        .into_iter()
        .flatten()
        .any(|found| found.type_ == "Ready" && found.status == "True")
}

fn is_observed(object: &DynamicObject) -> bool {
    object.data["status"]["observedGeneration"].as_i64() == object.metadata.generation
}

fn condition_in(object: &DynamicObject, type_: &str) -> Option<ClusterCondition> {
    let conditions = object.data["status"]["conditions"].as_array()?;
    let found = conditions
        .iter()
        .find(|condition| condition["type"] == type_)?;
    let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
    Some(ClusterCondition {
        status: text("status"),
        reason: text("reason"),
        message: text("message"),
    })
}

#[cfg(test)]
mod tests {
    use kube::api::DynamicObject;
    use serde_json::json;

    use super::{condition_in, is_observed, three_nodes, three_secure_nodes};

    fn cluster(generation: i64, observed: i64) -> DynamicObject {
        serde_json::from_value(json!({
            "metadata": {"name": "c", "generation": generation},
            "status": {
                "observedGeneration": observed,
                "conditions": [{"type": "Ready", "status": "True", "reason": "Serving", "message": "m"}],
            },
        }))
        .unwrap()
    }

    #[test]
    fn a_condition_of_an_older_generation_does_not_count() {
        assert!(is_observed(&cluster(2, 2)));
        assert!(!is_observed(&cluster(3, 2)));
        assert_eq!(
            condition_in(&cluster(2, 2), "Ready").unwrap().reason,
            "Serving"
        );
        assert_eq!(condition_in(&cluster(2, 2), "Degraded"), None);
    }

    #[test]
    fn the_standard_manifest_is_yaml() {
        let object: DynamicObject = serde_saphyr::from_str(&three_nodes("orders")).unwrap();
        assert_eq!(object.metadata.name.as_deref(), Some("orders"));
        assert_eq!(object.data["spec"]["pools"][0]["nodes"], 3);
        assert_eq!(object.data["spec"]["tls"]["nodes"], "Disabled");
        let secure = three_secure_nodes("orders");
        let object: DynamicObject = serde_saphyr::from_str(&secure).unwrap();
        assert!(object.data["spec"]["tls"].is_null());
    }
}
