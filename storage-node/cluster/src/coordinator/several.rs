//! One question to several owners, until enough have answered.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{Outcome, RequestError};
use annulus_ring::{NodeIndex, PartitionId, Placement};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use super::owners::{are_up, too_few};
use super::{Coordinator, MAX_ROUNDS, RoundError, placement_keeps_changing};
use crate::peer::Quorum;

/// Longest wait for answers, after which one more owner is asked.
const PATIENCE: Duration = Duration::from_millis(500);

impl Coordinator {
    /// Runs `round` under the current placement, and again whenever a newer placement turns out to be in use.
    pub(super) async fn in_rounds<T, F>(
        &self,
        deadline: Instant,
        round: impl Fn(Arc<Placement>) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RoundError>>,
    {
        for _ in 0..MAX_ROUNDS {
            match round(self.0.placement.require()?).await {
                Ok(done) => return Ok(done),
                Err(RoundError::Failed(error)) => return Err(error),
                Err(RoundError::Stale(epoch)) => self.await_placement(epoch, deadline).await,
            }
        }
        Err(placement_keeps_changing())
    }

    /// Asks a partition's owners, in order of preference, until `needed` of them have answered. `what` says what they
    /// do, for errors. `ask` is also told whether the owner is asked at once beside the preferred one.
    pub(super) async fn ask_several<T, F>(
        &self,
        placement: &Placement,
        (partition, needed): (PartitionId, Quorum),
        what: &'static str,
        ask: impl Fn(NodeIndex, bool) -> F,
    ) -> Result<Vec<T>, RoundError>
    where
        F: Future<Output = Result<T, RoundError>>,
    {
        let owners = self.by_preference(placement, partition);
        let count = owners.len();
        let needed = needed.among(count);
        let up = self.up(placement, owners);
        if up.len() < needed {
            let what = are_up(count - up.len(), count);
            return Err(too_few(&what, up.len(), needed, None, Outcome::Rejected).into());
        }
        let ranked = up.iter().enumerate();
        let mut more = ranked.map(|(rank, owner)| ask(*owner, (1..needed).contains(&rank)));
        let mut answers: FuturesUnordered<_> = more.by_ref().take(needed).collect();
        let mut late = self.0.clock.now() + PATIENCE;
        let (mut known, mut last_failure) = (Vec::new(), None);
        while known.len() < needed {
            tokio::select! {
                biased; // answers that are there count first
                answer = answers.next() => match answer {
                    Some(Ok(answer)) => known.push(answer),
                    Some(Err(RoundError::Stale(epoch))) => return Err(RoundError::Stale(epoch)),
                    Some(Err(RoundError::Failed(error))) => {
                        last_failure = Some(error);
                        answers.extend(more.next());
                    }
                    None => {
                        let last = last_failure.as_ref();
                        return Err(too_few(what, known.len(), needed, last, Outcome::Rejected).into());
                    }
                },
                () = sleep_until(late) => {
                    answers.extend(more.next());
                    late += PATIENCE;
                }
            }
        }
        Ok(known)
    }
}
