//! Builds the objects that a cluster consists of, one kind a file. Pure: the same cluster gives the same objects,
//! whatever exists.
//!
//! The KVCluster owns them, and a KVNode its pod. Claims and the first user have no owner: see `deletion`.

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

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;

use crate::cluster_controller::spec::validate::{NodeSeat, ValidCluster};
use crate::crd::{KVNode, Pool};
use crate::names;

pub(crate) use authority_map::authority_map;
pub(crate) use backups::{backups, restore};
pub(crate) use certificate::certificate;
pub(crate) use claim::{asked_size, claim, disk_size, fitted, granted, is_pending, without_growth};
pub(crate) use context_key::{CONTEXT_KEY_FILE, context_key};
pub(crate) use node::node;
pub(crate) use pdb::pdb;
pub(crate) use pod::{for_ring, has_certificates, pod, shows_issued_certificate};
pub(crate) use revision::{Revision, revision, revision_id};
pub(crate) use ring::ring;
pub(crate) use service::{clients_service, peers_service, sites_service, with_families};
pub(crate) use service_account::service_account;
pub(crate) use user::{first_user, user_secret};

/// Input for building the objects of a node.
pub(crate) struct NodeSource<'a> {
    /// Name of the node.
    pub(crate) name: &'a str,
    /// Position of the node in the spec.
    pub(crate) seat: &'a NodeSeat,
    /// Pool of the node.
    pub(crate) pool: &'a Pool,
}

impl<'a> NodeSource<'a> {
    /// Returns the input for the node at this position; `None` if the cluster lacks its pool.
    pub(crate) fn of(cluster: &'a ValidCluster, name: &'a str, seat: &'a NodeSeat) -> Option<Self> {
        let pool = cluster.pools.get(&seat.pool)?;
        Some(Self { name, seat, pool })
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
