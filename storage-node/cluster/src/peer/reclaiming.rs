//! Requests between the owners of a partition to remove tombstones, and the answers (`docs/design/replication.md`). Also
//! the request to forget what caches hold.
//!
//! Invariant: a request names at most [`MAX_TOMBSTONES`] tombstones, so that removing them never delays other work for
//! long.
//!
//! Leaves to others: when to ask (`reaping`), and finding out the answers (`replica`).

use annulus_causality::VnodeId;
use annulus_proto::model::{FieldRefused, Key, KeyspaceName};
use annulus_proto::peer::v1::{
    ConfirmTombstones, CountHints, ForgetCaches, KnownSites, RemoveTombstones, Tombstone,
    TombstoneFound as FoundCode, TombstonesReply, request,
};
use annulus_replica::replica::{TombstoneFound, TombstonesFound};
use annulus_replica::storage::key_encoding::Member;
use annulus_ring::PartitionId;
use bytes::Bytes;

use super::peers::{Peer, PeerFailure, reply_of};
use super::wire;

/// Most tombstones that one request names.
pub const MAX_TOMBSTONES: usize = 256;

/// A tombstone as requests name it: a key, with the digest of everything that an owner holds of it. It can also name
/// several consecutive members of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedTombstone {
    pub keyspace: KeyspaceName,
    pub key: Key,
    /// The member that was deleted; `None`: the key itself.
    pub member: Option<Member>,
    /// The last of several members, of which `member` is the first. The digest then covers all of them.
    pub through: Option<Member>,
    /// Number of records that it names.
    pub records: usize,
    pub digest: u128,
}

impl Peer<'_> {
    /// Asks whether the peer holds exactly these tombstones, durably (phase 1 of their removal).
    ///
    /// Also returns which other sites the peer knows, if its version tells that.
    pub async fn confirm_tombstones(
        self,
        tombstones: &[NamedTombstone],
    ) -> Result<(TombstonesFound, Option<KnownSites>), PeerFailure> {
        let body = request::Body::ConfirmTombstones(ConfirmTombstones {
            tombstones: tombstones.iter().map(write_tombstone).collect(),
        });
        let reply = self.ask_about(body, tombstones.len()).await?;
        Ok((read_reply(&reply), reply.sites))
    }

    /// Asks what the peer knows of other sites; `None`: its version does not say.
    pub async fn known_sites(self) -> Result<Option<KnownSites>, PeerFailure> {
        Ok(self.confirm_tombstones(&[]).await?.1)
    }

    /// Asks the peer to remove the tombstones that have not changed since that vnode confirmed them (phase 2).
    pub async fn remove_tombstones(
        self,
        vnode: VnodeId,
        tombstones: &[NamedTombstone],
    ) -> Result<TombstonesFound, PeerFailure> {
        let body = request::Body::RemoveTombstones(RemoveTombstones {
            vnode: vnode.0,
            tombstones: tombstones.iter().map(write_tombstone).collect(),
        });
        Ok(read_reply(&self.ask_about(body, tombstones.len()).await?))
    }

    /// Asks how many undelivered sloppy writes the peer keeps for a partition's owners.
    pub async fn count_hints(self, partition: PartitionId) -> Result<u64, PeerFailure> {
        let partition = partition.0.into();
        let body = request::Body::CountHints(CountHints { partition });
        let reply = self.ask(body, reply_of!(CountHints)).await?;
        Ok(reply.undelivered)
    }

    /// Asks the peer to forget what its caches hold of a partition.
    pub async fn forget_caches(self, partition: PartitionId) -> Result<(), PeerFailure> {
        let partition = partition.0.into();
        let body = request::Body::ForgetCaches(ForgetCaches { partition });
        self.ask(body, reply_of!(ForgetCaches)).await.map(drop)
    }

    async fn ask_about(
        &self,
        body: request::Body,
        count: usize,
    ) -> Result<TombstonesReply, PeerFailure> {
        let reply = self.ask(body, reply_of!(Tombstones)).await?;
        if reply.found.len() != count {
            let (name, found) = (self.name(), reply.found.len());
            return Err(PeerFailure::Lost(format!(
                "{name} answered for {found} of {count} keys"
            )));
        }
        Ok(reply)
    }
}

fn write_tombstone(named: &NamedTombstone) -> Tombstone {
    Tombstone {
        key: Some(wire::key_ref(
            &named.keyspace,
            &named.key,
            named.member.as_ref(),
        )),
        digest: Bytes::copy_from_slice(&named.digest.to_le_bytes()),
        through: named.through.as_ref().map_or_default(Member::to_bytes),
    }
}

pub fn read_digest(bytes: &[u8]) -> Result<u128, FieldRefused> {
    let bytes = bytes
        .try_into()
        .map_err(|_| FieldRefused::invalid("digest", "must be 16 bytes"))?;
    Ok(u128::from_le_bytes(bytes))
}

pub fn write_reply(found: &TombstonesFound) -> TombstonesReply {
    let code = |found: &TombstoneFound| match found {
        TombstoneFound::Same => FoundCode::Same,
        TombstoneFound::Absent => FoundCode::Absent,
        TombstoneFound::Other => FoundCode::Other,
        TombstoneFound::Damaged => FoundCode::Damaged,
    };
    TombstonesReply {
        vnode: found.vnode.map_or(0, |vnode| vnode.0),
        found: found.found.iter().map(|found| code(found).into()).collect(),
        sites: None,
    }
}

/// Reads the answer. A code that this program does not know counts as a difference.
fn read_reply(reply: &TombstonesReply) -> TombstonesFound {
    let found = reply
        .found
        .iter()
        .map(|code| match FoundCode::try_from(*code) {
            Ok(FoundCode::Same) => TombstoneFound::Same,
            Ok(FoundCode::Absent) => TombstoneFound::Absent,
            Ok(FoundCode::Damaged) => TombstoneFound::Damaged,
            Ok(FoundCode::Other | FoundCode::Unspecified) | Err(_) => TombstoneFound::Other,
        });
    TombstonesFound {
        vnode: (reply.vnode != 0).then_some(VnodeId(reply.vnode)),
        found: found.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_survives_the_wire() {
        let found = TombstonesFound {
            vnode: Some(VnodeId(u64::MAX)),
            found: vec![
                TombstoneFound::Same,
                TombstoneFound::Absent,
                TombstoneFound::Other,
                TombstoneFound::Damaged,
            ],
        };
        assert_eq!(read_reply(&write_reply(&found)), found);
        assert_eq!(
            read_reply(&write_reply(&TombstonesFound::default())),
            TombstonesFound::default()
        );
    }

    #[test]
    fn an_answer_that_is_not_understood_is_not_the_same() {
        let reply = TombstonesReply {
            vnode: 1,
            found: vec![99, 0],
            sites: None,
        };
        let found = read_reply(&reply).found;
        assert_eq!(found, [TombstoneFound::Other, TombstoneFound::Other]);
    }

    #[test]
    fn a_digest_survives_the_wire_and_nothing_else_passes_for_one() {
        let digest = u128::MAX - 5;
        let named = NamedTombstone {
            keyspace: KeyspaceName::kv(),
            key: Key::new("k").unwrap(),
            member: None,
            through: None,
            records: 1,
            digest,
        };
        let sent = write_tombstone(&named).digest;
        assert_eq!(read_digest(&sent), Ok(digest));
        assert!(read_digest(&sent[1..]).is_err());
    }
}
