//! Publishes events about objects of any kind.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::{Event, EventType, Recorder};

use crate::lookup::namespace_ends;
use crate::objects::Namespaced;

/// Most bytes that the API server accepts in an event's note.
const LONGEST_NOTE: usize = 1_024;
/// Most bytes that the API server accepts in an event's action.
const LONGEST_ACTION: usize = 128;

/// Publishes an event. Failures are only logged, because repeating the whole run would not be worth it.
pub(crate) async fn publish(
    recorder: &Recorder,
    about: &impl Namespaced,
    (reason, is_warning): (&str, bool),
    message: &str,
) {
    let event = Event {
        type_: if is_warning {
            EventType::Warning
        } else {
            EventType::Normal
        },
        reason: reason.to_owned(),
        note: Some(cut(message, LONGEST_NOTE).to_owned()),
        // For some minutes Kubernetes merges events of the same reason and action, and keeps the first text. So the
        // text is part of the action.
        action: match cut(message, LONGEST_ACTION) {
            "" => "Reconcile".to_owned(),
            words => words.to_owned(),
        },
        secondary: None,
    };
    match recorder.publish(&event, &about.object_ref(&())).await {
        Err(error) if !namespace_ends(&error) => {
            tracing::warn!(reason, %error, "cannot publish an event");
        }
        _ => {}
    }
}

/// Publishes an event if the condition `Ready` of a KVKeyspace or KVUser has taken up another reason.
pub(crate) async fn publish_readiness(
    recorder: &Recorder,
    about: &impl Namespaced,
    old: &[Condition],
    new: &Condition,
) {
    if old.iter().all(|old| old.reason != new.reason) {
        let kind = (new.reason.as_str(), new.status != "True");
        publish(recorder, about, kind, &new.message).await;
    }
}

/// Returns the beginning of a text, with at most this many bytes.
fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

#[cfg(test)]
mod tests {
    use super::cut;

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!(cut("größer", 3), "gr");
        assert_eq!(cut("größer", 5), "grö");
        assert_eq!(cut("größer", 100), "größer");
        assert_eq!(cut("", 4), "");
    }
}
