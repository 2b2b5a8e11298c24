//! Decides how often a status is written: important changes at once, texts and figures only now and then.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::crd::{KVClusterStatus, Operation};
use crate::status::reason::{ConditionType, Reason};

/// Shortest time between two writes of a status in which only the figures of an operation have changed.
const FIGURES_EVERY: Duration = Duration::from_secs(5);

/// Whether `new` has a change that cannot wait. Changed texts alone can wait until `words_are_due`. So can the figures
/// of an operation in progress, and values that change back and forth with each of its epochs.
pub(crate) fn is_news(
    old: Option<&KVClusterStatus>,
    new: &KVClusterStatus,
    words_are_due: bool,
    now: &Time,
) -> bool {
    let Some(old) = old else {
        return true;
    };
    let (before, after) = match (&old.operation, &new.operation) {
        (Some(before), Some(after)) => (before, after),
        (None, None) => return words_are_due || without_words(old) != without_words(new),
        _ => return true,
    };
    let due = before.updated.as_ref().is_none_or(|updated| {
        let passed = Duration::try_from(now.0.duration_since(updated.0));
        passed.map_or(true, |passed| passed >= FIGURES_EVERY)
    });
    due || step(before) != step(after)
        || verdicts(&old.conditions) != verdicts(&new.conditions)
        || (old.nodes, old.ready_nodes, &old.summary) != (new.nodes, new.ready_nodes, &new.summary)
        || old.observed_generation != new.observed_generation
}

/// Returns the status without the messages that can wait.
fn without_words(status: &KVClusterStatus) -> KVClusterStatus {
    let mut status = status.clone();
    for condition in &mut status.conditions {
        if !tells_steps(condition) {
            condition.message.clear();
        }
    }
    status
}

/// Whether the condition's message tells the steps of a change of `spec.tls`, for which there is no operation.
fn tells_steps(condition: &Condition) -> bool {
    let mut changes = Reason::TLS_CHANGES.iter();
    changes.any(|it| it.as_str() == condition.reason)
}

fn step(operation: &Operation) -> (String, &str, bool, Option<&str>) {
    let plan = operation.plan.as_ref().map(|plan| plan.id.as_str());
    let kind = format!("{:?}", operation.r#type);
    (kind, &operation.phase, operation.cancellable, plan)
}

fn verdicts(conditions: &[Condition]) -> Vec<(&str, &str, &str)> {
    let flickers = ConditionType::MembershipConverged.as_str();
    let lasting = conditions.iter().filter(|it| it.type_ != flickers);
    lasting
        .map(|it| (it.type_.as_str(), it.status.as_str(), it.reason.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::crd::OperationType;

    fn at(seconds: i64) -> Time {
        Time(Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds))
    }

    fn status(done: i64, phase: &str) -> KVClusterStatus {
        let operation = Operation {
            r#type: OperationType::ScaleOut,
            phase: phase.into(),
            partitions_done: Some(done),
            partitions_total: Some(40),
            bytes_done: None,
            bytes_total: None,
            started: None,
            eta: None,
            waiting_for: None,
            cancellable: true,
            plan: None,
            updated: Some(at(0)),
        };
        KVClusterStatus {
            operation: Some(operation),
            ..KVClusterStatus::default()
        }
    }

    #[test]
    fn figures_wait_and_phases_do_not() {
        let old = status(1, "Moving");
        let is_news = |new: &KVClusterStatus, at| is_news(Some(&old), new, false, &at);
        assert!(!is_news(&status(2, "Moving"), at(4)));
        assert!(is_news(&status(2, "Moving"), at(5)));
        assert!(is_news(&status(2, "Leaving"), at(1)));
        let mut down = status(2, "Moving");
        down.ready_nodes = 3;
        assert!(is_news(&down, at(1)));
        let ended = KVClusterStatus::default();
        assert!(is_news(&ended, at(1)));
        assert!(super::is_news(None, &old, false, &at(1)));
    }

    #[test]
    fn other_words_wait_and_other_verdicts_do_not() {
        let status = |status: &str, message: &str| KVClusterStatus {
            conditions: vec![Condition {
                type_: "Ready".into(),
                status: status.into(),
                reason: "NodesNotReady".into(),
                message: message.into(),
                last_transition_time: at(0),
                observed_generation: None,
            }],
            ..KVClusterStatus::default()
        };
        let old = status("False", "3 writes are missing");
        let other_words = status("False", "2 writes are missing");
        assert!(!is_news(Some(&old), &other_words, false, &at(1)));
        assert!(is_news(Some(&old), &other_words, true, &at(1)));
        assert!(is_news(Some(&old), &status("True", ""), false, &at(1)));
    }

    #[test]
    fn the_next_step_of_a_change_of_encryption_does_not_wait() {
        let status = |reason: &str, message: &str| KVClusterStatus {
            conditions: vec![Condition {
                type_: "Encrypted".into(),
                status: "False".into(),
                reason: reason.into(),
                message: message.into(),
                last_transition_time: at(0),
                observed_generation: None,
            }],
            ..KVClusterStatus::default()
        };
        for (reason, is_told) in [("EncryptionChanging", true), ("CertificateRefused", false)] {
            let (old, new) = (status(reason, "node-0"), status(reason, "node-1"));
            assert_eq!(is_news(Some(&old), &new, false, &at(1)), is_told);
        }
    }
}
