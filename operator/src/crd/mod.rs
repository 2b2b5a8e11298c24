//! The custom resources: types, schemas and the CEL rules that the API server enforces.
//!
//! Owns the API's shape and its defaults. What needs more than one object, or the ring, to
//! judge is left to `cluster_controller::validate`. The manifests in `crds/` and in the chart
//! are generated from here by [`all`]; they stay far below the 256 KiB that a client-side
//! apply can carry.

mod auto_grow;
mod backups;
mod client_service;
mod kvcluster;
mod kvcluster_status;
mod kvkeyspace;
mod kvnode;
mod kvring;
mod kvuser;
mod pod_template;
mod redis;
mod sites;
mod tls;
mod traces;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON,
};
use kube::CustomResourceExt;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::status::{ConditionType, Reason};

pub use auto_grow::AutoGrow;
pub(crate) use backups::claim_of;
pub use backups::{Backups, Restore};
pub use client_service::{ClientService, ServiceType};
pub use kvcluster::{
    Approval, Consistency, ImagePullPolicy, KVCluster, KVClusterSpec, MAX_NODES_PER_POOL, Machines,
    Pool, Rebalance, Resources, RetentionPolicy, Rollout, Storage,
};
pub use kvcluster_status::{KVClusterStatus, Operation, OperationPlan, OperationType, PoolStatus};
pub use kvkeyspace::{
    ConflictPolicy, Durability, Eviction, KVKeyspace, KVKeyspaceSpec, KVKeyspaceStatus,
};
pub use kvnode::{DesiredNodeState, KVNode, KVNodeSpec, KVNodeStatus, NodePhase};
pub use kvring::{KVRing, KVRingSpec, RingDocumentError, RingMove, RingNode, RingNodeState};
pub use kvuser::{KVUser, KVUserSpec, KVUserStatus, UserAccess, UserAccount, UserRight};
pub use pod_template::{Marks, PodTemplate};
pub use redis::{Redis, RedisDatabase};
pub use sites::{KeyspaceHome, OtherSite, Sites};
pub use tls::{ClientEncryption, Encryption, Tls};
pub use traces::Traces;

/// Every CRD as (file name, YAML).
pub fn all() -> Vec<(&'static str, String)> {
    vec![
        ("kvclusters.yaml", manifest(unready(KVCluster::crd()))),
        ("kvkeyspaces.yaml", manifest(unready(KVKeyspace::crd()))),
        ("kvnodes.yaml", manifest(KVNode::crd())),
        ("kvrings.yaml", manifest(KVRing::crd())),
        ("kvusers.yaml", manifest(unready(KVUser::crd()))),
    ]
}

/// Makes a new object say at once that nobody has looked at it: without any status kstatus would call it done, and
/// `helm install --wait` would not wait.
fn unready(mut crd: CustomResourceDefinition) -> CustomResourceDefinition {
    let mut status = crd
        .spec
        .versions
        .first_mut()
        .and_then(|version| version.schema.as_mut())
        .and_then(|schema| schema.open_api_v3_schema.as_mut())
        .and_then(|root| root.properties.as_mut())
        .and_then(|properties| properties.get_mut("status"));
    let status = status.as_mut().expect("the type has a status");
    status.default = Some(JSON(json!({"conditions": [{
        "type": ConditionType::Ready.as_str(),
        "status": "Unknown",
        "reason": Reason::NotReconciled.as_str(),
        "message": "no operator has looked at it yet",
        "lastTransitionTime": "1970-01-01T00:00:00Z",
    }]})));
    crd
}

/// The CRD as YAML, with the formats removed that the API server does not know.
fn manifest(crd: CustomResourceDefinition) -> String {
    let mut value = serde_json::to_value(crd).expect("a CRD is plain data");
    strip_unknown_formats(&mut value);
    serde_saphyr::to_string(&value).expect("a JSON value can be written as YAML")
}

/// Formats such as `uint8` would make the API server warn at every apply.
fn strip_unknown_formats(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            let unknown = fields
                .get("format")
                .and_then(Value::as_str)
                .is_some_and(|format| format.starts_with("uint"));
            if unknown {
                fields.remove("format");
            }
            fields.values_mut().for_each(strip_unknown_formats);
        }
        Value::Array(items) => items.iter_mut().for_each(strip_unknown_formats),
        _ => {}
    }
}

/// An object with any fields: its own schema would refuse what an earlier operator wrote, or be longer than all others together.
fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Converts an unsigned number for a field of an object, where all numbers are signed. It stops at the largest value.
pub(crate) fn int32(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

/// Converts an unsigned number for a signed field of 64 bits. It stops at the largest value.
pub(crate) fn int64(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
