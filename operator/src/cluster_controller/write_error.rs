//! Errors of writes to the API server, and which of them need a person's attention.

use kube::core::Status;
use thiserror::Error;

/// Reason why an object could not be written. After `Refused` nothing has changed. After `Unknown` the write may have
/// happened, which the next run will see.
#[derive(Debug, Error)]
pub(crate) enum WriteError {
    /// The API server refuses the write, and would refuse it again.
    #[error("{object}: {message}")]
    Refused {
        /// Kind and name of the object.
        object: String,
        /// Message of the API server.
        message: String,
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
    /// Classifies the error of a write of `object`, which is given by kind and name.
    pub(crate) fn new(object: String, error: &kube::Error) -> Self {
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
                    object,
                }
            }
            kube::Error::Api(status) => Self::Unknown {
                object,
                message: status.message.clone(),
            },
            other => Self::Unknown {
                object,
                message: other.to_string(),
            },
        }
    }
}

/// Returns what a person can do about an object that the API server refuses. The object is given by kind and name.
fn remedy(object: &str, status: &Status) -> &'static str {
    // Admission policies answer 422 as well, but name no field.
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    let is_invalid = status.code == 422 && causes.any(|cause| !cause.field.is_empty());
    match object.split(' ').next() {
        Some("PersistentVolumeClaim") => {
            "set storage.size back, or let the storage class grow (allowVolumeExpansion); \
             a claim that is Pending has no data and can be deleted"
        }
        _ if !is_invalid => "see the quotas and admission policies of the namespace",
        Some("Service") => {
            "correct the KVCluster; if that is right, delete the Service, which is made anew with another address"
        }
        Some("CronJob" | "PodDisruptionBudget") => {
            "correct the KVCluster; if that is right, delete this object, which is made anew"
        }
        Some("Pod") => "correct the KVCluster",
        _ => "see where the value of that field comes from",
    }
}

/// Whether nothing can be created any more because the namespace is being deleted. That needs no attention, because the
/// cluster is deleted with it.
pub(crate) fn namespace_ends(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes
        .into_iter()
        .any(|cause| cause.reason == "NamespaceTerminating")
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
        let sorted = |cause| WriteError::new("Pod p".into(), &forbidden(cause));
        assert!(matches!(
            sorted("NamespaceTerminating"),
            WriteError::Unknown { .. }
        ));
        assert!(matches!(sorted("Quota"), WriteError::Refused { .. }));
    }

    #[test]
    fn an_invalid_field_is_not_blamed_on_quotas() {
        let told = |object: &str, field: &str| {
            let status: Status = serde_json::from_value(json!({
                "status": "Failure", "code": 422, "reason": "Invalid", "message": "no",
                "details": {"causes": [{"message": "no", "field": field}]}
            }))
            .unwrap();
            WriteError::new(object.into(), &kube::Error::Api(Box::new(status))).to_string()
        };
        let schedule = told("CronJob orders-backup", "spec.schedule");
        assert!(schedule.contains("correct the KVCluster"), "{schedule}");
        let secret = told("Secret cart", "type");
        assert!(!secret.contains("quotas"), "{secret}");
        let policy = told("CronJob orders-backup", "");
        assert!(policy.contains("admission policies"), "{policy}");
    }
}
