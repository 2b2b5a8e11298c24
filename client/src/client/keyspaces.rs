//! Keyspace administration: list, create, change and delete keyspaces while the cluster runs.

use annulus_proto::kv::v1::{
    ChangeKeyspaceRequest, CreateKeyspaceRequest, DeleteKeyspaceRequest, Keyspace, KeyspaceRules,
    ListKeyspacesRequest,
};
use annulus_proto::model::KeyspaceName;

use super::Client;
use crate::error::ClientError;

impl Client {
    /// Returns all keyspaces, sorted by name.
    pub async fn keyspaces(&self) -> Result<Vec<Keyspace>, ClientError> {
        let listed = self.ask_any(&ListKeyspacesRequest::default(), None).await?;
        Ok(listed.keyspaces)
    }

    /// Returns all keyspaces with all changes that were acknowledged so far, also those that the asked node has missed.
    /// Unlike [`Self::keyspaces`], it fails with `unavailable` unless half of the nodes answer that node.
    pub async fn newest_keyspaces(&self) -> Result<Vec<Keyspace>, ClientError> {
        let request = ListKeyspacesRequest { up_to_date: true };
        Ok(self.ask_any(&request, None).await?.keyspaces)
    }

    /// Creates a keyspace; rules that are not given get their defaults. If it exists with the same rules, this
    /// succeeds; with other rules, it fails with `conflict`.
    pub async fn create_keyspace(
        &self,
        name: &KeyspaceName,
        rules: KeyspaceRules,
    ) -> Result<Keyspace, ClientError> {
        let keyspace = Some(wanted(name, rules));
        let request = CreateKeyspaceRequest { keyspace };
        let created = self.ask_any(&request, None).await?;
        Ok(created.keyspace.unwrap_or_default())
    }

    /// Changes the given rules of a keyspace. The conflict policy can't be changed. If the outcome is `unknown`, it is
    /// not tried again: that could undo a change that somebody else has made since.
    pub async fn change_keyspace(
        &self,
        name: &KeyspaceName,
        rules: KeyspaceRules,
    ) -> Result<Keyspace, ClientError> {
        let keyspace = Some(wanted(name, rules));
        let request = ChangeKeyspaceRequest { keyspace };
        let changed = self.ask_any(&request, None).await?;
        Ok(changed.keyspace.unwrap_or_default())
    }

    /// Deletes a keyspace with all of its data. If the outcome is `unknown`, it is not tried again: the name may belong
    /// to a new keyspace by then.
    pub async fn delete_keyspace(&self, name: &KeyspaceName) -> Result<(), ClientError> {
        let request = DeleteKeyspaceRequest {
            name: name.to_string(),
            managed_by: String::new(),
        };
        self.ask_any(&request, None).await.map(drop)
    }
}

fn wanted(name: &KeyspaceName, rules: KeyspaceRules) -> Keyspace {
    Keyspace {
        name: name.to_string(),
        rules: Some(rules),
        ..Keyspace::default()
    }
}
