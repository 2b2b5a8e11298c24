//! Simulates the messages of the next version, for tests of rings that run two versions.
//!
//! After a call of [`speak`], a process adds a field that no version knows to each of its messages, and to each message
//! in them. Only builds with debug assertions have this: no release does.

use std::sync::atomic::{AtomicBool, Ordering};

use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
    string,
};

use crate::weight::{Weighed, message_in};

/// Number of the added field. No known field has so high a number.
const UNKNOWN_FIELD: u32 = 5_000;

static IS_SPOKEN: AtomicBool = AtomicBool::new(false);

/// Makes this process add the unknown field to all its messages from now on.
pub fn speak() {
    IS_SPOKEN.store(true, Ordering::Relaxed);
}

/// Returns whether [`speak`] was called.
pub(crate) fn is_spoken() -> bool {
    IS_SPOKEN.load(Ordering::Relaxed)
}

/// Encodes a message as the next version might write it.
pub fn encode<M: Message + Weighed>(message: &M) -> Vec<u8> {
    extended(&message.encode_to_vec(), M::SHAPE)
}

fn extended(mut bytes: &[u8], shape: usize) -> Vec<u8> {
    const WELL_FORMED: &str = "it was written just now";
    let mut written = Vec::with_capacity(2 * bytes.len());
    while !bytes.is_empty() {
        let field = bytes;
        let (number, kind) = decode_key(&mut bytes).expect(WELL_FORMED);
        let message = message_in(shape, number.into());
        if let (Some(message), WireType::LengthDelimited) = (message, kind) {
            let length = decode_varint(&mut bytes).expect(WELL_FORMED);
            let length = usize::try_from(length).expect(WELL_FORMED);
            let (part, rest) = bytes.split_at(length);
            bytes = rest;
            let part = extended(part, message);
            encode_key(number, kind, &mut written);
            encode_varint(part.len() as u64, &mut written);
            written.extend_from_slice(&part);
        } else {
            skip_field(kind, number, &mut bytes, DecodeContext::default()).expect(WELL_FORMED);
            written.extend_from_slice(&field[..field.len() - bytes.len()]);
        }
    }
    string::encode(
        UNKNOWN_FIELD,
        &"of the next version".to_owned(),
        &mut written,
    );
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::v1::{Gossip, InstallPlacement, Reach, Request, RequestFrame, Rumor, request};
    use crate::ring::v1::{Node, Placement};

    /// Unknown fields are ignored, wherever they are in a message.
    #[test]
    fn messages_of_the_next_version_are_read() {
        let asks = |body| Request {
            id: 7,
            body: Some(body),
            ..Request::default()
        };
        let placement = Placement {
            owners: vec![1, 2, 3],
            nodes: vec![Node::default(); 2],
            ..Placement::default()
        };
        let frame = RequestFrame {
            requests: vec![
                asks(request::Body::Gossip(Gossip {
                    from: "one".into(),
                    rumors: vec![Rumor::default(); 3],
                })),
                asks(request::Body::InstallPlacement(InstallPlacement {
                    placement: Some(placement),
                })),
                asks(request::Body::Reach(Reach::default())),
            ],
            written_ms: 9,
            ..RequestFrame::default()
        };
        let written = encode(&frame);
        let messages = 1 + 3 + 3 + 3 + 3; // frame, requests, their bodies, rumors, placement and nodes
        let each = encode(&Reach::default()).len();
        assert!(written.len() >= frame.encoded_len() + messages * each);
        assert_eq!(RequestFrame::decode(&written[..]), Ok(frame));
    }

    #[test]
    fn a_request_of_an_unknown_kind_asks_nothing_that_is_known() {
        let written = encode(&Request::default());
        assert!(!written.is_empty());
        assert_eq!(Request::decode(&written[..]), Ok(Request::default()));
    }
}
