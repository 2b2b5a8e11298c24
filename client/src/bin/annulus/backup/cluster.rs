//! The way of a backup to a real cluster.

use std::sync::Arc;

use annulus_backup::{Cluster, Kept};
use annulus_client::Client;
use annulus_proto::admin::v1::GetStatusResponse;
use annulus_ring::{Node, Placement};
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use super::waiting::insist;
use super::{keyspaces, marks};
use crate::admin::{self, Caller};
use crate::args::Connection;

/// The cluster that the command line names.
pub(super) struct Reached {
    client: Client,
    caller: Caller,
    /// The placement that a node has told last.
    known: Mutex<Arc<Placement>>,
}

impl Reached {
    pub(super) async fn by(client: Client, connection: &Connection) -> anyhow::Result<Arc<Self>> {
        let caller = connection.caller()?;
        let placement = insist(|| client.ring()).await?;
        let known = Mutex::new(placement);
        Ok(Arc::new(Self {
            client,
            caller,
            known,
        }))
    }
}

impl Cluster for Reached {
    fn placement(&self) -> LocalBoxFuture<'_, anyhow::Result<Arc<Placement>>> {
        Box::pin(async {
            match self.client.ring().await {
                Ok(placement) => *self.known.lock() = placement,
                // The node that was asked is away. The others refuse the last placement if it is too old.
                Err(error) if error.retryable => {}
                Err(error) => return Err(error.into()),
            }
            Ok(self.known.lock().clone())
        })
    }

    fn keyspaces(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<Kept>>> {
        Box::pin(async {
            // Keys of a keyspace that is missing here would be left out.
            let there = keyspaces::newest(&self.client).await?;
            marks::check_none(&there)?;
            Ok(there)
        })
    }

    fn status<'a>(
        &'a self,
        node: &'a Node,
    ) -> LocalBoxFuture<'a, Result<GetStatusResponse, String>> {
        Box::pin(admin::status(&node.addresses.admin))
    }

    fn connect(&self, node: &Node) -> anyhow::Result<Channel> {
        admin::channel(&node.addresses.admin, &self.caller)
    }

    fn sign(&self, call: &mut MetadataMap) {
        if let Some(login) = &self.caller.login {
            login.put_on(call);
        }
    }
}
