//! The Secret with a node's certificate, its key, and its connection terms. The operator writes it, and never reads it.
//!
//! Its name has a part of the KVNode's uid, so that no Secret of somebody else is ever overwritten.

use std::collections::BTreeMap;

use annulus_tls::{Pem, Terms};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use crate::cluster_controller::build::{NodeSource, node_meta, node_owner};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::KVNode;
use crate::names;

/// Returns the Secret of `node`, which owns it.
pub(crate) fn certificate(
    cluster: &ValidCluster,
    source: &NodeSource<'_>,
    node: &KVNode,
    (pem, terms): (Pem, &Terms),
) -> Secret {
    let mut metadata = node_meta(cluster, source);
    let uid = node.metadata.uid.as_deref().unwrap_or_default();
    metadata.name = Some(names::certificate_secret(source.name, uid));
    metadata.owner_references = Some(vec![node_owner(source.name, node)]);
    let terms = serde_json::to_vec(terms).expect("terms are plain data");
    let of_sites = match cluster.linked_sites() {
        Some(sites) => {
            let each = sites
                .others
                .iter()
                .map(|it| it.authority.trim().to_owned() + "\n");
            each.collect::<String>().into_bytes()
        }
        // A pod of an earlier revision may still name sites. It needs the file to start, and then trusts none of them.
        None => pem.authorities.clone(),
    };
    let data = [
        ("tls.crt", pem.certificate),
        ("tls.key", pem.key),
        ("ca.crt", pem.authorities),
        ("sites.crt", of_sites),
        ("terms.json", terms),
    ];
    let data = BTreeMap::from(data.map(|(file, bytes)| (file.to_owned(), ByteString(bytes))));
    Secret {
        metadata,
        type_: Some("kubernetes.io/tls".to_owned()),
        data: Some(data),
        ..Secret::default()
    }
}
