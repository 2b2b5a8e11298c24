//! Waits for a cluster that does not answer, and tells people so.

use std::fmt::Display;
use std::time::Duration;

use annulus_backup::{PATIENCE, PAUSE};
use annulus_client::ClientError;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::output::say;

/// Time between two messages about what the command waits for.
const TOLD_EVERY: Duration = Duration::from_secs(5);

/// A wait of limited length, which begins with the first failure.
pub(super) struct Wait {
    longest: Duration,
    since: Option<Instant>,
    told: Option<Instant>,
}

impl Wait {
    pub(super) fn up_to(longest: Duration) -> Self {
        Self {
            longest,
            since: None,
            told: None,
        }
    }

    /// Pauses after a failure, and returns whether another attempt follows.
    ///
    /// The first failure is told at once: it may be a mistake that no waiting mends.
    pub(super) async fn goes_on(&mut self, why: &impl Display) -> bool {
        let waited = self.since.get_or_insert_with(clock::now).elapsed();
        let Some(left) = self.longest.checked_sub(waited) else {
            return false;
        };
        if self.told.is_none_or(|told| told.elapsed() >= TOLD_EVERY) {
            self.told = Some(clock::now());
            let left = left.as_secs_f64();
            say(format_args!("waiting for up to {left:.0} s more: {why}"));
        }
        sleep(PAUSE).await;
        true
    }
}

/// Repeats a request for a minute while its failures may pass. Repeating it must do no harm.
pub(super) async fn insist<T, F>(request: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut wait = Wait::up_to(PATIENCE);
    loop {
        let error = match Box::pin(request()).await {
            Err(error) if error.retryable => error,
            ended => return ended,
        };
        if !wait.goes_on(&error).await {
            return Err(error);
        }
    }
}
