//! Counts the parts of a call's message among the bytes of requests, before the message is decoded.
//!
//! An empty step takes two bytes on the wire, and more than a hundred in memory. tonic decodes a message as soon as it
//! has arrived, and keeps it until the client ends its call; only then can a handler refuse it.
//!
//! Leaves to others: the bytes of the message itself (`request_bytes`), and all that is wrong with a call (tonic).

use annulus_proto::kv::v1 as pb;
use annulus_proto::model::RequestError;
use annulus_proto::weight::parts_bytes;
use axum::body::Body;
use axum::extract::Request;
use bytes::BytesMut;
use futures::{StreamExt as _, stream};

use super::MAX_MESSAGE_BYTES;
use super::framing::{PREFIX_BYTES, read_prefix};
use annulus_edge::request_bytes::{RequestBytes, Room};

/// Returns how much memory the parts of a message take, in bytes.
pub(in crate::server) type Weigh = fn(&[u8]) -> usize;

/// Returns how the message of a call with this path is weighed; `None` if it has no lists.
pub(in crate::server) fn of(path: &str) -> Option<Weigh> {
    match path {
        "/annulus.kv.v1.Types/Update" => Some(parts_bytes::<pb::UpdateRequest>),
        "/annulus.kv.v1.Types/Read" => Some(parts_bytes::<pb::ReadRequest>),
        _ => None,
    }
}

/// Waits for a call's message, and reserves memory for its parts. Returns the call as if nothing had been read of it.
pub(in crate::server) async fn count(
    call: Request,
    weigh: Weigh,
    bytes: &RequestBytes,
) -> Result<(Request, Room), RequestError> {
    let (head, body) = call.into_parts();
    let mut frames = body.into_data_stream().fuse();
    let (mut read, mut failure) = (BytesMut::new(), None);
    while failure.is_none() && first_message(&read).is_none() {
        match frames.next().await {
            Some(Ok(frame)) => read.extend_from_slice(&frame),
            Some(Err(error)) => failure = Some(Err(error)),
            None => break,
        }
    }
    let weight = first_message(&read).map_or(0, weigh);
    let room = bytes.take(weight).map_err(|body| body.refused)?;
    let read = stream::iter([Ok(read.freeze())].into_iter().chain(failure));
    let body = Body::from_stream(read.chain(frames));
    Ok((Request::from_parts(head, body), room))
}

/// Returns the first message of a body; `None` until all of it has arrived. One that is too long to be read is empty.
fn first_message(read: &[u8]) -> Option<&[u8]> {
    let (prefix, rest) = read.split_at_checked(PREFIX_BYTES)?;
    let (_, length) = read_prefix(prefix);
    if length > MAX_MESSAGE_BYTES {
        return Some(&[]);
    }
    rest.get(..length)
}
