//! Finds fields that the operator applied once and no longer wants. Pure.
//!
//! Kubernetes records which fields an object was applied with, and removes those that are missing when it is applied
//! the next time. Fields that Kubernetes or other programs have set do not count.

use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde_json::Value;

use crate::names::FIELD_MANAGER;

/// Whether `live` has fields that the operator applied and that are not in `desired`.
pub(crate) fn gives_up<K: Resource + Serialize>(live: &K, desired: &K) -> bool {
    let Ok(desired) = serde_json::to_value(desired) else {
        return false;
    };
    let applied = live.managed_fields().iter().filter(|it| {
        it.manager.as_deref() == Some(FIELD_MANAGER) && it.operation.as_deref() == Some("Apply")
    });
    let mut fields = applied.filter_map(|it| it.fields_v1.as_ref());
    fields.any(|fields| lacks(&desired, &fields.0))
}

/// Whether the object lacks one of the fields. Lists are compared as a whole elsewhere.
fn lacks(object: &Value, fields: &Value) -> bool {
    let (Some(object), Some(fields)) = (object.as_object(), fields.as_object()) else {
        return false;
    };
    fields.iter().any(|(key, below)| {
        let name = key.strip_prefix("f:");
        name.is_some_and(|name| object.get(name).is_none_or(|value| lacks(value, below)))
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_fields_that_the_operator_applied_are_its_to_give_up() {
        let ports = json!({"k:{\"port\":1,\"protocol\":\"TCP\"}": {".": {}, "f:name": {}}});
        let fields = json!({
            "f:metadata": {"f:annotations": {"f:a/b": {}}, "f:labels": {".": {}, "f:c": {}}},
            "f:spec": {"f:ports": ports, "f:type": {}},
        });
        let by = |manager: &str| -> Service {
            let entry = json!({"manager": manager, "operation": "Apply", "fieldsV1": fields});
            serde_json::from_value(json!({"metadata": {"managedFields": [entry]}})).unwrap()
        };
        let desired = |annotations: Value, spec: Value| -> Service {
            let metadata = json!({"labels": {"c": "d"}, "annotations": annotations});
            serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
        };
        let ports = json!([{"port": 1, "name": "x"}]);
        let spec = json!({"type": "NodePort", "ports": ports});
        let same = desired(json!({"a/b": "1"}), spec.clone());
        assert!(!gives_up(&by(FIELD_MANAGER), &same));
        let inner = desired(json!({"a/b": "1"}), json!({"ports": ports}));
        assert!(gives_up(&by(FIELD_MANAGER), &inner));
        assert!(!gives_up(&by("kubectl"), &inner));
        assert!(gives_up(&by(FIELD_MANAGER), &desired(json!({}), spec)));
    }
}
