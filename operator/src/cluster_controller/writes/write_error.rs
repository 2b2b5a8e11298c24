//! Errors of writes to the API server, and which of them need a person's attention.

use std::fmt;

use derive_more::Display;
use kube::core::Status;
use kube::{Resource, ResourceExt as _};
use thiserror::Error;

use crate::lookup::namespace_ends;

/// Kind and name of an object.
#[derive(Debug, Display, PartialEq, Eq, Hash)]
#[display("{kind} {name}")]
pub(crate) struct ObjectName {
    kind: String,
    name: String,
}

impl ObjectName {
    pub(crate) fn new(kind: impl Into<String>, name: impl Into<String>) -> Self {
        let (kind, name) = (kind.into(), name.into());
        Self { kind, name }
    }
}

/// Returns kind and name of an object, for messages.
pub(crate) fn described<K: Resource<DynamicType = ()>>(object: &K) -> ObjectName {
    ObjectName::new(K::kind(&()), object.name_any())
}

/// Reason why an object could not be written. After `Refused` nothing has changed. After `Unknown` the write may have
/// happened, which the next run will see.
#[derive(Debug, Error)]
pub(crate) enum WriteError {
    /// The API server refuses the write, and would refuse it again.
    #[error("{object}: {message}")]
    Refused {
        /// Kind and name of the object.
        object: ObjectName,
        /// Message of the API server.
        message: String,
        /// Whether a quota of the namespace has no room for the object.
        exceeds_quota: bool,
    },
    /// The write failed temporarily, or its result is unknown.
    #[error("{object}: {message}")]
    Unknown {
        /// Kind and name of the object.
        object: String,
        /// Description of the failure.
        message: String,
    },
}

impl WriteError {
    /// Classifies the error of a write of `object`.
    pub(crate) fn new(object: ObjectName, error: &kube::Error) -> Self {
        match error {
            kube::Error::Api(status)
                if matches!(status.code, 400 | 403 | 405 | 422) && !namespace_ends(error) =>
            {
                Self::Refused {
                    message: format!(
                        "the API server refuses it: {}; {}",
                        status.message.trim_end_matches('.'),
                        remedy(&object, status)
                    ),
                    // The API server tells this in no other way.
                    exceeds_quota: status.message.contains("exceeded quota"),
                    object,
                }
            }
            kube::Error::Api(status) => Self::unknown(object, &status.message),
            other => Self::unknown(object, other),
        }
    }

    /// Classifies the error of a write of an object that is at hand.
    pub(crate) fn of(object: &impl Resource<DynamicType = ()>, error: &kube::Error) -> Self {
        Self::new(described(object), error)
    }

    /// Creates the error for a write that is tried again.
    pub(crate) fn unknown(object: impl fmt::Display, message: impl fmt::Display) -> Self {
        let (object, message) = (object.to_string(), message.to_string());
        Self::Unknown { object, message }
    }

    /// Creates the error for an object that the operator itself will not write.
    pub(crate) fn refused(object: ObjectName, message: String) -> Self {
        Self::Refused {
            object,
            message,
            exceeds_quota: false,
        }
    }

    /// Whether a pod is refused.
    pub(crate) fn refuses_pod(&self) -> bool {
        matches!(self, Self::Refused { object, .. } if object.kind == "Pod")
    }

    /// Whether a quota has no room for the object.
    pub(crate) fn exceeds_quota(&self) -> bool {
        matches!(self, Self::Refused { exceeds_quota, .. } if *exceeds_quota)
    }
}

/// Returns what a person can do about an object that the API server refuses.
fn remedy(object: &ObjectName, status: &Status) -> &'static str {
    // Admission policies answer 422 as well, but name no field.
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    let is_invalid = status.code == 422 && causes.any(|cause| !cause.field.is_empty());
    match object.kind.as_str() {
        "PersistentVolume" => {
            "let the operator patch volumes, or delete the node's claim and pod yourself"
        }
        _ if !is_invalid => "see the quotas, LimitRanges and admission policies of the namespace",
        "Service" => {
            "correct the KVCluster; if that is right, delete the Service, which is recreated with another address"
        }
        "CronJob" | "PodDisruptionBudget" => {
            "correct the KVCluster; if that is right, delete this object, which is recreated"
        }
        "Pod" | "PersistentVolumeClaim" => "correct the KVCluster",
        _ => "see where the value of that field comes from",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn forbidden(cause: &str) -> kube::Error {
        let status: Status = serde_json::from_value(json!({
            "status": "Failure", "code": 403, "reason": "Forbidden", "message": "no",
            "details": {"causes": [{"reason": cause, "message": "", "field": ""}]}
        }))
        .unwrap();
        kube::Error::Api(Box::new(status))
    }

    #[test]
    fn a_namespace_that_ends_asks_nobody_to_do_something() {
        let sorted = |cause| WriteError::new(ObjectName::new("Pod", "p"), &forbidden(cause));
        assert!(matches!(
            sorted("NamespaceTerminating"),
            WriteError::Unknown { .. }
        ));
        assert!(matches!(sorted("Quota"), WriteError::Refused { .. }));
    }

    #[test]
    fn an_invalid_field_is_not_blamed_on_quotas() {
        let told = |kind: &str, field: &str| {
            let status: Status = serde_json::from_value(json!({
                "status": "Failure", "code": 422, "reason": "Invalid", "message": "no",
                "details": {"causes": [{"message": "no", "field": field}]}
            }))
            .unwrap();
            let error = kube::Error::Api(Box::new(status));
            WriteError::new(ObjectName::new(kind, "orders"), &error).to_string()
        };
        let schedule = told("CronJob", "spec.schedule");
        assert!(schedule.contains("correct the KVCluster"), "{schedule}");
        let secret = told("Secret", "type");
        assert!(!secret.contains("quotas"), "{secret}");
        let policy = told("CronJob", "");
        assert!(policy.contains("admission policies"), "{policy}");
    }
}
