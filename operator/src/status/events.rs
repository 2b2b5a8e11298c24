//! Derives events from the changes of conditions, one for each thing that people would ask about.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::crd::KVClusterStatus;
use crate::status::reason::{ConditionType, EventLevel, Reason};

/// Reasons that make an event for each further node: a second lost disk, for example, is a problem of its own.
const OF_EACH_NODE: [Reason; 5] = [
    Reason::NodeReplaced,
    Reason::ClaimDeleted,
    Reason::MachineGone,
    Reason::ForeignDisk,
    Reason::DiskFull,
];

/// Returns the events for a change of the status. A cluster that is founded or restored has its ring before its pods
/// are ready, and has lost nothing by that.
pub(crate) fn changes_to_tell(
    old: Option<&KVClusterStatus>,
    new: &KVClusterStatus,
) -> Vec<(Reason, String)> {
    let before = old.map_or_default(|old| old.conditions.as_slice());
    let mut all = changes(before, &new.conditions);
    if old.is_none_or(|old| old.ring_epoch.is_none()) {
        all.retain(|(it, _)| !matches!(it, Reason::QuorumLost | Reason::NodesNotReady));
    }
    all
}

/// Returns the events for the change of conditions from `old` to `new`: one for each new reason, even if several
/// conditions have it.
fn changes(old: &[Condition], new: &[Condition]) -> Vec<(Reason, String)> {
    let mut changes: Vec<(Reason, String)> = Vec::new();
    for condition in new {
        let reason = Reason::ALL
            .iter()
            .find(|reason| reason.as_str() == condition.reason);
        let Some(reason) = reason.filter(|reason| reason.level() != EventLevel::Silent) else {
            continue;
        };
        let is_told = changes.iter().any(|(told, _)| told == reason);
        if !is_told && is_news(*reason, condition, old) {
            changes.push((*reason, condition.message.clone()));
        }
    }
    if is_rolling_out(old) && !may_progress(new) {
        let text = "all nodes run what the spec asks for";
        changes.push((Reason::RolloutFinished, text.to_owned()));
    }
    changes
}

/// Whether the conditions say that a changed spec is being rolled out.
fn is_rolling_out(conditions: &[Condition]) -> bool {
    conditions.iter().any(|condition| {
        condition.type_ == ConditionType::Progressing.as_str()
            && condition.reason == Reason::RollingOut.as_str()
    })
}

fn may_progress(conditions: &[Condition]) -> bool {
    let progressing = ConditionType::Progressing.as_str();
    let mut conditions = conditions.iter();
    conditions.any(|it| it.type_ == progressing && it.status != "False")
}

/// Whether the reason is new: no condition had it before, or it now names a node that it did not name before.
fn is_news(reason: Reason, condition: &Condition, old: &[Condition]) -> bool {
    let before = old.iter().filter(|old| old.reason == condition.reason);
    let before: Vec<&str> = before.map(|old| old.message.as_str()).collect();
    let is_named = |node: &str| {
        let mut before = before.iter();
        before.any(|message| nodes(message).any(|other| other == node))
    };
    let is_another = || nodes(&condition.message).any(|node| !is_named(node));
    before.is_empty() || (OF_EACH_NODE.contains(&reason) && is_another())
}

/// Returns the names of nodes in a message, such as `orders-default-0`.
fn nodes(message: &str) -> impl Iterator<Item = &str> {
    let words = message.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.filter(|word| {
        let number = word.rsplit_once('-').map(|(_, number)| number);
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    fn condition(kind: ConditionType, status: &str, reason: Reason, message: &str) -> Condition {
        Condition {
            type_: kind.as_str().into(),
            status: status.into(),
            reason: reason.as_str().into(),
            message: message.into(),
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
            observed_generation: None,
        }
    }

    fn reasons(old: &[Condition], new: &[Condition]) -> Vec<Reason> {
        let changes = changes(old, new).into_iter();
        changes.map(|(reason, _)| reason).collect()
    }

    #[test]
    fn each_lost_disk_is_told_once() {
        let lost = |message: &str| {
            let condition = |kind| condition(kind, "True", Reason::NodeReplaced, message);
            [
                condition(ConditionType::Degraded),
                condition(ConditionType::Ready),
            ]
        };
        let one = lost("orders-default-1 lost its disk");
        let both = lost("orders-default-1 lost its disk, orders-default-10 lost its disk");
        assert_eq!(reasons(&[], &one), [Reason::NodeReplaced]);
        assert_eq!(reasons(&one, &both), [Reason::NodeReplaced]);
        assert_eq!(reasons(&both, &both), []);
        assert_eq!(reasons(&both, &one), []);
    }

    #[test]
    fn each_disk_that_went_with_its_machine_is_told() {
        let gone = |message| {
            let kind = ConditionType::Degraded;
            [condition(kind, "True", Reason::MachineGone, message)]
        };
        let one = gone("the disk of o-1 went with the machine m1");
        let both = gone("the disk of o-1 went with the machine m1, the disk of o-2 with m2");
        assert_eq!(reasons(&one, &both), [Reason::MachineGone]);
        assert_eq!(reasons(&both, &one), []);
    }

    #[test]
    fn a_node_more_that_does_not_serve_is_no_event_of_its_own() {
        let away = |message| {
            let kind = ConditionType::Degraded;
            [condition(kind, "True", Reason::NodesNotReady, message)]
        };
        let (one, both) = (away("orders-default-1"), away("orders-default-1, o-2"));
        assert_eq!(reasons(&one, &both), []);
    }

    #[test]
    fn a_rollout_is_told_when_it_begins_and_when_it_is_over() {
        let progressing = |status, reason| {
            let kind = ConditionType::Progressing;
            [condition(kind, status, reason, "")]
        };
        let rolls = progressing("True", Reason::RollingOut);
        let rests = progressing("False", Reason::AsDesired);
        assert_eq!(reasons(&rests, &rolls), [Reason::RollingOut]);
        assert_eq!(reasons(&rolls, &rolls), []);
        assert_eq!(reasons(&rolls, &rests), [Reason::RolloutFinished]);
    }
}
