//! Words by which clients tell errors apart that have the same code.
//!
//! Invariant: they never change, because nodes and clients of different versions work together.

/// Start of the message about a write's condition. With the code `conflict`, the condition does not hold.
pub const OF_CONDITION: &str = "if: ";

/// Start of the message about a request's keyspace.
pub const OF_KEYSPACE: &str = "keyspace: ";

/// Part of the message about a keyspace whose values need the calls for types.
pub const HAVE_TYPES: &str = "have types";

/// Part of the message about a keyspace that does not exist.
pub const DOES_NOT_EXIST: &str = "does not exist";
