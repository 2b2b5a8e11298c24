//! The query parameters of requests: those about a key, and those that every request may have.

use std::time::Duration;

use annulus_proto::model::{Consistency, FieldRefused, parse_duration};
use axum::extract::Query;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{Method, Uri};
use percent_encoding::percent_decode_str;

use super::error::shorten;
use super::path::Form;
use annulus_edge::contexts::JsonContext;

/// Parsed query parameters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Parameters {
    /// Consistency level of reads, from `r`.
    pub(super) read: Option<Consistency>,
    /// Consistency level of writes, from `w`.
    pub(super) write: Option<Consistency>,
    /// Timeout of the request, from `timeout`.
    pub(super) timeout: Option<Duration>,
    /// Whether other nodes may hold the write for owners that are unreachable, from `sloppy`.
    pub(super) sloppy: bool,
    /// Context that a read must cover, from `min_context` in JSON.
    pub(super) min_context: Option<JsonContext>,
    /// Most members in a page of a typed value, from `limit`; 0 if it is not given.
    pub(super) limit: u32,
    /// Position after which that page begins, from `after`.
    pub(super) after: Option<Bytes>,
}

/// Names of the parameters of a read, for errors. `r` and `w` may be sent with every request, because clients have one
/// pair of them for all.
const OF_READS: &str = "r, w, timeout and min_context";

/// Names of the parameters of a write or a delete, for errors.
const OF_WRITES: &str = "r, w, timeout and sloppy";

/// Names of the parameters of a read of a typed value, for errors.
const OF_PAGES: &str = "limit, after, r, w and timeout";

/// Names of the parameters that every request may have, for errors.
const OF_ALL: &str = "r, w and timeout";

impl Parameters {
    /// Parses the query of a request. Unknown parameters are refused: if ignored, they might have changed what the
    /// request does.
    pub(super) fn parse(form: Form, method: &Method, uri: &Uri) -> Result<Self, FieldRefused> {
        let (is_typed, reads) = (form == Form::Types, super::reads(method));
        let names = match (is_typed, reads) {
            (false, true) => OF_READS,
            (false, false) => OF_WRITES,
            (true, true) => OF_PAGES,
            (true, false) => OF_ALL,
        };
        let mut parameters = Self::default();
        for (name, value) in &pairs(uri)? {
            match &**name {
                "r" => parameters.read = Consistency::from_wire("r", value)?,
                "w" => parameters.write = Consistency::from_wire("w", value)?,
                "timeout" => parameters.timeout = Some(parse_timeout(value)?),
                "sloppy" if !is_typed && !reads => parameters.sloppy = parse_flag("sloppy", value)?,
                "min_context" if !is_typed && reads => {
                    parameters.min_context = Some(parse_context(value)?);
                }
                "limit" if is_typed && reads => parameters.limit = parse_limit(value)?,
                "after" if is_typed && reads => parameters.after = Some(parse_position(value)?),
                _ => return Err(unknown(name, names)),
            }
        }
        Ok(parameters)
    }
}

/// Names and values, in their order.
type Pairs = Vec<(String, String)>;

/// Parses a query that has only the parameters of all requests. Returns the timeout; `None` if the client set none. `r`
/// and `w` are checked, and have no effect.
pub(super) fn timeout(uri: &Uri) -> Result<Option<Duration>, FieldRefused> {
    let (timeout, others) = timeout_and_others(uri)?;
    match others.first() {
        Some((name, _)) => Err(unknown(name, OF_ALL)),
        None => Ok(timeout),
    }
}

/// Parses the parameters that every request may have. Returns the timeout, and the names and values of the others.
pub(super) fn timeout_and_others(uri: &Uri) -> Result<(Option<Duration>, Pairs), FieldRefused> {
    let (mut timeout, mut others) = (None, Vec::new());
    for (name, value) in pairs(uri)? {
        match &*name {
            "r" => drop(Consistency::from_wire("r", &value)?),
            "w" => drop(Consistency::from_wire("w", &value)?),
            "timeout" => timeout = Some(parse_timeout(&value)?),
            _ => others.push((name, value)),
        }
    }
    Ok((timeout, others))
}

/// Most parameters of a query; no path has as many.
const MAX_PARAMETERS: usize = 16;

/// Returns the names and values of the query. A name that occurs twice is refused.
pub(super) fn pairs(uri: &Uri) -> Result<Pairs, FieldRefused> {
    // `Query` would replace such bytes, and so name another key.
    let decoded = percent_decode_str(uri.query().unwrap_or_default()).decode_utf8();
    let reason = "is not UTF-8; use gRPC for keys of arbitrary bytes";
    decoded.map_err(|_| FieldRefused::invalid("query", reason))?;
    let Query(pairs) = Query::<Pairs>::try_from_uri(uri)
        .map_err(|error| FieldRefused::invalid("query", error.body_text()))?;
    if pairs.len() > MAX_PARAMETERS {
        let reason = format!("has more than {MAX_PARAMETERS} parameters");
        return Err(FieldRefused::invalid("query", reason));
    }
    let is_twice = |at: usize| pairs[..at].iter().any(|(name, _)| *name == pairs[at].0);
    if let Some(at) = (0..pairs.len()).find(|at| is_twice(*at)) {
        let reason = format!("{:?} is there twice", shorten(&pairs[at].0));
        return Err(FieldRefused::invalid("query", reason));
    }
    Ok(pairs)
}

/// Returns the error for an unknown parameter. `names` are those that the path supports.
pub(super) fn unknown(name: &str, names: &str) -> FieldRefused {
    let reason = match name {
        "value" | "context" | "ttl" => {
            format!("{name} belongs in the body, as a field of its JSON")
        }
        _ => format!("{:?} means nothing here; there are {names}", shorten(name)),
    };
    FieldRefused::invalid("query", reason)
}

pub(super) fn parse_timeout(text: &str) -> Result<Duration, FieldRefused> {
    let seconds = text.parse().map(Duration::from_secs);
    match seconds.or_else(|_| parse_duration(text)) {
        Ok(timeout) if !timeout.is_zero() => Ok(timeout),
        _ => Err(FieldRefused::invalid(
            "timeout",
            "must be a time such as 500ms or 2s",
        )),
    }
}

/// Parses the number of entries in a page.
pub(super) fn parse_limit(text: &str) -> Result<u32, FieldRefused> {
    let limit = text.parse().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| FieldRefused::invalid("limit", "must be a number from 1 to 10000"))
}

fn parse_position(text: &str) -> Result<Bytes, FieldRefused> {
    let position = URL_SAFE_NO_PAD.decode(text).map(Bytes::from);
    position.map_err(|_| FieldRefused::invalid("after", "is not what a page gave"))
}

fn parse_flag(name: &'static str, text: &str) -> Result<bool, FieldRefused> {
    match text {
        "" | "false" => Ok(false),
        "true" => Ok(true),
        _ => Err(FieldRefused::invalid(name, "must be true or false")),
    }
}

fn parse_context(text: &str) -> Result<JsonContext, FieldRefused> {
    serde_json::from_str(text)
        .map_err(|error| FieldRefused::invalid("min_context", format!("is not a context: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &Method, query: &str) -> Result<Parameters, FieldRefused> {
        Parameters::parse(Form::Kv, method, &format!("/kv/x?{query}").parse().unwrap())
    }

    #[test]
    fn all_parameters_are_read() {
        let of_all = "r=one&w=2&timeout=500ms";
        let context = "min_context=%7B%22vector_clock%22%3A%7B%7D%7D";
        let read = parse(&Method::GET, &format!("{of_all}&{context}")).unwrap();
        let written = parse(&Method::PUT, &format!("{of_all}&sloppy=true")).unwrap();
        for parameters in [&read, &written] {
            assert_eq!(parameters.read, Some(Consistency::One));
            assert_eq!(parameters.write, Some("2".parse().unwrap()));
            assert_eq!(parameters.timeout, Some(Duration::from_millis(500)));
        }
        assert!(read.min_context.is_some() && written.sloppy);
        assert_eq!(parse(&Method::GET, "").unwrap().read, None);
        let seconds = parse(&Method::GET, "timeout=5").unwrap().timeout;
        assert_eq!(seconds, Some(Duration::from_secs(5)));
    }

    #[test]
    fn bad_parameters_are_refused_by_name() {
        for (method, query, field) in [
            (Method::GET, "r=most", "r"),
            (Method::PUT, "w=0", "w"),
            (Method::PUT, "w=-1", "w"),
            (Method::GET, "timeout=fast", "timeout"),
            (Method::GET, "timeout=0s", "timeout"),
            (Method::GET, "timeout=0", "timeout"),
            (Method::GET, "timeout=-1s", "timeout"),
            (Method::PUT, "sloppy=maybe", "sloppy"),
            (Method::GET, "min_context=x", "min_context"),
            (Method::GET, "r=1&r=2", "query"),
            (Method::GET, "W=1", "query"),
        ] {
            assert_eq!(parse(&method, query).unwrap_err().field, field, "{query}");
        }
    }

    #[test]
    fn parameters_of_typed_values_are_read_and_refused_by_name() {
        let parse = |method, query: &str| {
            let uri = format!("/v1/types/x?{query}").parse().unwrap();
            Parameters::parse(Form::Types, &method, &uri)
        };
        let read = parse(Method::GET, "limit=7&after=AAE&r=one&w=all&timeout=2s").unwrap();
        assert_eq!((read.limit, read.after), (7, Some("\0\u{1}".into())));
        for (method, query, field) in [
            (Method::GET, "limit=0", "limit"),
            (Method::GET, "after=!", "after"),
            (Method::POST, "limit=1", "query"),
            (Method::GET, "min_context=1", "query"),
        ] {
            assert_eq!(parse(method, query).unwrap_err().field, field, "{query}");
        }
    }

    #[test]
    fn every_request_may_have_levels_and_a_timeout() {
        let parse = |query: &str| timeout(&format!("/v1/cluster?{query}").parse().unwrap());
        assert_eq!(parse(""), Ok(None));
        assert_eq!(parse("r=one&w=2"), Ok(None));
        assert_eq!(parse("timeout=1s"), Ok(Some(Duration::from_secs(1))));
        for (query, field) in [
            ("r=most", "r"),
            ("timeout=soon", "timeout"),
            ("key=a", "query"),
        ] {
            assert_eq!(parse(query).unwrap_err().field, field, "{query}");
        }
    }

    #[test]
    fn what_means_nothing_there_is_refused_with_what_does() {
        let reads = "means nothing here; there are r, w, timeout and min_context";
        let writes = "means nothing here; there are r, w, timeout and sloppy";
        for (method, query, expected) in [
            (Method::PUT, "context=%7B%7D", "context belongs in the body"),
            (Method::PUT, "ttl=2", "ttl belongs in the body"),
            (Method::PUT, "tll=2", writes),
            (Method::GET, "sloppy=true", reads),
            (Method::HEAD, "sloppy=false", reads),
            (Method::PUT, "min_context=%7B%7D", writes),
            (Method::DELETE, "min_context=%7B%7D", writes),
        ] {
            let refused = parse(&method, query).unwrap_err().to_string();
            assert!(refused.contains(expected), "{method} {query}: {refused}");
        }
        let long = parse(&Method::GET, &"ü".repeat(4000));
        assert!(long.unwrap_err().reason.len() < 500);
    }
}
