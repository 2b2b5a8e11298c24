//! Decides which certificates the nodes are to have now, and which authority signs them.
//!
//! Connections change from plain to encrypted in stages, and one authority replaces another in steps
//! (`crate::certificates`). Each run looks where the nodes are, and gives all of them the next step. What a node was
//! given is recorded in its KVNode, and the node itself reports what it uses, so an operator may be stopped at any
//! point.

use std::collections::BTreeMap;

use annulus_tls::{Clients, Identity, IssueError, Pem, Role, Stage, Subject, Target, Terms};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::Api;

use crate::certificates::{Authorities, Issue, Place, is_from_the_future, next};
use crate::cluster_controller::build::{NodeSource, Revision, certificate, has_certificates};
use crate::cluster_controller::observe::{NodeView, ObservedCluster, of_cluster};
use crate::cluster_controller::pods::pod_state::{is_over, waits_for_volumes};
use crate::cluster_controller::security::encryption_progress::{
    goes_by, of_authority, of_clients, of_stages, presumably_goes_by, refused,
};
use crate::cluster_controller::security::safe::{Kept, Safe};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::apply::{Created, next_pod, seats};
use crate::cluster_controller::writes::secrets::{create, replace};
use crate::cluster_controller::writes::write_error::{ObjectName, WriteError};
use crate::context::Context;
use crate::crd::{ClientEncryption, Encryption, KVCluster, KVNode};
use crate::names;
use crate::node_client::NodeAddress;
use crate::status::Reason;

/// Age at which a certificate is renewed. Certificates live for a year.
const RENEWED_AFTER: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Age at which a certificate is written again if its node does not use the files. A new one has reached the pod by then.
const UNUSED_FOR: SignedDuration = SignedDuration::from_secs(150);

/// Age at which a certificate is written again if its node does not answer. Its Secret may be gone, or an old one.
const SILENT_FOR: SignedDuration = SignedDuration::from_mins(10);

/// The certificate authorities of a cluster, as far as they have been read.
#[derive(Default)]
pub(crate) enum AuthoritiesView {
    /// The authorities were not read, because no pod has a certificate.
    #[default]
    Unasked,
    /// The stored authorities; `None` if the cluster has none.
    Read(Option<Kept>),
    /// The authorities could not be read.
    Failed(WriteError),
}

/// Result of issuing certificates.
#[derive(Default)]
pub(crate) struct Certified {
    /// Progress of the nodes towards encrypted connections, and what they wait for.
    pub(crate) progress: Option<(Reason, String)>,
    /// Whether all nodes refuse plain connections from each other.
    pub(crate) refuses_plain: bool,
    /// Events to publish.
    pub(crate) events: Vec<(Reason, String)>,
}

/// Reads the authorities if any pod has a certificate, and prepares the operator's own certificate for connections to
/// such pods.
pub(crate) async fn look_up<N>(
    cluster: &KVCluster,
    (certified_as, ring_uid): (&str, Option<&str>),
    nodes: &mut BTreeMap<String, NodeView>,
    context: &Context<N>,
) -> AuthoritiesView {
    if !nodes.values().any(NodeView::is_certified) {
        return AuthoritiesView::Unasked;
    }
    let uid = cluster.uid().unwrap_or_default();
    let kept = match context.safe.find(&context.client, &uid, ring_uid).await {
        Ok(Some(kept)) => kept,
        Ok(None) => return AuthoritiesView::Read(None),
        Err(error) => return AuthoritiesView::Failed(error),
    };
    let authorities = &kept.authorities;
    let rungs = rungs(nodes, authorities);
    let lowest = rungs.iter().filter_map(|place| place.given).min();
    let now = (context.now)();
    let tls = cluster.spec.tls.as_ref();
    let wish = tls.and_then(|tls| tls.authority.as_deref());
    let lowest = lowest.unwrap_or_else(|| authorities.target(wish, now));
    let shown = match authorities.own(certified_as, lowest, now) {
        Ok(shown) => shown,
        Err(error) => {
            let secret = ObjectName::new("Secret", names::authorities_secret(&uid));
            return AuthoritiesView::Failed(WriteError::refused(secret, error.to_string()));
        }
    };
    for (node, view) in nodes.iter_mut().filter(|(_, view)| view.is_certified()) {
        view.encryption = Some((
            shown.dialer().clone(),
            target_of(cluster, certified_as, node),
        ));
    }
    context
        .safe
        .show(&uid, shown.dialer().clone(), certified_as);
    AuthoritiesView::Read(Some(kept))
}

/// Returns the address of a node's admin service for other controllers, with the certificate that this controller
/// presented last. `None` if the pod does not run, or if this controller has not connected yet.
pub(crate) fn node_address(cluster: &KVCluster, pod: &Pod, safe: &Safe) -> Option<NodeAddress> {
    let at = names::admin_address(pod)?;
    if !has_certificates(pod) {
        let encryption = None;
        return Some(NodeAddress { at, encryption });
    }
    let (dialer, certified_as) = safe.shown(&cluster.uid()?)?;
    let target = Target {
        address: at.clone(),
        ..target_of(cluster, &certified_as, &pod.name_any())
    };
    let encryption = Some((dialer, target));
    Some(NodeAddress { at, encryption })
}

/// Returns the identity that the operator expects of a node, wherever its pod runs.
fn target_of(cluster: &KVCluster, certified_as: &str, node: &str) -> Target {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    Target {
        address: String::new(),
        host: Some(names::node_host(&name, &namespace, node)),
        identity: Some(identity(certified_as, node)),
    }
}

fn identity(cluster: &str, node: &str) -> Identity {
    Identity {
        cluster: cluster.to_owned(),
        role: Role::Node(node.to_owned()),
    }
}

/// Decides which certificates the nodes are to be given, and whether pods are to have certificates.
pub(crate) async fn certify<N>(
    cluster: &mut ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> Result<Certified, WriteError> {
    cluster.certified_as.clone_from(&world.certified_as);
    let target = match cluster.tls.nodes {
        // Certificates are needed for connections of clients, too.
        Encryption::Disabled => u32::from(cluster.tls.clients != ClientEncryption::Disabled),
        Encryption::Optional => 2,
        Encryption::Required => 3,
    };
    let plain = come_back_plain(cluster, world, context);
    let mut presumed = stages(world, &plain, presumably_goes_by);
    // The pod of a node that has left outlasts its KVNode, which recorded what the node was given.
    presumed
        .retain(|name, _| cluster.nodes.contains_key(*name) || world.nodes[*name].node.is_some());
    let stages = stages(world, &plain, goes_by);
    let places: Vec<Place> = stages.values().copied().collect();
    let stage = next(&places, target);
    cluster.is_certified = stage > 0;
    let mut progress = of_stages(&stages, &presumed, stage, target);
    let mut certified = Certified {
        refuses_plain: progress.0 == Reason::ConnectionsEncrypted,
        ..Certified::default()
    };
    if stage == 0 && !world.nodes.values().any(NodeView::is_certified) {
        certified.progress = refused(world).or(Some(progress));
        return Ok(certified);
    }
    let kept = authorities(cluster, world, context, &mut certified.events).await?;
    note_ring(cluster, world, context).await;
    let rungs = rungs(&world.nodes, &kept.authorities);
    let now = (context.now)();
    let rung = next(&rungs, wanted_rung(cluster, &kept.authorities, now));
    // Whatever a node reports, none is given a step that would make the authorities look outdated.
    let rung = rung.min(kept.authorities.last_step());
    let clients = match cluster.tls.clients {
        ClientEncryption::Disabled | ClientEncryption::Optional => Clients::Accept,
        ClientEncryption::Required => Clients::Require,
        ClientEncryption::Authenticated => Clients::Known,
    };
    let step = (rung, cluster.tls.authority.as_deref());
    let change = of_clients(&world.nodes, clients);
    if let Some(change) = change.or_else(|| of_authority(&world.nodes, &kept.authorities, step)) {
        progress = change.beside(progress);
    }
    world.issuing = Some(Issuing {
        stage: match stage {
            0 | 1 => Stage::Accept,
            2 => Stage::Speak,
            _ => Stage::Require,
        },
        clients: match clients {
            Clients::Known if !know_users(world) => Clients::Require,
            clients => clients,
        },
        rung,
        reached: rungs
            .iter()
            .filter_map(|it| it.goes_by)
            .min()
            .unwrap_or(rung),
        authorities: kept.authorities,
        now,
    });
    certified.progress = refused(world).or(Some(progress));
    Ok(certified)
}

/// Notes that the KVRing is this cluster's. Only a later cluster needs that, so a failure holds no certificate up.
async fn note_ring<N>(cluster: &ValidCluster, world: &ObservedCluster, context: &Context<N>) {
    let (safe, client) = (&context.safe, &context.client);
    if let Some(ring) = &world.ring_uid
        && let Err(error) = safe.note_ring(client, &cluster.uid, ring).await
    {
        tracing::warn!(%error, "cannot note which cluster has the ring");
    }
}

/// Returns the step (rung) between two authorities that nodes are to reach for now.
fn wanted_rung(cluster: &ValidCluster, authorities: &Authorities, now: Timestamp) -> u32 {
    let held = authorities.first_step();
    let held = held.filter(|_| cluster.tls.keep_former_authority);
    held.unwrap_or_else(|| authorities.target(cluster.tls.authority.as_deref(), now))
}

/// Whether nodes may authenticate clients: all nodes that run know the users' rights, or some nodes authenticate
/// clients already.
fn know_users(world: &ObservedCluster) -> bool {
    let asks = |view: &NodeView| last_issue(view).is_some_and(|it| it.clients == Clients::Known);
    world.nodes.values().any(asks) || world.reports().all(|it| !it.access.is_empty())
}

/// Returns what a node was given last. It may use something later than its status says, which is written afterwards.
fn last_issue(view: &NodeView) -> Option<Issue> {
    let issues = goes_by(view).into_iter().chain(view.issue());
    issues.max_by_key(|issue| issue.at)
}

/// Whether nodes were given certificates of an authority that has replaced these, as when an old Secret is restored.
fn are_outdated(world: &ObservedCluster, authorities: &Authorities, wish: Option<&str>) -> bool {
    let given = || world.nodes.values().filter_map(NodeView::issue);
    let own = given().filter(|issue| issue.lineage == authorities.lineage());
    match own.map(|issue| Authorities::signer(issue.rung)).max() {
        Some(signer) => signer > Authorities::signer(authorities.last_step()),
        None => given().next().is_some() && authorities.is_overtaken(wish),
    }
}

/// Returns the authorities that were read at the start of the run, unless they are outdated.
pub(crate) fn authorities_in_use(world: &ObservedCluster) -> Option<&Authorities> {
    let AuthoritiesView::Read(Some(kept)) = &world.authorities else {
        return None;
    };
    Some(&kept.authorities).filter(|it| !are_outdated(world, it, None))
}

/// Returns the authorities. Makes them if there are none or only outdated ones, and replaces them as far as all nodes
/// have followed.
async fn authorities<N>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
    events: &mut Vec<(Reason, String)>,
) -> Result<Kept, WriteError> {
    let (safe, client, uid) = (&context.safe, &context.client, &cluster.uid);
    let mut stored = match std::mem::take(&mut world.authorities) {
        AuthoritiesView::Unasked => safe.find(client, uid, world.ring_uid.as_deref()).await?,
        AuthoritiesView::Read(kept) => {
            // Users are revoked with these if no others can be stored.
            world.authorities = AuthoritiesView::Read(kept.clone());
            kept
        }
        AuthoritiesView::Failed(error) => return Err(error),
    };
    let (wish, now) = (cluster.tls.authority.as_deref(), (context.now)());
    let secret = ObjectName::new("Secret", names::authorities_secret(uid));
    let failed = |error: IssueError| WriteError::unknown(&secret, error);
    let Some(kept) = stored.take_if(|it| !are_outdated(world, &it.authorities, wish)) else {
        let [first, second, ..] = (context.random)();
        let lineage = format!("{:x}{first:02x}{second:02x}", now.as_second());
        let first = Authorities::found(lineage, wish, now).map_err(failed)?;
        if world.nodes.values().any(|view| view.issue().is_some()) {
            let text = "nodes get certificates of a new one, and may refuse each other until all have them";
            let event = (Reason::AuthorityReplaced, text.to_owned());
            events.push(event);
        }
        return match stored {
            Some(outdated) => safe.replace(client, uid, (&outdated, &first)).await,
            None => safe.create(client, uid, &first).await,
        };
    };
    let present = &kept.authorities;
    let target = wanted_rung(cluster, present, now);
    let there = Place::at(target);
    if !rungs(&world.nodes, present).iter().all(|it| *it == there) {
        return Ok(kept);
    }
    let after = if present.is_replaced_at(target) {
        Some(present.without_former())
    } else {
        present.with_next(wish, now).map_err(failed)?
    };
    match after {
        Some(after) => safe.replace(client, uid, (&kept, &after)).await,
        None => Ok(kept),
    }
}

/// Returns the names of the nodes whose pod is gone or has ended, and whose next pod has no certificate.
fn come_back_plain<N>(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Vec<String> {
    let maps = &context.cache.config_maps;
    let maps = of_cluster(maps, &cluster.name, &cluster.namespace);
    let all = seats(cluster, world).into_iter();
    let plain = all.filter_map(|(name, seat)| {
        let view = world.nodes.get(&name);
        let view = view.filter(|view| view.pod.as_deref().is_none_or(is_over))?;
        let id = view.node.as_deref()?.spec.revision.as_deref()?;
        let mut revisions = maps.iter().filter_map(|map| Revision::read(map));
        let revision = revisions.find(|it| it.id == id)?;
        let pod = next_pod(cluster, (name.as_str(), &seat), view, &revision)?;
        (!has_certificates(&pod)).then_some(name)
    });
    plain.collect()
}

/// Returns how far each node is on the way from plain to encrypted connections: 0 without a certificate, then one step
/// for each stage. `uses` says which terms a node uses. Of the nodes without a pod, only those in `plain` count.
fn stages<'a>(
    world: &'a ObservedCluster,
    plain: &[String],
    uses: fn(&NodeView) -> Option<Issue>,
) -> BTreeMap<&'a String, Place> {
    let rung = |issue: Issue| match issue.stage {
        Stage::Accept => 1,
        Stage::Speak => 2,
        Stage::Require => 3,
    };
    let pods = world.nodes.iter().filter(|(name, view)| {
        let pod = view.pod.as_deref();
        pod.is_some_and(|pod| !is_over(pod)) || plain.contains(name)
    });
    let place = |view: &NodeView| {
        if !view.is_certified() {
            return Place::at(0);
        }
        Place {
            given: view.issue().map(rung),
            goes_by: uses(view).map(rung),
        }
    };
    pods.map(|(name, view)| (name, place(view))).collect()
}

/// Returns how far the nodes with certificates are on the way from one authority to the next. The position of nodes
/// with certificates of lost authorities is unknown.
fn rungs(nodes: &BTreeMap<String, NodeView>, authorities: &Authorities) -> Vec<Place> {
    let rung = |issue: Issue| (issue.lineage == authorities.lineage()).then_some(issue.rung);
    let certified = nodes.values().filter(|view| view.is_certified());
    let places = certified.map(|view| Place {
        given: view.issue().and_then(rung),
        goes_by: goes_by(view).and_then(rung),
    });
    places.collect()
}

/// The certificates and terms that nodes are to be given now.
pub(crate) struct Issuing {
    /// The authorities, from whose keys the passwords of users are derived, too.
    pub(crate) authorities: Authorities,
    stage: Stage,
    clients: Clients,
    rung: u32,
    /// The step (rung) that all nodes which answer have reached.
    reached: u32,
    now: Timestamp,
}

impl Issuing {
    /// Writes a node's certificate and terms, unless it has them already. Its pod needs them to start.
    ///
    /// `starts`: its pod is about to be made. They are then written in any case, because the Secret may have been
    /// changed, or lack the authority of a site.
    pub(crate) async fn give<N>(
        &self,
        cluster: &ValidCluster,
        (source, node): (&NodeSource<'_>, &KVNode),
        (view, starts): (&mut NodeView, bool),
        context: &Context<N>,
    ) -> Result<(), WriteError> {
        let lasts = self.lasts(view);
        let is_like = |issue: Option<Issue>| issue.is_some_and(|it| self.is_like(&it, lasts));
        let is_ahead = view
            .issue()
            .is_some_and(|it| is_from_the_future(it.at, self.now));
        let is_due = starts || is_ahead || !(is_like(view.issue()) && is_like(last_issue(view)));
        if !is_due && !view.pod.as_deref().is_some_and(waits_for_volumes) {
            return Ok(());
        }
        let issue = self.issue();
        let secret = self.secret(cluster, source, node, &issue)?;
        let secrets: Api<Secret> = context.api(&cluster.namespace);
        if create(&secrets, &secret).await? == Created::Before {
            if !is_due {
                return Ok(());
            }
            replace(&secrets, &secret).await?;
        }
        view.given = Some(issue);
        Ok(())
    }

    /// Returns the age at which a node's certificate is written again. The operator can't see what the Secret holds, so
    /// that is soon if there is reason to doubt it.
    fn lasts(&self, view: &NodeView) -> SignedDuration {
        let Some(report) = &view.report else {
            // A single question without an answer says nothing about the Secret.
            let is_lasting = |since| self.now.duration_since(since) >= UNUSED_FOR;
            let is_brief = view.is_silent() && !view.silent_since().is_some_and(is_lasting);
            return if view.is_certified() && !is_brief {
                SILENT_FOR
            } else {
                RENEWED_AFTER
            };
        };
        let uses_others = goes_by(view).is_some_and(|it| !self.is_like(&it, RENEWED_AFTER));
        // The write that comes before each new pod has failed, or was undone.
        let made = view.pod.as_ref().and_then(|pod| pod.creation_timestamp());
        let is_older_than_pod = made
            .filter(|made| made.0 <= self.now) // the API server's clock may be ahead
            .zip(goes_by(view))
            .is_some_and(|(made, used)| made.0.duration_since(used.at) > UNUSED_FOR);
        if uses_others || is_older_than_pod || !report.certificate_refused.is_empty() {
            UNUSED_FOR
        } else {
            RENEWED_AFTER
        }
    }

    fn issue(&self) -> Issue {
        Issue {
            stage: self.stage,
            rung: self.rung,
            lineage: self.authorities.lineage().to_owned(),
            at: self.now,
            clients: self.clients,
        }
    }

    /// Returns a new certificate for a user. The next authority signs it as soon as nodes trust that one, so that
    /// applications have as long to learn of the certificate as of the authority.
    pub(crate) fn issue_to_user(&self, identity: Identity) -> Result<Pem, IssueError> {
        let hosts = Vec::new();
        self.authorities
            .issue(&Subject { identity, hosts }, self.reached + 1, self.now)
    }

    /// Returns a text that changes whenever users' certificates are to be renewed: each month, and with their signer.
    pub(crate) fn users_edition(&self) -> String {
        let month = self.now.as_second() / RENEWED_AFTER.as_secs();
        format!("{} {month}", Authorities::signer(self.reached + 1))
    }

    /// Returns the certificates of the authorities that clients are to trust, as PEM.
    pub(crate) fn published(&self) -> String {
        self.authorities.published()
    }

    /// Whether the last issue has the present terms, and is younger than `lasts`.
    fn is_like(&self, last: &Issue, lasts: SignedDuration) -> bool {
        let same = Issue {
            at: last.at,
            ..self.issue()
        };
        *last == same && self.now.duration_since(last.at) < lasts
    }

    fn secret(
        &self,
        cluster: &ValidCluster,
        source: &NodeSource<'_>,
        node: &KVNode,
        issue: &Issue,
    ) -> Result<Secret, WriteError> {
        let subject = Subject {
            identity: identity(&cluster.certified_as, source.name),
            hosts: names::hosts(&cluster.name, &cluster.namespace, source.name),
        };
        let pem = self.authorities.issue(&subject, self.rung, self.now);
        let object = ObjectName::new("KVNode", source.name);
        let pem = pem.map_err(|error| WriteError::unknown(object, error))?;
        let terms = Terms {
            nodes: self.stage,
            clients: self.clients,
            issue: issue.to_string(),
        };
        Ok(certificate(cluster, source, node, (pem, &terms)))
    }
}
