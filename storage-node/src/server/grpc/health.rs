//! Health checks whose streams end when the node drains, because the node would otherwise wait for them.

use futures::stream::{self, BoxStream, StreamExt as _};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_health::server::HealthService;

/// The health service, and the signal that the node drains.
#[derive(Debug)]
pub(super) struct UntilDrain(pub(super) HealthService, pub(super) CancellationToken);

#[tonic::async_trait]
impl Health for UntilDrain {
    async fn check(
        &self,
        call: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.check(call).await
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        call: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let changes = self.0.watch(call).await?.into_inner();
        let changes = changes.take_until(self.1.clone().cancelled_owned());
        let status = ServingStatus::NotServing.into();
        let last = stream::iter([Ok(HealthCheckResponse { status })]);
        Ok(Response::new(changes.chain(last).boxed()))
    }
}
