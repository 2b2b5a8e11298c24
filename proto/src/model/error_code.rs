//! The table of all error codes: name, HTTP status, gRPC code, and whether a retry may help.

use std::fmt;
use std::str::FromStr;

use tonic::Code;

/// Effect of a request that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The request had no effect, and never will.
    Rejected,
    /// The request may or may not take effect, now or later.
    Unknown,
}

impl Outcome {
    /// Returns the name as it is sent on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Unknown => "unknown",
        }
    }

    /// Reads the name from the wire. Everything but `rejected` counts as unknown.
    pub fn from_wire(text: &str) -> Self {
        if text == "rejected" {
            Self::Rejected
        } else {
            Self::Unknown
        }
    }
}

macro_rules! error_codes {
    ($($(#[$doc:meta])* $variant:ident = $name:literal, $http:literal, $grpc:ident, $retryable:literal;)*) => {
        /// Reason why a request failed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum ErrorCode {
            $($(#[$doc])* $variant,)*
        }

        impl ErrorCode {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name of the code on the wire and in metrics.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Returns the HTTP status of the code.
            pub fn http_status(self) -> u16 {
                match self { $(Self::$variant => $http,)* }
            }

            /// Returns the gRPC code.
            pub fn grpc_code(self) -> Code {
                match self { $(Self::$variant => Code::$grpc,)* }
            }

            /// Whether the same request may succeed later.
            pub fn is_retryable(self) -> bool {
                match self { $(Self::$variant => $retryable,)* }
            }
        }
    };
}

error_codes! {
    /// A field of the request is invalid.
    InvalidArgument = "invalid_argument", 400, InvalidArgument, false;
    /// The caller did not authenticate.
    Unauthenticated = "unauthenticated", 401, Unauthenticated, false;
    /// The caller has no right to do this.
    PermissionDenied = "permission_denied", 403, PermissionDenied, false;
    /// The key does not exist.
    NotFound = "not_found", 404, NotFound, false;
    /// The key has too many siblings, or a condition does not hold: read the key, merge, and write again.
    Conflict = "conflict", 409, Aborted, false;
    /// A size limit was exceeded.
    TooLarge = "too_large", 413, OutOfRange, false;
    /// Another site serves the keyspace; the message says where.
    Elsewhere = "elsewhere", 421, FailedPrecondition, false;
    /// There are too many requests at the same time: wait, then try again.
    Overloaded = "overloaded", 429, ResourceExhausted, true;
    /// Too few replicas were available.
    QuorumUnavailable = "quorum_unavailable", 503, Unavailable, true;
    /// Too few replicas answered in time.
    Timeout = "timeout", 504, DeadlineExceeded, true;
    /// The replicas' disks are full.
    DiskFull = "disk_full", 507, ResourceExhausted, true;
    /// Between nodes: the caller's placement is too old. The answer contains the newer one.
    StaleEpoch = "stale_epoch", 503, FailedPrecondition, true;
    /// Between nodes: the callee's placement is too old. The caller has to send it the newer one.
    Behind = "behind", 503, FailedPrecondition, true;
    /// Between nodes: the callee runs an earlier version, which does not know the request.
    Unsupported = "unsupported", 501, Unimplemented, true;
    /// A vnode cannot prove that its data is complete.
    Unavailable = "unavailable", 503, Unavailable, true;
    /// A defect of the server.
    Internal = "internal", 500, Internal, false;
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ErrorCode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL
            .iter()
            .copied()
            .find(|code| code.as_str().eq_ignore_ascii_case(text))
            .ok_or(())
    }
}
