//! Moves of vnodes: how one owner of a partition is exchanged, added or removed while requests go on.
//!
//! A [`Move`] is part of the [`Placement`](crate::Placement), and so is its [`Stage`]. Every change of a stage is a new
//! epoch, so a node that holds the placement knows which nodes each request needs, without asking. The stages, the
//! barrier between them, the crash matrix and the reasons are in `docs/design/ring.md`.
//!
//! | module | owns |
//! |---|---|
//! | [`id`] | the identity of a move, which also names its session |
//! | [`stage`] | the stages, and which may follow which |
//! | [`record`] | the record of a move in the placement |
//! | [`sets`] | the owners that a write, a read, a mint or a copy needs: the accessors of the request path |
//! | [`sources`] | the nodes that a joining owner copies its data from |
//! | [`evidence`] | the reports of nodes, and whether they are alive |
//! | [`barrier`] | when requests of older epochs can do no harm |
//! | [`mod@advance`] | the state machine of the stages |
//! | [`wait`] | the reasons why a move waits |
//! | [`change`], [`apply`] | the changes that lead to the next epoch |
//! | [`plan`] | which moves lead to the desired ring, and which of them begin now |
//! | [`cancel`] | which moves under way are cancelled |
//! | [`mod@round`] | all of that in one function, for callers that need nobody's approval |
//! | [`swap`] | the steps from one list of owners to another |
//! | [`members`] | the members while the ring changes |
//! | [`reach`] | whether moves can have led from one placement to a later one |
//! | [`limits`], [`room`] | how many moves run at once |
//! | [`mod@estimate`] | what a plan costs |
//!
//! Invariants: a partition has at most one move. Its row lists the owners that serve reads and mint versions: the old
//! ones before [`Stage::ReadNew`], and the new ones from then on.

mod advance;
mod apply;
mod barrier;
mod cancel;
mod change;
mod check;
mod estimate;
mod evidence;
mod id;
mod limits;
mod members;
mod plan;
mod reach;
mod record;
mod room;
mod round;
mod sets;
mod sources;
mod stage;
mod swap;
mod wait;

pub use advance::{Advance, advance};
pub use apply::ApplyError;
pub use barrier::Rules;
pub use change::{Change, PlannedMove};
pub use check::MoveError;
pub(crate) use check::check_moves;
pub use estimate::{Estimate, estimate};
pub use evidence::{Evidence, MoveReport, NodeEvidence, Standing, Streamed};
pub use id::{InvalidMoveId, MoveId};
pub use limits::MoveLimits;
pub use members::next_members;
pub use plan::{Batch, Desired, next_batch, next_batch_except, outline};
pub use record::Move;
pub use round::{NextStep, RoundError, round};
pub use sets::{OwnerSet, WriteSets};
pub use sources::SyncSources;
pub use stage::{InvalidStage, Stage};
pub(crate) use swap::swaps;
pub use wait::{Lack, Wait, WaitReason};

#[cfg(test)]
mod tests;
