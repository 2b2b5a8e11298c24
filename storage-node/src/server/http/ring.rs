//! `/v1/ring`: the owners of all partitions, the addresses of the nodes, and on request the partition of a key.

use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_proto::model::{ErrorCode, FieldRefused, Key, KeyspaceName, RequestError};
use annulus_ring::{NodeIndex, NodeState, Placement, Token};
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use http::Uri;
use http::header::HeaderMap;
use serde::Serialize;

use super::cluster::Known;
use super::error::HttpError;
use super::{json, query};
use annulus_edge::client_edge::ClientEdge;

/// Names of all parameters, for errors.
const NAMES: &str = "keyspace, key, r, w and timeout";

/// The key that is asked about, and its keyspace.
type Wanted = Option<(KeyspaceName, Key)>;

#[derive(Debug, Serialize)]
struct RingBody<'a> {
    epoch: u64,
    /// Fingerprint of the placement: 16 hexadecimal digits. It differs between two different placements of the same
    /// epoch.
    fingerprint: String,
    partitions: u32,
    replication_factor: u8,
    nodes: Vec<Member<'a>>,
    /// Owners of each partition, the preferred one first, as positions in `nodes`.
    owners: Vec<&'a [NodeIndex]>,
    moves: Vec<Moving<'a>>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    located: Option<Located>,
}

#[derive(Debug, Serialize)]
struct Member<'a> {
    name: &'a str,
    id: String,
    zone: &'a str,
    capacity: u32,
    state: &'static str,
    /// Address for gRPC clients, as `host:port`.
    grpc: &'a str,
    http: &'a str,
}

/// A partition that is moving from one owner to another.
#[derive(Debug, Serialize)]
struct Moving<'a> {
    partition: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<&'a str>,
    stage: &'static str,
}

/// Location of the requested key.
#[derive(Debug, Serialize)]
struct Located {
    partition: u16,
    /// Token of the key, its position on the ring: 16 hexadecimal digits.
    token: String,
}

pub(super) async fn get(
    State(known): State<Known>,
    Extension(edge): Extension<ClientEdge>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let (mut wanted, _) = parse(&uri)?;
    if let Some((keyspace, _)) = &mut wanted {
        // The location of a key depends on the keyspace's internal name.
        let found = edge.keyspace(keyspace, Right::Read).await?;
        *keyspace = found.name.clone();
    }
    let placement = known.overview.placement().ok_or_else(|| {
        let reason = "this node was not told its placement yet; try again later";
        RequestError::rejected(ErrorCode::Unavailable, reason)
    })?;
    let located = wanted.map(|(keyspace, key)| locate(&placement, &keyspace, &key));
    let etag = format!("\"{:016x}\"", placement.fingerprint());
    let ring = || json::line(&body(&placement, located));
    Ok(known.answer(&headers, &etag, ring)?)
}

/// Returns the key that is asked about, if any, and the client's timeout.
pub(super) fn parse(uri: &Uri) -> Result<(Wanted, Option<Duration>), FieldRefused> {
    let (mut keyspace, mut key) = (None, None);
    let (timeout, others) = query::timeout_and_others(uri)?;
    for (name, value) in others {
        match &*name {
            "keyspace" => keyspace = Some(KeyspaceName::new(&value)?),
            "key" => key = Some(Key::new(value.into_bytes())?),
            _ => return Err(query::unknown(&name, NAMES)),
        }
    }
    match (keyspace, key) {
        (None, None) => Ok((None, timeout)),
        (Some(keyspace), Some(key)) => Ok((Some((keyspace, key)), timeout)),
        (None, _) => Err(FieldRefused::invalid(
            "keyspace",
            "is missing: a key is in one",
        )),
        (_, None) => Err(FieldRefused::invalid("key", "is missing")),
    }
}

fn locate(placement: &Placement, keyspace: &KeyspaceName, key: &Key) -> Located {
    let token = Token::of(placement.hash_seed(), keyspace.as_str(), key.as_bytes());
    Located {
        partition: placement.partitions().of(token).0,
        token: token.to_string(),
    }
}

fn body(placement: &Placement, located: Option<Located>) -> RingBody<'_> {
    let nodes = placement.nodes().iter().map(|node| Member {
        name: &node.name,
        id: node.id.to_string(),
        zone: &node.zone.0,
        capacity: node.capacity.get(),
        state: match node.state {
            NodeState::Active => "active",
            NodeState::Draining => "draining",
        },
        grpc: &node.addresses.grpc,
        http: &node.addresses.http,
    });
    let name = |index: NodeIndex| placement.node(index).name.as_str();
    let moves = placement.moves().iter().map(|it| Moving {
        partition: it.partition().0,
        from: it.remove.map(name),
        to: it.add.map(name),
        stage: it.stage.name(),
    });
    let partitions = placement.partitions();
    let owners = partitions
        .ids()
        .map(|partition| placement.owners(partition));
    RingBody {
        epoch: placement.epoch().0,
        fingerprint: format!("{:016x}", placement.fingerprint()),
        partitions: partitions.get(),
        replication_factor: placement.replication_factor().get(),
        nodes: nodes.collect(),
        owners: owners.collect(),
        moves: moves.collect(),
        located,
    }
}
