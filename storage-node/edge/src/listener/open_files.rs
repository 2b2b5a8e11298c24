//! Keeps connections from taking all files that the process may open.
//!
//! The storage opens files all the time, and the node ends if it can't begin a new log file. The system gives each new
//! file the lowest free number. So the files with the highest numbers are left if no connection may keep one of them.

use std::os::fd::AsRawFd as _;

use annulus_cluster::net::Connection;
use nix::sys::resource::{Resource, getrlimit};

/// The part of the open files that the connections of a port must leave to others.
#[derive(Debug, Clone, Copy)]
pub(super) enum FilesLeft {
    /// Clients leave this to the storage, to other nodes and to probes.
    Quarter,
    /// Other nodes and probes leave this to the storage.
    Eighth,
}

impl FilesLeft {
    /// Returns whether a connection that was just accepted has taken one of these files.
    pub(super) fn include(self, connection: &Connection) -> bool {
        let Connection::System(stream) = connection else {
            return false;
        };
        let Ok((limit, _)) = getrlimit(Resource::RLIMIT_NOFILE) else {
            return false;
        };
        let left = match self {
            Self::Quarter => limit / 4,
            Self::Eighth => limit / 8,
        };
        u64::try_from(stream.as_raw_fd()).is_ok_and(|number| number >= limit - left)
    }
}
