//! Membership: what this node believes about the liveness of the other nodes, and why.
//!
//! | module | owns |
//! |---|---|
//! | [`view`] | the current belief, in the form that the rest of the node queries |
//! | [`absence`] | whether this node may still lack what it missed while it was away (pure) |
//! | [`unreached`] | the nodes that run, but that this one can't connect to (pure) |
//! | [`facts`] | what a node reports about itself |
//! | [`gossip`] | one node's side of the protocol (pure) |
//! | [`rumor`] | what gossip says about a node, and how two such statements are merged (pure) |
//! | [`recognition`] | when a starting node has asked enough others about its disk (pure) |
//! | [`runs`], [`twins`] | detecting a second process of a node (pure) |
//! | [`members`], [`spreading`], [`probes`], [`suspicion`], [`local_health`] | the parts of the protocol (pure) |
//! | [`options`] | settings |
//! | [`driver`] | runs the protocol: timers, messages, updates of the view |
//! | [`wire`] | converts rumors to and from messages |
//! | [`metrics`] | metrics for monitoring |
//!
//! Invariants: the members are the placement's nodes, none more and none less, and a verdict on one
//! changes where requests go, never who owns what; a node of which nothing is known counts as alive.
//!
//! Leaves to others: the placement (`placement`), what is done for a node that is down (`hints`). The
//! protocol for people: `docs/design/ring.md`.

mod absence;
mod driver;
mod facts;
mod gossip;
mod local_health;
mod members;
mod metrics;
mod options;
mod probes;
mod recognition;
mod rumor;
mod runs;
mod spreading;
mod suspicion;
mod twins;
mod unreached;
mod view;
pub mod wire;

pub use driver::{Membership, MembershipParts, OwnState};
pub use facts::{DiskState, NodeFacts};
pub use gossip::Sighting;
#[cfg(feature = "simulation")]
pub use gossip::{Action, Gossip, Notice, ProbeId};
pub use metrics::MembershipMetrics;
pub use options::GossipOptions;
pub use recognition::Verdict;
#[cfg(feature = "simulation")]
pub use rumor::Rumor;
pub use view::{Liveness, MembershipView};
