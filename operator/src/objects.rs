//! What the watches and both reconcile loops need of objects of any kind.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::lookup::found;
use crate::names::FIELD_MANAGER;

/// Kinds of objects in a namespace, which the operator can watch and write.
pub(crate) trait Namespaced:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Serialize
    + DeserializeOwned
    + Clone
    + Debug
    + Send
    + Sync
    + 'static
{
}

impl<K> Namespaced for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Serialize
        + DeserializeOwned
        + Clone
        + Debug
        + Send
        + Sync
        + 'static
{
}

/// Applies the status of an object in the operator's name. Returns false if the object was deleted in the meantime.
pub(crate) async fn apply_status<K: Namespaced>(
    api: &Api<K>,
    name: &str,
    status: &impl Serialize,
) -> kube::Result<bool> {
    let patch = Patch::Apply(json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "status": status,
    }));
    let params = PatchParams::apply(FIELD_MANAGER).force();
    Ok(found(api.patch_status(name, &params, &patch).await)?.is_some())
}

/// Whether an object has this finalizer.
pub(crate) fn has_finalizer(object: &impl Resource, finalizer: &str) -> bool {
    object.finalizers().iter().any(|it| it == finalizer)
}

/// Adds a finalizer to an object, or removes it. Fails with a conflict if the object has changed since it was read.
pub(crate) async fn set_finalizer<K: Namespaced>(
    api: &Api<K>,
    object: &K,
    finalizer: &str,
    is_wanted: bool,
) -> kube::Result<()> {
    // Kubernetes accepts no new finalizer on an object that is being deleted.
    let is_too_late = is_wanted && object.meta().deletion_timestamp.is_some();
    if is_too_late || has_finalizer(object, finalizer) == is_wanted {
        return Ok(());
    }
    let mut finalizers = object.finalizers().to_vec();
    finalizers.retain(|it| it != finalizer);
    finalizers.extend(is_wanted.then(|| finalizer.to_owned()));
    let metadata = json!({"finalizers": finalizers, "resourceVersion": object.resource_version()});
    let (name, patch) = (
        object.name_any(),
        Patch::Merge(json!({"metadata": metadata})),
    );
    found(api.patch(&name, &PatchParams::default(), &patch).await).map(drop)
}
