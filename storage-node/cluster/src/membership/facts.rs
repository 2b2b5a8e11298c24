//! What a node reports about itself.

use annulus_replica::storage::free_space::Room;
use annulus_ring::RingEpoch;
use strum::IntoStaticStr;

/// State of a node's disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum DiskState {
    /// There is enough free space.
    #[default]
    Ok,
    /// Little space is free (`storage.free_space`): the node takes on no vnodes, and its data grows by clients' writes
    /// only.
    Low,
    /// Too full for data to grow: the node refuses puts, but accepts reads and deletes.
    Full,
    /// Part of the data is damaged or lost, and is not served until it is rebuilt.
    Damaged,
    /// A write to the disk has not returned for a long time: the node acknowledges nothing.
    Hung,
}

impl DiskState {
    /// Returns its name in status output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Derives the state from the free space and from whether some vnode lacks data (`unsound`). A state that affects
    /// writes to all vnodes takes precedence over one that affects only some.
    pub fn of(room: Room, unsound: bool) -> Self {
        match room {
            Room::NoValues => Self::Full,
            _ if unsound => Self::Damaged,
            Room::Low | Room::NoBackground => Self::Low,
            Room::Plenty => Self::Ok,
        }
    }
}

/// A program's version as its node reports it: at most 24 printable ASCII characters, whatever the node sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProgramVersion([u8; 24]);

impl ProgramVersion {
    /// Keeps the leading printable characters of the text, at most 24.
    pub fn new(text: &str) -> Self {
        let mut kept = Self::default();
        let printable = text.bytes().take_while(u8::is_ascii_graphic);
        for (place, byte) in kept.0.iter_mut().zip(printable) {
            *place = byte;
        }
        kept
    }

    /// Returns the version's text; empty: not known.
    pub fn as_str(&self) -> &str {
        let end = self.0.iter().position(|byte| *byte == 0);
        let text = &self.0[..end.unwrap_or(self.0.len())];
        std::str::from_utf8(text).expect("it is ASCII")
    }
}

/// The latest facts that a node reported about itself and that reached this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// Restart count: it rises with each start, and by much after a lost or restored disk.
    pub generation: u64,
    /// Number of clients' requests that the node was working on at that moment.
    pub requests_in_flight: u32,
    /// State of its disk.
    pub disk: DiskState,
    /// Bytes of hints that it keeps for other nodes.
    pub hint_backlog_bytes: u64,
    /// Epoch of the placement that it holds; 0: it holds none.
    pub epoch: RingEpoch,
    /// Fingerprint of that placement.
    pub fingerprint: u64,
    /// Version of the node's program.
    pub version: ProgramVersion,
    /// Latest version of the protocol between nodes that it speaks; 0: the first version.
    pub speaks: u32,
    /// Latest placement format that it can read; 0: the first format.
    pub reads_placements: u32,
    /// Version of the document of keyspaces that it holds; 0: none.
    pub keyspaces: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_version_what_is_short_and_printable_is_kept() {
        for (said, kept) in [
            ("", ""),
            ("0.12.3-rc.1+next", "0.12.3-rc.1+next"),
            ("1.0\u{1b}[2J", "1.0"),
            ("1.0 beta", "1.0"),
            ("v\u{e4}", "v"),
            ("123456789.123456789.123456789", "123456789.123456789.1234"),
        ] {
            assert_eq!(ProgramVersion::new(said).as_str(), kept);
        }
    }

    #[test]
    fn a_full_disk_goes_before_damage_and_damage_before_a_disk_with_little_room() {
        assert_eq!(DiskState::of(Room::Plenty, false), DiskState::Ok);
        assert_eq!(DiskState::of(Room::Low, false), DiskState::Low);
        assert_eq!(DiskState::of(Room::NoBackground, false), DiskState::Low);
        assert_eq!(DiskState::of(Room::NoValues, false), DiskState::Full);
        assert_eq!(DiskState::of(Room::Plenty, true), DiskState::Damaged);
        assert_eq!(DiskState::of(Room::NoBackground, true), DiskState::Damaged);
        assert_eq!(DiskState::of(Room::NoValues, true), DiskState::Full);
    }
}
