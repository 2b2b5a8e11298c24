//! Tracks which processes run as each other node, as far as this node hears them: pure.
//!
//! A node is identified by its disk, and only one process at a time should use it. A disk that was copied to a second
//! machine breaks that, and the node itself can't detect it. So every node remembers the runs that spoke as each other
//! node, and tells each run about the others ([`super::twins`] decides what follows).

use std::time::Duration;

use super::rumor::MemberState;

/// Most runs that are remembered per node.
const KEPT: usize = 3;

/// Two runs that began to speak within this time count as simultaneous. The one with the higher number then counts as
/// the first.
const TOGETHER: Duration = Duration::from_secs(3);

/// Stands for the silence of a run that never spoke to this node: it is known from others.
pub(super) const NEVER: Duration = Duration::MAX;

/// What a run is told about another run of the same node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Time since the other run last spoke to this node.
    pub(super) silent: Duration,
    /// Whether the other run was there before the one that is told.
    pub(super) came_first: bool,
}

/// How long a run that is over is still reported to the run that follows it.
const NEWS: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
struct Heard {
    told: MemberState,
    /// When it began to speak without a long silence since.
    since: Duration,
    last: Option<Duration>,
}

/// The runs of one node that are remembered.
#[derive(Debug, Clone, Default)]
pub(super) struct Runs(Vec<Heard>);

impl Runs {
    /// Notes a statement about the node. `spoke`: the node made it itself. After a silence of `patience`, a run counts
    /// as newly arrived.
    pub(super) fn note(
        &mut self,
        told: &MemberState,
        spoke: bool,
        now: Duration,
        patience: Duration,
    ) {
        if told.run == 0 {
            return;
        }
        let place = self.0.iter().position(|held| held.told.run == told.run);
        let place = place.unwrap_or_else(|| self.begin(*told, now));
        let held = &mut self.0[place];
        if (told.generation, told.heartbeat) >= (held.told.generation, held.told.heartbeat) {
            held.told = *told;
        }
        if spoke {
            let is_back = held
                .last
                .is_some_and(|last| now.saturating_sub(last) > patience);
            if is_back {
                held.since = now;
            }
            held.last = Some(now);
        }
    }

    /// Adds a run that was not known, and returns its position. If there is no room, the run that was silent for the
    /// longest time is removed, but never the latest one by number: its successor has to know what to outbid.
    fn begin(&mut self, told: MemberState, since: Duration) -> usize {
        if self.0.len() == KEPT {
            let latest = self.0.iter().map(|held| held.told.order()).max();
            self.0.sort_by_key(|held| (held.last, held.told.order()));
            let is_latest = |held: &Heard| Some(held.told.order()) == latest;
            self.0.remove(usize::from(is_latest(&self.0[0])));
        }
        let last = None;
        self.0.push(Heard { told, since, last });
        self.0.len() - 1
    }

    /// Returns what a run should know about other runs of its node: the latest one by number, and when one of them last
    /// spoke.
    pub(super) fn other_than(&self, run: u32, now: Duration) -> Option<(MemberState, Seen)> {
        let asks = self.0.iter().find(|held| held.told.run == run)?;
        let others = || self.0.iter().filter(|held| held.told.run != run);
        let other = others().max_by_key(|held| (held.last, held.told.order()))?;
        let latest = others().max_by_key(|held| held.told.order())?;
        let is_old_news = now.saturating_sub(asks.since) > NEWS
            && other
                .last
                .is_none_or(|last| now.saturating_sub(last) > NEWS);
        let is_outbid = asks.told.order() < latest.told.order();
        if is_old_news && !is_outbid {
            return None;
        }
        let apart = other.since.abs_diff(asks.since);
        let came_first = if apart <= TOGETHER {
            other.told.order() > asks.told.order()
        } else {
            other.since < asks.since
        };
        let silent = other.last.map_or(NEVER, |last| now.saturating_sub(last));
        Some((latest.told, Seen { silent, came_first }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    fn told(generation: u64, run: u32) -> MemberState {
        MemberState {
            generation,
            run,
            ..MemberState::default()
        }
    }

    #[test]
    fn who_was_there_first_is_told_of_the_second_and_the_second_of_the_first() {
        let (mut runs, at) = (Runs::default(), Duration::from_secs);
        runs.note(&told(4, 40), true, at(1), PATIENCE);
        assert_eq!(runs.other_than(40, at(2)), None);
        runs.note(&told(5, 50), true, at(20), PATIENCE);
        runs.note(&told(4, 40), true, at(21), PATIENCE);
        let (first, seen) = runs.other_than(50, at(23)).unwrap();
        assert_eq!((first.generation, seen.silent), (4, at(2)));
        assert!(seen.came_first);
        assert!(!runs.other_than(40, at(23)).unwrap().1.came_first);
    }

    #[test]
    fn who_was_away_for_long_comes_anew() {
        let (mut runs, at) = (Runs::default(), Duration::from_secs);
        runs.note(&told(4, 40), true, at(1), PATIENCE);
        runs.note(&told(5, 50), true, at(20), PATIENCE);
        runs.note(&told(4, 40), true, at(90), PATIENCE);
        assert!(runs.other_than(40, at(91)).unwrap().1.came_first);
    }

    #[test]
    fn a_run_hears_of_the_latest_however_many_came_between() {
        let (mut runs, at) = (Runs::default(), Duration::from_secs);
        runs.note(&told(9, 90), true, at(1), PATIENCE);
        // Each run starts on an emptied disk, and ends before it has heard an answer.
        for run in 1..=6 {
            runs.note(&told(run.into(), 20 + run), true, at(run.into()), PATIENCE);
        }
        let (latest, _) = runs.other_than(26, at(7)).unwrap();
        assert_eq!(latest.generation, 9);
        let (latest, _) = runs.other_than(26, at(620)).unwrap();
        assert_eq!(
            latest.generation, 9,
            "it is no old news for who is not believed"
        );
    }

    #[test]
    fn of_two_that_come_together_one_is_the_first_for_everybody() {
        let at = Duration::from_secs;
        for order in [[40, 50], [50, 40]] {
            let mut runs = Runs::default();
            for run in order {
                runs.note(&told(5, run), true, at(1), PATIENCE);
            }
            assert!(runs.other_than(40, at(2)).unwrap().1.came_first);
            assert!(!runs.other_than(50, at(2)).unwrap().1.came_first);
        }
    }
}
