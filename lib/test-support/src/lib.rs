//! Code that the tests of several crates share. No shipped program contains it.
#![expect(missing_docs, reason = "public only to tests")]
#![expect(clippy::unwrap_used, reason = "a test that can't go on has failed")]

pub mod any_message;
pub mod killers;
pub mod long_clock;
pub mod long_way;
mod no_destructors;
pub mod one_node;
pub mod panics;
pub mod ports;
pub mod scripted_node;
