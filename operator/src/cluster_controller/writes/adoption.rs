//! Keeps a cluster that was deleted from becoming the owner of an object again.
//!
//! `kubectl delete --cascade=orphan` takes the owner from all objects. A run may not have seen the deletion yet.
//! If it wrote the owner back, garbage collection would delete these objects after all.

use kube::api::Api;
use kube::{Client, ResourceExt};

use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::write_error::{ObjectName, WriteError};
use crate::crd::KVCluster;
use crate::lookup::Lookup as _;

/// Asks the API server whether the cluster is still there, and returns an error unless it is.
///
/// The object must have been read before. Kubernetes marks a cluster as deleted before it orphans anything.
pub(crate) async fn check_adoption(
    cluster: &ValidCluster,
    client: &Client,
) -> Result<(), WriteError> {
    let clusters: Api<KVCluster> = Api::namespaced(client.clone(), &cluster.namespace);
    let now = clusters.find(&cluster.name).await;
    let object = ObjectName::new("KVCluster", &cluster.name);
    match now {
        Ok(Some(now))
            if now.uid().as_ref() == Some(&cluster.uid)
                && now.metadata.deletion_timestamp.is_none() =>
        {
            Ok(())
        }
        Ok(_) => Err(WriteError::unknown(
            object,
            "it was deleted, and adopts nothing any more",
        )),
        Err(error) => Err(WriteError::new(object, &error)),
    }
}
