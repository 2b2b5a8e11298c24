//! Limits on the number of connections, in total and per address, so that no address takes all of them.
//!
//! The last places are reserved for addresses with few connections, so that health probes get through when the port is
//! full. The open calls of a port have such places, too (`calls`).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// Divisor for the share of one address: it may have a quarter of all places.
const SHARE: usize = 4;
/// Divisor for the reserved places: one in 16 is kept for addresses with few connections.
const KEPT: usize = 16;
/// Number of connections from which an address no longer counts as one with few.
const FEW: usize = 4;

/// Places for connections of one listener. Clones share the same places.
#[derive(Debug, Clone)]
pub struct Places(Arc<Mutex<Taken>>);

#[derive(Debug)]
struct Taken {
    most: usize,
    all: usize,
    /// Number of connections by address, for addresses that have any.
    by_address: HashMap<IpAddr, usize>,
}

/// The place of one connection; free again when this is dropped.
#[derive(Debug)]
pub struct Place {
    places: Places,
    from: Option<IpAddr>,
}

impl Places {
    /// Creates places for `most` connections at a time.
    pub fn new(most: usize) -> Self {
        Self(Arc::new(Mutex::new(Taken {
            most,
            all: 0,
            by_address: HashMap::new(),
        })))
    }

    /// Takes a place for a connection from this address; `None` if it may not have one. An unknown address counts as
    /// one without other connections.
    pub fn take(&self, from: Option<IpAddr>) -> Option<Place> {
        if !self.0.lock().take(from) {
            return None;
        }
        let places = self.clone();
        Some(Place { places, from })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.0.lock().leave(self.from);
    }
}

impl Taken {
    fn take(&mut self, from: Option<IpAddr>) -> bool {
        let has = from.and_then(|from| self.by_address.get(&from).copied());
        let has = has.unwrap_or(0);
        let (share, kept) = if has < FEW {
            (FEW, 0)
        } else {
            (self.most / SHARE, self.most / KEPT)
        };
        if has >= share || self.all + kept >= self.most {
            return false;
        }
        self.all += 1;
        if let Some(from) = from {
            self.by_address.insert(from, has + 1);
        }
        true
    }

    fn leave(&mut self, from: Option<IpAddr>) {
        self.all -= 1;
        let Some(from) = from else { return };
        match self.by_address.get_mut(&from) {
            Some(has) if *has > 1 => *has -= 1,
            _ => {
                self.by_address.remove(&from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    /// Takes places for an address until it gets no more.
    fn take_all(places: &Places, from: IpAddr) -> Vec<Place> {
        std::iter::from_fn(|| places.take(Some(from))).collect()
    }

    #[test]
    fn one_address_gets_a_quarter_and_has_it_again_when_they_end() {
        let places = Places::new(160);
        for _ in 0..2 {
            assert_eq!(take_all(&places, address(1)).len(), 40);
        }
        assert!(places.0.lock().by_address.is_empty(), "nothing is kept");
    }

    #[test]
    fn the_last_places_are_for_who_has_few() {
        let places = Places::new(160);
        let many = (1..=4).flat_map(|number| take_all(&places, address(number)));
        let many: Vec<Place> = many.collect();
        assert_eq!(many.len(), 150, "ten are kept");
        assert!(places.take(Some(address(1))).is_none());
        let probes = take_all(&places, address(200));
        assert_eq!(probes.len(), 4);
        assert!(places.take(Some(address(201))).is_some());
    }

    #[test]
    fn few_places_are_all_used() {
        let places = Places::new(1);
        let first = places.take(Some(address(1)));
        assert!(first.is_some() && places.take(Some(address(2))).is_none());
        drop(first);
        assert!(places.take(None).is_some());
    }
}
