//! Converts the node's own types to and from messages.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{
    Actor, Ancestry, CodecError, Dot, KeyEpoch, KeyState, VersionVector, VnodeId,
};
use annulus_proto::model::{
    ErrorCode, FieldRefused, Key, KeyspaceName, Outcome, RequestError, TimeToLive,
};
use annulus_proto::peer::v1::FirstTryReply;
use annulus_proto::peer::v1::{
    self as pb, ClockEntry, DiskReply, KeyRef, PeerError, ScanHeads, ScanStatesReply, StoredState,
};
use annulus_replica::disk_meter::{DiskPace, DiskReport, micros};
use annulus_replica::hash_tree::{decode_leaves, encode_leaves};
use annulus_replica::replica::{self, FirstTry, HeadsWanted, KeyAddress, StatesPage};
use annulus_replica::storage::key_encoding::Member;
use annulus_ring::PartitionId;
use bytes::Bytes;

/// Identifies a record: that of a key itself, or that of one of its members.
pub type RecordName = (KeyspaceName, Key, Option<Member>);

pub(super) fn key_ref(keyspace: &KeyspaceName, key: &Key, member: Option<&Member>) -> KeyRef {
    KeyRef {
        keyspace: keyspace.as_str().to_owned(),
        key: key.to_bytes(),
        member: member.map_or_default(Member::to_bytes),
    }
}

/// Writes the name of the record at an address.
pub(super) fn record_ref(address: &KeyAddress) -> KeyRef {
    key_ref(&address.keyspace().name, address.key(), address.member())
}

pub fn read_key_ref(key: Option<KeyRef>) -> Result<RecordName, FieldRefused> {
    let KeyRef {
        keyspace,
        key,
        member,
    } = key.ok_or_else(|| FieldRefused::invalid("key", "is missing"))?;
    let member = (!member.is_empty()).then(|| Member::new(member));
    Ok((
        KeyspaceName::from_stored(&keyspace)?,
        Key::new(key)?,
        member.transpose()?,
    ))
}

pub fn disk_report(report: DiskReport) -> DiskReply {
    DiskReply {
        sync_p99_us: micros(report.pace.sync),
        read_p99_us: micros(report.pace.read),
        slow: report.is_slow,
    }
}

pub(super) fn read_disk_report(reply: DiskReply) -> DiskReport {
    let told = |micros| Some(Duration::from_micros(micros)).filter(|told| !told.is_zero());
    let pace = DiskPace {
        sync: told(reply.sync_p99_us),
        read: told(reply.read_p99_us),
    };
    DiskReport {
        pace,
        is_slow: reply.slow,
    }
}

pub(super) fn entry(dot: Dot) -> ClockEntry {
    ClockEntry {
        vnode: dot.actor.vnode.0,
        key_epoch: dot.actor.epoch.0,
        counter: dot.counter,
    }
}

pub(super) fn read_dot(entry: &ClockEntry) -> Dot {
    Actor::new(VnodeId(entry.vnode), KeyEpoch(entry.key_epoch)).dot(entry.counter)
}

pub fn clock(clock: &VersionVector) -> Vec<ClockEntry> {
    let dots = clock.iter().map(|(actor, counter)| Dot { actor, counter });
    dots.map(entry).collect()
}

pub fn read_clock(entries: &[ClockEntry]) -> VersionVector {
    let actor = |entry: &ClockEntry| Actor::new(VnodeId(entry.vnode), KeyEpoch(entry.key_epoch));
    entries
        .iter()
        .map(|entry| (actor(entry), entry.counter))
        .collect()
}

pub fn read_partition(number: u32) -> Result<PartitionId, FieldRefused> {
    let number = u16::try_from(number);
    let number = number.map_err(|_| FieldRefused::invalid("partition", "must be below 16384"))?;
    Ok(PartitionId(number))
}

pub(super) fn read_state(bytes: Option<&Bytes>) -> Result<Option<KeyState>, CodecError> {
    bytes.map(KeyState::decode).transpose()
}

/// Decodes the state in a field of a message.
pub fn state_in(field: &'static str, bytes: &Bytes) -> Result<KeyState, FieldRefused> {
    KeyState::decode(bytes).map_err(|error| FieldRefused::invalid(field, error.to_string()))
}

/// Reads a time to live; `None`: it is 0, which stands for none.
pub fn read_ttl(seconds: u64) -> Result<Option<TimeToLive>, FieldRefused> {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    (seconds != 0)
        .then(|| TimeToLive::from_seconds(seconds))
        .transpose()
}

pub fn ancestry(write: &Ancestry) -> pb::Ancestry {
    pb::Ancestry {
        event: Some(entry(write.dot)),
        seen: clock(&write.seen),
        found: write.found.as_ref().map(|found| found.encode()),
    }
}

/// Reads what a write began with; `None`: it names no event.
pub(super) fn read_ancestry(write: &pb::Ancestry) -> Option<Result<Ancestry, CodecError>> {
    let event = write.event.as_ref()?;
    let found = read_state(write.found.as_ref());
    Some(found.map(|found| Ancestry {
        dot: read_dot(event),
        seen: read_clock(&write.seen),
        found: found.map(Arc::new),
    }))
}

/// Returns a checksum over everything that a page of states says about keys.
fn crc_of(states: &[StoredState]) -> u32 {
    states.iter().fold(0, |crc, stored| {
        let key = stored.key.as_ref();
        let keyspace = key.map_or(&[][..], |key| key.keyspace.as_bytes());
        let member = key.map_or(&[][..], |key| &key.member);
        let key = key.map_or(&[][..], |key| &key.key);
        // For a key's own record the checksum leaves the member out, so that it is the same as in versions without
        // members.
        let member = Some(member).filter(|member| !member.is_empty());
        let parts = [keyspace, key, &stored.state].into_iter().chain(member);
        parts.fold(crc, |crc, part| {
            let length = crc32c::crc32c_append(crc, &part.len().to_le_bytes());
            crc32c::crc32c_append(length, part)
        })
    })
}

pub fn states(page: StatesPage) -> ScanStatesReply {
    let states = page.states.into_iter().map(|stored| StoredState {
        key: Some(key_ref(
            &stored.keyspace,
            &stored.key,
            stored.member.as_ref(),
        )),
        state: stored.state,
    });
    let (states, horizons) = (states.collect::<Vec<_>>(), page.horizons.into_iter());
    ScanStatesReply {
        vnode: page.vnode.0,
        serving: page.serving,
        crc: Some(crc_of(&states)),
        states,
        last: page.last,
        copy_bytes: page.copy_bytes,
        began_empty: page.began_empty,
        promised_below: page.promised_below,
        unproven: encode_leaves(&page.unproven),
        horizons: horizons
            .map(|(keyspace, ms)| pb::Horizon { keyspace, ms })
            .collect(),
    }
}

pub(super) fn read_states(reply: ScanStatesReply) -> Result<StatesPage, FieldRefused> {
    if reply.crc.is_some_and(|crc| crc != crc_of(&reply.states)) {
        return Err(FieldRefused::invalid("crc", "is not that of the states"));
    }
    let states = reply.states.into_iter().map(|stored| {
        let (keyspace, key, member) = read_key_ref(stored.key)?;
        Ok(replica::StoredState {
            keyspace,
            key,
            member,
            state: stored.state,
        })
    });
    let (unproven, horizons) = (decode_leaves(&reply.unproven), reply.horizons.into_iter());
    Ok(StatesPage {
        vnode: VnodeId(reply.vnode),
        serving: reply.serving,
        states: states.collect::<Result<_, _>>()?,
        last: reply.last,
        copy_bytes: reply.copy_bytes,
        began_empty: reply.began_empty,
        promised_below: reply.promised_below,
        unproven: unproven.map_err(|error| FieldRefused::invalid("unproven", error.to_string()))?,
        horizons: horizons.map(|it| (it.keyspace, it.ms)).collect(),
    })
}

/// Writes a listing's request for the heads of a partition.
pub(super) fn scan_heads(partition: PartitionId, wanted: &HeadsWanted) -> ScanHeads {
    ScanHeads {
        partition: partition.0.into(),
        after: wanted.after.clone().unwrap_or_default(),
        keyspace: wanted.keyspace.as_str().to_owned(),
        prefix: wanted.prefix.clone(),
        enough: u32::try_from(wanted.enough).unwrap_or(u32::MAX),
    }
}

pub fn read_heads_wanted(scan: ScanHeads) -> Result<(PartitionId, HeadsWanted), FieldRefused> {
    let wanted = HeadsWanted {
        keyspace: KeyspaceName::from_stored(&scan.keyspace)?,
        prefix: scan.prefix,
        after: Some(scan.after).filter(|after| !after.is_empty()),
        enough: usize::try_from(scan.enough).unwrap_or(usize::MAX),
    };
    Ok((read_partition(scan.partition)?, wanted))
}

/// Writes a refusal for the peer that sent the request.
pub fn peer_error(error: &RequestError) -> PeerError {
    PeerError {
        code: error.code.as_str().to_owned(),
        message: error.message.clone(),
        outcome: error.outcome.as_str().to_owned(),
        newer: None,
        callee_epoch: 0,
        retry_after_ms: error.retry_after.map_or(0, milliseconds),
    }
}

/// Reads a peer's refusal. If this program does not know its code, it still keeps the outcome.
pub fn read_peer_error(error: PeerError) -> RequestError {
    RequestError {
        code: error.code.parse().unwrap_or(ErrorCode::Internal),
        message: error.message,
        outcome: Outcome::from_wire(&error.outcome),
        retry_after: (error.retry_after_ms > 0)
            .then(|| Duration::from_millis(error.retry_after_ms)),
        context: None,
        current: None,
    }
}

/// Converts a duration to milliseconds, rounded up, so that the rest of a deadline never becomes 0.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
}

/// Converts what an owner knows of a first try to its message.
pub fn first_try(found: FirstTry) -> FirstTryReply {
    FirstTryReply {
        made_ms: if let FirstTry::At(ms) = found {
            Some(ms)
        } else {
            None
        },
        forgotten: found == FirstTry::Forgotten,
    }
}

pub(super) fn read_first_try(reply: FirstTryReply) -> FirstTry {
    match reply.made_ms {
        Some(ms) => FirstTry::At(ms),
        None if reply.forgotten => FirstTry::Forgotten,
        None => FirstTry::Unseen,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_survives_the_wire() {
        let actor = |vnode, epoch| Actor::new(VnodeId(vnode), KeyEpoch(epoch));
        let original: VersionVector = [(actor(u64::MAX, 3), 7), (actor(1, u32::MAX), u64::MAX)]
            .into_iter()
            .collect();
        assert_eq!(read_clock(&clock(&original)), original);
    }

    #[test]
    fn a_page_that_was_changed_on_its_way_is_no_page() {
        let stored = |key: &'static str, state: &'static [u8]| replica::StoredState {
            keyspace: KeyspaceName::kv(),
            key: Key::new(key.to_owned()).unwrap(),
            member: (key == "b").then(|| Member::new("m").unwrap()),
            state: Bytes::from_static(state),
        };
        let page = StatesPage {
            vnode: VnodeId(7),
            serving: true,
            states: vec![stored("a", b"xyz"), stored("b", b"")],
            last: Some(Bytes::from_static(b"b")),
            copy_bytes: 0,
            began_empty: true,
            promised_below: 9,
            unproven: [3, 70_000].into(),
            horizons: [("kv".to_owned(), 5)].into(),
        };
        assert_eq!(read_states(states(page.clone())), Ok(page.clone()));
        let mut changed = states(page.clone());
        changed.states[0].state = Bytes::from_static(b"xyx");
        assert!(read_states(changed).is_err());
        let mut shifted = states(page);
        (shifted.states[0].state, shifted.states[1].state) =
            (Bytes::from_static(b"xy"), Bytes::from_static(b"z"));
        assert!(read_states(shifted).is_err());
    }

    #[test]
    fn a_refusal_survives_the_wire() {
        let refusals = [
            RequestError::overloaded("full", Duration::from_micros(1500)),
            RequestError::unknown(ErrorCode::Timeout, "late"),
        ];
        for refusal in refusals {
            let read = read_peer_error(peer_error(&refusal));
            let retry_after = refusal.retry_after.map(|_| Duration::from_millis(2));
            assert_eq!(
                read,
                RequestError {
                    retry_after,
                    ..refusal
                }
            );
        }
    }

    #[test]
    fn a_refusal_that_names_no_outcome_promises_nothing() {
        let error = read_peer_error(PeerError {
            code: "new_code".into(),
            ..PeerError::default()
        });
        assert_eq!(error.outcome, Outcome::Unknown);
    }
}
