//! Tests of moves. Whatever is desired and whichever nodes fail, the ring ends as desired; requests of neighbouring
//! epochs see each other's writes or are refused; and the largest ring is planned fast.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cluster;
mod exhaustive;
mod model;
mod progress;
mod scale;
