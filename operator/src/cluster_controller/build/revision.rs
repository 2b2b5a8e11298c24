//! Revisions: what the pods of a pool are made from, kept as it was when the spec first asked for it.
//!
//! An immutable ConfigMap holds the nodes' configuration file and the finished pod, without what differs between nodes.
//! Its name depends on the spec alone. So a later operator, which would make another pod from the same spec, changes
//! nothing that exists, and a pod that is deleted comes back as it was; only a changed spec makes another revision.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, PodTemplateSpec};
use kube::ResourceExt;
use serde::Serialize;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster_controller::build::cluster_meta;
use crate::cluster_controller::build::context_key::CONTEXT_KEY_FILE;
use crate::cluster_controller::build::pod::{CONTEXT_KEY_DIRECTORY, DATA_PATH, pod_template};
use crate::cluster_controller::spec::units::bytes;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{
    Consistency, ImagePullPolicy, KeyspaceHome, Machines, OtherSite, PodTemplate, Pool, Rebalance,
    Redis, Resources,
};
use crate::names;

/// Name of the configuration file, in the ConfigMap and where it is mounted.
pub(super) const CONFIG_FILE: &str = "config.yaml";
/// Name of the pod's template in the ConfigMap.
const POD_FILE: &str = "pod.json";
/// Memory that a node needs with its default settings.
const USUAL_MEMORY_BYTES: u64 = 2 << 30;
/// The part of that which is its block cache.
const USUAL_BLOCK_CACHE_BYTES: u64 = 256 << 20;

/// The template that pods of a pool are made from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Revision {
    /// Identifier among the revisions of the cluster.
    pub(crate) id: String,
    /// Image of the pods.
    pub(crate) image: String,
    /// Whether this is the default image, because the spec named none.
    pub(crate) has_default_image: bool,
    /// The pod's template, without a node's name and disk, and without the operator's own labels.
    pub(super) pod: PodTemplateSpec,
}

impl Revision {
    /// Reads a revision from its ConfigMap; `None` if the ConfigMap holds none.
    pub(crate) fn read(kept: &ConfigMap) -> Option<Self> {
        let id = kept.labels().get(names::REVISION)?.clone();
        let pod: PodTemplateSpec = serde_json::from_str(kept.data.as_ref()?.get(POD_FILE)?).ok()?;
        let image = pod.spec.as_ref()?.containers.first()?.image.clone()?;
        Some(Self {
            id,
            image,
            has_default_image: kept.labels().contains_key(names::DEFAULT_IMAGE),
            pod,
        })
    }
}

/// The parts of the spec that pods depend on, which the revision's identifier is computed from. Empty fields are left
/// out, so that a field that a later operator adds here does not change the revision of a spec without it.
#[derive(Serialize)]
struct Asked<'a> {
    pool: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    image: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    image_pull_policy: Option<&'a str>,
    consistency: &'a Consistency,
    #[serde(skip_serializing_if = "Option::is_none")]
    resources: Option<&'a Resources>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    zones: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    streams_per_node: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    restart: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_delay: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    machines: Option<Machines>,
    #[serde(skip_serializing_if = "Option::is_none")]
    template: Option<&'a PodTemplate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificates: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_secret: Option<&'a str>,
    /// Own name, shared keyspaces, and the other sites with their certificate authorities. If an authority changes, the
    /// node's certificate is written anew first, then its pod is made anew.
    #[serde(skip_serializing_if = "Option::is_none")]
    sites: Option<(&'a str, &'a [String], &'a [OtherSite])>,
    #[serde(skip_serializing_if = "Option::is_none")]
    joins: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    homes: Option<&'a [KeyspaceHome]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    traces: Option<&'a str>,
    /// Keyspaces by the numbers of their databases.
    #[serde(skip_serializing_if = "Option::is_none")]
    databases: Option<BTreeMap<i32, &'a str>>,
}

/// Returns the identifier of the revision that the spec asks for.
pub(crate) fn revision_id(cluster: &ValidCluster, pool: &Pool) -> String {
    let sites = cluster.linked_sites();
    let asked = Asked {
        pool: &pool.name,
        image: cluster.image.as_deref(),
        image_pull_policy: cluster.asked_pull_policy.map(ImagePullPolicy::as_str),
        consistency: &cluster.consistency,
        resources: Some(&pool.resources).filter(|it| **it != Resources::default()),
        zones: &pool.zones,
        streams_per_node: streams(cluster),
        restart: cluster.rollout.restart.as_deref(),
        stop_delay: cluster.rollout.stop_delay_seconds,
        machines: Some(cluster.machines).filter(|it| *it != Machines::default()),
        template: pool.pod_template.as_ref(),
        certificates: cluster.is_certified.then_some(true),
        client_secret: cluster.client_secret(),
        sites: sites.map(|it| (it.name.as_str(), &it.keyspaces[..], &it.others[..])),
        joins: sites.and_then(|it| it.join.then_some(true)),
        homes: sites.map(|it| &it.homes[..]).filter(|it| !it.is_empty()),
        traces: cluster.traces.as_ref().map(|it| it.endpoint.as_str()),
        databases: cluster.redis.as_ref().map(Redis::by_number),
    };
    let asked = serde_json::to_vec(&asked).expect("a spec is plain data");
    format!("{:016x}", xxh3_64(&asked))
}

/// Returns the ConfigMap of the revision that the spec asks for. `image` is used if the spec names none.
pub(crate) fn revision(cluster: &ValidCluster, pool: &Pool, image: &str) -> ConfigMap {
    let id = revision_id(cluster, pool);
    let name = names::revision(&cluster.name, &pool.name, &id);
    let image = cluster.image.as_deref().unwrap_or(image);
    let pod = serde_json::to_string(&pod_template(cluster, pool, &name, image));
    let mut metadata = cluster_meta(cluster, name);
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(names::POOL_LABEL.to_owned(), pool.name.clone());
    labels.insert(names::REVISION.to_owned(), id);
    if cluster.image.is_none() {
        labels.insert(names::DEFAULT_IMAGE.to_owned(), "true".to_owned());
    }
    ConfigMap {
        metadata,
        immutable: Some(true),
        data: Some(BTreeMap::from([
            (CONFIG_FILE.to_owned(), config(cluster, pool)),
            (POD_FILE.to_owned(), pod.expect("a pod is plain data")),
        ])),
        ..ConfigMap::default()
    }
}

/// Returns the configuration file, which is the same within a pool. A node gets its name on its command line. Listen
/// addresses are left out, so nodes use their default ports, and each image knows best how to listen on IPv4 and IPv6.
fn config(cluster: &ValidCluster, pool: &Pool) -> String {
    let mut config = json!({
        "data_dir": DATA_PATH,
        "context_key_file": format!("{CONTEXT_KEY_DIRECTORY}/{CONTEXT_KEY_FILE}"),
        "consistency": {
            "read": cluster.consistency.read,
            "write": cluster.consistency.write,
        },
        "log": { "level": "info", "format": "json" },
    });
    if let Some(bytes) = block_cache_bytes(&pool.resources) {
        config["storage"] = json!({"block_cache_bytes": bytes});
    }
    if let Some(streams) = streams(cluster) {
        config["moves"] = json!({"streams": streams});
    }
    if let Some(sites) = cluster.linked_sites() {
        let others = sites.others.iter();
        let others: BTreeMap<_, _> = others.map(|it| (&it.name, &it.addresses)).collect();
        config["sites"] = json!({
            "name": sites.name,
            "keyspaces": sites.keyspaces,
            "others": others,
        });
        // Only what is asked for, since earlier images refuse these fields.
        if sites.join {
            config["sites"]["join"] = json!(true);
        }
        for home in &sites.homes {
            config["sites"]["homes"][&home.keyspace] =
                json!({"site": home.site, "address": home.address});
        }
    }
    if let Some(redis) = &cluster.redis {
        config["redis"] = json!({"databases": redis.by_number()});
    }
    serde_saphyr::to_string(&config).expect("a value can be written as YAML")
}

/// Returns the size of the block cache for a node that is sure of more memory than its defaults need. It gets a third of
/// the surplus, as RocksDB's "Setup Options and Basic Tuning" advises; the rest is left to the kernel's page cache.
fn block_cache_bytes(asked: &Resources) -> Option<u64> {
    let memory = asked
        .requests
        .get("memory")
        .or(asked.limits.get("memory"))?;
    let surplus = bytes(&memory.0)?.saturating_sub(USUAL_MEMORY_BYTES);
    (surplus > 0).then_some(USUAL_BLOCK_CACHE_BYTES + surplus / 3)
}

/// Returns how many partitions a node moves at the same time; `None` for the default.
fn streams(cluster: &ValidCluster) -> Option<i32> {
    let usual = Rebalance::default().streams_per_node;
    Some(cluster.streams_per_node).filter(|streams| *streams != usual)
}
