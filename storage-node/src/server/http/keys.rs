//! `/v1/keyspaces/{keyspace}/keys`: the keys of a keyspace, page by page.

use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_cluster::coordinator::List;
use annulus_proto::model::{
    Consistency, FieldRefused, Key, KeyspaceName, RequestError, write_cursor,
};
use axum::extract::Request;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use serde::Serialize;

use super::query;
use crate::server::listing::Page;
use annulus_edge::client_edge::ClientEdge;

/// Names of all parameters, for errors.
const NAMES: &str = "prefix, after, limit, r, w and timeout";

#[derive(Debug)]
struct Parameters {
    page: Page,
    read: Option<Consistency>,
    timeout: Option<Duration>,
}

#[derive(Debug, Default, Serialize)]
struct PageBody {
    keys: Vec<String>,
    /// Keys that are not valid UTF-8, as base64.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys_base64: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

pub(super) async fn list(
    edge: ClientEdge,
    keyspace: KeyspaceName,
    request: Request,
) -> Result<Response, RequestError> {
    let admitted = edge.admit()?;
    let Parameters {
        page,
        read,
        timeout,
    } = parse(request.uri())?;
    let keyspace = edge.keyspace(&keyspace, Right::Read).await?;
    let list = List {
        keyspace: keyspace.name.clone(),
        prefix: page.prefix,
        after: page.after,
        limit: page.limit,
        read,
        deadline: edge.deadline(&admitted, timeout),
    };
    let listed = edge.list(admitted, &keyspace, list).await?;
    let next = listed.next.map(write_cursor);
    super::counted(&edge, &body(&listed.keys, next))
}

fn parse(uri: &Uri) -> Result<Parameters, FieldRefused> {
    let (mut prefix, mut after, mut limit) = (String::new(), String::new(), 0);
    let (mut read, mut timeout) = (None, None);
    for (name, value) in query::pairs(uri)? {
        match &*name {
            "prefix" => prefix = value,
            "after" => after = value,
            "limit" => limit = query::parse_limit(&value)?,
            "r" => read = Consistency::from_wire("r", &value)?,
            // Clients may send `w` with every request; it has no effect here.
            "w" => drop(Consistency::from_wire("w", &value)?),
            "timeout" => timeout = Some(query::parse_timeout(&value)?),
            _ => return Err(query::unknown(&name, NAMES)),
        }
    }
    Ok(Parameters {
        page: Page::read(prefix.into(), after.into(), limit)?,
        read,
        timeout,
    })
}

fn body(keys: &[Key], next: Option<String>) -> PageBody {
    let mut body = PageBody {
        next,
        ..PageBody::default()
    };
    for key in keys {
        match std::str::from_utf8(key.as_bytes()) {
            Ok(text) => body.keys.push(text.to_owned()),
            Err(_) => body.keys_base64.push(STANDARD.encode(key.as_bytes())),
        }
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Parameters, FieldRefused> {
        parse(&format!("/v1/keyspaces/kv/keys?{query}").parse().unwrap())
    }

    #[test]
    fn parameters_are_read_and_refused_by_name() {
        let read_all = read("prefix=a%2F&after=a%2F1&limit=7&r=one&w=all&timeout=2s").unwrap();
        assert_eq!(
            (&read_all.page.prefix[..], read_all.page.limit),
            (&b"a/"[..], 7)
        );
        assert!(read_all.page.after.is_some() && read_all.timeout.is_some());
        for (query, field) in [
            ("limit=0", "limit"),
            ("limit=-1", "limit"),
            ("limt=1", "query"),
            ("prefix=%FF", "query"),
            ("limit=1&limit=1", "query"),
            ("r=most", "r"),
            ("w=most", "w"),
            ("timeout=0s", "timeout"),
        ] {
            assert_eq!(read(query).unwrap_err().field, field, "{query}");
        }
    }

    #[test]
    fn keys_that_are_no_text_are_listed_too() {
        let keys = [&b"a\0"[..], &b"\xff"[..]].map(|key| Key::new(key).unwrap());
        let json = serde_json::to_string(&body(&keys, None)).unwrap();
        assert_eq!(json, r#"{"keys":["a\u0000"],"keys_base64":["/w=="]}"#);
    }
}
