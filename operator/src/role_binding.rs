//! Keeps the operator's rights in a namespace for as long as objects there have its finalizers.
//!
//! Deleting a namespace deletes its RoleBindings at once. An operator whose rights come from them could then remove no
//! finalizer, and the deletion would hang. A RoleBinding with a finalizer of its own stays in force.

use std::time::Duration;

use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::Api;
use kube::runtime::reflector::Store;
use tokio::time::sleep;

use crate::crd::{KVCluster, KVKeyspace};
use crate::lookup::Lookup as _;
use crate::names::{CLAIMS_FINALIZER, KEYSPACE_FINALIZER, RIGHTS_FINALIZER};
use crate::objects::{has_finalizer, set_finalizer};

/// Time between two looks at the caches. They cost no request.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Time until a failed request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Gives the RoleBinding a finalizer while a cluster or a keyspace has one. Ends only with the watches.
pub(crate) async fn keep_while_needed(
    bindings: Api<RoleBinding>,
    name: &str,
    (clusters, keyspaces): (Store<KVCluster>, Store<KVKeyspace>),
) {
    if clusters.wait_until_ready().await.is_err() || keyspaces.wait_until_ready().await.is_err() {
        return;
    }
    let mut written = None;
    loop {
        let is_needed = clusters
            .find(|it| has_finalizer(it, CLAIMS_FINALIZER))
            .is_some()
            || keyspaces
                .find(|it| has_finalizer(it, KEYSPACE_FINALIZER))
                .is_some();
        if written != Some(is_needed) {
            written = Some(is_needed);
            if let Err(error) = hold(&bindings, name, is_needed).await {
                tracing::warn!(binding = name, %error, "cannot write the finalizer of the RoleBinding");
                written = None;
                sleep(RETRY_INTERVAL).await;
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn hold(bindings: &Api<RoleBinding>, name: &str, is_needed: bool) -> kube::Result<()> {
    match bindings.find(name).await? {
        Some(binding) => set_finalizer(bindings, &binding, RIGHTS_FINALIZER, is_needed).await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::reflector::store;
    use kube::runtime::watcher::Event;
    use serde_json::json;
    use tokio::time::timeout;

    use super::*;
    use crate::fake_api::FakeApi;
    use crate::fixtures;

    #[tokio::test(start_paused = true)]
    async fn the_binding_is_held_from_the_first_finalizer_to_the_last() {
        let api = FakeApi::default();
        let version = "rbac.authorization.k8s.io/v1";
        let role = json!({"apiGroup": "", "kind": "ClusterRole", "name": "r"});
        let metadata = json!({"name": "rights", "finalizers": [RIGHTS_FINALIZER]});
        let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": metadata, "roleRef": role});
        api.put("rolebindings", binding);
        let ((clusters, mut of_clusters), (keyspaces, mut of_keyspaces)) = (store(), store());
        let bindings = Api::namespaced(api.client(), "shop");
        let mut keeping = Box::pin(keep_while_needed(bindings, "rights", (clusters, keyspaces)));
        let mut is_held = async || {
            timeout(LOOK_EVERY * 3, &mut keeping).await.unwrap_err();
            has_finalizer(&api.all::<RoleBinding>("rolebindings")[0], RIGHTS_FINALIZER)
        };
        assert!(is_held().await, "nothing is known yet");
        of_clusters.apply_watcher_event(&Event::InitDone);
        of_keyspaces.apply_watcher_event(&Event::InitDone);
        assert!(!is_held().await);
        let mut cluster = fixtures::cluster(3);
        cluster.metadata.finalizers = Some(vec![CLAIMS_FINALIZER.to_owned()]);
        of_clusters.apply_watcher_event(&Event::Apply(cluster.clone()));
        assert!(is_held().await);
        api.take_requests();
        assert!(is_held().await && api.take_requests().is_empty());
        of_clusters.apply_watcher_event(&Event::Delete(cluster));
        assert!(!is_held().await);
    }
}
