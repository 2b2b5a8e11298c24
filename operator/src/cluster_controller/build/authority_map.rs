//! The ConfigMap with the certificate authorities that clients are to trust. Nothing in it is secret.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use crate::cluster_controller::build::cluster_meta;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::names;

/// Returns the ConfigMap with these authorities, given as PEM.
pub(crate) fn authority_map(cluster: &ValidCluster, authorities: String) -> ConfigMap {
    ConfigMap {
        metadata: cluster_meta(cluster, names::authority_map(&cluster.name)),
        data: Some(BTreeMap::from([("ca.crt".to_owned(), authorities)])),
        ..ConfigMap::default()
    }
}
