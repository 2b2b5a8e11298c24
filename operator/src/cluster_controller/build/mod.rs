//! Builds the objects that a cluster consists of, one kind a file. Pure: the same cluster gives the same objects,
//! whatever exists.
//!
//! Everything is owned by the KVCluster, and a pod by its KVNode, so that deleting the cluster
//! needs no finalizer. Claims are owned only where the user asked for their deletion.

mod authority_map;
mod backups;
mod certificate;
mod claim;
mod context_key;
mod node;
mod pdb;
mod pod;
mod revision;
mod ring;
mod service;
mod service_account;
mod user;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;

use crate::cluster_controller::evictions::Evictions;
use crate::cluster_controller::validate::{NodeSeat, ValidCluster};
use crate::crd::{DesiredNodeState, KVNode, Pool};
use crate::names;

pub(crate) use authority_map::authority_map;
pub(crate) use backups::backups;
pub(crate) use certificate::certificate;
pub(crate) use claim::{asked_size, disk_size, fitted, granted, is_pending, without_growth};
pub(crate) use context_key::{CONTEXT_KEY_FILE, context_key};
pub(crate) use pod::{for_ring, has_certificates, pod, shows_issued_certificate};
pub(crate) use revision::{Revision, revision, revision_id};
pub(crate) use ring::ring;
pub(crate) use service::{sites as sites_service, with_families};
pub(crate) use user::{first_user, user_secret};

/// Knowledge of the operator about a node beyond the spec, as recorded in its KVNode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeRecord {
    /// Identifier of the revision that the node's next pod is made from.
    pub(crate) revision: String,
    /// Image that this pod runs.
    pub(crate) image: String,
    /// Machine that the node runs on, or ran on last.
    pub(crate) machine: Option<String>,
    /// Zone of the node, if known.
    pub(crate) zone: Option<String>,
    /// Identity of the node's disk, if known.
    pub(crate) node_id: Option<String>,
    /// Uid of the claim that this identity was reported from.
    pub(crate) claim: Option<String>,
    /// State that the node is to be in.
    pub(crate) desired_state: DesiredNodeState,
}

/// Input for building the objects of a node.
pub(crate) struct NodeSource<'a> {
    /// Name of the node.
    pub(crate) name: &'a str,
    /// Position of the node in the spec.
    pub(crate) seat: &'a NodeSeat,
    /// Pool of the node.
    pub(crate) pool: &'a Pool,
    /// Content of its KVNode beyond the spec.
    pub(crate) record: NodeRecord,
}

/// Objects that exist once per cluster.
pub(crate) struct ClusterObjects {
    /// Service account of the nodes, which has no rights in Kubernetes.
    pub(crate) service_account: ServiceAccount,
    /// The Services for clients and for traffic between nodes.
    pub(crate) services: [Service; 2],
    /// Limits how many nodes voluntary evictions may take away.
    pub(crate) pdb: PodDisruptionBudget,
}

/// Objects of one node that are updated whenever they differ from what is wanted.
pub(crate) struct NodeObjects {
    /// The KVNode.
    pub(crate) node: KVNode,
    /// The node's volume claim.
    pub(crate) claim: PersistentVolumeClaim,
}

/// Builds the objects that exist once per cluster.
pub(crate) fn cluster_objects(cluster: &ValidCluster, evictions: &Evictions) -> ClusterObjects {
    ClusterObjects {
        service_account: service_account::service_account(cluster),
        services: [service::clients(cluster), service::peers(cluster)],
        pdb: pdb::pdb(cluster, evictions),
    }
}

/// Builds the objects of one node, without its pod, which needs the uid of the existing KVNode.
pub(crate) fn node_objects(cluster: &ValidCluster, source: &NodeSource<'_>) -> NodeObjects {
    NodeObjects {
        node: node::node(cluster, source),
        claim: claim::claim(cluster, source),
    }
}

/// Returns the metadata of an object that belongs to the cluster as a whole.
fn cluster_meta(cluster: &ValidCluster, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(with(
            &cluster.marks.labels,
            names::cluster_labels(&cluster.name),
        )),
        annotations: annotations(cluster),
        owner_references: Some(vec![cluster_owner(cluster)]),
        ..ObjectMeta::default()
    }
}

/// Returns the metadata of an object that belongs to one node, without an owner.
fn node_meta(cluster: &ValidCluster, source: &NodeSource<'_>) -> ObjectMeta {
    let own = names::node_labels(&cluster.name, &source.seat.pool, source.name);
    ObjectMeta {
        name: Some(source.name.to_owned()),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(with(&cluster.marks.labels, own)),
        annotations: annotations(cluster),
        ..ObjectMeta::default()
    }
}

/// Joins the operator's own labels with those that users ask for; the operator's own take precedence.
fn with(
    asked: &BTreeMap<String, String>,
    own: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut all = asked.clone();
    all.extend(own);
    all
}

fn annotations(cluster: &ValidCluster) -> Option<BTreeMap<String, String>> {
    let asked = &cluster.marks.annotations;
    (!asked.is_empty()).then(|| asked.clone())
}

/// Returns the reference by which an object is deleted with the cluster.
pub(crate) fn cluster_owner(cluster: &ValidCluster) -> OwnerReference {
    OwnerReference {
        api_version: "annulus.dev/v1alpha1".to_owned(),
        kind: "KVCluster".to_owned(),
        name: cluster.name.clone(),
        uid: cluster.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

fn node_owner(name: &str, node: &KVNode) -> OwnerReference {
    OwnerReference {
        api_version: "annulus.dev/v1alpha1".to_owned(),
        kind: "KVNode".to_owned(),
        name: name.to_owned(),
        uid: node.metadata.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

#[cfg(test)]
mod tests;
