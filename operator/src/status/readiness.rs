//! The condition `Ready` of a KVKeyspace or KVUser, which is the only one that they have.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use strum::IntoStaticStr;

use crate::status::reason::ConditionType;

/// Reason of the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub(crate) enum Readiness {
    /// The nodes have carried the spec out.
    AsWanted,
    /// The KVCluster does not exist, or can't carry it out.
    ClusterNotReady,
    /// Something failed for the moment.
    Retrying,
    /// A person has to change something.
    Refused,
    /// The object was deleted, and its keys are about to be.
    Deleting,
}

impl Readiness {
    /// Whether a condition has this reason.
    pub(crate) fn is_in(self, condition: &Condition) -> bool {
        condition.reason == <&str>::from(self)
    }

    /// Returns the condition with this reason. It keeps its time from `old` for as long as the reason stays.
    pub(crate) fn condition(
        self,
        message: String,
        (old, generation): (&[Condition], Option<i64>),
        now: Timestamp,
    ) -> Condition {
        let before = old.iter().find(|old| self.is_in(old));
        // A time from a clock that was ahead would put off a deletion until it has come.
        let since = before.map_or(now, |before| before.last_transition_time.0.min(now));
        Condition {
            type_: ConditionType::Ready.as_str().to_owned(),
            status: if self == Self::AsWanted {
                "True"
            } else {
                "False"
            }
            .to_owned(),
            reason: <&str>::from(self).to_owned(),
            message,
            last_transition_time: Time(since),
            observed_generation: generation,
        }
    }
}
