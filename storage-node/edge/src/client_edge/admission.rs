//! Admits clients' requests to the places that the node has for them, and gives each its deadline.
//!
//! Invariant: a request has no place while it waits for its body.
//!
//! Leaves to others: how many places there are (`overload`).

use std::time::Duration;

use annulus_proto::model::RequestError;
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::ClientEdge;
use crate::Counted;
use crate::request_bytes::too_late;

/// Most time of a client's timeout that is kept for the way of the answer.
const LONGEST_WAY: Duration = Duration::from_millis(100);

/// A request that was admitted. It counts as running until this is dropped.
#[derive(Debug)]
pub struct Admitted {
    /// The request's place among the requests that are worked on; `None` while it waits for its body.
    place: Option<(OwnedSemaphorePermit, Counted)>,
    pub(super) arrived: Instant,
    /// Time at which it took that place. Only what it takes from then on tells how busy the node is.
    pub(super) placed: Instant,
}

impl ClientEdge {
    /// Admits a request, or returns `overloaded` if there are too many.
    pub fn admit(&self) -> Result<Admitted, RequestError> {
        self.try_admit().ok_or_else(|| {
            self.0.metrics.refuse();
            self.0.metrics.lately().count_refused();
            let at_once = self.0.overload.requests_in_flight();
            let message = format!("{at_once} requests are in flight; try again later");
            RequestError::overloaded(message, self.0.limits.overload_retry_after)
        })
    }

    /// Admits a request unless the node is busy. A request that is refused here waits for its turn, and counts as refused
    /// only if [`Self::admit`] refuses it in the end.
    pub fn try_admit(&self) -> Option<Admitted> {
        let permit = self.0.overload.admit()?;
        let now = self.0.clock.now();
        Some(Admitted {
            place: Some((permit, self.0.metrics.enter())),
            arrived: now,
            placed: now,
        })
    }

    /// Waits for the body of an admitted request, which leaves its place to others meanwhile. `timeout`: as for
    /// [`Self::deadline`]. Fails if the body is late, or if the node is overloaded once it is there.
    pub async fn receive(
        &self,
        admitted: &mut Admitted,
        timeout: Option<Duration>,
        body: impl Future<Output = Result<Bytes, RequestError>>,
    ) -> Result<Bytes, RequestError> {
        let (arrived, longest) = (admitted.arrived, self.0.limits.body_read_timeout);
        let deadline = arrived + timeout.map_or(longest, |timeout| timeout.min(longest));
        drop(admitted.place.take());
        let body = timeout_at(deadline, body).await.map_err(|_| too_late())??;
        *admitted = Admitted {
            arrived,
            ..self.admit()?
        };
        Ok(body)
    }

    /// Returns the deadline of an admitted request: a little before the client's `timeout` ends. `None`: it set none.
    pub fn deadline(&self, admitted: &Admitted, timeout: Option<Duration>) -> Instant {
        match timeout {
            Some(timeout) => {
                admitted.arrived + time_to_work(timeout).min(self.0.limits.max_request_timeout)
            }
            None => self.0.clock.now() + self.0.limits.default_request_timeout,
        }
    }
}

/// Returns how long the node may work for a client that waits this long. The client began to wait earlier, and must get
/// the answer before it gives up: only the answer says what became of the request.
fn time_to_work(timeout: Duration) -> Duration {
    timeout.saturating_sub((timeout / 10).min(LONGEST_WAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_at_the_deadline_reaches_its_client_in_time() {
        for (timeout_ms, work_ms) in [
            (0, 0),
            (10, 9),
            (500, 450),
            (2_000, 1_900),
            (30_000, 29_900),
        ] {
            let work = time_to_work(Duration::from_millis(timeout_ms));
            assert_eq!(work, Duration::from_millis(work_ms));
        }
    }
}
