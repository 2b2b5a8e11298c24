//! The way of a backup to a real cluster.
//!
//! The first contact may fail although the cluster is well: network policies admit a new pod only a moment after it has
//! started, and each machine at its own time.

use std::sync::Arc;
use std::time::Duration;

use annulus_backup::{Cluster, Kept, PATIENCE};
use annulus_client::Client;
use annulus_proto::admin::v1::GetStatusResponse;
use annulus_ring::{Node, Placement};
use anyhow::ensure;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use super::{keyspaces, marks};
use crate::admin::{self, Caller};
use crate::args::Connection;
use crate::waiting::{Wait, insist};

/// Time in which the endpoint has to answer for the first time. It is short, because the address may be mistyped.
const ENDPOINT_WITHIN: Duration = Duration::from_secs(10);

/// Time for which the command waits for the other nodes once one has answered. Then they count as down.
const OTHERS_WITHIN: Duration = Duration::from_secs(5);

/// Returns a client whose endpoint has answered.
pub(super) async fn connect(connection: &Connection) -> anyhow::Result<Client> {
    let mut wait = Wait::up_to(ENDPOINT_WITHIN);
    loop {
        // Failed attempts use up a client's retries, which the work needs.
        let client = connection.client().await?;
        let Err(error) = client.keyspaces().await else {
            return Ok(client);
        };
        if !error.retryable || !wait.goes_on(&error).await {
            return Err(error.into());
        }
    }
}

/// Waits until a node answers at its admin port, and a little for all others. Fails if none does.
///
/// Only nodes that answer at the beginning tell of writes that they keep for others, which a backup has to wait for.
async fn wait_for_nodes(placement: &Placement) -> anyhow::Result<()> {
    let (mut for_any, mut for_all) = (Wait::up_to(PATIENCE), Wait::up_to(OTHERS_WITHIN));
    loop {
        let statuses = admin::statuses(placement, admin::NODE_TIMEOUT).await;
        let silent = statuses.iter().find_map(|(node, status)| {
            let (name, address, why) = (&node.name, &node.addresses.admin, status.as_ref().err()?);
            Some(format!("{name} does not answer at {address} ({why})"))
        });
        let Some(silent) = silent else {
            return Ok(());
        };
        if statuses.iter().all(|(_, status)| status.is_err()) {
            let why = format!(
                "{silent}, nor does any other node: the command must reach their admin ports"
            );
            ensure!(for_any.goes_on(&why).await, "{why}");
        } else if !for_all.goes_on(&silent).await {
            return Ok(());
        }
    }
}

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
        wait_for_nodes(&placement).await?;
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
        Box::pin(admin::status(&node.addresses.admin, admin::NODE_TIMEOUT))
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
