//! `/v1/copies`: which owner has which versions of a key, and what concurrent values began with.

use std::time::Duration;

use annulus_causality::{KeyState, Sibling};
use annulus_cluster::access::Right;
use annulus_cluster::coordinator::KeyCopy;
use annulus_proto::model::{FieldRefused, RequestError};
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Uri;
use serde::Serialize;

use super::cluster::Known;
use super::error::HttpError;
use super::ring;
use annulus_edge::client_edge::ClientEdge;

/// Most requests for copies at a time: each keeps all values of all copies in memory until the last owner has answered.
pub(super) const MAX_AT_ONCE: usize = 16;

/// Advice to surplus requests: the time after which to retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize)]
struct Body {
    partition: u16,
    /// Owners of the key, the preferred one first.
    owners: Vec<Owner>,
    /// What concurrent values began with; absent if there are none, or if the owners don't remember it.
    #[serde(skip_serializing_if = "Option::is_none")]
    ancestors: Option<Vec<Ancestor>>,
}

/// A replaced version that the writers of all current values had read.
#[derive(Debug, Serialize)]
struct Ancestor {
    #[serde(flatten)]
    version: Version,
    /// The value in base64; absent if the key was deleted, or if the value has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
}

impl Ancestor {
    fn of(version: &Sibling, now_ms: u64) -> Self {
        let value = version.value(now_ms);
        Self {
            value: value.map(|value| STANDARD.encode(value)),
            version: Version::of(version, None, now_ms),
        }
    }
}

#[derive(Debug, Serialize)]
struct Owner {
    node: String,
    /// Versions that the owner holds; empty if it does not know the key, absent if it did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<Vec<Version>>,
    /// Reason why the owner did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    silent: Option<String>,
}

/// A value, or a delete.
#[derive(Debug, Serialize)]
struct Version {
    /// Id of the write that created the version: the same at all owners.
    id: String,
    written_ms: u64,
    /// Size of the value in bytes; absent if the key was deleted or its value has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    /// Whether another owner knows that this version was replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
}

impl Version {
    /// Describes one version. `merged` is the merged state of all owners.
    fn of(sibling: &Sibling, merged: Option<&KeyState>, now_ms: u64) -> Self {
        let mut current = merged.into_iter().flat_map(KeyState::siblings);
        Self {
            id: sibling.dot.to_string(),
            written_ms: sibling.stamp.ms(),
            bytes: sibling.value(now_ms).map(Bytes::len),
            expires_ms: sibling.expires_at_ms,
            replaced: !current.any(|current| current.dot == sibling.dot),
        }
    }
}

impl Owner {
    fn of(copy: KeyCopy, merged: Option<&KeyState>, now_ms: u64) -> Self {
        let versions = copy.state.as_ref().ok().map(|state| {
            let siblings = state.iter().flat_map(KeyState::siblings);
            let versions = siblings.map(|sibling| Version::of(sibling, merged, now_ms));
            versions.collect()
        });
        Self {
            node: copy.owner,
            versions,
            silent: copy.state.err(),
        }
    }
}

/// Answers with the copy that each owner holds. All owners are asked, so this costs as much as a read with level `all`.
pub(super) async fn get(
    State(known): State<Known>,
    Extension(edge): Extension<ClientEdge>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let (wanted, timeout) = ring::parse(&uri)?;
    let (keyspace, key) = wanted.ok_or_else(|| FieldRefused::invalid("key", "is missing"))?;
    let admitted = edge.admit()?;
    let keyspace = edge.keyspace(&keyspace, Right::Read).await?;
    let _place = known.places.try_acquire().map_err(|_| {
        let message = format!("{MAX_AT_ONCE} others look at replicas of keys; try again later");
        RequestError::overloaded(message, RETRY_AFTER)
    })?;
    let found = edge.copies(&admitted, &keyspace, (key, timeout)).await?;
    let merged = found.merged.as_ref();
    let owners = found.copies.into_iter();
    let ancestors = found.ancestors.as_ref().map(|ancestors| {
        let ancestors = ancestors.iter();
        ancestors
            .map(|version| Ancestor::of(version, found.now_ms))
            .collect()
    });
    let body = Body {
        partition: found.partition.0,
        owners: owners
            .map(|copy| Owner::of(copy, merged, found.now_ms))
            .collect(),
        ancestors,
    };
    Ok(super::counted(&edge, &body)?)
}
