//! `/v1/keyspaces` and `/v1/keyspaces/{keyspace}`: the keyspaces themselves.

use annulus_cluster::access::Right;
use annulus_cluster::agreement::Listed;
use annulus_proto::model::{FieldRefused, KeyspaceName, RequestError};
use annulus_replica::keyspace::KeyspaceRules;
use annulus_replica::keyspace::change::Change;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, Uri};
use serde::Serialize;
use serde_json::{Map, Value};

use super::body::{self, JsonBody};
use super::error::unknown_method;
use super::{head, json, query};
use annulus_edge::client_edge::ClientEdge;

/// Largest body in bytes.
const MAX_BODY_BYTES: usize = 64 << 10;

impl JsonBody<'_> for KeyspaceRules {
    const FORM: &'static str = r#"{"conflict": "siblings", "lww", "types" or "strong", "default_ttl": <seconds>, …}, or {}"#;
}

#[derive(Debug, Serialize)]
struct ListBody {
    /// Number of changes to the keyspaces so far.
    version: u64,
    keyspaces: Vec<KeyspaceBody>,
}

#[derive(Debug, Serialize)]
struct KeyspaceBody {
    name: String,
    /// All rules of the keyspace; absent if only a later version of the program can read them.
    #[serde(flatten)]
    rules: Option<KeyspaceRules>,
    #[serde(skip_serializing_if = "String::is_empty")]
    managed_by: String,
}

impl From<Listed> for KeyspaceBody {
    fn from(listed: Listed) -> Self {
        Self {
            name: listed.name.to_string(),
            rules: listed.rules,
            managed_by: listed.managed_by,
        }
    }
}

/// Answers a request for keyspaces. `keyspace` is the requested one; `None` means all.
pub(super) async fn answer(
    edge: ClientEdge,
    keyspace: Result<Option<KeyspaceName>, FieldRefused>,
    request: Request,
) -> Result<Response, RequestError> {
    if let Some(refusal) = head::refuse(None, request.method(), request.headers()) {
        return Ok(refusal);
    }
    let method = request.method().clone();
    match (keyspace?, &method) {
        (None, &Method::GET | &Method::HEAD) => list(&edge, request.uri()),
        (None, _) => Ok(unknown_method(&method, "GET, HEAD")),
        (Some(name), &Method::GET | &Method::HEAD) => {
            show(&edge, &name, request.uri().clone()).await
        }
        (Some(name), &Method::PUT | &Method::PATCH) => write(&edge, name, request).await,
        (Some(name), &Method::DELETE) => delete(&edge, name, request).await,
        _ => Ok(unknown_method(&method, "GET, HEAD, PUT, PATCH, DELETE")),
    }
}

fn list(edge: &ClientEdge, uri: &Uri) -> Result<Response, RequestError> {
    let _admitted = edge.admit()?;
    edge.know()?;
    query::timeout(uri)?;
    let (keyspaces, version) = edge.agreement().list()?;
    let may_read = |listed: &Listed| edge.could(&listed.name, Right::Read);
    let keyspaces = keyspaces.into_iter().filter(may_read);
    let keyspaces = keyspaces.map(KeyspaceBody::from).collect();
    super::counted(edge, &ListBody { version, keyspaces })
}

async fn show(edge: &ClientEdge, name: &KeyspaceName, uri: Uri) -> Result<Response, RequestError> {
    let _admitted = edge.admit()?;
    edge.may(name, Right::Read)?;
    let agreement = edge.agreement();
    let deadline = agreement.deadline(query::timeout(&uri)?);
    let listed = agreement.find_listed(name, deadline).await?;
    Ok(json::of(&KeyspaceBody::from(listed)))
}

/// Creates a keyspace (`PUT`) or changes one (`PATCH`).
async fn write(
    edge: &ClientEdge,
    name: KeyspaceName,
    request: Request,
) -> Result<Response, RequestError> {
    let mut admitted = edge.admit()?;
    edge.may(&name, Right::Write)?;
    let timeout = query::timeout(request.uri())?;
    let creates = request.method() == Method::PUT;
    let body = body::read(request.into_body(), MAX_BODY_BYTES);
    let body = edge.receive(&mut admitted, timeout, body).await?;
    let rules = read_rules(&body)?;
    let (keyspace, manager) = (name.clone(), String::new());
    let (status, change) = if creates {
        let create = Change::Create {
            name,
            rules,
            manager,
        };
        (StatusCode::CREATED, create)
    } else {
        let set = Change::Set {
            name,
            rules,
            manager,
        };
        (StatusCode::OK, set)
    };
    let agreement = edge.agreement();
    edge.change(&change, agreement.deadline(timeout)).await?;
    let listed = agreement.changed(&keyspace)?;
    Ok((status, json::of(&KeyspaceBody::from(listed))).into_response())
}

async fn delete(
    edge: &ClientEdge,
    name: KeyspaceName,
    request: Request,
) -> Result<Response, RequestError> {
    let mut admitted = edge.admit()?;
    edge.may(&name, Right::Write)?;
    let timeout = query::timeout(request.uri())?;
    let body = body::read_empty(request.into_body());
    edge.receive(&mut admitted, timeout, body).await?;
    let deadline = edge.agreement().deadline(timeout);
    let manager = String::new();
    edge.change(&Change::Delete { name, manager }, deadline)
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Parses the rules of a keyspace. A `null` is refused, because it could mean the default, no change, or no such rule.
fn read_rules(body: &[u8]) -> Result<KeyspaceRules, FieldRefused> {
    let rules = body::parse(body)?;
    let fields: Map<String, Value> = serde_json::from_slice(body).unwrap_or_default();
    match fields.iter().find(|(_, value)| value.is_null()) {
        Some((name, _)) => {
            let reason = format!("{name} is null; leave it out, or give a value");
            Err(FieldRefused::invalid("body", reason))
        }
        None => Ok(rules),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_has_known_rules_alone() {
        let rules = read_rules(br#"{"default_ttl": 60, "read": 2}"#).unwrap();
        assert_eq!(rules.default_ttl, Some(60));
        assert_eq!(rules.read, Some("2".parse().unwrap()));
        for (bad, named) in [
            ("", "empty"),
            (r#"{"ttl": 60}"#, "`ttl`"),
            (r#"{"conflict": "newest"}"#, "newest"),
            (r#"{"default_ttl": null}"#, "default_ttl is null"),
            (r#"{"read": null}"#, "null"),
        ] {
            let refused = read_rules(bad.as_bytes()).unwrap_err().to_string();
            assert!(refused.contains(named), "{bad}: {refused}");
        }
    }
}
