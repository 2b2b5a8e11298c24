//! Decides which commands of one connection run concurrently: those that share no key. A command without keys runs
//! alone. A script may use more keys than it names, so nothing else runs in their slot. No I/O.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use annulus_ring::slot_of;
use bytes::Bytes;

/// Number of keys for which a connection keeps memory between its commands.
const KEPT_KEYS: usize = 256;

/// The running commands of one connection.
#[derive(Debug, Default)]
pub(super) struct Turns {
    busy: HashSet<Bytes>,
    /// Number of busy keys in each slot that has some.
    busy_in: HashMap<u16, usize>,
    /// Slots of running scripts.
    slots: HashSet<u16>,
    running: usize,
    is_alone: bool,
    /// Whether a command was not allowed to begin, and none has ended since.
    is_held_up: bool,
}

impl Turns {
    /// Marks a command as running if it may run beside the others. Returns whether it may.
    pub(super) fn begin(&mut self, keys: &[Bytes]) -> bool {
        let may_begin = if keys.is_empty() {
            self.running == 0
        } else {
            !self.is_alone && !keys.iter().any(|key| self.is_busy(key))
        };
        if may_begin {
            self.is_alone = keys.is_empty();
            for key in keys {
                if self.busy.insert(key.clone()) {
                    *self.busy_in.entry(slot_of(key)).or_default() += 1;
                }
            }
            self.running += 1;
        }
        self.is_held_up = !may_begin;
        may_begin
    }

    /// Does what [`Self::begin`] does. A command that may not run beside the others begins all the same if it `joins` a
    /// running one with the same keys: the caller must end both together.
    pub(super) fn begin_or_join(&mut self, keys: &[Bytes], joins: impl FnOnce() -> bool) -> bool {
        if !self.begin(keys) && joins() {
            self.running += 1;
            self.is_held_up = false;
        }
        !self.is_held_up
    }

    /// Marks a script as running if it may run beside the others. Returns whether it may.
    pub(super) fn begin_script(&mut self, keys: &[Bytes]) -> bool {
        let slots: HashSet<u16> = keys.iter().map(|key| slot_of(key)).collect();
        if slots.iter().any(|slot| self.busy_in.contains_key(slot)) {
            self.is_held_up = true;
            return false;
        }
        let may_begin = self.begin(keys);
        if may_begin {
            self.slots.extend(slots);
        }
        may_begin
    }

    /// Whether the command that was last refused would be refused again, because no other has ended since.
    pub(super) fn are_held_up(&self) -> bool {
        self.is_held_up
    }

    fn is_busy(&self, key: &Bytes) -> bool {
        let is_of_script = !self.slots.is_empty() && self.slots.contains(&slot_of(key));
        is_of_script || self.busy.contains(key)
    }

    /// Marks a running command as ended.
    pub(super) fn end(&mut self, keys: &[Bytes]) {
        for key in keys {
            let slot = slot_of(key);
            if self.busy.remove(key)
                && let Entry::Occupied(mut count) = self.busy_in.entry(slot)
            {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            self.slots.remove(&slot); // nothing but the script ran there
        }
        // Twice what is in use, so that the tables do not shrink and grow with each command.
        let kept = KEPT_KEYS.max(2 * self.busy.len());
        self.busy.shrink_to(kept);
        self.busy_in.shrink_to(kept);
        self.slots.shrink_to(kept);
        (self.is_alone, self.is_held_up) = (false, false);
        self.running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_run_beside_each_other_unless_they_share_a_key() {
        let [a, b, c] = ["a", "b", "c"].map(Bytes::from);
        let mut turns = Turns::default();
        assert!(turns.begin(&[a.clone(), a.clone()]));
        assert!(turns.begin(std::slice::from_ref(&b)));
        assert!(!turns.begin(&[c.clone(), b.clone()]));
        assert!(!turns.begin(&[]), "what has no key waits for all");
        turns.end(std::slice::from_ref(&b));
        assert!(turns.begin(&[c.clone(), b.clone()]));
        turns.end(&[a.clone(), a.clone()]);
        turns.end(&[c, b]);
        assert!(turns.begin(&[]));
        assert!(!turns.begin(std::slice::from_ref(&a)), "and all for it");
        turns.end(&[]);
        assert!(turns.begin(&[a]));
    }

    #[test]
    fn who_has_to_wait_need_not_ask_again_before_a_command_ends() {
        let [x, y] = ["{a}x", "{a}y"].map(|key| [Bytes::from(key)]);
        let mut turns = Turns::default();
        assert!(turns.begin(&x) && !turns.are_held_up());
        assert!(!turns.begin_script(&y) && turns.are_held_up());
        turns.end(&x);
        assert!(!turns.are_held_up() && turns.begin_script(&y));
        assert!(!turns.begin(&x) && turns.are_held_up());
        turns.end(&y);
        assert!(!turns.are_held_up());
    }

    #[test]
    fn a_command_that_joins_another_counts_until_it_ends() {
        let key = [Bytes::from("a")];
        let mut turns = Turns::default();
        assert!(turns.begin_or_join(&key, || false) && !turns.begin_or_join(&key, || false));
        assert!(turns.begin_or_join(&key, || true) && !turns.are_held_up());
        turns.end(&key);
        assert!(!turns.begin(&[]));
        turns.end(&key);
        assert!(turns.begin(&[]));
    }

    /// With one pass for each script, this would take 6 × 10¹⁰ steps, and the run of the tests would time out.
    #[test]
    fn a_script_does_not_pass_the_keys_of_other_commands() {
        let many = (0..200_000).map(|at| Bytes::from(format!("{{a}}{at}")));
        let many: Vec<Bytes> = many.collect();
        let [same, other] = ["{a}x", "b"].map(|key| [Bytes::from(key)]);
        let mut turns = Turns::default();
        assert!(turns.begin(&many));
        for _ in 0..300_000 {
            assert!(turns.begin_script(&other));
            turns.end(&other);
        }
        assert!(!turns.begin_script(&same));
        turns.end(&many);
        assert!(turns.begin_script(&same));
    }

    #[test]
    fn a_script_runs_alone_in_its_slot() {
        let [x, y, other] = ["{a}x", "{a}y", "b"].map(|key| [Bytes::from(key)]);
        let mut turns = Turns::default();
        assert!(turns.begin(&x));
        assert!(!turns.begin_script(&y), "it may read what is being written");
        turns.end(&x);
        assert!(turns.begin_script(&y) && !turns.begin(&x));
        assert!(turns.begin_script(&other), "slots don't hold each other up");
        turns.end(&y);
        assert!(turns.begin(&x) && !turns.begin(&other));
        turns.end(&x);
        turns.end(&other);
        assert!(turns.begin_script(&[]) && !turns.begin(&x));
    }

    #[test]
    fn a_connection_does_not_keep_the_memory_of_its_largest_command() {
        let many: Vec<Bytes> = (0..20_000).map(|at| at.to_string().into()).collect();
        let blocking = [Bytes::from("queue")];
        let mut turns = Turns::default();
        assert!(turns.begin(&blocking) && turns.begin(&many));
        turns.end(&many);
        assert!(turns.busy.capacity() < 1000 && turns.busy_in.capacity() < 1000);
        assert!(!turns.begin(&blocking), "it is still running");
    }
}
