//! Coordinates client requests with the help of the key's owners. Every node can do this, for every key.
//!
//! | module | owns |
//! |---|---|
//! | [`request`] | types of requests and answers |
//! | [`get`] | the driver of reads |
//! | [`hot_keys`] | which keys clients want far more often than others (pure) |
//! | [`key_copies`] | shows which state each owner holds of a key |
//! | [`write`](mod@write), [`forwarding`] | writes and deletes; finding an owner that does them |
//! | [`listing`] | the driver of listings, and its decisions |
//! | [`update`], [`own_update`], [`update_reads`] | updates of typed values: finding an owner; the update at that owner; what it reads first |
//! | `unchanged` | gives a write quorum the records that an update relies on and does not change |
//! | [`ends`] | elements at the ends of lists, which are given to one pop each |
//! | [`last_moment`] | how long a request waits for its turn on a busy key (pure) |
//! | [`values`], [`members`] | reads of typed values, and of their members page by page |
//! | [`own_write`], [`replicate`] | a write at the owner that mints its dot; its replication to the other owners |
//! | [`sloppy`] | sloppy quorums: other nodes that stand in for owners that are away |
//! | [`delete_target`] | finds out whether a delete has anything to remove |
//! | [`owners`] | requests to one owner, local or remote; the order in which owners are asked |
//! | [`several`] | one question to several owners |
//! | [`together`], [`gathering`] | one question about several keys; which reads ask together (pure) |
//! | [`waiting_values`] | the limit on large values that wait for other owners |
//! | [`repair`] | the driver of read repair |
//! | [`quorum`], [`read_plan`], [`mod@merge_replies`], [`read_repair`], [`speculation`] | decisions (pure) |
//! | [`channels`] | publish/subscribe: messages to all clients that listen |
//! | [`from_sites`] | states that other sites send, and digests that they ask for |
//! | [`each_quorum`] | writes that wait for other sites |
//! | [`strong`] | keyspaces in which a majority of a key's owners agrees on each change |
//! | [`mistaken`] | wrong behaviour of a coordinator, for simulations |
//! | [`metrics`] | metrics |
//!
//! Invariants:
//! - an error has the outcome `rejected` only while no owner can have minted the write's dot (its unique version id);
//!   any later failure is `unknown`, and the write is never rolled back;
//! - only owners mint dots and propose ballots (during a move: the owners that answer reads), and a request that is
//!   tried again at a second owner keeps its request id;
//! - a write that has its dot is sent to all owners that are not down, even if its client no longer waits;
//! - a quorum is counted over all owners in the placement, including those that are down; during a move a write needs
//!   one quorum of the old owners and one of the new, and both sets are sent the write;
//! - all replies that count toward one quorum were given under one placement epoch; when the
//!   placement changes, the round starts over with the state it has;
//! - nothing outlives the request's deadline except the hints for owners that missed the write.
//!
//! Leaves to others: limits and validation of requests (`server`), the copies themselves (`replica`),
//! how nodes are reached (`peer`).

mod channels;
mod delete_target;
mod each_quorum;
mod ends;
mod first_try;
mod forwarding;
mod from_sites;
mod gathering;
mod get;
mod hot_keys;
mod key_copies;
mod last_moment;
mod listing;
mod members;
mod merge_replies;
mod metrics;
mod mistaken;
mod own_update;
mod own_write;
mod owners;
mod quorum;
mod read_plan;
mod read_repair;
mod repair;
mod replicate;
mod request;
mod several;
mod sloppy;
mod speculation;
mod strong;
mod together;
mod unchanged;
mod update;
mod update_reads;
mod values;
mod waiting_values;
mod write;

#[cfg(any(test, feature = "simulation"))]
pub mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annulus_proto::model::{Consistency, ErrorCode, RequestError};
use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::Replica;
use annulus_ring::{Placement, RingEpoch};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use self::ends::Ends;
use self::gathering::Gathering;
use self::hot_keys::Heat;
use self::speculation::SpeculationBudget;
use self::together::Waiting;
use self::unchanged::Replicated;
use self::waiting_values::WaitingValues;
use crate::hints::Hints;
use crate::membership::MembershipView;
use crate::parts::NodeParts;
use crate::peer::{Peers, Quorum};
use crate::placement::PlacementStore;
use crate::site_notes::SiteNotes;
use crate::slow_disk::DiskStanding;

pub use crate::peer::Written;
pub use channels::{Audience, Said};
pub use hot_keys::HotKey;
pub use key_copies::{KeyCopies, KeyCopy};
pub use listing::{Cursor, List, Listed};
pub use merge_replies::merge_replies;
pub use metrics::CoordinatorMetrics;
pub use request::{Found, Get, WriteRequest};
pub use together::{MOST_TOGETHER, Seen};

/// Most rounds of one request: it starts a new one whenever the placement has changed meanwhile.
const MAX_ROUNDS: usize = 8;

/// Length of the time window over which hot keys are determined.
const HEAT_WINDOW: Duration = Duration::from_secs(10);

/// Longest wait for a newer placement that another node has reported; then the request is tried again anyway.
const PLACEMENT_PATIENCE: Duration = Duration::from_millis(200);

/// Coordinator of client requests. Cheap to clone; all clones share one state.
#[derive(Debug, Clone)]
pub struct Coordinator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    placement: PlacementStore,
    keyspaces: Arc<Keyspaces>,
    replica: Replica,
    peers: Peers,
    membership: MembershipView,
    disks: DiskStanding,
    hints: Hints,
    site_notes: SiteNotes,
    clock: Arc<dyn Clock>,
    randomness: Arc<dyn Randomness>,
    tasks: TaskTracker,
    metrics: CoordinatorMetrics,
    speculation: Mutex<SpeculationBudget>,
    /// Permits for listings, which limit how many run at once.
    listings: Semaphore,
    turns: strong::Turns,
    /// Per-key locks for commands that read a key before they propose a change; `turns` are those of the proposals.
    commands: strong::Turns,
    audience: OnceLock<Arc<dyn Audience>>,
    replicated: Replicated,
    ends: Ends,
    heat: Heat,
    gathering: Gathering<Waiting>,
    waiting_values: WaitingValues,
}

impl Coordinator {
    /// Creates a coordinator.
    pub fn new(parts: &NodeParts, disks: DiskStanding, metrics: CoordinatorMetrics) -> Self {
        Self(Arc::new(Inner {
            placement: parts.placement.clone(),
            keyspaces: parts.keyspaces.clone(),
            replica: parts.replica.clone(),
            peers: parts.peers.clone(),
            membership: parts.membership.clone(),
            disks,
            hints: parts.hints.clone(),
            site_notes: parts.site_notes.clone(),
            clock: parts.clock.clone(),
            randomness: parts.randomness.clone(),
            tasks: parts.tasks.requests.clone(),
            metrics,
            speculation: Mutex::new(SpeculationBudget::new()),
            listings: Semaphore::new(listing::AT_ONCE),
            turns: strong::Turns::default(),
            commands: strong::Turns::default(),
            audience: OnceLock::new(),
            replicated: Replicated::default(),
            ends: Ends::default(),
            heat: Heat::default(),
            gathering: Gathering::default(),
            waiting_values: WaitingValues::new(),
        }))
    }

    /// Returns the placement under which requests are served now; `None` before the first one has arrived.
    pub fn placement(&self) -> Option<Arc<Placement>> {
        self.0.placement.current()
    }

    /// Returns the keys that this node's clients used far more often than others in the last window, hottest first.
    pub fn hot_keys(&self) -> Arc<[HotKey]> {
        self.0.heat.hot_keys()
    }

    /// Determines the hot keys at the end of each window. Runs until the future is dropped.
    pub async fn watch_heat(self) {
        let mut begun = self.0.clock.now();
        loop {
            sleep(HEAT_WINDOW).await;
            let now = self.0.clock.now();
            let hot = self.0.heat.end_window(now.saturating_duration_since(begun));
            self.0.metrics.show_heat(&hot);
            begun = now;
        }
    }

    /// Returns the coordinator's source of random numbers.
    pub fn randomness(&self) -> Arc<dyn Randomness> {
        self.0.randomness.clone()
    }

    /// Returns the wall time for an owner's decision. While the clock is in doubt, the error leaves it to the next owner.
    fn trusted_ms(&self, placement: &Placement) -> Result<u64, RoundError> {
        let trusted = self.0.clock.trusted_ms();
        trusted.map_err(|doubt| RoundError::of_own(doubt.into(), placement))
    }

    /// Waits briefly until the placement of at least this epoch arrives, under which the request is to start over.
    async fn await_placement(&self, epoch: RingEpoch, deadline: Instant) {
        self.0.metrics.placement_restarts.inc();
        let patience = self.0.clock.now() + PLACEMENT_PATIENCE;
        self.0
            .placement
            .wait_for(epoch, deadline.min(patience))
            .await;
    }
}

/// Reason why one round of a request, which is one attempt under one placement, ended without a result, or why an
/// owner did not do its part of it.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::From)]
enum RoundError {
    /// Another node already uses a newer placement, of this epoch: start over under that one. This round has had no
    /// effect that counts.
    Stale(RingEpoch),
    /// The request or the owner failed; the error's outcome says whether there may have been an effect.
    #[from]
    Failed(RequestError),
}

/// Converts the level that a request asks for, or else its keyspace's, to a number of the key's owners.
///
/// A keyspace may name more copies than there are, if their number was lowered since. It then needs all of them.
fn quorum_of(
    parameter: &'static str,
    asked: Option<Consistency>,
    of_keyspace: Consistency,
    placement: &Placement,
) -> Result<Quorum, RequestError> {
    let level = asked.unwrap_or(of_keyspace);
    if parameter == "r" && level == Consistency::EachQuorum {
        let message = "r: reads only ask this site; write with each_quorum, then a quorum read at any site sees the write";
        return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
    }
    let owners = usize::from(placement.replication_factor().get());
    let all = asked.is_none().then_some(owners);
    let count = level.resolve(owners).or(all).ok_or_else(|| {
        RequestError::rejected(
            ErrorCode::InvalidArgument,
            format!("{parameter}: {level} replicas are asked for, each key has {owners}"),
        )
    })?;
    Ok(Quorum {
        count,
        is_majority: level.is_majority(),
        is_all: level == Consistency::All,
    })
}

fn placement_keeps_changing() -> RequestError {
    let message = format!("the placement changed {MAX_ROUNDS} times during the request; try again");
    RequestError::rejected(ErrorCode::Unavailable, message)
}
