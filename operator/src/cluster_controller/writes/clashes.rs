//! Applies an object over changes by others that it clashes with.
//!
//! An apply keeps what others have added, and the sum may be invalid: a budget with `minAvailable` and
//! `maxUnavailable`, or a Service with two ports of one name. A merge patch can remove such additions. The object is
//! not made anew for that, because a Service would lose its address.

use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};

use crate::cluster_controller::writes::apply::patch_params;
use crate::cluster_controller::writes::covers::contains;
use crate::names::FIELD_MANAGER;
use crate::objects::Namespaced;

/// Applies `desired`. If that is refused as invalid, removes from `live` what may clash with it, and tries once more.
pub(crate) async fn apply_over<K: Namespaced>(
    api: &Api<K>,
    live: Option<&K>,
    desired: &K,
) -> Result<K, kube::Error> {
    let name = desired.name_any();
    let params = PatchParams::apply(FIELD_MANAGER).force();
    let applied = api.patch(&name, &params, &Patch::Apply(desired)).await;
    let is_invalid = matches!(&applied, Err(kube::Error::Api(status)) if status.code == 422);
    let live = live.filter(|_| is_invalid);
    let Some(spec) = live.and_then(|live| without_clashes(live, desired)) else {
        return applied;
    };
    let patch = Patch::Merge(json!({"spec": spec}));
    api.patch(&name, &patch_params(), &patch).await?;
    api.patch(&name, &params, &Patch::Apply(desired)).await
}

/// Returns a merge patch for the spec of `live` that removes what may clash with `desired`; `None` if nothing may.
fn without_clashes<K: Namespaced>(live: &K, desired: &K) -> Option<Value> {
    let live = serde_json::to_value(live).ok()?;
    let desired = serde_json::to_value(desired).ok()?;
    let (live, desired) = (live.get("spec")?, desired.get("spec")?);
    if let (Some(_), Some(stay)) = (live.get("maxUnavailable"), desired.get("minAvailable")) {
        return Some(json!({"maxUnavailable": null, "minAvailable": stay}));
    }
    let ports = desired.get("ports")?;
    (!contains(&live["ports"], ports)).then(|| json!({"ports": ports}))
}
