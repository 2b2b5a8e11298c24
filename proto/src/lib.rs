//! The wire protocol: every protobuf package of Annulus, and the conversions into domain types.
//!
//! The crate has all generated code of the workspace, [`model`] with the meaning of the wire's fields and their limits,
//! the table of error codes, the conversions of placements, of conditions and of reports of moves, and the limit on the
//! memory that a message takes ([`weight`]).
//!
//! Invariant: a domain type is built from a message only through a conversion that names the field it refuses. Code
//! that gets a domain type need not check it again.
//!
//! What is done with a request is decided elsewhere.
#![forbid(unsafe_code)]

mod condition;
pub mod model;
mod move_report;
#[cfg(debug_assertions)]
pub mod next_version;
mod placement;
mod status;
pub mod weight;

pub use move_report::MoveReportRefused;
pub use placement::PlacementRefused;
pub use status::{broke_off, read_status, root_cause, write_status};

/// The descriptors of all packages, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

macro_rules! package {
    ($area:ident, $name:literal, $what:literal) => {
        #[doc = $what]
        pub mod $area {
            /// Version 1.
            #[expect(clippy::pedantic, reason = "generated from the .proto file")]
            pub mod v1 {
                tonic::include_proto!($name);
            }
        }
    };
}

package!(kv, "annulus.kv.v1", "The client API.");
package!(peer, "annulus.peer.v1", "Node to node.");
package!(admin, "annulus.admin.v1", "Operator to node.");
package!(ring, "annulus.ring.v1", "The placement.");
package!(site, "annulus.site.v1", "Site to site.");
package!(
    cluster,
    "annulus.cluster.v1",
    "The cluster as a node sees it."
);
