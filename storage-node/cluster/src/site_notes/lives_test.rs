//! Random histories of some keys that another site has to receive: writes, calls that are accepted, refused or lost,
//! and comparisons, in any order.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_ring::PartitionId;
use bytes::Bytes;
use proptest::prelude::*;
use tokio::time::Instant;

use super::marks::{MarkId, Marks};
use super::notes::{Notes, Sent};

const KEYS: u8 = 6;

/// Memory limit in bytes, which is enough for notes on about half of the keys.
const MEMORY: usize = 1000;

#[derive(Debug, Clone, Copy)]
enum Event {
    Write(u8),
    Take,
    Taken,
    Refused,
    Lost,
    BeginComparing(u8),
    EndComparing,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0..KEYS).prop_map(Event::Write),
        3 => Just(Event::Take),
        2 => Just(Event::Taken),
        1 => Just(Event::Refused),
        1 => Just(Event::Lost),
        1 => (0..2_u8).prop_map(Event::BeginComparing),
        1 => Just(Event::EndComparing),
    ]
}

fn partition(key: u8) -> PartitionId {
    PartitionId(u16::from(key % 2))
}

/// The version of each key.
type Copies = BTreeMap<u8, u32>;

struct Life {
    now: Instant,
    notes: Notes,
    marks: Marks,
    here: Copies,
    there: Copies,
    /// Running calls, with the versions that they carry.
    calls: Vec<(Sent, u32)>,
    comparison: Option<(PartitionId, Option<MarkId>, Copies)>,
}

impl Life {
    fn new() -> Self {
        Self {
            now: Instant::now(),
            notes: Notes::new(MEMORY),
            marks: Marks::default(),
            here: Copies::new(),
            there: Copies::new(),
            calls: Vec::new(),
            comparison: None,
        }
    }

    fn merge(&mut self, key: u8, version: u32) {
        let there = self.there.entry(key).or_default();
        *there = version.max(*there);
    }

    fn live(&mut self, event: Event) {
        self.now += Duration::from_secs(1);
        match event {
            Event::Write(key) => {
                *self.here.entry(key).or_default() += 1;
                if !self.notes.note(&Bytes::from(vec![key]), self.now) {
                    self.marks.mark(partition(key), self.now);
                }
            }
            Event::Take => {
                for sent in self.notes.take(2, self.now) {
                    let version = self.here[&sent.key[0]];
                    self.calls.push((sent, version));
                }
            }
            Event::Taken => {
                if let Some((sent, version)) = self.calls.pop() {
                    self.merge(sent.key[0], version);
                    self.notes.settle(&sent, self.now);
                }
            }
            Event::Refused => {
                if let Some((sent, _)) = self.calls.pop() {
                    self.notes.refuse(&sent, self.now);
                }
            }
            Event::Lost => {
                if let Some((sent, _)) = self.calls.pop() {
                    self.notes.put_back(&sent);
                }
            }
            Event::BeginComparing(number) => {
                let compared = PartitionId(number.into());
                let mut copies = self.here.clone();
                copies.retain(|key, _| partition(*key) == compared);
                self.comparison = Some((compared, self.marks.get(compared), copies));
            }
            Event::EndComparing => {
                if let Some((compared, seen, copies)) = self.comparison.take() {
                    for (key, version) in copies {
                        self.merge(key, version);
                    }
                    self.marks.clear(compared, seen);
                }
            }
        }
    }

    /// Returns whether each key that the other site lacks is noted, or its partition marked.
    fn knows_what_is_lacking(&self) -> bool {
        self.here.iter().all(|(key, version)| {
            self.there.get(key) == Some(version)
                || self.notes.has(&[*key])
                || self.marks.get(partition(*key)).is_some()
        })
    }
}

proptest! {
    #[test]
    fn nothing_that_the_other_site_lacks_is_forgotten(events in prop::collection::vec(event(), 0..200)) {
        let mut life = Life::new();
        for event in events {
            life.live(event);
            prop_assert!(life.knows_what_is_lacking(), "{event:?}");
        }
        // From here on, all calls succeed.
        for _ in 0..200 {
            life.live(Event::Take);
            life.live(Event::Taken);
        }
        for partition in 0..2 {
            life.live(Event::BeginComparing(partition));
            life.live(Event::EndComparing);
        }
        prop_assert_eq!(&life.here, &life.there);
        prop_assert_eq!((life.notes.oldest(), life.marks.oldest()), (None, None));
    }
}
