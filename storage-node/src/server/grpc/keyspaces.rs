//! The `Keyspaces` service.

use annulus_cluster::access::Right;
use annulus_cluster::agreement::{Agreement, Listed};
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::keyspaces_server::Keyspaces;
use annulus_proto::model::{Consistency, FieldRefused, KeyspaceName, RequestError};
use annulus_replica::keyspace::KeyspaceRules;
use annulus_replica::keyspace::change::Change;
use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::{Request, Response, Status};

use super::timeout::timeout;
use super::{edge_for, held};
use annulus_edge::client_edge::ClientEdge;

/// Start of the names of managers that the operator speaks for. It does so on the admin port.
const OF_OPERATOR: &str = "KVKeyspace ";

/// The service that lists, creates, changes and deletes keyspaces. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::server) struct KeyspacesService {
    agreement: Agreement,
    /// Checks the rights of callers; `None` on a port that only admits callers with all rights.
    edge: Option<ClientEdge>,
}

/// Function that builds a change from a keyspace's name, its rules and the name of its manager.
type Wanted = fn(KeyspaceName, KeyspaceRules, String) -> Change;

impl KeyspacesService {
    /// Creates the service for a port that only admits callers who may do all this.
    pub(in crate::server) fn new(agreement: Agreement) -> Self {
        let edge = None;
        Self { agreement, edge }
    }

    /// Creates the service for clients, whose rights are checked.
    pub(super) fn for_clients(edge: ClientEdge) -> Self {
        Self {
            agreement: edge.agreement().clone(),
            edge: Some(edge),
        }
    }

    /// Returns the client edge for the caller of this call; `None` if rights are not checked.
    fn edge<T>(&self, call: &Request<T>) -> Option<ClientEdge> {
        self.edge.as_ref().map(|edge| edge_for(edge, call))
    }

    /// Changes the keyspace with this name, if the caller may.
    async fn change(
        &self,
        name: &KeyspaceName,
        change: &Change,
        call: &Request<impl Sync>,
    ) -> Result<(), RequestError> {
        let edge = self.edge(call);
        if let Some(edge) = &edge {
            edge.may(name, Right::Write)?;
            check_manager(change)?;
        }
        let deadline = self.agreement.deadline(timeout(call.metadata())?);
        match edge {
            Some(edge) => edge.change(change, deadline).await,
            None => self.agreement.change(change, deadline).await,
        }
    }

    /// Creates or changes a keyspace, and returns its new state.
    async fn write(
        &self,
        keyspace: Option<pb::Keyspace>,
        call: &Request<impl Sync>,
        wanted: Wanted,
    ) -> Result<Option<pb::Keyspace>, RequestError> {
        let keyspace = keyspace.ok_or_else(|| FieldRefused::invalid("keyspace", "is missing"))?;
        let name = KeyspaceName::new(&keyspace.name)?;
        let rules = read_rules(keyspace.rules.unwrap_or_default())?;
        let change = wanted(name.clone(), rules, keyspace.managed_by);
        self.change(&name, &change, call).await?;
        Ok(Some(write(self.agreement.changed(&name)?)))
    }
}

/// Refuses a client's change in the name of a KVKeyspace. Otherwise clients could change what a manifest describes, or
/// keep the operator from a keyspace.
fn check_manager(change: &Change) -> Result<(), FieldRefused> {
    let manager = match change {
        Change::Create { manager, .. }
        | Change::Set { manager, .. }
        | Change::Delete { manager, .. } => manager,
        Change::Voters | Change::Histories(_) => return Ok(()),
    };
    if manager.starts_with(OF_OPERATOR) {
        let reason = "is a KVKeyspace, for which only the operator speaks: change that object";
        return Err(FieldRefused::invalid("managed_by", reason));
    }
    Ok(())
}

#[tonic::async_trait]
impl Keyspaces for KeyspacesService {
    async fn list_keyspaces(
        &self,
        call: Request<pb::ListKeyspacesRequest>,
    ) -> Result<Response<pb::ListKeyspacesResponse>, Status> {
        let edge = self.edge(&call);
        edge.as_ref().map_or(Ok(()), ClientEdge::know)?;
        if call.get_ref().up_to_date {
            let _admitted = edge.as_ref().map(ClientEdge::admit).transpose()?;
            let deadline = self.agreement.deadline(timeout(call.metadata())?);
            self.agreement.catch_up(deadline).await?;
        }
        let may_read = |listed: &Listed| {
            let edge = edge.as_ref();
            edge.is_none_or(|edge| edge.could(&listed.name, Right::Read))
        };
        let (keyspaces, version) = self.agreement.list()?;
        let keyspaces = keyspaces.into_iter().filter(may_read);
        let listed = pb::ListKeyspacesResponse {
            keyspaces: keyspaces.map(write).collect(),
            version,
        };
        let room = self.edge.as_ref().map(|it| it.room(listed.encoded_len()));
        Ok(held(listed, room.transpose()?))
    }

    async fn create_keyspace(
        &self,
        mut call: Request<pb::CreateKeyspaceRequest>,
    ) -> Result<Response<pb::CreateKeyspaceResponse>, Status> {
        let keyspace = call.get_mut().keyspace.take();
        let wanted: Wanted = |name, rules, manager| Change::Create {
            name,
            rules,
            manager,
        };
        let keyspace = self.write(keyspace, &call, wanted).await?;
        Ok(Response::new(pb::CreateKeyspaceResponse { keyspace }))
    }

    async fn change_keyspace(
        &self,
        mut call: Request<pb::ChangeKeyspaceRequest>,
    ) -> Result<Response<pb::ChangeKeyspaceResponse>, Status> {
        let keyspace = call.get_mut().keyspace.take();
        let wanted: Wanted = |name, rules, manager| Change::Set {
            name,
            rules,
            manager,
        };
        let keyspace = self.write(keyspace, &call, wanted).await?;
        Ok(Response::new(pb::ChangeKeyspaceResponse { keyspace }))
    }

    async fn delete_keyspace(
        &self,
        call: Request<pb::DeleteKeyspaceRequest>,
    ) -> Result<Response<pb::DeleteKeyspaceResponse>, Status> {
        let name = KeyspaceName::new(&call.get_ref().name)?;
        let change = Change::Delete {
            name: name.clone(),
            manager: call.get_ref().managed_by.clone(),
        };
        self.change(&name, &change, &call).await?;
        Ok(Response::new(pb::DeleteKeyspaceResponse {}))
    }
}

fn read_rules(rules: pb::KeyspaceRules) -> Result<KeyspaceRules, FieldRefused> {
    Ok(KeyspaceRules {
        conflict: read_choice("conflict", rules.conflict)?,
        read: Consistency::from_wire("read", &rules.read.unwrap_or_default())?,
        write: Consistency::from_wire("write", &rules.write.unwrap_or_default())?,
        default_ttl: rules.default_ttl,
        durability: read_choice("durability", rules.durability)?,
        max_value_bytes: rules
            .max_value_bytes
            .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)),
        allow_sloppy: rules.allow_sloppy,
        evict: read_choice("evict", rules.evict)?,
        max_bytes: rules.max_bytes,
    })
}

fn write(listed: Listed) -> pb::Keyspace {
    let rules = listed.rules.map(|rules| pb::KeyspaceRules {
        conflict: rules.conflict.map(write_choice),
        read: rules.read.map(|level| level.to_string()),
        write: rules.write.map(|level| level.to_string()),
        default_ttl: rules.default_ttl,
        durability: rules.durability.map(write_choice),
        max_value_bytes: rules.max_value_bytes.map(|bytes| bytes as u64),
        allow_sloppy: rules.allow_sloppy,
        evict: rules.evict.map(write_choice),
        max_bytes: rules.max_bytes,
    });
    pb::Keyspace {
        name: listed.name.to_string(),
        rules,
        managed_by: listed.managed_by,
        made: listed.made.unwrap_or_default(),
    }
}

/// Parses an enum value from the name that it also has in JSON.
fn read_choice<T: DeserializeOwned>(
    field: &'static str,
    name: Option<String>,
) -> Result<Option<T>, FieldRefused> {
    let read = |name| serde_json::from_value(Value::String(name));
    let choice = name.map(read).transpose();
    choice.map_err(|error| FieldRefused::invalid(field, format!("is not a valid choice: {error}")))
}

fn write_choice(choice: impl Serialize) -> String {
    let name = serde_json::to_value(choice).unwrap_or_default();
    name.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use annulus_replica::keyspace::{ConflictPolicy, Durability, Eviction};

    use super::*;

    #[test]
    fn rules_survive_the_wire_and_unknown_choices_are_refused_by_name() {
        let rules = KeyspaceRules {
            conflict: Some(ConflictPolicy::Lww),
            read: Some(Consistency::One),
            write: Some("2".parse().unwrap()),
            default_ttl: Some(0),
            durability: Some(Durability::Async),
            max_value_bytes: Some(7),
            allow_sloppy: Some(true),
            evict: Some(Eviction::Lfu),
            max_bytes: Some(1 << 30),
        };
        let listed = Listed {
            name: KeyspaceName::new("orders").unwrap(),
            rules: Some(rules.clone()),
            managed_by: "me".to_owned(),
            made: Some(7),
        };
        let message = write(listed);
        assert_eq!((&*message.name, &*message.managed_by), ("orders", "me"));
        assert_eq!(message.made, 7);
        assert_eq!(read_rules(message.rules.unwrap()), Ok(rules));
        let bad = pb::KeyspaceRules {
            conflict: Some("newest".to_owned()),
            ..Default::default()
        };
        let refused = read_rules(bad).unwrap_err();
        assert_eq!(refused.field, "conflict");
        assert!(refused.reason.contains("`siblings`"), "{refused}");
    }
}
