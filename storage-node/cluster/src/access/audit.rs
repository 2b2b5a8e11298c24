//! The audit log: who did what, as log lines with the target `audit`.
//!
//! The log shows what people and the operator do to a cluster, not what applications do to keys. If the same thing is
//! done repeatedly, it takes a few lines per minute. Beyond [`MOST_DEEDS`] different deeds per minute, everything else
//! that one client does is counted as one deed, so that nobody can fill the log by always doing something else.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::refusals::Refusals;

/// Most different deeds per minute that get their own lines.
const MOST_DEEDS: usize = 1_000;

/// Stands for all deeds beyond that limit.
const MUCH_ELSE: Deed<'static> = ("much else", "any");

/// What was done, and the outcome.
type Deed<'a> = (&'a str, &'a str);

/// Writes the audit log. Clones share the same counts.
#[derive(Debug, Clone, Default)]
pub struct Audit(Arc<Mutex<HashMap<String, Refusals>>>);

impl Audit {
    /// Logs that somebody did something, with its outcome. Repetitions are combined.
    pub fn tell(&self, who: &str, deed: &str, outcome: &str, now: Instant) {
        if let Some(((deed, outcome), times)) = self.count(who, (deed, outcome), now) {
            tracing::info!(target: "audit", who, deed, outcome, times, "somebody did this");
        }
    }

    /// Counts a deed. Returns what to log, and how often it was done since it was last logged; `None`: nothing is due
    /// yet.
    fn count<'a>(&self, who: &str, did: Deed<'a>, now: Instant) -> Option<(Deed<'a>, u64)> {
        let key = |(deed, outcome): Deed<'_>| format!("{who} {deed} {outcome}");
        let mut deeds = self.0.lock();
        let mut told = did;
        if deeds.len() >= MOST_DEEDS && !deeds.contains_key(&key(did)) {
            deeds.retain(|_, times| times.is_told_of_late(now));
            if deeds.len() >= MOST_DEEDS {
                told = MUCH_ELSE;
            }
        }
        let times = deeds.entry(key(told)).or_default().count(now)?;
        Some((told, times))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_replica::clock::{Clock as _, SystemClock};

    use super::*;

    #[test]
    fn each_deed_is_told_once_a_minute_and_too_many_are_told_as_one() {
        let (audit, now) = (Audit::default(), SystemClock.now());
        let tells = |deed: &str| audit.count("cart", (deed, "ok"), now).is_some();
        assert_eq!((tells("a"), tells("a"), tells("b")), (true, false, true));
        let others = (0..3 * MOST_DEEDS).filter(|number| tells(&number.to_string()));
        // The rest is told at its 1st, 10th, 100th and 1,000th time.
        assert_eq!(others.count(), MOST_DEEDS - 2 + 4);

        let later = now + Duration::from_secs(60);
        let again = audit.count("cart", ("new", "ok"), later);
        assert_eq!(again, Some((("new", "ok"), 1)));
        assert_eq!(audit.0.lock().len(), 1, "what is over is forgotten");
    }
}
