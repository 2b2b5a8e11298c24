//! Lines in which the commands of one port take turns that read something, and then change it.
//!
//! Commands that try at the same time overtake each other, or all remove the same elements. Without turns, the work on a busy
//! key would grow with the square of its clients, until none of them gets through.

use std::collections::HashMap;
use std::sync::Arc;

use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use parking_lot::Mutex as Lock;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

/// What the commands of a line want to change in their key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Subject {
    /// The key's string.
    Whole,
    /// The member of this name.
    Member(Bytes),
    /// The elements outside of these positions.
    Outside(i64, i64),
    /// Anything, in a transaction whose first key it is.
    Transaction,
}

type Name = (KeyspaceName, Key, Subject);

/// When the latest command of a line began that has said that it is done.
type Done = Option<Instant>;

/// A line, with the number of its commands.
type Line = (usize, Arc<Mutex<Done>>);

/// The lines of one port. A line exists for as long as it has commands.
#[derive(Default)]
pub(super) struct Lines(Lock<HashMap<Name, Line>>);

/// The first place in a line. The next command gets it when it is dropped.
pub(super) struct First<'lines> {
    pub(super) done: OwnedMutexGuard<Done>,
    _place: Place<'lines>,
}

/// Any place in a line.
struct Place<'lines>(&'lines Lines, Name);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut lines = self.0.0.lock();
        match lines.get_mut(&self.1) {
            Some((commands @ 2.., _)) => *commands -= 1,
            _ => drop(lines.remove(&self.1)),
        }
    }
}

impl Lines {
    /// Waits for the first place in a line; `None` if the time ends before.
    pub(super) async fn wait(&self, name: Name, until: Instant) -> Option<First<'_>> {
        let line = {
            let mut lines = self.0.lock();
            let (commands, line) = lines.entry(name.clone()).or_default();
            *commands += 1;
            line.clone()
        };
        let place = Place(self, name);
        let done = timeout_at(until, line.lock_owned()).await.ok()?;
        Some(First {
            done,
            _place: place,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_replica::clock::{Clock as _, SystemClock};
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_line_ends_with_its_last_command_however_the_others_leave() {
        let lines = Lines::default();
        let key = Key::new(Bytes::from_static(b"k")).unwrap();
        let wait = |subject| {
            let until = SystemClock.now() + Duration::from_secs(2);
            lines.wait((KeyspaceName::types(), key.clone(), subject), until)
        };
        let first = wait(Subject::Whole).await.unwrap();
        assert!(wait(Subject::Outside(0, 9)).await.is_some(), "another line");
        assert!(wait(Subject::Whole).await.is_none(), "its time ends");
        assert!(wait(Subject::Whole).now_or_never().is_none(), "it leaves");
        assert_eq!(lines.0.lock().len(), 1);
        drop(first);
        assert!(lines.0.lock().is_empty());
    }
}
