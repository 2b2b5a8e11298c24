//! What the watches and both reconcile loops need of objects of any kind.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::Resource;
use kube::api::{Api, Patch, PatchParams};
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
