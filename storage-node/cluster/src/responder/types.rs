//! Answers requests about values with types.

use annulus_proto::model::{ErrorCode, FieldRefused, KeyspaceName, RequestError};
use annulus_proto::peer::v1::{
    AskTypes, CountMembers, ForwardedUpdate, KeyRef, ScanMembers, TypesReply, ask_types, reply,
    types_reply,
};
use annulus_replica::types::wire::read_update;
use annulus_ring::{PartitionId, Placement};
use bytes::Bytes;

use super::{Admitted, Answer};
use crate::peer::types_calls::{
    read_cut, read_members_wanted, write_crowd, write_page, write_updated,
};

impl Admitted<'_> {
    pub(super) async fn ask_types(&self, asked: AskTypes) -> Answer {
        let answer = match asked.ask {
            Some(ask_types::Ask::Update(forwarded)) => self.update(forwarded).await?,
            Some(ask_types::Ask::Scan(scan)) => self.members(scan).await?,
            Some(ask_types::Ask::Count(count)) => self.crowd(count).await?,
            None => {
                let message = "this node does not know what is asked about a value with a type";
                return Err(RequestError::rejected(ErrorCode::Unsupported, message));
            }
        };
        let answer = Some(answer);
        Ok(reply::Body::Types(TypesReply { answer }))
    }

    async fn update(
        &self,
        forwarded: ForwardedUpdate,
    ) -> Result<types_reply::Answer, RequestError> {
        let _permit = self.forwarding_permit()?;
        let update = forwarded.update;
        let update = update.ok_or_else(|| FieldRefused::invalid("update", "is missing"))?;
        let keyspace = KeyspaceName::from_stored(&update.keyspace)?;
        let mut update = read_update(keyspace, update, self.deadline)?;
        update.short_pops = forwarded.short_pops;
        let updated = self.node.coordinator.update_for_peer(update).await?;
        Ok(write_updated(&updated))
    }

    async fn members(&self, scan: ScanMembers) -> Result<types_reply::Answer, RequestError> {
        let (key, wanted) = read_members_wanted(scan)?;
        let address = self.address(whole(key))?;
        let page = self
            .in_time(self.node.replica.members(&address, wanted))
            .await??;
        Ok(write_page(page))
    }

    async fn crowd(&self, count: CountMembers) -> Result<types_reply::Answer, RequestError> {
        let address = self.address(whole(count.key))?;
        let cut = read_cut(count.cut.as_ref())?;
        let crowd = self.node.replica.crowd(&address, &cut, count.readable);
        Ok(write_crowd(&self.in_time(crowd).await??))
    }
}

/// Returns the name of the key itself, without a member.
fn whole(key: Option<KeyRef>) -> Option<KeyRef> {
    key.map(|key| KeyRef {
        member: Bytes::new(),
        ..key
    })
}

/// Returns whether the request is an update. The owner that coordinates one checks the placement itself, repeatedly.
pub(super) fn is_update(asked: &AskTypes) -> bool {
    matches!(asked.ask, Some(ask_types::Ask::Update(_)))
}

/// Returns the keyspace that the request is about.
pub(super) fn keyspace_of(asked: &AskTypes) -> Option<&str> {
    let key = match asked.ask.as_ref()? {
        ask_types::Ask::Update(forwarded) => return Some(&forwarded.update.as_ref()?.keyspace),
        ask_types::Ask::Scan(scan) => scan.key.as_ref()?,
        ask_types::Ask::Count(count) => count.key.as_ref()?,
    };
    Some(&key.keyspace)
}

/// Returns the partition that the request is about.
pub(super) fn partition_of(asked: &AskTypes, placement: &Placement) -> Option<PartitionId> {
    let of_key = |key: &Option<KeyRef>| {
        let key = key.as_ref()?;
        Some(placement.locate(&key.keyspace, &key.key).0)
    };
    match asked.ask.as_ref()? {
        ask_types::Ask::Update(forwarded) => {
            let update = forwarded.update.as_ref()?;
            let first = update.steps.first()?;
            Some(placement.locate(&update.keyspace, &first.key).0)
        }
        ask_types::Ask::Scan(scan) => of_key(&scan.key),
        ask_types::Ask::Count(count) => of_key(&count.key),
    }
}
