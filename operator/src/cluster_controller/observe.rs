//! Observes a cluster at the start of a run: reads its objects, and asks its nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_ring::{Node, NodeId, Placement, RingEpoch};
use annulus_ring_control::MovesReport;
use annulus_tls::{Dialer, Target};
use futures::StreamExt;
use futures::stream;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::reflector::Store;

use crate::certificates::Issue;
use crate::cluster_controller::ReconcileError;
use crate::cluster_controller::build::{granted, has_certificates};
use crate::cluster_controller::disks::ending_claims::{Ending, find_ending_claims};
use crate::cluster_controller::disks::foreign_disks::{Foreign, find_foreign_disks};
use crate::cluster_controller::disks::lost_machines::{
    DiskPlace, find_lost_machines, find_stranded_newcomers,
};
use crate::cluster_controller::pods::orphaned_pods::certified_as;
use crate::cluster_controller::pods::pod_state::{condition, revision, serves};
use crate::cluster_controller::ring::relocating::relocated;
use crate::cluster_controller::ring::zones::find_zones;
use crate::cluster_controller::security::certify::{AuthoritiesView, Issuing, look_up};
use crate::cluster_controller::writes::deletion::is_last_run;
use crate::cluster_controller::writes::ownership::{is_left_over, is_still_owned};
use crate::cluster_controller::writes::write_error::described;
use crate::context::Context;
use crate::crd::{KVCluster, KVNode, KVNodeStatus, KVRing};
use crate::lookup::Lookup as _;
use crate::names;
use crate::node_client::{NodeAddress, NodeClient, NodeReport};
use crate::objects::Namespaced;
use crate::status::Reason;

/// Number of nodes that are queried at the same time.
const CONCURRENT_QUESTIONS: usize = 32;

/// Everything that was observed of a cluster.
#[derive(Default)]
pub(crate) struct ObservedCluster {
    /// The cluster's nodes, by name.
    pub(crate) nodes: BTreeMap<String, NodeView>,
    /// The recorded placement.
    pub(crate) ring: RingView,
    /// Time when the KVCluster was created.
    pub(crate) created: Option<Timestamp>,
    /// Uid of the KVRing, if there is one.
    pub(crate) ring_uid: Option<String>,
    /// Whether the ring was founded for a restore that has not ended.
    pub(crate) awaits_restore: bool,
    /// Uid by which certificates name the cluster.
    pub(crate) certified_as: String,
    /// Objects that a deleted cluster of the same name still owns. While there are any, nothing else is read.
    pub(crate) left_over: Vec<String>,
    /// Time of the observation.
    pub(crate) seen: Timestamp,
    /// Earliest time that waits may count from, because the clock was set forward.
    pub(crate) waits_count_from: Timestamp,
    /// The certificate authorities of the cluster.
    pub(crate) authorities: AuthoritiesView,
    /// Certificates that the nodes are to be given, if any. Set before the apply step.
    pub(crate) issuing: Option<Issuing>,
    /// The CronJob for backups, if they are asked for and it exists. Set by the apply step.
    pub(crate) backups: Option<Arc<CronJob>>,
    /// Reason why backups can't start. Set by the apply step.
    pub(crate) backup_obstacle: Option<(Reason, String)>,
}

impl ObservedCluster {
    /// Returns whether this much time has passed since a recorded time. A clock that was set forward makes none pass.
    pub(crate) fn has_passed(&self, time: SignedDuration, since: Timestamp) -> bool {
        self.seen.duration_since(since.max(self.waits_count_from)) >= time
    }

    /// Returns the report of the node with this name; `None` if it does not answer.
    pub(crate) fn report(&self, name: &str) -> Option<&NodeReport> {
        self.nodes.get(name)?.report.as_ref()
    }

    /// Returns the reports of all nodes that answer.
    pub(crate) fn reports(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.values().filter_map(|view| view.report.as_ref())
    }
}

/// Everything that was observed of a node.
#[derive(Default)]
pub(crate) struct NodeView {
    /// The KVNode, if it exists.
    pub(crate) node: Option<Arc<KVNode>>,
    /// The node's pod, if it exists.
    pub(crate) pod: Option<Arc<Pod>>,
    /// The node's volume claim, if it exists.
    pub(crate) claim: Option<Arc<PersistentVolumeClaim>>,
    /// Zone of the node, recorded or just read.
    pub(crate) zone: Option<String>,
    /// Whether the machine that has the node's disk still exists.
    pub(crate) disk_place: DiskPlace,
    /// Whether the machine of the node's pod is not ready. Looked up only if the node does not answer.
    pub(crate) is_machine_down: bool,
    /// Missing machine that the node's claim is bound to, if the node is no member of the ring.
    pub(crate) stranded_on: Option<String>,
    /// Tells what is on the node's disk if its claim is being deleted; `None`: it is not.
    pub(crate) ending: Option<Ending>,
    /// Tells why the node's disk does not belong where it is; `None`: nothing says so.
    pub(crate) foreign: Option<Foreign>,
    /// Report of the node about itself; `None` if it does not answer.
    pub(crate) report: Option<NodeReport>,
    /// Reason why the node does not answer, though its pod runs.
    pub(crate) silence: Option<String>,
    /// Report of the node about its moves, if the ring has any.
    pub(crate) moves: Option<MovesReport>,
    /// Whether the node's pod was built from another revision than the present spec asks for. Set by the apply step.
    pub(crate) outdated: bool,
    /// Whether the node gets no pod now, because it is new and a member comes first. Set by the apply step.
    pub(crate) gives_way: bool,
    /// The operator's own certificate, and the identity that it expects at the node's address, if the pod has a
    /// certificate.
    pub(crate) encryption: Option<(Dialer, Target)>,
    /// The certificates and terms that the node was given in this run.
    pub(crate) given: Option<Issue>,
}

/// The recorded placement.
#[derive(Default)]
pub(crate) enum RingView {
    /// There is no KVRing.
    #[default]
    Absent,
    /// The KVRing holds a placement.
    Recorded {
        /// The resourceVersion of the KVRing.
        version: Option<String>,
        /// Whether the KVRing has an owner. Without one it would outlive its cluster.
        owned: bool,
        /// The placement.
        placement: Box<Placement>,
    },
    /// The KVRing exists, but holds no valid placement.
    Unreadable(String),
}

impl RingView {
    /// Returns the placement, if there is a valid one.
    pub(crate) fn placement(&self) -> Option<&Placement> {
        match self {
            Self::Recorded { placement, .. } => Some(placement),
            Self::Absent | Self::Unreadable(_) => None,
        }
    }

    /// Returns the members of the ring; none if there is no valid placement.
    pub(crate) fn members(&self) -> &[Node] {
        self.placement().map_or_default(Placement::nodes)
    }

    /// Returns the member of this name.
    pub(crate) fn member(&self, name: &str) -> Option<&Node> {
        self.members().iter().find(|member| member.name == name)
    }

    /// Whether data moves between nodes.
    pub(crate) fn moves(&self) -> bool {
        self.placement().is_some_and(|it| !it.moves().is_empty())
    }

    /// Reads the placement from a KVRing.
    pub(crate) fn of(ring: &KVRing) -> Self {
        match Placement::try_from(&ring.spec) {
            Ok(placement) => Self::Recorded {
                version: ring.resource_version(),
                owned: !ring.owner_references().is_empty(),
                placement: Box::new(placement),
            },
            Err(error) => Self::Unreadable(error.to_string()),
        }
    }
}

impl NodeView {
    /// Returns the status of the KVNode, as an earlier run has written it.
    pub(crate) fn status(&self) -> Option<&KVNodeStatus> {
        self.node.as_deref()?.status.as_ref()
    }

    /// Whether the node would lose its data with its pod, because its claim is being deleted.
    pub(crate) fn loses_disk_with_pod(&self) -> bool {
        self.ending == Some(Ending::InUse)
    }

    /// Whether the node must not run, because its disk is that of another ring or of another node.
    pub(crate) fn is_stopped(&self) -> bool {
        self.foreign.is_some_and(Foreign::stops)
    }

    /// Whether the pod serves: it runs, is ready, and is not being deleted.
    pub(crate) fn serves(&self) -> bool {
        self.pod.as_deref().is_some_and(serves)
    }

    /// Returns the time since when the pod serves; `None` if it does not.
    pub(crate) fn serves_since(&self) -> Option<Timestamp> {
        let pod = self.pod.as_deref().filter(|_| self.serves())?;
        let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
        let ready = conditions.find(|it| it.type_ == "Ready")?;
        ready.last_transition_time.as_ref().map(|since| since.0)
    }

    /// Returns the revision with which the node serves, or served last; `None` if it is not known to have served.
    ///
    /// It is empty once another revision was tried since: that one may have left data which the earlier one refuses.
    pub(crate) fn served_revision(&self) -> Option<&str> {
        let present = self.pod.as_deref().and_then(revision);
        if self.serves() && present.is_some() {
            return present;
        }
        let recorded = self.status()?.served_revision.as_deref()?;
        let has_tried_another = present.is_some_and(|present| present != recorded);
        Some(if has_tried_another { "" } else { recorded })
    }

    /// Whether a rollout has given the node a revision with which it has not served yet.
    pub(crate) fn is_on_trial(&self) -> bool {
        let node = self.node.as_deref();
        let given = node.and_then(|node| node.spec.revision.as_deref());
        let both = given.zip(self.served_revision());
        !self.serves() && both.is_some_and(|(given, served)| given != served)
    }

    /// Whether the node's pod has a certificate.
    pub(crate) fn is_certified(&self) -> bool {
        self.pod.as_deref().is_some_and(has_certificates)
    }

    /// Returns the certificates and terms that the node was given last, if known.
    pub(crate) fn issue(&self) -> Option<Issue> {
        let recorded = || Issue::parse(self.status()?.certificates.as_deref()?);
        self.given.clone().or_else(recorded)
    }

    /// Returns the address of the node's admin service; `None` if its pod does not run.
    pub(crate) fn admin_address(&self) -> Option<NodeAddress> {
        let at = names::admin_address(self.pod.as_deref()?)?;
        let encryption = self.encryption.clone().map(|(dialer, target)| {
            let address = at.clone();
            (dialer, Target { address, ..target })
        });
        Some(NodeAddress { at, encryption })
    }

    /// Returns the identity that the node reported last; `None` if it never did.
    pub(crate) fn recorded(&self) -> Option<NodeId> {
        let recorded = self.node.as_deref()?.spec.node_id.as_ref()?;
        recorded.parse().ok()
    }

    /// Returns the epoch of the placement that the node held when it last answered, 0 for none; `None` if it never
    /// answered, or if the record of that was lost.
    pub(crate) fn last_held(&self) -> Option<RingEpoch> {
        let reported = self.status().filter(|status| !status.version.is_empty())?;
        u64::try_from(reported.ring_epoch).ok().map(RingEpoch)
    }

    /// Returns the identity of the node's disk, as it reports now or reported last.
    pub(crate) fn id(&self) -> Option<NodeId> {
        let reported = self.report.as_ref().map(|report| report.id);
        reported.or_else(|| self.recorded())
    }

    /// Whether the node has another claim now than when it reported the recorded identity.
    pub(crate) fn claim_changed(&self) -> bool {
        let recorded = self
            .node
            .as_deref()
            .and_then(|node| node.spec.claim.as_ref());
        let present = self.claim.as_deref().and_then(ResourceExt::uid);
        recorded.is_some_and(|recorded| present.as_ref() != Some(recorded))
    }

    /// Returns the claim that the node uses; `None` if there is no KVNode, because a claim may be kept when its node
    /// leaves.
    pub(crate) fn used_claim(&self) -> Option<&PersistentVolumeClaim> {
        self.claim.as_deref().filter(|_| self.node.is_some())
    }

    /// Returns the bytes that the node's disk certainly has, or that its last one had; `None` if it never had a disk.
    pub(crate) fn disk_bytes(&self) -> Option<u64> {
        let recorded = || u64::try_from(self.status()?.disk_bytes?).ok();
        let granted = self.used_claim().and_then(granted);
        granted.map(|(bytes, _)| bytes).or_else(recorded)
    }

    /// Whether the node's claim is being deleted. Kubernetes keeps it as long as the node's pod exists.
    pub(crate) fn claim_ends(&self) -> bool {
        let claim = self.claim.as_deref();
        claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some())
    }

    /// Returns the time when the node got its claim. A claim that was kept from an earlier node is older than that.
    /// For a node without a claim, it is the time when the node was made.
    pub(crate) fn claim_made(&self) -> Option<Timestamp> {
        let claim = self.claim.as_ref().and_then(|it| it.creation_timestamp());
        let node = self.node.as_deref().and_then(KVNode::creation_timestamp);
        claim.into_iter().chain(node).map(|made| made.0).max()
    }

    /// Returns the recorded time since when the ring's member of this name has been missing.
    pub(crate) fn missing_since(&self) -> Option<Timestamp> {
        self.status()?.missing_since.as_ref().map(|since| since.0)
    }

    /// Whether the node does not answer the operator, though its pod is ready.
    pub(crate) fn is_silent(&self) -> bool {
        self.serves() && self.report.is_none()
    }

    /// Returns the recorded time since when the node has not answered, though its pod is ready.
    pub(crate) fn silent_since(&self) -> Option<Timestamp> {
        let since = self.status()?.silent_since.as_ref().map(|since| since.0);
        since.filter(|_| self.is_silent())
    }

    /// Returns the time since when the machine that has the node's disk is gone; `None` if it is not. That is never
    /// before the present pod was made: while no operator was watching, the machine may have been back, with an earlier
    /// pod.
    pub(crate) fn machine_gone_since(&self, now: Timestamp) -> Option<Timestamp> {
        let recorded = self.status().and_then(|it| it.machine_gone_since.as_ref());
        let since = recorded.map_or(now, |since| since.0);
        let pod = self.pod.as_deref().map(|pod| &pod.metadata);
        let made = pod.and_then(|pod| pod.creation_timestamp.as_ref());
        let since = made.map_or(since, |made| since.max(made.0)).min(now);
        (self.disk_place == DiskPlace::Gone).then_some(since)
    }

    /// Whether a person wants the node's data moved away.
    pub(crate) fn drains(&self) -> bool {
        let node = self.node.as_deref();
        let note = node.and_then(|node| node.annotations().get(names::DRAIN_ANNOTATION));
        note.is_some_and(|value| value == "true")
    }

    /// Returns the machine that the node's pod was assigned to.
    pub(crate) fn scheduled_on(&self) -> Option<&str> {
        self.pod.as_deref()?.spec.as_ref()?.node_name.as_deref()
    }

    /// Returns the time since when the pod has been assigned to that machine.
    pub(crate) fn placed_since(&self) -> Option<Timestamp> {
        let placed = condition(self.pod.as_deref()?, "PodScheduled", "True")?;
        placed.last_transition_time.as_ref().map(|since| since.0)
    }

    /// Returns the machine that the node runs on, or ran on last.
    pub(crate) fn machine(&self) -> Option<&str> {
        let recorded = || self.node.as_deref()?.spec.machine.as_deref();
        self.scheduled_on().or_else(recorded)
    }
}

/// Reads everything about `cluster` that the other steps need.
pub(crate) async fn observe<N: NodeClient>(
    cluster: &KVCluster,
    context: &Context<N>,
) -> Result<ObservedCluster, ReconcileError> {
    context.cache.wait_until_synced().await?;
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let rings: Api<KVRing> = context.api(&namespace);
    let ring = rings.find(&name).await;
    let ring = ring.map_err(ReconcileError::ReadRing)?;
    Ok(observe_with(cluster, ring.as_ref(), context).await)
}

/// Reads everything about `cluster` but its KVRing, which is given. The caches must be filled.
pub(super) async fn observe_with<N: NodeClient>(
    cluster: &KVCluster,
    ring: Option<&KVRing>,
    context: &Context<N>,
) -> ObservedCluster {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let left_over = left_over(cluster, ring, context);
    if !left_over.is_empty() {
        return ObservedCluster {
            left_over,
            seen: (context.now)(),
            ..ObservedCluster::default()
        };
    }
    let ring_uid = ring.and_then(ResourceExt::uid);
    let awaits_restore = ring.is_some_and(|it| {
        it.annotations()
            .contains_key(names::AWAITS_RESTORE_ANNOTATION)
    });
    let ring = ring.map_or(RingView::Absent, RingView::of);
    let mut nodes = cached(context, &name, &namespace);
    let certified_as = certified_as(cluster, &nodes);
    let uids = (certified_as.as_str(), ring_uid.as_deref());
    let authorities = look_up(cluster, uids, &mut nodes, context).await;
    let cluster_name = format!("{namespace}/{name}");
    ask_nodes(&mut nodes, &cluster_name, &context.nodes, ring.moves()).await;
    find_zones(&mut nodes, context).await;
    find_lost_machines(&mut nodes, &context.client).await;
    if let Some(ring) = ring.placement() {
        find_stranded_newcomers(&mut nodes, ring, &context.client).await;
    }
    find_ending_claims(&mut nodes, ring.placement());
    let is_brought = |ring: &Placement| relocated(ring, &name, &namespace).is_some();
    let is_brought = ring.placement().is_some_and(is_brought);
    find_foreign_disks(&mut nodes, ring.placement(), is_brought);
    ObservedCluster {
        nodes,
        ring,
        created: cluster.creation_timestamp().map(|made| made.0),
        ring_uid,
        awaits_restore,
        certified_as,
        left_over,
        seen: (context.now)(),
        waits_count_from: context.waits_count_from(),
        authorities,
        issuing: None,
        backups: None,
        backup_obstacle: None,
    }
}

/// Returns the objects of a deleted cluster of the same name that have still to be garbage-collected.
fn left_over<N>(cluster: &KVCluster, ring: Option<&KVRing>, context: &Context<N>) -> Vec<String> {
    let (cache, mut found) = (&context.cache, Vec::new());
    let uid = cluster.uid().unwrap_or_default();
    let old_ring = ring.filter(|ring| is_left_over(*ring, &uid));
    found.extend(old_ring.map(|ring| described(ring).to_string()));
    found.extend(left_over_in(&cache.nodes, cluster));
    found.extend(left_over_in(&cache.claims, cluster));
    found.extend(left_over_in(&cache.services, cluster));
    found.extend(left_over_in(&cache.config_maps, cluster));
    found.extend(left_over_in(&cache.budgets, cluster));
    found.extend(left_over_in(&cache.service_accounts, cluster));
    found.extend(left_over_in(&cache.cron_jobs, cluster));
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let nodes = cached(context, &name, &namespace);
    if ring.is_none() && nodes.values().all(|view| view.node.is_none()) {
        let pods = nodes.values().filter_map(|view| view.pod.as_deref());
        let owned = pods.filter(|pod| is_still_owned(pod));
        found.extend(owned.map(|pod| described(pod).to_string()));
    }
    let ending = nodes.values().filter(|view| is_last_run(view, cluster));
    let ending = ending.filter_map(|view| view.claim.as_deref());
    found.extend(ending.map(|claim| described(claim).to_string()));
    // The list gets into the status, which must not change because of another order.
    found.sort_unstable();
    found
}

fn left_over_in<K: Namespaced>(cache: &Store<K>, cluster: &KVCluster) -> Vec<String> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let uid = cluster.uid().unwrap_or_default();
    let all = of_cluster(cache, &name, &namespace).into_iter();
    let left = all.filter(|object| is_left_over(&**object, &uid));
    left.map(|object| described(&*object).to_string()).collect()
}

/// Returns the nodes of the cluster with their objects, from the caches.
fn cached<N>(context: &Context<N>, cluster: &str, namespace: &str) -> BTreeMap<String, NodeView> {
    let mut nodes: BTreeMap<String, NodeView> = BTreeMap::new();
    for node in of_cluster(&context.cache.nodes, cluster, namespace) {
        let view = nodes.entry(node.name_any()).or_default();
        view.zone.clone_from(&node.spec.zone);
        view.node = Some(node);
    }
    for pod in of_cluster(&context.cache.pods, cluster, namespace) {
        let view = nodes.entry(pod.name_any()).or_default();
        view.pod = Some(pod);
    }
    for claim in of_cluster(&context.cache.claims, cluster, namespace) {
        let view = nodes.entry(claim.name_any()).or_default();
        view.claim = Some(claim);
    }
    nodes
}

/// Returns the cached objects that belong to this cluster, by their namespace and label.
pub(crate) fn of_cluster<K: Namespaced>(
    cache: &Store<K>,
    cluster: &str,
    namespace: &str,
) -> Vec<Arc<K>> {
    cache.state_filter(|object| {
        let label = object.labels().get(names::CLUSTER_LABEL);
        object.namespace().as_deref() == Some(namespace) && label.is_some_and(|it| it == cluster)
    })
}

/// Asks every running node for its report, and for that of its moves if there are any. A node that does not answer gets
/// no report. Nor does one that answers under another name or for another cluster, because its address has passed to
/// another pod.
async fn ask_nodes<N: NodeClient>(
    nodes: &mut BTreeMap<String, NodeView>,
    cluster_name: &str,
    client: &N,
    of_moves: bool,
) {
    let questions = nodes
        .iter()
        .filter_map(|(name, view)| view.admin_address().map(|address| (name.clone(), address)));
    let questions: Vec<(String, NodeAddress)> = questions.collect();
    let answers: Vec<(String, Answer)> = stream::iter(questions)
        .map(|(name, address)| async move {
            let answer = ask_node(&name, cluster_name, &address, client, of_moves).await;
            (name, answer)
        })
        .buffer_unordered(CONCURRENT_QUESTIONS)
        .collect()
        .await;
    for (name, answer) in answers {
        let view = nodes.entry(name).or_default();
        match answer {
            Ok((report, moves)) => (view.report, view.moves) = (Some(report), moves),
            Err(why) => view.silence = Some(why),
        }
    }
}

/// Checks that a report is from the node of this name in this cluster. Nodes in two namespaces mostly have the same
/// names, and before the founding nothing else tells them apart.
fn own_report(report: NodeReport, name: &str, cluster_name: &str) -> Result<NodeReport, String> {
    let runs_for = &report.cluster_name;
    if report.name != name {
        return Err(format!("{} answers at its address", report.name));
    }
    if !runs_for.is_empty() && runs_for != cluster_name {
        return Err(format!("{name} of {runs_for} answers at its address"));
    }
    Ok(report)
}

/// Reports of a node about itself and its moves, or the reason why it does not answer.
type Answer = Result<(NodeReport, Option<MovesReport>), String>;

async fn ask_node<N: NodeClient>(
    name: &str,
    cluster_name: &str,
    address: &NodeAddress,
    client: &N,
    of_moves: bool,
) -> Answer {
    let report = client.status(address).await.map_err(|it| it.to_string())?;
    let report = own_report(report, name, cluster_name)?;
    if !of_moves {
        return Ok((report, None));
    }
    let moves = client.moves(address).await;
    if let Err(error) = &moves {
        tracing::warn!(node = name, %error, "node does not say how its moves are");
    }
    Ok((report, moves.ok()))
}
