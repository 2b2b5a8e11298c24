//! Tests of the CronJob for backups.

use super::*;

/// Returns the container that makes backups, and its pod.
fn runs(lab: &Lab) -> (Value, Value) {
    let job = lab.api.get("cronjobs", "orders-backup").unwrap();
    assert_eq!(job["spec"]["schedule"], "0 2 * * *");
    let pod = job["spec"]["jobTemplate"]["spec"]["template"].clone();
    (pod["spec"]["containers"][0].clone(), pod)
}

fn ask(lab: &Lab, backup: &Value) {
    lab.edit(|cluster| cluster.spec.backup = serde_json::from_value(backup.clone()).unwrap());
}

#[tokio::test]
async fn there_is_one_as_long_as_it_is_asked_for() {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    lab.run().await.unwrap();
    let (container, pod) = runs(&lab);
    assert_eq!(container["image"], "node:1");
    let place = ["backup", "create", "s3://backups/orders"];
    let how = ["--endpoint", "orders:9600", "--keep", "7"];
    let args = [&place[..], &how[..]].concat();
    assert_eq!(container["args"], json!(args));
    let labels = &pod["metadata"]["labels"];
    assert_eq!(
        labels[names::MANAGED_BY_LABEL],
        Value::Null,
        "it is no node"
    );
    lab.api.take_log();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new());

    ask(&lab, &Value::Null);
    lab.run().await.unwrap();
    assert_eq!(lab.api.get("cronjobs", "orders-backup"), None);
}

#[tokio::test]
async fn it_loses_what_is_no_longer_asked_of_its_pods() {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    let select = |labels: &Value| {
        let template = json!({"nodeSelector": labels});
        lab.edit(|cluster| cluster.spec.pod_template = serde_json::from_value(template).unwrap());
    };
    for labels in [json!({"a": "1", "b": "2"}), json!({"a": "1"}), Value::Null] {
        lab.api.take_log();
        select(&labels);
        lab.run().await.unwrap();
        let log = lab.api.take_log();
        let is_written = log
            .iter()
            .any(|line| line.ends_with(" cronjobs/orders-backup"));
        assert!(is_written, "{labels}: {log:?}");
    }
}

#[tokio::test]
async fn where_there_are_users_the_first_of_them_makes_backups() {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    for (clients, expected) in [
        ("Disabled", &["orders-backup"][..]),
        ("Optional", &["orders-app", "orders-backup"]),
    ] {
        lab.edit(|cluster| {
            cluster.spec.tls = serde_json::from_value(json!({"clients": clients})).unwrap();
        });
        lab.run().await.unwrap();
        let (container, _) = runs(&lab);
        let sources = container["envFrom"].as_array().unwrap().iter();
        let secrets = sources.map(|source| source["secretRef"]["name"].clone());
        assert_eq!(secrets.collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn backups_need_no_name_in_the_certificate_that_users_give() {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    let host = json!([{"name": "ANNULUS_TLS_HOST", "value": "node.annulus.internal"}]);
    for (secret, expected) in [(None, Value::Null), (Some("own"), host)] {
        let tls = json!({"clients": "Optional", "clientSecret": secret});
        lab.edit(|cluster| cluster.spec.tls = serde_json::from_value(tls).unwrap());
        lab.run().await.unwrap();
        assert_eq!(runs(&lab).0["env"], expected);
    }
}

#[tokio::test]
async fn backups_may_go_into_a_volume_claim() {
    let lab = Lab::ready(3).await;
    ask(
        &lab,
        &json!({"to": "claim://archive/orders", "maxBytesPerSecond": "1Mi"}),
    );
    lab.run().await.unwrap();
    let (container, pod) = runs(&lab);
    assert_eq!(container["args"][2], "/backups/orders");
    assert_eq!(container["args"][8], "1048576");
    assert_eq!(container["volumeMounts"][0]["mountPath"], "/backups");
    let claim = &pod["spec"]["volumes"][0]["persistentVolumeClaim"];
    assert_eq!(claim["claimName"], "archive");
}

#[tokio::test]
async fn backups_may_need_a_key_and_be_read_back() {
    let lab = Lab::ready(3).await;
    let asked = json!({"to": "s3://backups", "encrypted": true, "verifyEvery": "7d"});
    ask(&lab, &asked);
    lab.run().await.unwrap();
    let (container, _) = runs(&lab);
    let last = &container["args"].as_array().unwrap()[7..];
    assert_eq!(last, ["--encrypted", "--verify-every", "7d"]);
}

#[tokio::test]
async fn backups_do_not_run_on_the_machines_of_an_emptied_pool() {
    let lab = Lab::new(3);
    let mut old = fixtures::pool("ancient", 0);
    old.pod_template = serde_json::from_value(json!({"nodeSelector": {"gone": "yes"}})).unwrap();
    lab.edit(|cluster| cluster.spec.pools.push(old));
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    lab.run().await.unwrap();
    assert_eq!(runs(&lab).1["spec"]["nodeSelector"], Value::Null);
}

#[tokio::test]
async fn backups_have_the_resources_that_a_quota_asks_for() {
    let lab = Lab::ready(3).await;
    let resources = json!({"requests": {"cpu": "0.5"}, "limits": {"memory": "1Gi"}});
    ask(&lab, &json!({"to": "s3://backups", "resources": resources}));
    lab.run().await.unwrap();
    assert_eq!(runs(&lab).0["resources"], resources);
    let job = lab.api.get("cronjobs", "orders-backup").unwrap();
    let respelt = job.to_string().replace(r#""0.5""#, r#""500m""#);
    lab.api.put("cronjobs", respelt.parse().unwrap());
    lab.api.take_log();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new());
}

#[tokio::test]
async fn backups_keep_to_the_machines_that_an_affinity_allows() {
    let lab = Lab::new(3);
    let rule = json!({"key": "kubernetes.io/arch", "operator": "In", "values": ["amd64"]});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [rule]}]});
    let machines = json!({"requiredDuringSchedulingIgnoredDuringExecution": terms});
    let template = json!({"affinity": {"nodeAffinity": machines, "podAntiAffinity": {}}});
    lab.edit(|cluster| cluster.spec.pod_template = serde_json::from_value(template).unwrap());
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    lab.run().await.unwrap();
    let (_, pod) = runs(&lab);
    assert_eq!(pod["spec"]["affinity"], json!({"nodeAffinity": machines}));
}

/// Returns a cluster whose schedule has just made the Job `night`, with one pod in each of these phases.
async fn with_job(phases: &[&str], status: &Value) -> Lab {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "claim://mistyped"}));
    lab.run().await.unwrap();
    let mut schedule = lab.api.get("cronjobs", "orders-backup").unwrap();
    let now = CLOCK.get().to_string();
    let annotations = &schedule["spec"]["jobTemplate"]["metadata"]["annotations"];
    let metadata = json!({
        "name": "night", "uid": "of-night", "creationTimestamp": now, "annotations": annotations
    });
    let job =
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "status": status});
    lab.api.put("jobs", job);
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "night", "uid": "of-night"});
    for phase in phases {
        let name = format!("night-{phase}");
        let labels = json!({"batch.kubernetes.io/controller-uid": "of-night"});
        let metadata = json!({"name": name, "labels": labels, "creationTimestamp": now, "ownerReferences": [job]});
        let status = json!({"phase": phase});
        let pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status});
        lab.api.put("pods", pod);
    }
    schedule["status"] = json!({"active": [job]});
    lab.api.put("cronjobs", schedule);
    lab
}

/// Runs the operator after this many seconds. Returns whether the Job is still there.
async fn job_stays(lab: &Lab, seconds: i64) -> bool {
    pass(seconds);
    lab.run().await.unwrap();
    lab.api.get("jobs", "night").is_some()
}

#[tokio::test]
async fn a_job_that_can_not_start_goes_once_the_spec_is_corrected() {
    for phases in [&["Pending"][..], &["Failed", "Pending"], &[]] {
        let lab = with_job(phases, &json!({})).await;
        assert!(job_stays(&lab, 3600).await, "the next would be the same");
        ask(&lab, &json!({"to": "claim://archive"}));
        assert!(!job_stays(&lab, 0).await, "{phases:?}");
    }
}

#[tokio::test]
async fn a_job_that_starts_runs_or_tries_again_outlasts_a_change_of_the_spec() {
    for (phases, failed, seconds) in [
        (&["Pending"][..], 0, 60),
        (&[], 0, 20),
        (&["Running"], 0, 100_000),
        (&["Failed"], 1, 100_000),
        (&[], 1, 100_000),
    ] {
        let lab = with_job(phases, &json!({"failed": failed})).await;
        ask(&lab, &json!({"to": "claim://archive"}));
        assert!(job_stays(&lab, seconds).await, "{phases:?}, {failed}");
    }
}

#[tokio::test]
async fn a_job_that_only_waits_for_its_pod_on_a_lost_machine_goes() {
    for kind in ["SuccessCriteriaMet", "FailureTarget"] {
        let now = CLOCK.get().to_string();
        let decided = json!({"type": kind, "status": "True", "lastTransitionTime": now});
        let lab = with_job(&[], &json!({"failed": 1, "conditions": [decided]})).await;
        assert!(job_stays(&lab, 60).await, "{kind}");
        assert!(!job_stays(&lab, 3600).await, "{kind}");
    }
}

#[tokio::test]
async fn a_cluster_is_well_although_the_operator_may_not_read_jobs() {
    let lab = with_job(&["Running"], &json!({})).await;
    lab.api.hide("jobs");
    assert!(job_stays(&lab, 0).await);
    assert_eq!(lab.condition("Stalled").0, "False");
}

#[tokio::test]
async fn a_job_that_is_deleted_is_told_once() {
    let lab = with_job(&["Pending"], &json!({})).await;
    ask(&lab, &json!({"to": "claim://archive"}));
    for (seconds, events) in [(60, 0), (3600, 1), (5, 0)] {
        job_stays(&lab, seconds).await;
        let mut told = lab.api.take_events();
        told.retain(|it| it.starts_with("BackupJobDeleted: night"));
        assert_eq!(told.len(), events, "{told:?}");
    }
}

#[tokio::test]
async fn a_job_that_a_finalizer_keeps_is_not_deleted_again() {
    let lab = with_job(&["Pending"], &json!({})).await;
    let mut job = lab.api.get("jobs", "night").unwrap();
    job["metadata"]["deletionTimestamp"] = json!(CLOCK.get().to_string());
    lab.api.put("jobs", job);
    ask(&lab, &json!({"to": "claim://archive"}));
    assert!(job_stays(&lab, 3600).await);
}

#[tokio::test]
async fn a_claim_that_does_not_exist_is_told_before_any_backup_is_due() {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "claim://bakups/orders"}));
    lab.run().await.unwrap();
    let failing = ("True".to_owned(), "BackupCannotStart".to_owned());
    assert_eq!(lab.condition("BackupsFailing"), failing);
    assert!(lab.message("BackupsFailing").contains("no claim bakups"));
    lab.api.put(
        "persistentvolumeclaims",
        json!({"metadata": {"name": "bakups"}}),
    );
    lab.run().await.unwrap();
    assert_eq!(lab.condition("BackupsFailing").0, "False");
}

#[tokio::test]
async fn a_job_whose_pod_does_not_run_is_told_within_a_minute_and_goes_with_its_spec() {
    for (phases, cause) in [
        (&["Pending"][..], "no machine takes its pod"),
        (&[], "it has no pod"),
    ] {
        let lab = with_job(phases, &json!({})).await;
        lab.api.put(
            "persistentvolumeclaims",
            json!({"metadata": {"name": "mistyped"}}),
        );
        for phase in phases {
            lab.unschedule(&format!("night-{phase}"));
        }
        for (seconds, status) in [(15, "False"), (15, "True")] {
            assert!(job_stays(&lab, seconds).await);
            assert_eq!(lab.condition("BackupsFailing").0, status);
        }
        assert!(lab.message("BackupsFailing").contains(cause), "{cause}");
        ask(&lab, &json!({"to": "s3://backups"}));
        assert!(!job_stays(&lab, 0).await);
    }
}

const HOUR: i64 = 3600;

/// Returns a cluster with scheduled backups, of which none has been due yet.
async fn with_schedule() -> Lab {
    let lab = Lab::ready(3).await;
    ask(&lab, &json!({"to": "s3://backups/orders"}));
    lab.run().await.unwrap();
    lab
}

/// Runs the operator at an hour after the epoch. Returns the status of the condition `BackupsFailing`.
///
/// The CronJob says at which hours its last Job was scheduled and one last ended well, and whether one runs.
async fn failing_at(
    lab: &Lab,
    hour: i64,
    (scheduled, succeeded, runs): (i64, Option<i64>, bool),
) -> String {
    let time = |hour: i64| Timestamp::from_second(hour * HOUR).unwrap().to_string();
    let active = runs.then(|| json!([{"name": "night"}]));
    let mut schedule = lab.api.get("cronjobs", "orders-backup").unwrap();
    schedule["status"] = json!({
        "lastScheduleTime": time(scheduled), "lastSuccessfulTime": succeeded.map(time), "active": active
    });
    lab.api.put("cronjobs", schedule);
    pass(hour * HOUR - CLOCK.get().as_second());
    lab.run().await.unwrap();
    lab.condition("BackupsFailing").0
}

#[tokio::test]
async fn a_failed_backup_is_told_once_and_shown_until_one_ends_well() {
    let lab = with_schedule().await;
    assert_eq!(failing_at(&lab, 2, (2, None, true)).await, "False");
    assert_eq!(failing_at(&lab, 3, (2, None, false)).await, "True");
    assert_eq!(failing_at(&lab, 26, (26, None, true)).await, "True");
    let message = lab.message("BackupsFailing");
    assert!(message.contains("1970-01-01T02:00:00Z"), "{message}");
    assert_eq!(lab.cluster().status.unwrap().summary, "Ready");
    assert_eq!(failing_at(&lab, 27, (26, Some(27), false)).await, "False");
    assert_eq!(failing_at(&lab, 50, (50, Some(27), true)).await, "False");
    let mut told = lab.api.take_events();
    told.retain(|it| it.starts_with("BackupMissing"));
    assert_eq!(told.len(), 1, "{told:?}");
}

#[tokio::test]
async fn a_backup_from_the_future_is_told_because_no_job_follows_it() {
    let lab = with_schedule().await;
    assert_eq!(failing_at(&lab, 30, (722, Some(723), false)).await, "True");
    let message = lab.message("BackupsFailing");
    assert!(message.contains("delete the CronJob"), "{message}");
    let ended_ahead = failing_at(&lab, 51, (50, Some(723), false)).await;
    assert_eq!(ended_ahead, "True", "it would hide each failure");
}

#[tokio::test]
async fn a_failed_backup_is_told_although_the_operator_s_clock_was_ahead() {
    let lab = with_schedule().await;
    failing_at(&lab, 720, (2, Some(3), false)).await;
    assert_eq!(failing_at(&lab, 4, (2, Some(3), false)).await, "False");
    assert_eq!(failing_at(&lab, 27, (26, Some(3), false)).await, "True");
}

#[tokio::test]
async fn a_failed_backup_is_told_with_the_last_words_of_its_latest_pod() {
    let lab = with_schedule().await;
    for (name, minute, words) in [
        (
            "orders-backup-a",
            130,
            "copying\nthe bucket is full\nhint: wait\n",
        ),
        ("orders-backup-b", 125, "of an earlier try"),
        ("restore", 140, "of another Job"),
    ] {
        let at = Timestamp::from_second(minute * 60).unwrap().to_string();
        let container = json!({
            "name": "backup", "image": "node:1", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": 1, "message": words, "finishedAt": at}},
        });
        let status = json!({"phase": "Failed", "containerStatuses": [container]});
        let metadata = json!({"name": name, "labels": names::backup_labels("orders")});
        let pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status});
        lab.api.put("pods", pod);
    }
    assert_eq!(failing_at(&lab, 3, (2, None, false)).await, "True");
    let message = lab.message("BackupsFailing");
    let cause = "orders-backup-a ended with exit code 1: the bucket is full";
    assert!(message.ends_with(cause), "{message}");
}

#[tokio::test]
async fn a_failed_backup_is_shown_although_the_next_one_follows_at_once() {
    let lab = with_schedule().await;
    assert_eq!(failing_at(&lab, 2, (2, Some(1), true)).await, "False");
    assert_eq!(failing_at(&lab, 3, (3, Some(1), true)).await, "True");
    ask(&lab, &Value::Null);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("BackupsFailing").0, "False");
}

#[tokio::test]
async fn a_backup_that_does_not_end_is_shown_after_twelve_hours() {
    let lab = with_schedule().await;
    // It began late, because the one before had not ended.
    for (hour, status) in [(3, "False"), (14, "False"), (15, "True")] {
        assert_eq!(failing_at(&lab, hour, (2, Some(3), true)).await, status);
    }
}

#[tokio::test]
async fn a_backup_that_begins_when_its_schedule_is_resumed_has_time_to_end() {
    let lab = with_schedule().await;
    // Kubernetes makes up for the last Job that it has left out, and gives it that one's time.
    for (hour, status) in [(16, "False"), (26, "False"), (28, "True")] {
        let failing = failing_at(&lab, hour, (2, None, true)).await;
        assert_eq!(failing, status, "{hour}");
    }
}

#[tokio::test]
async fn a_backup_for_which_no_job_is_made_is_shown_until_one_ends_well() {
    let lab = with_schedule().await;
    for (hour, status) in [(27, "False"), (38, "False"), (39, "True")] {
        let failing = failing_at(&lab, hour, (2, Some(3), false)).await;
        assert_eq!(failing, status, "{hour}");
    }
    let message = lab.message("BackupsFailing");
    assert!(message.contains("has made no Job"), "{message}");
    assert_eq!(failing_at(&lab, 40, (26, Some(3), true)).await, "True");
    assert_eq!(failing_at(&lab, 41, (26, Some(41), false)).await, "False");
}

#[tokio::test]
async fn a_schedule_that_has_never_had_a_job_is_late_by_its_own_period() {
    for (schedule, days) in [("@daily", 1), ("0 2 * * 0", 7), ("0 2 31 * *", 62)] {
        let lab = Lab::ready(3).await;
        ask(&lab, &json!({"to": "s3://backups", "schedule": schedule}));
        lab.run().await.unwrap();
        let mut made = lab.api.get("cronjobs", "orders-backup").unwrap();
        let created = CLOCK.get() - SignedDuration::from_hours(days * 24 - 1);
        made["metadata"]["creationTimestamp"] = json!(created.to_string());
        lab.api.put("cronjobs", made);
        for (hours, status) in [(0, "False"), (12, "False"), (12, "True")] {
            pass(hours * HOUR);
            lab.run().await.unwrap();
            assert_eq!(lab.condition("BackupsFailing").0, status, "{schedule}");
        }
    }
}

#[tokio::test]
async fn a_suspended_schedule_misses_no_job_and_gets_time_for_one_when_it_is_resumed() {
    let lab = with_schedule().await;
    ask(&lab, &json!({"to": "s3://backups", "suspended": true}));
    for hour in [50, 100] {
        assert_eq!(failing_at(&lab, hour, (2, Some(3), false)).await, "False");
    }
    ask(&lab, &json!({"to": "s3://backups"}));
    assert_eq!(failing_at(&lab, 101, (2, Some(3), false)).await, "False");
    assert_eq!(failing_at(&lab, 102, (98, Some(3), true)).await, "False");
    assert_eq!(failing_at(&lab, 103, (98, Some(3), false)).await, "True");
}
