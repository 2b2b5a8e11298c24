//! The `Cluster` service: provides over gRPC what `/v1/cluster` provides over HTTP.

use std::future::ready;

use annulus_proto::cluster::v1 as pb;
use annulus_proto::cluster::v1::cluster_server::Cluster;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use tonic::{Request, Response, Status};

use super::{edge_for, held};
use crate::server::overview::{News, Overview};
use annulus_edge::client_edge::ClientEdge;

/// The service that reports the state of the cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct ClusterService {
    pub(super) edge: ClientEdge,
    pub(super) overview: Overview,
}

impl ClusterService {
    /// Returns the client edge for the caller of this call. Where clients must log in, only known users get it.
    fn edge<T>(&self, call: &Request<T>) -> Result<ClientEdge, Status> {
        let edge = edge_for(&self.edge, call);
        edge.know()?;
        Ok(edge)
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn get_state(
        &self,
        call: Request<pb::GetStateRequest>,
    ) -> Result<Response<pb::GetStateResponse>, Status> {
        let edge = self.edge(&call)?;
        let state = self.overview.edition().await.state();
        let room = edge.room(state.encoded_len())?;
        let answer = pb::GetStateResponse { state: Some(state) };
        Ok(held(answer, Some(room)))
    }

    type WatchStateStream = BoxStream<'static, Result<pb::WatchStateResponse, Status>>;

    async fn watch_state(
        &self,
        call: Request<pb::WatchStateRequest>,
    ) -> Result<Response<Self::WatchStateStream>, Status> {
        let edge = self.edge(&call)?;
        let news = self.overview.watch()?;
        // The stream ends when its client is no longer a known user.
        let news = news.take_while(move |_| ready(edge.know().is_ok()));
        let told = news.map(|news| {
            Ok(match news {
                News::Whole(edition) => pb::WatchStateResponse {
                    state: Some(edition.state()),
                    ..pb::WatchStateResponse::default()
                },
                News::Change(edition) => edition.changed_state(),
            })
        });
        Ok(Response::new(told.boxed()))
    }
}
