//! Checks whether an object already is as wanted, so that it need not be written. Pure.

use itertools::Itertools as _;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde_json::Value;

use crate::cluster_controller::spec::spelling::is_same_amount;

/// Whether `live` has everything that `desired` asks for. Values that the API server adds by default are ignored, but
/// an owner that is not desired counts as a difference. So does anything more in a selector, which then selects less.
pub(crate) fn covers<K: Resource + Serialize>(live: &K, desired: &K) -> bool {
    let owners = |object: &K| {
        let owners = object.owner_references().iter();
        owners.map(|it| it.uid.clone()).sorted().collect_vec()
    };
    let (Ok(live_value), Ok(desired_value)) =
        (serde_json::to_value(live), serde_json::to_value(desired))
    else {
        return false;
    };
    owners(live) == owners(desired)
        && contains(&live_value, &desired_value)
        && selects_alike(&live_value, &desired_value)
}

/// Whether `live` has exactly the desired selector, if one is desired. Kubernetes adds nothing to the selector of a
/// Service or a budget, and an apply replaces it as a whole.
fn selects_alike(live: &Value, desired: &Value) -> bool {
    let wanted = &desired["spec"]["selector"];
    wanted.is_null() || live["spec"]["selector"] == *wanted
}

/// Whether the API server has only written an amount in its own way, such as `500m` for `0.5`.
fn is_respelt(field: &str, live: &Value, desired: &Value) -> bool {
    let amounts = live.as_str().zip(desired.as_str());
    matches!(field, "cpu" | "memory" | "ephemeral-storage")
        && amounts.is_some_and(|(live, desired)| is_same_amount(live, desired))
}

/// Whether `live` has all fields of `desired`, and lists of the same lengths.
pub(crate) fn contains(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => desired.iter().all(|(key, wanted)| {
            live.get(key)
                .is_some_and(|found| contains(found, wanted) || is_respelt(key, found, wanted))
        }),
        (Value::Array(live), Value::Array(desired)) => {
            live.len() == desired.len()
                && live
                    .iter()
                    .zip(desired)
                    .all(|(live, desired)| contains(live, desired))
        }
        (live, desired) => live == desired,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::contains;

    #[test]
    fn what_the_server_adds_is_no_difference() {
        let desired = json!({"spec": {"ports": [{"port": 1}], "selector": {"a": "b"}}});
        let live = json!({
            "spec": {"ports": [{"port": 1, "protocol": "TCP"}], "selector": {"a": "b"}, "ip": "x"},
            "status": {}
        });
        assert!(contains(&live, &desired));
    }

    #[test]
    fn what_somebody_changed_or_removed_is_one() {
        let desired = json!({"spec": {"ports": [{"port": 1}, {"port": 2}]}});
        assert!(!contains(
            &json!({"spec": {"ports": [{"port": 1}]}}),
            &desired
        ));
        assert!(!contains(
            &json!({"spec": {"ports": [{"port": 1}, {"port": 3}]}}),
            &desired
        ));
        assert!(!contains(&json!({}), &desired));
    }
}
