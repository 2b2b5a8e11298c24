//! Waits for a cluster that does not answer, and tells people so.

use std::fmt::Display;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use annulus_backup::{PATIENCE, PAUSE};
use annulus_client::{ClientError, Outcome};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::output::say;

/// Time between two messages about what the command waits for.
const TOLD_EVERY: Duration = Duration::from_secs(5);

/// A wait of limited length, which begins with the first failure.
pub(crate) struct Wait {
    longest: Duration,
    since: Option<Instant>,
    /// When people were last told what is waited for.
    told: Arc<Mutex<Option<Instant>>>,
}

impl Wait {
    pub(crate) fn up_to(longest: Duration) -> Self {
        Self {
            longest,
            since: None,
            told: Arc::default(),
        }
    }

    /// Creates the wait of a request, for a minute. Those of all requests share their messages: many fail at once.
    fn of_request() -> Self {
        static TOLD: LazyLock<Arc<Mutex<Option<Instant>>>> = LazyLock::new(Arc::default);
        Self {
            told: TOLD.clone(),
            ..Self::up_to(PATIENCE)
        }
    }

    /// Pauses after a failure, and returns whether another attempt follows.
    ///
    /// The first failure is told at once, unless another request has just told its own: it may be a mistake that no
    /// waiting mends.
    pub(crate) async fn goes_on(&mut self, why: &impl Display) -> bool {
        let waited = self.since.get_or_insert_with(clock::now).elapsed();
        let Some(left) = self.longest.checked_sub(waited) else {
            return false;
        };
        self.tell(left, why);
        sleep(PAUSE).await;
        true
    }

    fn tell(&self, left: Duration, why: &impl Display) {
        let mut told = self.told.lock();
        if told.is_none_or(|told| told.elapsed() >= TOLD_EVERY) {
            *told = Some(clock::now());
            let left = left.as_secs_f64();
            say!("waiting for up to {left:.0} s more: {why}");
        }
    }
}

/// Repeats a request for a minute while its failures may pass. Repeating it must do no harm.
///
/// If the minute ends, the error says whether any attempt may have had an effect.
pub(crate) async fn insist<T, F>(request: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let (mut wait, mut unknown) = (Wait::of_request(), None);
    loop {
        let error = match Box::pin(request()).await {
            Err(error) if error.retryable => error,
            ended => return ended,
        };
        if !wait.goes_on(&error).await {
            return Err(unknown.unwrap_or(error));
        }
        if error.outcome == Outcome::Unknown {
            unknown = Some(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use annulus_proto::model::FieldRefused;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_may_have_had_an_effect_is_not_forgotten() {
        let attempts = Cell::new(0);
        let ended = insist(|| async {
            let mut error = ClientError::from(FieldRefused::invalid("node", "is away"));
            error.retryable = true;
            if attempts.replace(attempts.get() + 1) == 0 {
                error.outcome = Outcome::Unknown;
            }
            Err::<(), _>(error)
        });
        assert_eq!(ended.await.unwrap_err().outcome, Outcome::Unknown);
        assert!(attempts.get() > 100, "{attempts:?}");
    }
}
