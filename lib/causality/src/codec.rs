//! Binary encoding of a key's state, on disk and between nodes.
//!
//! Format 1, all counts, lengths and numbers LEB128 varints unless said otherwise:
//! ```text
//! state   = 0x01, clock, count, sibling*, count, recent*
//! clock   = count, (vnode u64 LE, epoch, counter)*          ascending by actor
//! sibling = flags u8, event, stamp u64 LE,                  ascending by dot
//!           [expires_at_ms], [request], [length, value]
//! recent  = event, stamp u64 LE, request                    newest first
//! event   = position of the actor in the clock, counter     always covered by the clock
//! request = client u64 LE, sequence
//! flags     1 tombstone (no value), 2 has expires_at_ms, 4 has request
//! ```
//! Format 2 begins with 0x02 and is that of states in which a sibling has one of these flags; all others are in the
//! first format:
//! ```text
//! sibling = flags u8, event, stamp u64 LE,
//!           [expires_at_ms], [request], [counted], [cut], [total as zigzag, since], [length, value or label]
//! counted = count, (event, amount as zigzag)*               ascending by event
//! cut     = floor u64 LE, count, (vnode u64 LE, stamp u64 LE)*          ascending by vnode, above the floor
//! flags     8 sum (label instead of a value), 16 has counted, 32 has a cut
//! ```
//! A state has exactly one encoding, and only that is accepted: equal bytes are equal states. Reading checks
//! every invariant of [`KeyState`], never panics, and allocates in proportion to the input.

use bytes::Bytes;
use thiserror::Error;

use crate::cut::Cut;
use crate::dot::{Dot, VnodeId};
use crate::hlc::HlcStamp;
use crate::key_state::{KeyState, Siblings};
use crate::recent_requests::{RECENT_REQUESTS_MAX, RecentRequest, RecentRequests};
use crate::sibling::{Content, Notes, RequestId, Sibling, Sum};
use crate::version_vector::VersionVector;
use crate::wire::{Reader, put_clock, put_len, put_varint, put_zigzag};

const FORMAT: u8 = 1;
/// Version of the format for states that have any of the flags in [`OF_REGISTERS`].
const FORMAT_OF_REGISTERS: u8 = 2;

const TOMBSTONE: u8 = 1;
const EXPIRES: u8 = 2;
const REQUEST: u8 = 4;
const SUM: u8 = 8;
const COUNTED: u8 = 16;
const CUT: u8 = 32;

const OF_REGISTERS: u8 = SUM | COUNTED | CUT;

/// Length in bytes of the shortest sibling: flags, event of two bytes, stamp.
const SIBLING_BYTES_MIN: usize = 11;
/// Length in bytes of the shortest remembered request: event of two bytes, stamp, client, sequence.
const RECENT_BYTES_MIN: usize = 19;
/// Length in bytes of the shortest noted sum: event of two bytes, amount.
const COUNTED_BYTES_MIN: usize = 3;
/// Length in bytes of an entry in a cut: a vnode and its stamp.
const CUT_ENTRY_BYTES: usize = 16;

/// Error in reading encoded bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CodecError {
    /// The format is unknown: the bytes were written by a newer release, or are something else.
    #[error("unknown format version {found}")]
    UnknownFormat {
        /// First byte of the input, which is the version of the format.
        found: u8,
    },
    /// The input ends early.
    #[error("input ends early")]
    Truncated,
    /// The input breaks an invariant, which the text describes.
    #[error("malformed input: {0}")]
    Invalid(&'static str),
}

impl KeyState {
    /// Encodes the state.
    pub fn encode(&self) -> Bytes {
        self.encode_after(&[]).into()
    }

    /// Encodes the state, and puts the given header in front of it.
    pub fn encode_after(&self, header: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(header.len() + self.encoded_len_hint());
        out.extend_from_slice(header);
        let is_register = |sibling: &Sibling| flags_of(sibling) & OF_REGISTERS != 0;
        let format = if self.siblings.iter().any(is_register) {
            FORMAT_OF_REGISTERS
        } else {
            FORMAT
        };
        out.push(format);
        put_clock(&mut out, &self.clock);
        put_len(&mut out, self.siblings.len());
        for sibling in &self.siblings {
            put_sibling(&mut out, &self.clock, sibling);
        }
        put_len(&mut out, self.recent.as_slice().len());
        for recent in self.recent.as_slice() {
            put_event(&mut out, &self.clock, recent.dot);
            out.extend_from_slice(&recent.stamp.0.to_le_bytes());
            put_request(&mut out, recent.id);
        }
        out
    }

    /// Decodes a state that [`Self::encode`] wrote. Values are slices of `bytes`, not copies.
    pub fn decode(bytes: &Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let allowed = match reader.byte()? {
            FORMAT => TOMBSTONE | EXPIRES | REQUEST,
            FORMAT_OF_REGISTERS => TOMBSTONE | EXPIRES | REQUEST | OF_REGISTERS,
            found => return Err(CodecError::UnknownFormat { found }),
        };
        let clock = reader.clock()?;
        let (mut siblings, mut used) = (Siblings::new(), 0);
        for _ in 0..reader.count(SIBLING_BYTES_MIN)? {
            let sibling = read_sibling(&mut reader, (&clock, allowed), bytes)?;
            used |= flags_of(&sibling);
            if siblings.last().is_some_and(|last| last.dot >= sibling.dot) {
                return Err(CodecError::Invalid("siblings are not sorted"));
            }
            siblings.push(sibling);
        }
        let mut recent = RecentRequests::default();
        for _ in 0..reader.count(RECENT_BYTES_MIN)? {
            let dot = read_event(&mut reader, &clock)?;
            let stamp = HlcStamp(reader.u64()?);
            let id = read_request(&mut reader)?;
            if !recent.push_descending(RecentRequest { stamp, id, dot }) {
                return Err(CodecError::Invalid(
                    "recent requests are too many, unsorted or too old",
                ));
            }
        }
        reader.end()?;
        if allowed & OF_REGISTERS != 0 && used & OF_REGISTERS == 0 {
            return Err(CodecError::Invalid(
                "a state without registers is in their format",
            ));
        }
        Ok(Self {
            clock,
            siblings,
            recent,
        })
    }

    /// Returns a length that usual states don't exceed: a buffer that has to grow copies all values once more.
    fn encoded_len_hint(&self) -> usize {
        let requests = self.recent.as_slice().len().min(RECENT_REQUESTS_MAX);
        16 + self.clock.len() * 16 + self.siblings.len() * 48 + self.value_bytes() + requests * 32
    }
}

fn flags_of(sibling: &Sibling) -> u8 {
    let flag = |on: bool, flag: u8| if on { flag } else { 0 };
    let kind = match sibling.content {
        Content::Value(_) => 0,
        Content::Tombstone => TOMBSTONE,
        Content::Sum(_) => SUM,
    };
    let notes = sibling.notes.as_deref();
    kind | flag(sibling.expires_at_ms.is_some(), EXPIRES)
        | flag(sibling.request_id.is_some(), REQUEST)
        | flag(
            notes.is_some_and(|notes| !notes.counted.is_empty()),
            COUNTED,
        )
        | flag(notes.is_some_and(|notes| notes.cut.is_some()), CUT)
}

fn put_sibling(out: &mut Vec<u8>, clock: &VersionVector, sibling: &Sibling) {
    let flags = flags_of(sibling);
    out.push(flags);
    put_event(out, clock, sibling.dot);
    out.extend_from_slice(&sibling.stamp.0.to_le_bytes());
    if let Some(at) = sibling.expires_at_ms {
        put_varint(out, at);
    }
    if let Some(id) = sibling.request_id {
        put_request(out, id);
    }
    if let Some(notes) = &sibling.notes {
        put_notes(out, clock, notes);
    }
    match &sibling.content {
        Content::Value(value) => {
            put_len(out, value.len());
            out.extend_from_slice(value);
        }
        Content::Sum(sum) => {
            put_zigzag(out, sum.total);
            put_varint(out, sum.since);
            put_len(out, sum.label.len());
            out.extend_from_slice(&sum.label);
        }
        Content::Tombstone => {}
    }
}

fn put_notes(out: &mut Vec<u8>, clock: &VersionVector, notes: &Notes) {
    if !notes.counted.is_empty() {
        put_len(out, notes.counted.len());
        for (dot, amount) in &notes.counted {
            put_event(out, clock, *dot);
            put_zigzag(out, *amount);
        }
    }
    if let Some(cut) = &notes.cut {
        let (floor, vnodes) = cut.parts();
        out.extend_from_slice(&floor.0.to_le_bytes());
        put_len(out, vnodes.len());
        for (vnode, stamp) in vnodes {
            out.extend_from_slice(&vnode.0.to_le_bytes());
            out.extend_from_slice(&stamp.0.to_le_bytes());
        }
    }
}

fn read_sibling(
    reader: &mut Reader<'_>,
    (clock, allowed): (&VersionVector, u8),
    whole: &Bytes,
) -> Result<Sibling, CodecError> {
    let flags = reader.byte()?;
    if flags & !allowed != 0 {
        return Err(CodecError::Invalid("unknown sibling flag"));
    }
    let has = |flag| flags & flag != 0;
    if has(SUM) && has(TOMBSTONE | COUNTED | CUT) {
        return Err(CodecError::Invalid("a sum is nothing else"));
    }
    let dot = read_event(reader, clock)?;
    Ok(Sibling {
        dot,
        stamp: HlcStamp(reader.u64()?),
        expires_at_ms: has(EXPIRES).then(|| reader.varint()).transpose()?,
        request_id: has(REQUEST).then(|| read_request(reader)).transpose()?,
        notes: Notes {
            counted: if has(COUNTED) {
                read_counted(reader, clock)?
            } else {
                Vec::new()
            },
            cut: has(CUT).then(|| read_cut(reader)).transpose()?,
        }
        .boxed(),
        content: if has(TOMBSTONE) {
            Content::Tombstone
        } else if has(SUM) {
            Content::Sum(read_sum(reader, dot, whole)?)
        } else {
            Content::Value(reader.shared(whole)?)
        },
    })
}

fn read_sum(reader: &mut Reader<'_>, dot: Dot, whole: &Bytes) -> Result<Sum, CodecError> {
    let (total, since) = (reader.zigzag()?, reader.varint()?);
    if (1..=dot.counter).contains(&since) {
        let label = reader.shared(whole)?;
        return Ok(Sum {
            total,
            since,
            label,
        });
    }
    Err(CodecError::Invalid("a sum begins after its last event"))
}

fn read_counted(
    reader: &mut Reader<'_>,
    clock: &VersionVector,
) -> Result<Vec<(Dot, i64)>, CodecError> {
    let count = reader.count(COUNTED_BYTES_MIN)?;
    let mut counted: Vec<(Dot, i64)> = Vec::with_capacity(count);
    for _ in 0..count {
        let dot = read_event(reader, clock)?;
        let ascends = counted
            .last()
            .is_none_or(|(last, _)| last.actor < dot.actor);
        if !ascends {
            break;
        }
        counted.push((dot, reader.zigzag()?));
    }
    if counted.len() == count && count > 0 {
        return Ok(counted);
    }
    Err(CodecError::Invalid("noted sums are none, or not sorted"))
}

fn read_cut(reader: &mut Reader<'_>) -> Result<Cut, CodecError> {
    let floor = HlcStamp(reader.u64()?);
    let count = reader.count(CUT_ENTRY_BYTES)?;
    let mut vnodes = Vec::with_capacity(count);
    for _ in 0..count {
        vnodes.push((VnodeId(reader.u64()?), HlcStamp(reader.u64()?)));
    }
    Cut::from_parts(floor, vnodes)
        .ok_or(CodecError::Invalid("cut is not sorted, or below its floor"))
}

fn put_event(out: &mut Vec<u8>, clock: &VersionVector, dot: Dot) {
    let position = clock
        .position(dot.actor)
        .expect("a state's clock covers all its dots");
    put_len(out, position);
    put_varint(out, dot.counter);
}

fn read_event(reader: &mut Reader<'_>, clock: &VersionVector) -> Result<Dot, CodecError> {
    let position = reader.varint()?;
    let counter = reader.varint()?;
    let entry = usize::try_from(position)
        .ok()
        .and_then(|at| clock.iter().nth(at));
    match entry {
        Some((actor, known)) if (1..=known).contains(&counter) => Ok(actor.dot(counter)),
        _ => Err(CodecError::Invalid("event is not covered by the clock")),
    }
}

fn put_request(out: &mut Vec<u8>, id: RequestId) {
    out.extend_from_slice(&id.client.to_le_bytes());
    put_varint(out, id.sequence);
}

fn read_request(reader: &mut Reader<'_>) -> Result<RequestId, CodecError> {
    Ok(RequestId {
        client: reader.u64()?,
        sequence: reader.varint()?,
    })
}
