//! Limits the memory that a message takes, by estimating it before the message is decoded.
//!
//! An empty element of a list takes two bytes on the wire, and hundreds in memory. So every incoming message is first
//! scanned without building anything from it, and is refused if it would take too much memory. That holds for all
//! services and both directions: the generated code decodes messages with [`WeighingCodec`].

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Size with which the buffers of a call begin, in bytes; they grow with its messages. With tonic's 8 KiB, each small
/// call would hold 16 KiB, and push other data out of the processor's caches.
const FIRST_BUFFER_BYTES: usize = 64;

/// Bytes of a stream's messages that are gathered before they are sent, as is usual in tonic.
const GATHERED_BYTES: usize = 32 << 10;

/// Most bytes of memory for the parts of a message, in addition to its length on the wire.
pub const MOST_PARTS_BYTES: usize = 16 << 20;

/// Largest depth of nested messages. All known messages are less deep.
const MOST_DEPTH: usize = 16;

/// Most bytes of memory that a part of two bytes on the wire can take.
const MOST_PART_BYTES: usize = 1 << 10;

/// Length in bytes up to which a message always fits, whatever is in it.
const ALWAYS_FITS: usize = MOST_PARTS_BYTES / MOST_PART_BYTES * 2;

/// A message type whose memory use can be estimated.
pub trait Weighed {
    #[doc(hidden)]
    const SHAPE: usize;
}

/// A field whose content takes more memory than it has bytes on the wire, or may contain such a field.
struct Field {
    number: u64,
    /// Bytes of memory for each occurrence of the field.
    each: usize,
    /// Bytes of memory for each byte of the field's content, for numbers that are sent packed.
    per_byte: usize,
    /// Index of the shape of the message in the field; `None` if it has no message.
    message: Option<usize>,
}

include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// Whether decoding the bytes takes at most `allowed` bytes of memory, in addition to the bytes themselves. Bytes that
/// are not a valid message are accepted, because decoding them will fail anyway.
pub fn fits<M: Weighed>(bytes: &[u8], allowed: usize) -> bool {
    let mut left = allowed;
    weigh(bytes, M::SHAPE, &mut left, MOST_DEPTH).is_some()
}

/// Returns the memory that decoding the bytes takes in addition to the bytes themselves, up to [`MOST_PARTS_BYTES`].
pub fn parts_bytes<M: Weighed>(bytes: &[u8]) -> usize {
    let mut left = MOST_PARTS_BYTES;
    let weighed = weigh(bytes, M::SHAPE, &mut left, MOST_DEPTH);
    MOST_PARTS_BYTES - weighed.map_or(0, |()| left)
}

/// Subtracts the memory for a message's parts from `left`; `None` if that is too little.
fn weigh(mut bytes: &[u8], shape: usize, left: &mut usize, depth: usize) -> Option<()> {
    const FIXED_64: u64 = 1;
    const BYTES: u64 = 2;
    const GROUP_START: u64 = 3;
    const GROUP_END: u64 = 4;
    const FIXED_32: u64 = 5;
    let depth = depth.checked_sub(1)?;
    while let Some(key) = varint(&mut bytes) {
        let skipped = match key & 7 {
            0 => {
                varint(&mut bytes);
                0
            }
            FIXED_64 => 8,
            FIXED_32 => 4,
            BYTES => {
                let length = varint(&mut bytes).and_then(|length| usize::try_from(length).ok());
                length.unwrap_or(usize::MAX)
            }
            // No message of ours has groups, but decoding would skip one and go on with what follows it.
            GROUP_START | GROUP_END => return None,
            _ => return Some(()), // no message at all
        };
        let Some((part, rest)) = bytes.split_at_checked(skipped) else {
            return Some(());
        };
        bytes = rest;
        let field = SHAPES[shape].iter().find(|field| field.number == key >> 3);
        let Some(field) = field else { continue };
        let packed = part.len().saturating_mul(field.per_byte);
        *left = left.checked_sub(field.each.saturating_add(packed))?;
        if let (Some(message), BYTES) = (field.message, key & 7) {
            weigh(part, message, left, depth)?;
        }
    }
    Some(())
}

/// Returns the shape of the message in a field; `None` if it has none.
#[cfg(debug_assertions)]
pub(crate) fn message_in(shape: usize, number: u64) -> Option<usize> {
    let mut fields = SHAPES[shape].iter();
    fields.find(|field| field.number == number)?.message
}

/// Reads the number at the beginning, and removes it from the bytes. `None` if there is none.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Protobuf codec that refuses messages which would take too much memory.
#[derive(Debug, Clone)]
pub struct WeighingCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for WeighingCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for WeighingCodec<T, U>
where
    T: Message + Weighed + Send + 'static,
    U: Message + Default + Weighed + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ReservingEncoder<T>;
    type Decoder = WeighingDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ReservingEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        WeighingDecoder(ProstDecoder::default())
    }
}

/// Encoder of [`WeighingCodec`]. It makes room for a whole message first, so that no part is copied twice.
#[derive(Debug, Clone)]
pub struct ReservingEncoder<T>(PhantomData<T>);

impl<T: Message + Weighed> Encoder for ReservingEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        #[cfg(debug_assertions)]
        if crate::next_version::is_spoken() {
            bytes::BufMut::put_slice(buffer, &crate::next_version::encode(&message));
            return Ok(());
        }
        buffer.reserve(message.encoded_len());
        let written = message.encode(buffer);
        written.map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(FIRST_BUFFER_BYTES, GATHERED_BYTES)
    }
}

/// Decoder of [`WeighingCodec`].
#[derive(Debug, Clone)]
pub struct WeighingDecoder<U>(ProstDecoder<U>);

impl<U: Message + Default + Weighed> Decoder for WeighingDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // The buffer is contiguous, so this is the whole message.
        let bytes = bytes::Buf::chunk(buffer);
        if bytes.len() > ALWAYS_FITS && !fits::<U>(bytes, MOST_PARTS_BYTES) {
            let message = format!(
                "the message has too many parts: more than {MOST_PARTS_BYTES} bytes of them once it is read"
            );
            return Err(Status::resource_exhausted(message));
        }
        self.0.decode(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(FIRST_BUFFER_BYTES, GATHERED_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::v1::InstallPlacementRequest;
    use crate::peer::v1::{DeliverHints, Hint, Merge, ReadTree, Request, RequestFrame, request};
    use crate::ring::v1::{Node, Placement};

    fn frame(requests: Vec<Request>) -> Vec<u8> {
        let frame = RequestFrame {
            requests,
            ..RequestFrame::default()
        };
        frame.encode_to_vec()
    }

    fn asks(body: request::Body) -> Request {
        let body = Some(body);
        Request {
            body,
            ..Request::default()
        }
    }

    #[test]
    fn a_message_of_empty_parts_weighs_what_they_take_in_memory() {
        let empty = frame(vec![Request::default(); 1000]);
        assert!(empty.len() < 3000);
        let weight = 1000 * size_of::<Request>();
        assert!(fits::<RequestFrame>(&empty, weight));
        assert!(!fits::<RequestFrame>(&empty, weight - 1));
    }

    #[test]
    fn a_group_hides_nothing_behind_it() {
        let hidden = [&[0x7b, 0x7c][..], &frame(vec![Request::default(); 1000])].concat();
        assert_eq!(
            RequestFrame::decode(&hidden[..]).unwrap().requests.len(),
            1000
        );
        assert!(!fits::<RequestFrame>(&hidden, 1000));
    }

    #[test]
    fn parts_of_parts_count() {
        let hints = vec![Hint::default(); 1000];
        let delivered = frame(vec![asks(request::Body::DeliverHints(DeliverHints {
            hints,
        }))]);
        assert!(!fits::<RequestFrame>(&delivered, 1000 * size_of::<Hint>()));
        let blocks = vec![1; 1000];
        let read = ReadTree {
            blocks,
            ..ReadTree::default()
        };
        let read = frame(vec![asks(request::Body::ReadTree(read))]);
        assert!(!fits::<RequestFrame>(&read, 4000));
        let placement = Placement {
            nodes: vec![Node::default(); 100_000],
            ..Placement::default()
        };
        let install = InstallPlacementRequest {
            placement: Some(placement),
        };
        let install = install.encode_to_vec();
        assert!(!fits::<InstallPlacementRequest>(&install, MOST_PARTS_BYTES));
    }

    #[test]
    fn a_large_state_weighs_nothing_beside_its_bytes() {
        let state = vec![7; 64 << 20].into();
        let merge = Merge {
            state,
            ..Merge::default()
        };
        let merge = frame(vec![asks(request::Body::Merge(merge))]);
        assert!(fits::<RequestFrame>(&merge, 1000));
    }

    #[test]
    fn no_part_is_larger_than_what_short_messages_are_judged_by() {
        let fields = SHAPES.iter().flat_map(|fields| fields.iter());
        let largest = fields.map(|field| field.each.max(2 * field.per_byte)).max();
        assert!(largest.unwrap() <= MOST_PART_BYTES, "{largest:?}");
    }

    #[test]
    fn what_is_no_message_is_left_to_who_reads_it() {
        for bytes in [
            &[0xff; 20][..],
            &[0x12, 0xff, 0xff, 0x03, 1],
            &[0x0e],
            &[0x12],
        ] {
            assert!(fits::<RequestFrame>(bytes, 1000));
            assert!(RequestFrame::decode(bytes).is_err());
        }
    }
}
