//! Tests of the library and the command from outside, most of them on a local ring of real processes.
//!
//! They are one program, because linking takes longer than compiling them.
#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking, in its helpers too"
)]

mod accepted_losses;
mod at_scale;
mod attempts;
mod backup;
mod command_line;
mod crash_recovery;
mod dev_process;
mod dev_ring;
mod forgetful_path;
mod hanging_nodes;
mod locks;
mod older_disk;
mod readme;
mod repeated_writes;
mod secure_ring;
mod stored_data;
mod two_versions;
