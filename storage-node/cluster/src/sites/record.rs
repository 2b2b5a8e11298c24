//! Identifies records in a way that both sites understand. Their clusters may have created a keyspace of the same name
//! at different times, so it can have different names in storage.

use std::sync::Arc;

use annulus_proto::model::{ErrorCode, FieldRefused, Key, KeyspaceName, RequestError};
use annulus_proto::site::v1::{Record, RecordState, SharedKeyspace};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace, Keyspaces};
use annulus_replica::replica::KeyAddress;
use bytes::Bytes;

use super::meeting::{Meeting, donor};
use crate::site_notes::SiteNotes;

/// Returns the name of a conflict policy in messages between sites.
fn conflict_name(policy: ConflictPolicy) -> &'static str {
    match policy {
        ConflictPolicy::Siblings => "siblings",
        ConflictPolicy::Lww => "lww",
        ConflictPolicy::Types => "types",
        ConflictPolicy::Strong => "strong",
    }
}

pub(super) fn record(keyspace: &Keyspace, key: &Key) -> Record {
    Record {
        keyspace: keyspace.name.given().to_owned(),
        conflict: conflict_name(keyspace.conflict).to_owned(),
        key: key.to_bytes(),
    }
}

/// Names a key's encoded state for another site.
pub(super) fn record_state(address: &KeyAddress, state: Bytes) -> RecordState {
    let record = Some(record(address.keyspace(), address.key()));
    let donor = Some(donor(address.keyspace()));
    RecordState {
        record,
        state,
        donor,
    }
}

pub(super) fn shared_keyspace(keyspace: &Keyspace, meeting: &Meeting) -> SharedKeyspace {
    SharedKeyspace {
        name: keyspace.name.given().to_owned(),
        conflict: conflict_name(keyspace.conflict).to_owned(),
        incarnation: meeting.tell(keyspace),
    }
}

/// Returns this site's keyspace for one that another site names. Fails if it is not shared, or has another conflict
/// policy.
pub fn read_keyspace(
    (name, conflict): (&str, &str),
    (keyspaces, shared): (&Keyspaces, &SiteNotes),
) -> Result<Arc<Keyspace>, RequestError> {
    let name = KeyspaceName::new(name)?;
    let keyspace = keyspaces.named(&name)?;
    if !shared.ships(&keyspace) {
        let message = format!("keyspace {name} is not shared with other sites here");
        return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
    }
    let own = conflict_name(keyspace.conflict);
    if own != conflict {
        let message = format!("keyspace {name} has conflict: {own} here, and {conflict} there");
        return Err(RequestError::rejected(ErrorCode::Conflict, message));
    }
    Ok(keyspace)
}

/// Returns this site's keyspace and key for a record that another site names.
pub fn read_record(
    record: Option<Record>,
    known: (&Keyspaces, &SiteNotes),
) -> Result<(Arc<Keyspace>, Key), RequestError> {
    let record = record.ok_or_else(|| FieldRefused::invalid("record", "is missing"))?;
    let keyspace = read_keyspace((&record.keyspace, &record.conflict), known)?;
    Ok((keyspace, Key::new(record.key)?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_what_both_sites_share_by_the_same_rules_is_taken() {
        let keyspaces = Keyspaces::default();
        let names = ["kv", "data", "types", "none"].map(str::to_owned);
        let shared = SiteNotes::new(["b".to_owned()], BTreeSet::from(names), 1 << 20);
        let known = (&keyspaces, &shared);
        let key = Key::new("k").unwrap();
        let kv = keyspaces.get(&KeyspaceName::kv()).unwrap();
        let sent = record(&kv, &key);
        let read = read_record(Some(sent.clone()), known).unwrap();
        assert_eq!((read.0.name.as_str(), read.1), ("kv", key));
        for (keyspace, conflict, code) in [
            ("data", "siblings", ErrorCode::Conflict),
            ("types", "types", ErrorCode::InvalidArgument),
            ("none", "lww", ErrorCode::InvalidArgument),
        ] {
            let other = Record {
                keyspace: keyspace.to_owned(),
                conflict: conflict.to_owned(),
                ..sent.clone()
            };
            assert_eq!(read_record(Some(other), known).unwrap_err().code, code);
        }
    }
}
