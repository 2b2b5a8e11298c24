//! Reads what matters to the operator from a pod's status. Pure.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodCondition, PodStatus,
};
use kube::ResourceExt;

use crate::cluster_controller::build::CONTEXT_KEY_FILE;
use crate::names;

/// Age at which a pod that has ended is replaced. A machine may refuse a pod as soon as it gets it, and the next one
/// too: without a pause, pods would be made and refused without end.
const REPLACED_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// Time in which a restarted node has to become ready. It was stopped in good order, so it has next to nothing to read
/// before it serves.
const READY_WITHIN: SignedDuration = SignedDuration::from_secs(600);
/// Time in which a machine usually has a pod's volumes mounted and its image pulled.
const STARTS_WITHIN: SignedDuration = SignedDuration::from_secs(90);
/// Time after a deleted pod's grace period in which a machine that works reports its end.
const ENDS_WITHIN: SignedDuration = SignedDuration::from_secs(60);
/// Most characters that are quoted from a message of Kubernetes or of a node. A node's errors end with what to do, so
/// they must fit.
const LONGEST_QUOTE: usize = 600;
/// Time for which a kill for memory is told. A node is usually back before anybody looks.
const KILL_TOLD_FOR: SignedDuration = SignedDuration::from_secs(600);

/// What people are told of a node that was killed for memory.
pub(crate) const OUT_OF_MEMORY: &str = "it was killed for lack of memory (OOMKilled) in the last ten minutes: raise \
    the request and the limit for memory in pools[].resources, both to the same value of at least 2Gi";

/// Whether the pod serves: it runs, is ready, and is not being deleted.
pub(crate) fn serves(pod: &Pod) -> bool {
    condition(pod, "Ready", "True").is_some() && pod.metadata.deletion_timestamp.is_none()
}

/// Returns the pod's condition of this type, if it has this status.
pub(crate) fn condition<'a>(pod: &'a Pod, kind: &str, status: &str) -> Option<&'a PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == kind && it.status == status)
}

/// Returns the pod's phase, such as `Running`.
pub(crate) fn phase(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.phase.as_deref()
}

/// Returns the revision that the pod was made from.
pub(crate) fn revision(pod: &Pod) -> Option<&str> {
    pod.annotations().get(names::REVISION).map(String::as_str)
}

/// Whether the pod was evicted or has ended: it never runs again, and has to be deleted before the next one can be
/// made.
pub(crate) fn is_over(pod: &Pod) -> bool {
    matches!(phase(pod), Some("Failed" | "Succeeded")) && pod.metadata.deletion_timestamp.is_none()
}

/// Whether a machine refused the pod as soon as it got it, so that nothing has run in it.
pub(crate) fn is_refused(pod: &Pod) -> bool {
    let refuses = |status: &PodStatus| status.reason.is_some() && containers(status).is_empty();
    is_over(pod) && pod.status.as_ref().is_some_and(refuses)
}

/// Whether a pod that has ended may be replaced now by one of the same form.
pub(crate) fn makes_room(pod: &Pod, now: Timestamp) -> bool {
    let made = pod.metadata.creation_timestamp.as_ref();
    // If the clock was set back, the pod may have been made in the future, which must not delay its replacement.
    let is_due = made.is_none_or(|made| now.duration_since(made.0).abs() >= REPLACED_AFTER);
    is_over(pod) && is_due
}

/// Whether nothing runs in the pod, and one of the revision `next` may take its place without waiting for its turn.
pub(crate) fn goes_at_once(pod: &Pod, next: Option<&str>, now: Timestamp) -> bool {
    (revision(pod) != next && (is_over(pod) || is_idle(pod))) || makes_room(pod, now)
}

/// Whether the pod has run for too long without being ready, or has waited as long for a scheduler that is not there.
pub(crate) fn is_late(pod: &Pod, now: Timestamp) -> bool {
    let status = pod.status.as_ref();
    let conditions = status.and_then(|it| it.conditions.as_deref());
    let since = match conditions.unwrap_or_default() {
        [] => pod.metadata.creation_timestamp.as_ref(),
        all => all
            .iter()
            .find(|it| it.type_ == "Ready" && it.status != "True")
            .and_then(|waits| waits.last_transition_time.as_ref()),
    };
    let is_late = since.is_some_and(|since| now.duration_since(since.0) >= READY_WITHIN);
    is_late && pod.metadata.deletion_timestamp.is_none()
}

/// Whether the pod was made a short while ago, and may yet get ready as it is.
pub(crate) fn may_yet_start(pod: &Pod, now: Timestamp) -> bool {
    let made = pod.metadata.creation_timestamp.as_ref();
    made.is_some_and(|made| now.duration_since(made.0).abs() < READY_WITHIN) && !is_over(pod)
}

/// Whether the node does not run in the pod, so that nothing is lost by deleting it.
///
/// For example, its image cannot be pulled, its process ends at once, or its machine refuses it. Containers that a
/// webhook has added may run all the same.
pub(crate) fn is_idle(pod: &Pod) -> bool {
    let pending = phase(pod) == Some("Pending");
    let mut containers = pod.status.iter().flat_map(containers);
    let waiting = containers.any(|it| it.name == names::CONTAINER && waits_for(it).is_some());
    (pending || waiting || is_refused(pod)) && pod.metadata.deletion_timestamp.is_none()
}

/// Whether the pod may still wait for its volumes: a machine has it, and nothing in it has run or failed yet.
pub(crate) fn waits_for_volumes(pod: &Pod) -> bool {
    is_idle(pod) && !is_unscheduled(pod) && problem(pod).is_none()
}

/// Returns where to look if the pod's machine has not started it for long. Only the pod's events have the reason.
pub(crate) fn not_started(pod: &Pod, now: Timestamp) -> Option<String> {
    let made = pod.metadata.creation_timestamp.as_ref()?;
    let is_stuck = waits_for_volumes(pod) && now.duration_since(made.0) >= STARTS_WITHIN;
    is_stuck.then(|| {
        format!(
            "its pod waits for a disk, a Secret or its image: see `kubectl describe pod {}`",
            pod.name_any()
        )
    })
}

/// Returns the pod's machine if that has not ended the pod long after it was deleted.
///
/// Kubernetes keeps the pod of a dead machine as long as the machine's Node object, and no other pod can take its name.
pub(crate) fn dead_machine(pod: &Pod, now: Timestamp) -> Option<&str> {
    let due = pod.metadata.deletion_timestamp.as_ref()?;
    let machine = pod.spec.as_ref()?.node_name.as_deref()?;
    let stays = matches!(phase(pod), Some("Pending" | "Running"));
    (stays && now.duration_since(due.0) >= ENDS_WITHIN).then_some(machine)
}

/// Returns what to do if the pod's machine does not end it.
pub(crate) fn not_ended(pod: &Pod, now: Timestamp) -> Option<String> {
    let machine = dead_machine(pod, now)?;
    Some(format!(
        "the machine {machine} does not end its pod, and may be down: bring the machine back, or, if it is gone for \
         good, run `kubectl delete node {machine}`"
    ))
}

/// Whether the pod's process ends because it can't read the context key.
pub(crate) fn misses_context_key(pod: &Pod) -> bool {
    problem(pod).is_some_and(|problem| problem.contains(CONTEXT_KEY_FILE))
}

/// Whether a process in the pod ends again and again.
pub(crate) fn crashes(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(containers);
    containers.any(|it| crashed_again(it).is_some() || waits_for(it) == Some("CrashLoopBackOff"))
}

/// Whether the node's process was killed for memory a short while ago. It may run again by now.
pub(crate) fn ran_out_of_memory(pod: &Pod, now: Timestamp) -> bool {
    let containers = pod.status.iter().flat_map(containers);
    let node = containers.filter(|it| it.name == names::CONTAINER);
    let states = node.flat_map(|it| [it.state.as_ref(), it.last_state.as_ref()]);
    states
        .filter_map(end_in)
        .filter(|end| end.reason.as_deref() == Some("OOMKilled"))
        .filter_map(|end| end.finished_at.as_ref())
        .any(|ended| now.duration_since(ended.0).abs() < KILL_TOLD_FOR)
}

/// Returns the time when a process that runs or has just ended was started in the pod, or else when the pod was made.
pub(crate) fn last_start(pod: &Pod) -> Option<Timestamp> {
    let containers = pod.status.iter().flat_map(containers);
    let starts = containers.filter_map(|container| {
        let state = container.state.as_ref()?;
        let runs = state.running.as_ref().and_then(|it| it.started_at.as_ref());
        runs.or_else(|| state.terminated.as_ref()?.started_at.as_ref())
    });
    let times = starts.chain(&pod.metadata.creation_timestamp);
    times.map(|time| time.0).max()
}

/// Whether Kubernetes has tried and found no machine for the pod.
pub(crate) fn is_unscheduled(pod: &Pod) -> bool {
    condition(pod, "PodScheduled", "False").is_some()
}

/// Returns the reason why the pod does not run, for people to read; `None` if Kubernetes reports none. The text stays
/// the same while the problem lasts.
pub(crate) fn problem(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    if let Some(reason) = status.reason.as_deref().filter(|_| is_over(pod)) {
        let words = status.message.as_deref().unwrap_or_default();
        return Some(with_words(reason.to_owned(), words));
    }
    if let Some(unscheduled) = condition(pod, "PodScheduled", "False") {
        let why = unscheduled.message.as_deref().unwrap_or_default();
        return Some(format!("no machine takes its pod: {}", quoted(why)));
    }
    let is_kept = !is_over(pod) && pod.metadata.deletion_timestamp.is_none();
    let init = status.init_container_statuses.iter().flatten();
    containers(status).iter().chain(init).find_map(|container| {
        let (name, text) = (&container.name, problem_of(container, is_kept)?);
        Some(if name == names::CONTAINER {
            text
        } else {
            format!("its container {name}: {text}")
        })
    })
}

/// Returns the reason why a container does not run. `is_kept`: its pod has not ended, and is not being deleted.
fn problem_of(container: &ContainerStatus, is_kept: bool) -> Option<String> {
    if let Some(ended) = crashed_again(container).filter(|_| is_kept) {
        return Some(last_end(Some(ended)));
    }
    let reason = waits_for(container)?;
    let words = message(container).unwrap_or_default();
    let image = &container.image;
    let unpulled = |reason| format!("{reason}: its image {image} cannot be pulled");
    match reason {
        "ContainerCreating" | "PodInitializing" => None,
        // Kubernetes alternates between these two reasons, so both get the same text.
        "ErrImagePull" | "ImagePullBackOff" => {
            Some(with_words(unpulled("ImagePullBackOff"), pull_error(words)))
        }
        "InvalidImageName" | "ErrImageNeverPull" => Some(unpulled(reason)),
        "CrashLoopBackOff" => Some(last_end(end_in(container.last_state.as_ref()))),
        other => Some(with_words(other.to_owned(), words)),
    }
}

/// Returns Kubernetes' message about what a container waits for.
fn message(container: &ContainerStatus) -> Option<&str> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    waiting.message.as_deref()
}

/// Returns the reason why an image cannot be pulled; empty if there is none. While Kubernetes waits before the next
/// try, it puts its own text before that of the last error.
fn pull_error(words: &str) -> &str {
    match words.split_once("ErrImagePull: ") {
        Some((_, error)) => error,
        None if words.starts_with("Back-off") => "",
        None => words,
    }
}

/// Returns how a process ended that has failed before, too. Kubernetes says `CrashLoopBackOff` only a while later.
fn crashed_again(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let failure = |state| end_in(state).filter(|ended| ended.exit_code != 0);
    failure(container.last_state.as_ref()).and(failure(container.state.as_ref()))
}

fn end_in(state: Option<&ContainerState>) -> Option<&ContainerStateTerminated> {
    state?.terminated.as_ref()
}

/// Describes how a process ended that crashes again and again: its exit code, for example that of a process that used
/// too much memory, and its last output.
fn last_end(last: Option<&ContainerStateTerminated>) -> String {
    let text = "CrashLoopBackOff: its process keeps exiting";
    let Some(last) = last else {
        return text.to_owned();
    };
    format!("{text} {}", how_ended(last))
}

/// Returns when a process in the pod has failed, and a text that says how; `None` if none has.
pub(crate) fn failed_end(pod: &Pod) -> Option<(Timestamp, String)> {
    let containers = pod.status.iter().flat_map(containers);
    let mut ends = containers.filter_map(|it| end_in(it.state.as_ref()));
    let end = ends.find(|end| end.exit_code != 0)?;
    let text = format!("{} ended {}", pod.name_any(), how_ended(end));
    Some((end.finished_at.as_ref()?.0, text))
}

fn how_ended(last: &ContainerStateTerminated) -> String {
    let code = last.exit_code;
    let reason = last.reason.as_deref().filter(|reason| *reason != "Error");
    let reason = reason.map_or_else(String::new, |reason| format!(" ({reason})"));
    let mut lines = last.message.as_deref().unwrap_or_default().lines().rev();
    let said = lines.find(|line| !line.trim().is_empty() && !line.starts_with("hint: "));
    with_words(
        format!("with exit code {code}{reason}"),
        said.unwrap_or("see its log"),
    )
}

fn with_words(text: String, words: &str) -> String {
    if words.trim().is_empty() {
        return text;
    }
    format!("{text}: {}", quoted(words.trim()))
}

fn containers(status: &PodStatus) -> &[ContainerStatus] {
    status.container_statuses.as_deref().unwrap_or_default()
}

fn waits_for(container: &ContainerStatus) -> Option<&str> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    Some(waiting.reason.as_deref().unwrap_or("ContainerCreating"))
}

/// Returns the beginning of a message of Kubernetes.
pub(crate) fn quoted(text: &str) -> String {
    text.chars().take(LONGEST_QUOTE).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(status: &serde_json::Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "p"}, "status": status})).unwrap()
    }

    fn waiting(reason: &str) -> Pod {
        waiting_with(reason, "", &json!({"exitCode": 2}))
    }

    fn waiting_with(reason: &str, message: &str, ended: &serde_json::Value) -> Pod {
        let container = json!({
            "name": "node", "image": "node:2", "imageID": "", "ready": false, "restartCount": 3,
            "state": {"waiting": {"reason": reason, "message": message}},
            "lastState": {"terminated": ended},
        });
        pod(&json!({"phase": "Running", "containerStatuses": [container]}))
    }

    #[test]
    fn kubernetes_reasons_are_told_in_words() {
        for (reason, words) in [
            ("ImagePullBackOff", "its image node:2 cannot be pulled"),
            ("ErrImagePull", "its image node:2 cannot be pulled"),
            ("CrashLoopBackOff", "keeps exiting with exit code 2"),
            ("CreateContainerConfigError", "CreateContainerConfigError"),
        ] {
            let pod = waiting(reason);
            assert!(is_idle(&pod), "{reason}");
            assert!(problem(&pod).unwrap().contains(words), "{reason}");
        }
        assert_eq!(problem(&waiting("ContainerCreating")), None);
        let unscheduled = pod(&json!({"phase": "Pending", "conditions": [
            {"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}
        ]}));
        assert!(
            problem(&unscheduled)
                .unwrap()
                .ends_with("0/3 nodes are available")
        );
    }

    #[test]
    fn a_pod_that_waits_long_for_its_volumes_says_where_to_look() {
        let made = Timestamp::UNIX_EPOCH;
        let mut pod = waiting("ContainerCreating");
        pod.metadata.creation_timestamp = Some(made.into());
        assert_eq!(not_started(&pod, made), None);
        let told = not_started(&pod, made + STARTS_WITHIN).unwrap();
        assert!(told.contains("kubectl describe pod p"), "{told}");
    }

    fn container(name: &str, state: &serde_json::Value) -> serde_json::Value {
        json!({
            "name": name, "image": "some:1", "imageID": "", "ready": false, "restartCount": 0, "state": state,
        })
    }

    #[test]
    fn a_sidecar_that_runs_does_not_hide_that_the_node_does_not() {
        let runs = json!({"running": {}});
        let waits = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let with = |proxy, node| {
            let all = [container("proxy", proxy), container("node", node)];
            pod(&json!({"phase": "Running", "containerStatuses": all}))
        };
        assert!(is_idle(&with(&runs, &waits)));
        assert!(!is_idle(&with(&waits, &runs)));
    }

    #[test]
    fn an_init_container_that_fails_is_named() {
        let after = |state: serde_json::Value| {
            let node = container("node", &json!({"waiting": {"reason": "PodInitializing"}}));
            pod(&json!({
                "phase": "Pending",
                "initContainerStatuses": [container("mesh-init", &state)],
                "containerStatuses": [node],
            }))
        };
        for reason in ["CrashLoopBackOff", "ImagePullBackOff"] {
            let pod = after(json!({"waiting": {"reason": reason}}));
            let text = problem(&pod).unwrap_or_default();
            assert!(
                text.contains("mesh-init") && text.contains(reason),
                "{text}"
            );
            assert!(is_idle(&pod) && !waits_for_volumes(&pod));
        }
        assert_eq!(problem(&after(json!({"running": {}}))), None);
    }

    #[test]
    fn a_pod_that_its_machine_refuses_says_why() {
        let pod = pod(&json!({
            "phase": "Failed", "reason": "SysctlForbidden", "message": "Pod was rejected",
        }));
        let text = problem(&pod).unwrap();
        assert_eq!(text, "SysctlForbidden: Pod was rejected");
        assert!(is_refused(&pod) && is_idle(&pod));
    }

    #[test]
    fn a_pod_that_was_evicted_after_it_had_run_was_not_refused() {
        let container = json!({
            "name": "node", "image": "node:2", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": 0}},
        });
        let pod = pod(&json!({
            "phase": "Failed", "reason": "Evicted", "containerStatuses": [container],
        }));
        assert!(is_over(&pod) && !is_refused(&pod) && !is_idle(&pod));
    }

    #[test]
    fn an_image_that_is_not_there_is_told_in_the_same_words_at_each_try() {
        let ended = json!({"exitCode": 2});
        let pull = "failed to resolve reference \"node:2\": not found";
        let tried = waiting_with("ErrImagePull", pull, &ended);
        let waits = format!("Back-off pulling image \"node:2\": ErrImagePull: {pull}");
        let waits = waiting_with("ImagePullBackOff", &waits, &ended);
        let text = problem(&tried).unwrap();
        assert!(text.starts_with("ImagePullBackOff: "), "{text}");
        assert!(text.ends_with(pull), "{text}");
        assert_eq!(problem(&waits), Some(text));
    }

    #[test]
    fn a_process_that_ends_is_told_with_its_last_words() {
        let ended = json!({
            "exitCode": 1, "reason": "Error",
            "message": "{\"level\":\"INFO\"}\nannulus-node: open the data: it is locked\n\n",
        });
        let text = problem(&waiting_with("CrashLoopBackOff", "back-off 5m0s", &ended)).unwrap();
        assert!(
            text.ends_with("with exit code 1: annulus-node: open the data: it is locked"),
            "{text}"
        );
        let killed = json!({"exitCode": 137, "reason": "OOMKilled"});
        let text = problem(&waiting_with("CrashLoopBackOff", "", &killed)).unwrap();
        assert!(text.ends_with("137 (OOMKilled): see its log"), "{text}");
    }

    #[test]
    fn the_advice_at_the_end_of_the_last_words_is_not_cut_off() {
        let said = "annulus-node: open the data: data directory /var/lib/annulus was last opened by a newer program \
                    (0.2.0) and has data format 3, this program (0.1.0) reads up to 1; nothing was changed: start \
                    the newer program again, or give this node an empty directory, which the other replicas then fill";
        let ended = json!({"exitCode": 1, "message": said});
        let text = problem(&waiting_with("CrashLoopBackOff", "", &ended)).unwrap();
        assert!(text.ends_with(said), "{text}");
    }

    #[test]
    fn a_process_that_has_just_ended_again_is_told_in_the_same_words() {
        let ended = json!({"exitCode": 1, "message": "it is locked"});
        let after = |before: serde_json::Value| {
            let container = json!({
                "name": "node", "image": "node:2", "imageID": "", "ready": false, "restartCount": 1,
                "state": {"terminated": ended}, "lastState": before,
            });
            let status = json!({"phase": "Running", "containerStatuses": [container]});
            problem(&pod(&status))
        };
        let waits = problem(&waiting_with("CrashLoopBackOff", "", &ended));
        assert_eq!(after(json!({"terminated": ended})), waits);
        assert_eq!(after(json!({})), None, "once is not again and again");
    }
}
