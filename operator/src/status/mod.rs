//! The operator's report about a cluster: conditions, summary, operation, events.
//!
//! [`reason`] is the one table that conditions, events and the documentation come from;
//! [`conditions`] turns facts into conditions, [`events`] tells what is new in them. Pure: facts and time come in, a
//! status goes out.

mod ailment;
mod conditions;
mod events;
mod facts;
mod operation;
mod pace;
mod readiness;
mod reason;
mod report;

pub(crate) use ailment::{Ailment, Ailments, in_words};
pub(crate) use events::changes_to_tell;
pub(crate) use facts::{Facts, Reach, RingFacts, SiteJoining, explained, listed};
pub(crate) use operation::{lasting_kind, milestones};
pub(crate) use pace::is_news;
pub(crate) use readiness::Readiness;
pub(crate) use reason::{ConditionType, EventLevel, Reason, conditions_page};
pub(crate) use report::report;
