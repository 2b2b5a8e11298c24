//! The versions that this program writes, reads and speaks, in one table.
//!
//! | constant | raise it when |
//! |---|---|
//! | [`DATA`] | older programs can't read, or would misunderstand, something in a data directory |
//! | [`ROCKSDB`] | another RocksDB is linked |
//! | [`PEER`] | nodes say something to each other that earlier programs would misunderstand |
//! | [`FINGERPRINT_FORMAT`], in `ring` | placements have a field that all nodes must agree on |
//!
//! [`DATA`] covers records, new kinds of records, and RocksDB's own files. So when another RocksDB is linked, check
//! whether the old one still opens what the new one wrote; if not, raise [`DATA`]. Messages that earlier programs
//! just don't know need no new [`PEER`]: they refuse them as unknown.
//!
//! Two nodes speak the lower one of their [`PEER`]s with each other ([`common`]), so a later program must still be
//! able to speak the version before. Placements are written in a format that all members can read. Each node tells
//! the other nodes, and clients of its admin port, which versions it speaks and reads.
//!
//! A program opens a directory with its own data format or an older one, and marks it with its own format before it
//! touches the database. It refuses a newer one, and changes nothing there.
//!
//! What is promised between releases, and how to change a message or a format: `docs/development/releases.md`.

use annulus_ring::FINGERPRINT_FORMAT;

#[cfg(debug_assertions)]
pub mod next;

/// Version of the format of a data directory, which covers everything in it.
const DATA: u32 = 3;

/// Version of the RocksDB library that is linked.
pub const ROCKSDB: &str = "11.8.1";

/// Latest version of the protocol between nodes that this program speaks.
pub const PEER: u32 = 2;

/// The versions that a process writes, reads and speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// Version of the program.
    pub program: &'static str,
    /// Version of the data directory's format.
    pub data: u32,
    /// Version of the protocol between nodes.
    pub peer: u32,
    /// Latest format of placements that it can read.
    pub placements: u32,
}

const PRESENT: Versions = Versions {
    program: env!("CARGO_PKG_VERSION"),
    data: DATA,
    peer: PEER,
    placements: FINGERPRINT_FORMAT,
};

/// Returns the versions of this process.
#[cfg(not(debug_assertions))]
pub fn own() -> Versions {
    PRESENT
}

#[cfg(debug_assertions)]
pub use next::own;

/// Returns the protocol version that this node uses with a node that speaks up to `theirs`. 0 means that the other
/// node does not say, and speaks the first version.
pub fn common(theirs: u32) -> u32 {
    own().peer.min(theirs.max(1))
}
