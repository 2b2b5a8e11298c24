//! Tells what the condition `Encrypted` says: how far nodes have followed a change of `spec.tls`. Pure.

use std::collections::BTreeMap;

use annulus_tls::Clients;

use crate::certificates::{Authorities, Issue, Place};
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::status::{Reason, listed};

/// Returns the certificates and terms that a node reports to use.
pub(crate) fn goes_by(view: &NodeView) -> Option<Issue> {
    Issue::parse(&view.report.as_ref()?.certificates)
}

/// Returns the certificates and terms that a node reported last, now or earlier; `None` if it never did.
pub(crate) fn went_by(view: &NodeView) -> Option<Issue> {
    let recorded = || Issue::parse(view.status()?.certificates_used.as_deref()?);
    goes_by(view).or_else(recorded)
}

/// Returns what a node uses as far as is known. One that has never answered starts with what it was given.
pub(crate) fn presumably_goes_by(view: &NodeView) -> Option<Issue> {
    went_by(view).or_else(|| view.issue().filter(|_| view.report.is_none()))
}

/// Returns the first complaint of a node about the files of a certificate.
pub(crate) fn refused(world: &ObservedCluster) -> Option<(Reason, String)> {
    world.nodes.iter().find_map(|(name, view)| {
        let report = view.report.as_ref()?;
        let complaints = [
            ("its own Secret", &report.certificate_refused),
            ("spec.tls.clientSecret", &report.client_certificate_refused),
        ];
        let (secret, why) = complaints.into_iter().find(|(_, why)| !why.is_empty())?;
        Some((
            Reason::CertificateRefused,
            format!("{name} can't use {secret}: {why}"),
        ))
    })
}

/// Tells how far nodes are on the way between plain and encrypted connections.
///
/// A change waits for nodes until they answer (`stages`). But a node that is away begins none, so whether all have
/// arrived depends on where they were last (`presumed`).
pub(crate) fn of_stages(
    stages: &BTreeMap<&String, Place>,
    presumed: &BTreeMap<&String, Place>,
    stage: u32,
    target: u32,
) -> (Reason, String) {
    let is_there = |place: &Place| *place == Place::at(stage);
    let waits = stages.iter().filter(|(_, place)| !is_there(place));
    let waits: Vec<&String> = waits.map(|(name, _)| *name).collect();
    // A new pod may be seen before the status of its KVNode, which records what it was given.
    let is_new =
        |place: &Place| place.given.is_none() && place.goes_by.is_none_or(|it| it == stage);
    if stage == target && presumed.values().all(|it| is_there(it) || is_new(it)) {
        return match target {
            0 | 1 => (
                Reason::ConnectionsPlain,
                "spec.tls.nodes is Disabled".to_owned(),
            ),
            2 => {
                let text = "nodes speak TLS; spec.tls.nodes is Optional, so others are still taken";
                (Reason::PlainStillTaken, text.to_owned())
            }
            _ => {
                let text = "nodes and the operator know each other by certificates";
                (Reason::ConnectionsEncrypted, text.to_owned())
            }
        };
    }
    let what = match stage {
        0 => "certificates are taken from the pods",
        1 => "nodes get certificates; connections are still plain",
        2 => "nodes begin to speak TLS; plain connections are still taken",
        _ => "plain connections are refused from now on",
    };
    let text = format!("{what}; waiting for {}", listed(&waits));
    (Reason::EncryptionChanging, text)
}

/// A change that goes on beside that between plain and encrypted connections.
pub(crate) struct Change {
    reason: Reason,
    what: &'static str,
    /// Names of the nodes that have not followed yet.
    waits: Vec<String>,
}

impl Change {
    /// Adds this change to what is told of the stages. Its reason counts once those are done.
    pub(crate) fn beside(self, (reason, stages): (Reason, String)) -> (Reason, String) {
        let what = self.what;
        if reason == Reason::EncryptionChanging {
            (reason, format!("{what}; {stages}"))
        } else if self.waits.is_empty() {
            (self.reason, what.to_owned())
        } else {
            let waits = listed(&self.waits);
            (self.reason, format!("{what}; waiting for {waits}"))
        }
    }
}

/// Returns the names of the nodes that report certificates or terms for which `lags` is true.
fn lagging(nodes: &BTreeMap<String, NodeView>, lags: impl Fn(Issue) -> bool) -> Vec<String> {
    let lagging = nodes
        .iter()
        .filter(|(_, view)| goes_by(view).is_some_and(&lags));
    lagging.map(|(name, _)| name.clone()).collect()
}

/// Returns the change of what is asked of clients; `None` if all nodes that answer ask what is wanted.
pub(crate) fn of_clients(nodes: &BTreeMap<String, NodeView>, wanted: Clients) -> Option<Change> {
    let waits = lagging(nodes, |issue| issue.clients != wanted);
    (!waits.is_empty()).then_some(Change {
        reason: Reason::ClientsChanging,
        what: "spec.tls.clients is not in effect everywhere yet",
        waits,
    })
}

/// Returns the replacement of the authority, of which nodes are given the step `rung`; `None` if there is none.
pub(crate) fn of_authority(
    nodes: &BTreeMap<String, NodeView>,
    authorities: &Authorities,
    (rung, wish): (u32, Option<&str>),
) -> Option<Change> {
    let Some(first) = authorities.first_step() else {
        let away = nodes
            .iter()
            .filter(|(_, view)| view.is_certified() && goes_by(view).is_none());
        return authorities.is_overtaken(wish).then(|| Change {
            reason: Reason::AuthorityChanging,
            what: "the CA is replaced once all nodes answer",
            waits: away.map(|(name, _)| name.clone()).collect(),
        });
    };
    let waits = lagging(nodes, |issue| issue.rung != rung);
    let (reason, what) = match rung.checked_sub(first) {
        Some(0) if authorities.is_overtaken(wish) => (
            Reason::AuthorityChanging,
            "spec.tls.authority has changed again, and the second replacement would not wait for applications: \
             set it back until the first has ended",
        ),
        Some(0) if waits.is_empty() => (
            Reason::AuthorityAnnounced,
            "the new CA and the old one are both trusted: restart applications",
        ),
        None | Some(0) => (Reason::AuthorityChanging, "nodes learn of the new CA"),
        Some(1) => (
            Reason::AuthorityChanging,
            "nodes get certificates of the new CA",
        ),
        Some(_) => (Reason::AuthorityChanging, "nodes stop trusting the old CA"),
    };
    Some(Change {
        reason,
        what,
        waits,
    })
}
