//! Keys whose latest writes one site lacks: pure.
//!
//! A note contains the key but no value. So a key that is written often is noted once, and its latest state is sent.
//!
//! Invariants: a note is removed only once the other site has a state that was read after the key's last write; the
//! notes never use more memory than allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_replica::mistake::{self, Mistake};
use bytes::Bytes;
use tokio::time::Instant;

use crate::backoff::Backoff;

/// Approximate memory of a note in bytes, in addition to its key.
const NOTE_BYTES: usize = 300;

/// Pauses before a refused key is sent again.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(250),
    longest: Duration::from_secs(60),
};

/// A key that is being sent to the other site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// The key as it is stored in the engine.
    pub key: Bytes,
    /// Number of the key's writes when it was taken, to detect later ones.
    writes: u64,
}

#[derive(Debug)]
struct Note {
    id: u64,
    writes: u64,
    /// When the oldest write was made that the other site lacks.
    since: Instant,
    is_sent: bool,
    /// Time of the first write since the key was sent; `None`: there was none.
    again: Option<Instant>,
    refusals: u32,
}

/// The notes for one site.
#[derive(Debug, Default)]
pub(super) struct Notes {
    most_bytes: usize,
    bytes: usize,
    next: u64,
    by_key: BTreeMap<Bytes, Note>,
    /// The keys that are not being sent, by the time from which they may be.
    queue: BTreeMap<(Instant, u64), Bytes>,
    /// All notes, by age.
    ages: BTreeSet<(Instant, u64)>,
}

impl Notes {
    pub(super) fn new(most_bytes: usize) -> Self {
        Self {
            most_bytes,
            ..Self::default()
        }
    }

    /// Notes that a key was written. Returns `false` if there is no room for its note.
    pub(super) fn note(&mut self, key: &Bytes, now: Instant) -> bool {
        if let Some(note) = self.by_key.get_mut(key) {
            note.writes += 1;
            if note.is_sent {
                note.again.get_or_insert(now);
            }
            return true;
        }
        let bytes = NOTE_BYTES + key.len();
        if self.bytes + bytes > self.most_bytes {
            return false;
        }
        self.bytes += bytes;
        let id = self.next;
        self.next += 1;
        let note = Note {
            id,
            writes: 1,
            since: now,
            is_sent: false,
            again: None,
            refusals: 0,
        };
        self.by_key.insert(key.clone(), note);
        self.queue.insert((now, id), key.clone());
        self.ages.insert((now, id));
        true
    }

    /// Takes at most `most` keys that may be sent now, the oldest first.
    pub(super) fn take(&mut self, most: usize, now: Instant) -> Vec<Sent> {
        let mut taken = Vec::new();
        while taken.len() < most
            && let Some(first) = self.queue.first_entry()
            && first.key().0 <= now
        {
            let key = first.remove();
            if let Some(note) = self.by_key.get_mut(&key) {
                note.is_sent = true;
                let writes = note.writes;
                taken.push(Sent { key, writes });
            }
        }
        taken
    }

    /// Returns when the next key may be sent; `None`: there is none.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let ((due, _), _) = self.queue.first_key_value()?;
        Some(*due)
    }

    /// Removes the note of a key whose state the other site has, unless the key was written again.
    pub(super) fn settle(&mut self, sent: &Sent, now: Instant) {
        let Some(note) = self.by_key.get_mut(&sent.key) else {
            return;
        };
        self.ages.remove(&(note.since, note.id));
        if note.writes == sent.writes || mistake::is_made(Mistake::RewrittenNoteGoes) {
            self.by_key.remove(&sent.key);
            self.bytes -= NOTE_BYTES + sent.key.len();
            return;
        }
        note.since = note.again.take().unwrap_or(now);
        (note.is_sent, note.refusals) = (false, 0);
        self.ages.insert((note.since, note.id));
        self.queue.insert((note.since, note.id), sent.key.clone());
    }

    /// Notes that the other site refused a key. It is sent again after a pause, so that it does not hold up others.
    pub(super) fn refuse(&mut self, sent: &Sent, now: Instant) {
        let Some(note) = self.by_key.get_mut(&sent.key) else {
            return;
        };
        let pause = BACKOFF.pause(note.refusals);
        note.refusals += 1;
        (note.is_sent, note.again) = (false, None);
        let due = now + pause;
        // At the front of the queue the key is sent again at once, in place of younger ones.
        let holds_up = mistake::is_made(Mistake::RefusedKeyHoldsUp);
        let due = if holds_up { note.since } else { due };
        self.queue.insert((due, note.id), sent.key.clone());
    }

    /// Returns a key that was not sent to the front of the queue.
    pub(super) fn put_back(&mut self, sent: &Sent) {
        if let Some(note) = self.by_key.get_mut(&sent.key) {
            (note.is_sent, note.again) = (false, None);
            self.queue.insert((note.since, note.id), sent.key.clone());
        }
    }

    /// Returns the time of the oldest write that the other site lacks.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.ages.first().map(|(since, _)| *since)
    }

    pub(super) fn count(&self) -> usize {
        self.by_key.len()
    }

    #[cfg(test)]
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(name: &'static str) -> Bytes {
        Bytes::from_static(name.as_bytes())
    }

    fn names(sent: &[Sent]) -> Vec<&[u8]> {
        sent.iter().map(|sent| &sent.key[..]).collect()
    }

    #[test]
    fn a_key_that_is_written_often_is_sent_once() {
        let (mut notes, now) = (Notes::new(1 << 20), Instant::now());
        for _ in 0..100 {
            assert!(notes.note(&key("hot"), now));
        }
        let sent = notes.take(10, now);
        assert_eq!(names(&sent), [b"hot"]);
        notes.settle(&sent[0], now);
        assert_eq!((notes.count(), notes.bytes), (0, 0));
        assert_eq!((notes.oldest(), notes.next_due()), (None, None));
    }

    #[test]
    fn what_is_written_while_it_is_on_its_way_is_sent_again() {
        let (mut notes, now) = (Notes::new(1 << 20), Instant::now());
        notes.note(&key("a"), now);
        let sent = notes.take(10, now);
        notes.note(&key("a"), now + SECOND);
        assert!(notes.take(10, now + SECOND).is_empty(), "one at a time");
        assert_eq!(notes.oldest(), Some(now));
        notes.settle(&sent[0], now + 2 * SECOND);
        assert_eq!(
            notes.oldest(),
            Some(now + SECOND),
            "its first write has arrived"
        );
        let again = notes.take(10, now + 2 * SECOND);
        notes.settle(&again[0], now + 2 * SECOND);
        assert_eq!(notes.count(), 0);
    }

    #[test]
    fn a_refused_key_holds_up_no_other() {
        let (mut notes, now) = (Notes::new(1 << 20), Instant::now());
        notes.note(&key("refused"), now);
        notes.note(&key("other"), now);
        let sent = notes.take(1, now);
        notes.refuse(&sent[0], now);
        assert_eq!(names(&notes.take(10, now)), [b"other"]);
        assert_eq!(names(&notes.take(10, now + SECOND)), [b"refused"]);
        assert_eq!(notes.oldest(), Some(now));
    }

    #[test]
    fn what_could_not_be_sent_is_the_next() {
        let (mut notes, now) = (Notes::new(1 << 20), Instant::now());
        notes.note(&key("old"), now);
        let sent = notes.take(1, now);
        notes.note(&key("new"), now + SECOND);
        notes.put_back(&sent[0]);
        assert_eq!(names(&notes.take(10, now + SECOND)), [&b"old"[..], b"new"]);
    }

    #[test]
    fn notes_take_no_more_memory_than_they_may() {
        let (mut notes, now) = (Notes::new(2 * (NOTE_BYTES + 1)), Instant::now());
        let noted = ["a", "b", "c", "a"].map(|name| notes.note(&key(name), now));
        assert_eq!(noted, [true, true, false, true]);
    }
}
