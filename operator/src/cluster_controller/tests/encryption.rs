//! Tests of nodes that change from plain to encrypted connections, and from one authority to the next.

use annulus_tls::{Clients, Stage, Terms};
use k8s_openapi::api::core::v1::Secret;

use super::*;
use crate::certificates::{Authorities, Issue};
use crate::crd::{ClientEncryption, Encryption, Tls};

impl Lab {
    /// Returns the certificates and terms in a pod's Secret; `None` if it mounts none. Fails if the pod has to wait for
    /// the Secret.
    pub(super) fn papers(&self, pod: &Pod) -> Result<Option<Issue>, &'static str> {
        let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_ref());
        let mut volumes = volumes.into_iter().flatten();
        let Some(volume) = volumes.find(|volume| volume.name == "certificates") else {
            return Ok(None);
        };
        let name = volume.secret.as_ref().unwrap().secret_name.as_ref();
        let secret = self.api.get("secrets", name.unwrap()).ok_or("no Secret")?;
        let secret: Secret = serde_json::from_value(secret).unwrap();
        let data = secret.data.unwrap();
        let terms: Terms = serde_json::from_slice(&data["terms.json"].0).unwrap();
        Ok(Issue::parse(&terms.issue))
    }

    pub(super) fn encrypt(&self, nodes: Encryption, authority: Option<&str>) {
        self.edit(|cluster| {
            cluster.spec.tls = Some(Tls {
                nodes: Some(nodes),
                authority: authority.map(str::to_owned),
                ..fixtures::plain()
            });
        });
    }

    fn issues(&self) -> Vec<Option<Issue>> {
        let nodes = self.nodes.0.lock();
        nodes
            .values()
            .map(|node| node.certificates.clone())
            .collect()
    }

    /// Runs until the condition `Encrypted` has this reason. In the meantime all running nodes must be able to talk to
    /// each other.
    async fn run_until_encryption_is(&self, reason: &str) {
        for _ in 0..60 {
            let _ = self.run().await;
            let issues = self.issues();
            assert!(issues.len() >= 2, "{} nodes serve", issues.len());
            let stages = issues.iter().map(|issue| match issue {
                None => 0,
                Some(issue) if issue.stage == Stage::Accept => 1,
                Some(issue) if issue.stage == Stage::Speak => 2,
                Some(_) => 3,
            });
            let (low, high) = (stages.clone().min(), stages.max());
            assert!(high.unwrap() - low.unwrap() <= 1, "{issues:?}");
            if self.condition("Encrypted").1 == reason {
                return;
            }
        }
        panic!("never {reason}: {:#?}", self.cluster().status);
    }
}

#[tokio::test]
async fn who_asks_for_nothing_gets_no_certificates() {
    let lab = Lab::ready(3).await;
    let plain = ("False".to_owned(), "ConnectionsPlain".to_owned());
    assert_eq!(lab.condition("Encrypted"), plain);
    let secrets: Vec<Value> = lab.api.all("secrets");
    assert_eq!(secrets.len(), 1, "the context key");
}

#[tokio::test]
async fn a_new_cluster_is_encrypted_from_the_start() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    assert_eq!(lab.condition("Encrypted").0, "True");
    lab.run().await.unwrap();
    lab.api.take_log();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new(), "at rest");
}

#[tokio::test]
async fn a_running_cluster_is_encrypted_and_goes_back_while_it_serves() {
    let lab = Lab::ready(3).await;
    lab.encrypt(Encryption::Required, None);
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
    let before = lab.uids();
    lab.encrypt(Encryption::Optional, None);
    lab.run_until_encryption_is("PlainStillTaken").await;
    assert_eq!(lab.uids(), before, "no pod is made anew for that");
    lab.encrypt(Encryption::Disabled, None);
    lab.run_until_encryption_is("ConnectionsPlain").await;
    assert!(lab.issues().iter().all(Option::is_none));
}

#[tokio::test]
async fn plain_connections_are_taken_until_all_nodes_have_said_that_they_encrypt() {
    let lab = Lab::ready(3).await;
    lab.encrypt(Encryption::Required, None);
    let any_is_at = |stage: Stage| lab.issues().iter().flatten().any(|it| it.stage == stage);
    for _ in 0..40 {
        if !any_is_at(Stage::Speak) {
            let _ = lab.run().await;
        }
    }
    assert!(any_is_at(Stage::Speak), "{:?}", lab.issues());
    let silence = |is_silent| {
        let mut nodes = lab.nodes.0.lock();
        let node = nodes.values_mut().next().unwrap();
        node.is_silent = is_silent;
        node.name.clone()
    };
    let away = silence(true);
    for _ in 0..5 {
        let _ = lab.run().await;
    }
    assert!(!any_is_at(Stage::Require), "{:?}", lab.issues());
    let mut told = lab.cluster().status.unwrap().conditions.into_iter();
    let told = told.find(|it| it.type_ == "Encrypted").unwrap().message;
    assert!(told.ends_with(&format!("waiting for {away}")), "{told}");
    silence(false);
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
}

#[tokio::test]
async fn clients_alone_can_be_encrypted_and_find_whom_to_believe() {
    let lab = Lab::ready(3).await;
    let ask = |clients| {
        let tls = Tls {
            clients: Some(clients),
            ..Tls::default()
        };
        lab.edit(|cluster| cluster.spec.tls = Some(tls));
    };
    let all_are = |clients: Clients| {
        let issues = lab.issues().into_iter();
        issues.len() == 3 && issues.flatten().filter(|it| it.clients == clients).count() == 3
    };
    ask(ClientEncryption::Optional);
    for _ in 0..30 {
        let _ = lab.run().await;
    }
    assert!(all_are(Clients::Accept), "{:?}", lab.issues());
    assert_eq!(lab.condition("Encrypted").1, "ConnectionsPlain");
    let map = lab.api.get("configmaps", "orders-authority").unwrap();
    let authority = map["data"]["ca.crt"].as_str().unwrap();
    assert!(authority.starts_with("-----BEGIN CERTIFICATE-----"));

    let pods = lab.uids();
    ask(ClientEncryption::Required);
    lab.run_times(3).await;
    assert!(all_are(Clients::Require), "{:?}", lab.issues());
    assert_eq!(lab.uids(), pods, "nobody was restarted");
    let service = lab.api.get("services", "orders").unwrap();
    assert_eq!(service["spec"]["ports"][0]["appProtocol"], "https");
}

#[tokio::test]
async fn an_operator_that_is_stopped_on_the_way_goes_on_from_there() {
    for writes in (0..24).step_by(3) {
        let lab = Lab::ready(3).await;
        lab.encrypt(Encryption::Required, None);
        lab.api.limit_writes(Some(writes));
        for _ in 0..4 {
            let _ = lab.run().await;
        }
        lab.api.limit_writes(None);
        lab.run_until_encryption_is("ConnectionsEncrypted").await;
    }
}

#[tokio::test]
async fn certificates_are_renewed_and_authorities_replaced_in_time() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    let pods = lab.uids();
    let rungs = || {
        let issues = lab.issues().into_iter().flatten();
        issues.map(|issue| issue.rung).collect::<BTreeSet<u32>>()
    };
    let before = lab.issues();
    pass(31 * 24 * 3600);
    lab.run().await.unwrap();
    assert!(lab.issues().iter().all(|issue| !before.contains(issue)));
    assert_eq!(rungs(), [0].into());

    lab.encrypt(Encryption::Required, Some("another"));
    let mut seen = BTreeSet::new();
    for _ in 0..10 {
        lab.run().await.unwrap();
        seen.extend(rungs());
    }
    assert_eq!((seen, rungs()), ([1, 2, 3].into(), [3].into()));
    assert_eq!(lab.uids(), pods, "nobody was restarted");
}

#[tokio::test]
async fn the_former_authority_counts_for_as_long_as_people_keep_it() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    let keep = |kept| lab.edit(|it| it.spec.tls.as_mut().unwrap().keep_former_authority = kept);
    let all_are_on = |rung| lab.issues().iter().flatten().all(|it| it.rung == rung);
    lab.encrypt(Encryption::Required, Some("another"));
    keep(true);
    lab.run_until_encryption_is("AuthorityChanging").await;
    lab.run_until_encryption_is("AuthorityAnnounced").await;
    lab.run_times(5).await;
    assert!(all_are_on(1), "{:?}", lab.issues());
    assert_eq!(lab.condition("Encrypted").0, "True");
    for (wish, reason) in [
        ("third", "AuthorityChanging"),
        ("another", "AuthorityAnnounced"),
    ] {
        lab.encrypt(Encryption::Required, Some(wish));
        keep(true);
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Encrypted").1, reason);
    }
    keep(false);
    lab.run_until_encryption_is("AuthorityChanging").await;
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
    assert!(all_are_on(3), "{:?}", lab.issues());
}

#[tokio::test]
async fn a_change_of_the_authority_has_its_reason_while_plain_connections_are_taken() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Optional, None);
    lab.run_until("Ready").await;
    lab.run_until_encryption_is("PlainStillTaken").await;
    lab.encrypt(Encryption::Optional, Some("another"));
    lab.run_until_encryption_is("AuthorityChanging").await;
    assert_eq!(lab.condition("Encrypted").0, "False");
    lab.run_until_encryption_is("PlainStillTaken").await;
}

#[tokio::test]
async fn a_cluster_is_not_called_encrypted_while_nodes_take_clients_that_they_should_refuse() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    lab.edit(|it| it.spec.tls.as_mut().unwrap().clients = Some(ClientEncryption::Required));
    lab.run().await.unwrap();
    let changing = ("False".to_owned(), "ClientsChanging".to_owned());
    assert_eq!(lab.condition("Encrypted"), changing);
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
    let issues = lab.issues();
    assert!(
        issues
            .iter()
            .flatten()
            .all(|it| it.clients == Clients::Require)
    );
}

#[tokio::test]
async fn a_lost_authority_is_made_anew() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    let uid = lab.cluster().uid().unwrap();
    assert!(lab.api.remove("secrets", &names::authorities_secret(&uid)));
    lab.api.take_events();
    pass(60);
    let _ = lab.run().await;
    let told = lab.api.take_events();
    let is_told = told.iter().any(|it| it.starts_with("AuthorityReplaced"));
    assert!(is_told, "{told:?}");
    lab.run_until("Ready").await;
    assert_eq!(lab.condition("Encrypted").0, "True");
}

#[tokio::test]
async fn an_operator_that_still_knows_a_lost_authority_stores_it_again() {
    let (api, safe) = (FakeApi::default(), Safe::new("shop"));
    let first = Authorities::found("a".into(), None, CLOCK.get()).unwrap();
    let kept = safe.create(&api.client(), "c", &first).await.unwrap();
    assert!(api.remove("secrets", &names::authorities_secret("c")));
    let both = first.with_next(Some("y"), CLOCK.get()).unwrap().unwrap();
    api.refuse("secrets", 503);
    let refused = safe.replace(&api.client(), "c", (&kept, &both)).await;
    assert!(refused.is_err());
    api.refuse_nothing();
    let kept = safe.find(&api.client(), "c", None).await.unwrap().unwrap();
    let _ = safe.replace(&api.client(), "c", (&kept, &both)).await;
    let stored = Safe::new("shop").find(&api.client(), "c", None).await;
    assert_eq!(stored.unwrap().map(|it| it.authorities), Some(both));
}

#[tokio::test]
async fn a_certificate_that_its_node_can_not_use_is_named_and_written_anew() {
    let lab = encrypted().await;
    let spoil = |why: &str| {
        let mut nodes = lab.nodes.0.lock();
        why.clone_into(&mut nodes.values_mut().next().unwrap().certificate_refused);
    };
    spoil("tls.crt: there is no certificate in it");
    for (seconds, rewritten) in [(0, 0), (150, 1), (0, 0)] {
        set_clock(seconds);
        lab.api.take_log();
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Encrypted").1, "CertificateRefused");
        let secrets = lab
            .api
            .take_log()
            .into_iter()
            .filter(|it| it.contains("secrets/"));
        assert_eq!(secrets.count(), rewritten);
    }
    spoil("");
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
}

/// Returns a cluster that is encrypted, and at rest.
async fn encrypted() -> Lab {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
    lab
}

/// Lets each of these times pass, in seconds, and returns whether the run after it wrote the first node's Secret.
async fn is_rewritten_after<const N: usize>(lab: &Lab, times: [i64; N]) -> [bool; N] {
    let mut rewritten = [false; N];
    for (seconds, is_rewritten) in times.into_iter().zip(&mut rewritten) {
        set_clock(seconds);
        lab.api.take_log();
        let _ = lab.run().await;
        let log = lab.api.take_log();
        *is_rewritten = log.iter().any(|it| it.contains("secrets/orders-default-0"));
    }
    rewritten
}

/// A silent node's Secret may be gone, or from a backup that is older than the authority.
#[tokio::test]
async fn a_node_that_does_not_answer_gets_its_secret_again_now_and_then() {
    let lab = encrypted().await;
    assert_eq!(is_rewritten_after(&lab, [3600]).await, [false]);
    lab.every_node(|node| node.is_silent = node.name == "orders-default-0");
    let rewritten = is_rewritten_after(&lab, [0, 300, 300, 300]).await;
    assert_eq!(rewritten, [false, true, false, true]);
}

/// Only that write brings it the authority of a new site.
#[tokio::test]
async fn the_write_of_a_secret_for_a_new_pod_is_repeated_if_it_fails_or_is_undone() {
    let lab = encrypted().await;
    let backup = lab.secret_of_first_node();
    set_clock(3600);
    lab.api.remove("pods", "orders-default-0");
    lab.api.refuse("secrets", 500);
    let _ = lab.run().await;
    let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
    pod["metadata"]["creationTimestamp"] = json!((lab.context().now)());
    lab.api.put("pods", pod);
    lab.api.refuse_nothing();
    assert_eq!(is_rewritten_after(&lab, [5, 3600]).await, [true, false]);
    lab.api.put("secrets", backup);
    lab.kubelet();
    assert_eq!(is_rewritten_after(&lab, [5, 3600]).await, [true, false]);
}

#[tokio::test]
async fn a_pod_from_the_future_gets_its_secret_once_more_at_most() {
    let lab = encrypted().await;
    let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
    let later = (lab.context().now)() + jiff::SignedDuration::from_hours(1);
    pod["metadata"]["creationTimestamp"] = json!(later);
    lab.api.put("pods", pod);
    let rewritten = is_rewritten_after(&lab, [300, 300, 3600, 300]).await;
    assert_eq!(rewritten, [false, false, true, false]);
}

#[tokio::test]
async fn certificates_from_a_clock_that_was_ahead_are_written_anew_once() {
    const DAY: i64 = 24 * 3600;
    let rewritten = is_rewritten_after(&encrypted().await, [40 * DAY, -40 * DAY, 0]).await;
    assert_eq!(rewritten, [true, true, false]);
}

#[tokio::test]
async fn nodes_that_are_away_or_not_there_yet_leave_a_cluster_encrypted() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    lab.unschedule("orders-default-1");
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    lab.run().await.unwrap();
    lab.unschedule("orders-default-3");
    for _ in 0..3 {
        lab.run().await.unwrap();
        let encrypted = ("True".to_owned(), "ConnectionsEncrypted".to_owned());
        assert_eq!(lab.condition("Encrypted"), encrypted);
        pass(60);
    }
    lab.every_node(|node| node.is_silent = true);
    for _ in 0..2 {
        lab.run().await.unwrap();
        pass(60);
    }
    let unknown = ("Unknown".to_owned(), "NodesSilent".to_owned());
    assert_eq!(lab.condition("Encrypted"), unknown);
}

#[tokio::test]
async fn a_new_pod_that_is_seen_before_the_status_of_its_node_leaves_a_cluster_encrypted() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    lab.run().await.unwrap();
    lab.unschedule("orders-default-3");
    let mut node = lab.api.get("kvnodes", "orders-default-3").unwrap();
    node.as_object_mut().unwrap().remove("status");
    lab.api.put("kvnodes", node);
    lab.run().await.unwrap();
    let encrypted = ("True".to_owned(), "ConnectionsEncrypted".to_owned());
    assert_eq!(lab.condition("Encrypted"), encrypted);
}

#[tokio::test]
async fn a_node_that_went_away_before_it_refused_plain_connections_is_waited_for() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Optional, None);
    lab.run_until("Ready").await;
    lab.encrypt(Encryption::Required, None);
    lab.run().await.unwrap();
    lab.unschedule("orders-default-1");
    for _ in 0..3 {
        lab.run().await.unwrap();
        pass(60);
    }
    assert_eq!(lab.condition("Encrypted").0, "False");
    let told = "plain connections are refused from now on; waiting for orders-default-1";
    assert_eq!(lab.message("Encrypted"), told);
}

#[tokio::test]
async fn a_replacement_that_can_not_begin_says_whom_it_waits_for() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    lab.unschedule("orders-default-1");
    lab.kubelet();
    lab.encrypt(Encryption::Required, Some("leaked"));
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Encrypted").1, "AuthorityChanging");
    assert!(lab.message("Encrypted").ends_with("orders-default-1"));
}

#[tokio::test]
async fn certificates_also_do_for_pods_that_still_name_sites() {
    let lab = Lab::new(3);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    let secrets: Vec<Value> = lab.api.all("secrets");
    let whole = secrets
        .iter()
        .filter(|it| it["data"]["sites.crt"].is_string());
    assert_eq!(whole.count(), 3);
}

#[tokio::test]
async fn a_restored_secret_brings_no_replaced_authority_back() {
    for was_lost in [false, true] {
        let lab = Lab::new(3);
        lab.encrypt(Encryption::Required, None);
        lab.run_until("Ready").await;
        let published = || {
            let map = lab.api.get("configmaps", "orders-authority").unwrap();
            map["data"]["ca.crt"].as_str().unwrap().to_owned()
        };
        let name = names::authorities_secret(&lab.cluster().uid().unwrap());
        let (backup, leaked) = (lab.api.get("secrets", &name).unwrap(), published());
        lab.encrypt(Encryption::Required, Some("another"));
        if was_lost {
            lab.api.remove("secrets", &name);
        }
        pass(60);
        lab.run_times(6).await;
        assert!(!published().contains(&leaked));
        lab.api.put("secrets", backup);
        lab.api.take_events();
        pass(60);
        for _ in 0..3 {
            lab.run().await.unwrap();
            assert!(!published().contains(&leaked), "lost: {was_lost}");
        }
        let told = lab.api.take_events();
        let replaced = told.iter().filter(|it| it.starts_with("AuthorityReplaced"));
        assert_eq!(replaced.count(), 1, "{told:?}");
        assert_eq!(lab.condition("Encrypted").1, "ConnectionsEncrypted");
    }
}

#[tokio::test]
async fn a_node_that_will_come_back_without_a_certificate_is_waited_for() {
    let lab = Lab::ready(3).await;
    lab.encrypt(Encryption::Required, None);
    while lab.issues().iter().flatten().count() < 2 {
        lab.run().await.unwrap();
    }
    lab.edit(|cluster| cluster.spec.rollout.paused = true);
    lab.run().await.unwrap();
    let pods: Vec<Pod> = lab.api.all("pods");
    let plain = pods.iter().find(|pod| lab.papers(pod) == Ok(None));
    lab.api.remove("pods", &plain.unwrap().name_any());
    lab.run().await.unwrap();
    let issues = lab.issues().into_iter().flatten();
    let stages: Vec<Stage> = issues.map(|issue| issue.stage).collect();
    assert_eq!(stages, [Stage::Accept; 2]);
    lab.edit(|cluster| cluster.spec.rollout.paused = false);
    lab.run_until_encryption_is("ConnectionsEncrypted").await;
}

#[tokio::test]
async fn the_pod_of_a_node_that_has_left_leaves_a_cluster_encrypted() {
    const LEAVER: &str = "orders-default-3";
    let lab = Lab::new(4);
    lab.edit(|cluster| cluster.spec.partitions = 16);
    lab.encrypt(Encryption::Required, None);
    lab.run_until("Ready").await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    for _ in 0..200 {
        if lab.api.get("kvnodes", LEAVER).is_some() {
            lab.run().await.unwrap();
            pass(1);
        }
    }
    assert_eq!(lab.api.get("kvnodes", LEAVER), None);
    assert!(lab.api.get("pods", LEAVER).is_some());
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Encrypted").1, "ConnectionsEncrypted");
}

#[tokio::test]
async fn the_metrics_tell_of_a_change_of_encryption_that_waits() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| {
        cluster.spec.rollout.paused = true;
        let tls = json!({"nodes": "Optional", "clients": "Optional"});
        cluster.spec.tls = serde_json::from_value(tls).unwrap();
    });
    let context = Arc::new(lab.context());
    let _ = Box::pin(reconcile(Arc::new(lab.cluster()), context.clone())).await;
    let text = context.metrics.text();
    let sample = r#"kvcluster="orders",reason="EncryptionChanging"} 1"#;
    assert!(text.contains(sample), "{text}");
}
