//! Requests to the nodes about keyspaces. Any node can answer for its cluster.

use std::future::Future;

use annulus_proto::kv::v1::keyspaces_client::KeyspacesClient;
use annulus_proto::kv::v1::{
    ChangeKeyspaceRequest, CreateKeyspaceRequest, DeleteKeyspaceRequest, Keyspace,
    ListKeyspacesRequest,
};
use thiserror::Error;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::node_client::{GrpcNodeClient, NodeAddress, NodeError, in_time};

/// Error of a request about keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub(crate) struct KeyspaceFailure {
    /// Description for people to read.
    pub(crate) message: String,
    /// Whether every other node would give the same answer, so that a retry is useless.
    pub(crate) is_final: bool,
}

/// Client of the nodes' requests about keyspaces.
pub(crate) trait KeyspaceClient: Send + Sync + 'static {
    /// Returns all keyspaces of the node's cluster. With `up_to_date`, the node asks a quorum first, and fails without one.
    fn keyspaces(
        &self,
        address: &NodeAddress,
        up_to_date: bool,
    ) -> impl Future<Output = Result<Vec<Keyspace>, KeyspaceFailure>> + Send;
    /// Creates a keyspace.
    fn create(
        &self,
        address: &NodeAddress,
        keyspace: Keyspace,
    ) -> impl Future<Output = Result<(), KeyspaceFailure>> + Send;
    /// Changes those rules of a keyspace that are given.
    fn change(
        &self,
        address: &NodeAddress,
        keyspace: Keyspace,
    ) -> impl Future<Output = Result<(), KeyspaceFailure>> + Send;
    /// Deletes a keyspace with all of its keys.
    fn delete(
        &self,
        address: &NodeAddress,
        name: &str,
        managed_by: &str,
    ) -> impl Future<Output = Result<(), KeyspaceFailure>> + Send;
}

impl KeyspaceClient for GrpcNodeClient {
    async fn keyspaces(
        &self,
        address: &NodeAddress,
        up_to_date: bool,
    ) -> Result<Vec<Keyspace>, KeyspaceFailure> {
        let mut client = connect(address).await?;
        let listed = in_time(client.list_keyspaces(ListKeyspacesRequest { up_to_date })).await?;
        Ok(listed.keyspaces)
    }

    async fn create(
        &self,
        address: &NodeAddress,
        keyspace: Keyspace,
    ) -> Result<(), KeyspaceFailure> {
        let mut client = connect(address).await?;
        let keyspace = Some(keyspace);
        in_time(client.create_keyspace(CreateKeyspaceRequest { keyspace })).await?;
        Ok(())
    }

    async fn change(
        &self,
        address: &NodeAddress,
        keyspace: Keyspace,
    ) -> Result<(), KeyspaceFailure> {
        let mut client = connect(address).await?;
        let keyspace = Some(keyspace);
        in_time(client.change_keyspace(ChangeKeyspaceRequest { keyspace })).await?;
        Ok(())
    }

    async fn delete(
        &self,
        address: &NodeAddress,
        name: &str,
        managed_by: &str,
    ) -> Result<(), KeyspaceFailure> {
        let mut client = connect(address).await?;
        let request = DeleteKeyspaceRequest {
            name: name.to_owned(),
            managed_by: managed_by.to_owned(),
        };
        in_time(client.delete_keyspace(request)).await?;
        Ok(())
    }
}

async fn connect(address: &NodeAddress) -> Result<KeyspacesClient<Channel>, KeyspaceFailure> {
    let channel = GrpcNodeClient::channel(address).await;
    Ok(KeyspacesClient::new(channel?))
}

impl From<NodeError> for KeyspaceFailure {
    fn from(error: NodeError) -> Self {
        Self {
            message: error.to_string(),
            is_final: false,
        }
    }
}

impl From<Status> for KeyspaceFailure {
    fn from(status: Status) -> Self {
        let is_final = matches!(
            status.code(),
            Code::InvalidArgument | Code::Aborted | Code::OutOfRange | Code::NotFound
        );
        Self {
            message: status.message().to_owned(),
            is_final,
        }
    }
}
