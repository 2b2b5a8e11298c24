//! The `Types` service.

use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::types_server::Types;
use annulus_proto::model::{Consistency, FieldRefused, Key, RequestError};
use annulus_replica::types::wire::{read_keyspace, read_update, write_answers, write_scalar};
use annulus_replica::types::{
    Change, Content, CountMembers, Expiry, Head, Member, Precision, ReadMembers, ReadValue, Updated,
};
use bytes::Bytes;
use tonic::{Request, Response, Status};

use super::timeout::timeout;
use super::{edge_for, held};
use annulus_edge::answer_bytes::AnswerRoom;
use annulus_edge::client_edge::{
    ClientEdge, MOST_NAMES, not_found, page_limit, update_refused, usual_expiry,
};

/// The service for reads and updates of typed values. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct TypesService(pub(super) ClientEdge);

#[tonic::async_trait]
impl Types for TypesService {
    async fn update(
        &self,
        call: Request<pb::UpdateRequest>,
    ) -> Result<Response<pb::UpdateResponse>, Status> {
        let timeout = timeout(call.metadata())?;
        let edge = edge_for(&self.0, &call);
        let (answer, room) = update(&edge, call.into_inner(), timeout).await?;
        Ok(held(answer, room))
    }

    async fn read(
        &self,
        call: Request<pb::ReadRequest>,
    ) -> Result<Response<pb::ReadResponse>, Status> {
        let timeout = timeout(call.metadata())?;
        let edge = edge_for(&self.0, &call);
        let (answer, room) = read(&edge, call.into_inner(), timeout).await?;
        Ok(held(answer, room))
    }
}

async fn update(
    edge: &ClientEdge,
    message: pb::UpdateRequest,
    timeout: Option<Duration>,
) -> Result<(pb::UpdateResponse, Option<AnswerRoom>), RequestError> {
    let admitted = edge.admit()?;
    let deadline = edge.deadline(&admitted, timeout);
    let keyspace = read_keyspace(&message.keyspace)?;
    let keyspace = edge.keyspace(&keyspace, Right::Write).await?;
    let mut update = read_update(keyspace.name.clone(), message, deadline)?;
    update.short_pops = true; // elements are lost if the client refuses the answer as too long
    // A value that is set does not inherit the end of the one that it replaces, as over HTTP and Redis.
    for step in &mut update.steps {
        if matches!(step.change, Change::Set { .. }) && step.expiry == Expiry::Keep {
            step.expiry = usual_expiry(&keyspace);
        }
    }
    let updating = edge.update_with_room(admitted, &keyspace, update, true);
    let (updated, room) = updating.await?;
    match updated {
        Updated::Done(answers) => Ok((write_answers(&answers), room)),
        Updated::Refused { step, why } => Err(update_refused(step, why)),
    }
}

async fn read(
    edge: &ClientEdge,
    message: pb::ReadRequest,
    timeout: Option<Duration>,
) -> Result<(pb::ReadResponse, Option<AnswerRoom>), RequestError> {
    let admitted = edge.admit()?;
    let deadline = edge.deadline(&admitted, timeout);
    let keyspace = read_keyspace(&message.keyspace)?;
    let keyspace = edge.keyspace(&keyspace, Right::Read).await?;
    let (name, key) = (keyspace.name.clone(), Key::new(message.key)?);
    let read = Consistency::from_wire("read_consistency", &message.read_consistency)?;
    let nothing = || not_found(Bytes::new());
    if message.count_only {
        let count = CountMembers {
            keyspace: name,
            key,
            precision: Precision::Exact,
            read,
            deadline,
        };
        let counted = edge.count(admitted, &keyspace, count).await?;
        let counted = counted.ok_or_else(nothing)?;
        let answer = pb::ReadResponse {
            count: counted.members,
            members_version: counted.members_version.digest,
            members_stamp: counted.members_version.stamp.map(|stamp| stamp.0),
            ..answer(&counted.head)
        };
        return Ok((answer, None));
    }
    if !message.names.is_empty() {
        if message.names.len() > MOST_NAMES {
            let reason = format!("are more than {MOST_NAMES}; ask for them in parts");
            return Err(FieldRefused::invalid("names", reason).into());
        }
        let read = ReadMembers {
            keyspace: name,
            key,
            names: message.names,
            read,
            deadline,
        };
        let found = edge.read_members(admitted, &keyspace, read).await?;
        let (found, room) = found.ok_or_else(nothing)?;
        let members = found.members.into_iter().flatten();
        let answer = pb::ReadResponse {
            members: members.map(write_member).collect(),
            ..answer(&found.head)
        };
        return Ok((answer, Some(room)));
    }
    let read = ReadValue {
        keyspace: name,
        key,
        after: Some(message.after).filter(|after| !after.is_empty()),
        limit: page_limit(message.limit),
        backwards: message.backwards,
        read,
        deadline,
    };
    let found = edge.read_value(admitted, &keyspace, read).await?;
    let (page, room) = found.ok_or_else(nothing)?;
    let mut answer = answer(&page.head);
    match page.content {
        Content::One(value) => answer.value = Some(write_scalar(&value)),
        Content::Members { members, next } => {
            answer.members = members.into_iter().map(write_member).collect();
            answer.next = next.unwrap_or_default();
        }
    }
    Ok((answer, Some(room)))
}

fn answer(head: &Head) -> pb::ReadResponse {
    let left = |at: u64| at.saturating_sub(head.now_ms);
    pb::ReadResponse {
        r#type: head.kind.as_str().to_owned(),
        version: head.version,
        ends_in_ms: head.expires_at_ms.map(left),
        ..pb::ReadResponse::default()
    }
}

fn write_member(member: Member) -> pb::MemberValue {
    pb::MemberValue {
        id: member.id,
        name: member.name,
        value: Some(write_scalar(&member.value)),
        version: member.version,
    }
}
