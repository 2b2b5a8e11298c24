//! Timestamps of a hybrid logical clock (after Kulkarni et al., 2014): close to wall time, and later than the stamps of
//! what they replace.
//!
//! A stamp has 48 bits of milliseconds since 1970 and 16 bits of logical counter. Two writes may have equal stamps only
//! if their dots differ, so `(stamp, dot)` is a total order without ties.
//!
//! Invariant: a new stamp is either its node's wall time or the next one after the key's own latest stamp. So the
//! stamps of one key never push those of another key into the future, whatever the wall clock did before. A stamp of
//! another node that is more than [`MAX_SKEW_MS`] ahead is refused, because it would win over every later write for as
//! long as it is ahead.

use derive_more::Display;
use thiserror::Error;

/// Most milliseconds that a stamp of another node may be ahead of this node's wall clock.
pub const MAX_SKEW_MS: u64 = 500;

const LOGICAL_BITS: u32 = 16;
const WALL_MS_MAX: u64 = u64::MAX >> LOGICAL_BITS;

/// A timestamp of a hybrid logical clock, ordered by time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{}+{}", self.ms(), self.logical())]
pub struct HlcStamp(pub u64);

impl HlcStamp {
    /// Returns the first stamp of a millisecond since 1970. From the year 10889 on it is that of the last millisecond
    /// that fits.
    pub const fn at_ms(ms: u64) -> Self {
        let ms = if ms > WALL_MS_MAX { WALL_MS_MAX } else { ms };
        Self(ms << LOGICAL_BITS)
    }

    /// Returns the wall time in milliseconds since 1970.
    pub const fn ms(self) -> u64 {
        self.0 >> LOGICAL_BITS
    }

    /// Returns the counter within the millisecond.
    pub const fn logical(self) -> u16 {
        (self.0 & 0xffff) as u16
    }

    /// Returns the next stamp. A full logical counter carries into the milliseconds.
    const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the stamp of a new write. `now_ms` is the wall time (milliseconds since 1970), `above` the latest stamp
    /// of the siblings that the write may replace ([`crate::KeyState::max_stamp`]).
    ///
    /// This establishes invariant I5: a write's stamp is larger than the stamp of anything its context covers. The
    /// stamp is ahead of wall time only if the key's latest stamp is, for example because all clocks were set back. A
    /// stamp at wall time would then lose to what it replaces, and the write with it.
    pub fn of_write(now_ms: u64, above: Option<Self>) -> Self {
        let least = above.map_or(Self::default(), Self::next);
        least.max(Self::at_ms(now_ms))
    }

    /// Refuses a stamp of another node that is more than `MAX_SKEW_MS` ahead of both wall time (milliseconds since
    /// 1970) and `known`, the key's latest stamp on this node. A stamp that is no further ahead than `known` makes
    /// nothing worse.
    pub fn check_ahead(self, now_ms: u64, known: Option<Self>) -> Result<(), HlcError> {
        let usual_ms = known.map_or(now_ms, |known| now_ms.max(known.ms()));
        if self.ms().saturating_sub(usual_ms) > MAX_SKEW_MS {
            let ahead_ms = self.ms().saturating_sub(now_ms);
            return Err(HlcError::TooFarAhead { ahead_ms });
        }
        Ok(())
    }

    /// Refuses a stamp that another node made up to `age_ms` ago and that is too far behind wall time (milliseconds
    /// since 1970). The write might lose to one that was acknowledged long before it.
    pub fn check_behind(self, now_ms: u64, age_ms: u64) -> Result<(), HlcError> {
        let behind_ms = now_ms.saturating_sub(self.ms()).saturating_sub(age_ms);
        if behind_ms > MAX_SKEW_MS {
            return Err(HlcError::TooFarBehind { behind_ms });
        }
        Ok(())
    }
}

/// Reason why a stamp was refused. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HlcError {
    /// The stamp is too far ahead: the clock of this node or of the one that made the stamp is wrong. Retry after the
    /// clocks agree.
    #[error(
        "timestamp is {ahead_ms} ms ahead of the wall clock, more than {MAX_SKEW_MS} ms; check clock synchronisation"
    )]
    TooFarAhead {
        /// Milliseconds by which the stamp is ahead of this node's wall time.
        ahead_ms: u64,
    },
    /// The stamp is too far behind: the clock of this node or of the one that made the stamp is wrong. Retry after the
    /// clocks agree.
    #[error(
        "timestamp is {behind_ms} ms behind the wall clock, more than {MAX_SKEW_MS} ms; check clock synchronisation"
    )]
    TooFarBehind {
        /// Milliseconds by which the stamp is behind this node's wall time, less the time that the write was on its
        /// way.
        behind_ms: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_shows_wall_time_and_is_above_what_it_replaces() {
        assert_eq!(HlcStamp::of_write(1_000, None), HlcStamp::at_ms(1_000));
        let older = HlcStamp::at_ms(900);
        assert_eq!(
            HlcStamp::of_write(1_000, Some(older)),
            HlcStamp::at_ms(1_000)
        );
        for ahead in [HlcStamp::at_ms(1_000), HlcStamp::at_ms(9_000_000)] {
            let stamp = HlcStamp::of_write(1_000, Some(ahead));
            assert_eq!(stamp, HlcStamp(ahead.0 + 1));
        }
    }

    #[test]
    fn full_logical_counter_carries_into_the_milliseconds() {
        let stamp = HlcStamp::of_write(7, Some(HlcStamp((7 << 16) | 0xffff)));
        assert_eq!((stamp.ms(), stamp.logical()), (8, 0));
    }

    #[test]
    fn stamp_beyond_the_skew_is_refused() {
        let at_ms = HlcStamp::at_ms;
        let limit = 1_000 + MAX_SKEW_MS;
        let ahead_ms = MAX_SKEW_MS + 1;
        let refused = Err(HlcError::TooFarAhead { ahead_ms });
        assert_eq!(at_ms(limit).check_ahead(1_000, None), Ok(()));
        assert_eq!(at_ms(limit + 1).check_ahead(1_000, None), refused);
        let known = Some(at_ms(900));
        assert_eq!(at_ms(limit + 1).check_ahead(1_000, known), refused);
    }

    #[test]
    fn who_has_a_stamp_from_the_future_takes_what_replaces_it() {
        let future = HlcStamp::at_ms(9_000_000);
        let replaces = HlcStamp::of_write(1_000, Some(future));
        assert_eq!(replaces.check_ahead(1_000, Some(future)), Ok(()));
        assert!(replaces.check_ahead(1_000, None).is_err());
    }

    #[test]
    fn a_write_that_is_older_than_its_way_was_long_is_refused() {
        let stamp = HlcStamp::at_ms(10_000);
        assert_eq!(stamp.check_behind(10_000 + MAX_SKEW_MS, 0), Ok(()));
        assert_eq!(stamp.check_behind(13_000 + MAX_SKEW_MS, 3_000), Ok(()));
        let behind_ms = MAX_SKEW_MS + 1;
        assert_eq!(
            stamp.check_behind(13_001 + MAX_SKEW_MS, 3_000),
            Err(HlcError::TooFarBehind { behind_ms })
        );
        assert_eq!(stamp.check_behind(0, 0), Ok(()), "ahead is another matter");
    }
}
