//! The pod of a node. It meets the `restricted` pod security standard.
//!
//! It is created when it is missing, and never patched: a pod keeps the revision that it was made from until it is
//! deleted. An annotation names that revision, so that a pod older than the spec can be recognised.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EnvVar, EnvVarSource,
    HTTPGetAction, KeyToPath, Lifecycle, LifecycleHandler, NodeAffinity, NodeSelectorRequirement,
    NodeSelectorTerm, ObjectFieldSelector, PersistentVolumeClaimVolumeSource, Pod, PodAffinityTerm,
    PodAntiAffinity, PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements,
    SeccompProfile, SecretVolumeSource, SecurityContext, SleepAction, TopologySpreadConstraint,
    Volume, VolumeMount, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use uuid::Uuid;

use crate::cluster_controller::build::revision::{CONFIG_FILE, Revision};
use crate::cluster_controller::build::{NodeSource, node_meta, node_owner, with};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{KVNode, Machines, PodTemplate, Pool, Resources};
use crate::names;

/// Path at which the node's volume claim is mounted.
pub(super) const DATA_PATH: &str = "/var/lib/annulus";
/// Path at which the context key's Secret is mounted.
pub(super) const CONTEXT_KEY_DIRECTORY: &str = "/etc/annulus-secrets";
const CONFIG_DIRECTORY: &str = "/etc/annulus";
/// Name of the volume with the node's certificate, which is mounted at `CERTIFICATES_DIRECTORY`.
const CERTIFICATES: &str = "certificates";
const CERTIFICATES_DIRECTORY: &str = "/etc/annulus-tls";
/// Name of the volume with the certificate that users provide for clients, mounted at `CLIENT_CERTIFICATE_DIRECTORY`.
const CLIENT_CERTIFICATE: &str = "client-certificate";
const CLIENT_CERTIFICATE_DIRECTORY: &str = "/etc/annulus-client-tls";
/// User and group id of the node's process: `nonroot` in distroless images.
const NODE_USER: i64 = 65_532;
/// Default delay in seconds between a pod's removal from the Services and the signal to stop. A node that is told to stop
/// refuses new connections at once, but some proxies still send it some for a moment.
const LEAVE_SECONDS: i64 = 3;
/// Time in seconds for a node to finish its requests after that, before it is killed.
const FINISH_SECONDS: i64 = 60;
/// Most seconds that a node may take to open its data: after a crash, a log of many GiB is read at the next start. A
/// node that takes longer is restarted.
const START_SECONDS: i32 = 3600;
const ZONE_KEY: &str = "topology.kubernetes.io/zone";
const HOST_KEY: &str = "kubernetes.io/hostname";

/// Returns the pod of `node`, which owns it. The KVNode must have come from the API server.
pub(crate) fn pod(
    cluster: &ValidCluster,
    source: &NodeSource<'_>,
    node: &KVNode,
    revision: &Revision,
) -> Pod {
    let mut metadata = node_meta(cluster, source);
    let template = revision.pod.metadata.clone().unwrap_or_default();
    let own = metadata.labels.take().unwrap_or_default();
    metadata.labels = Some(with(&template.labels.unwrap_or_default(), own));
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend(template.annotations.unwrap_or_default());
    annotations.insert(names::REVISION.to_owned(), revision.id.clone());
    annotations.remove(names::CLUSTER_ID_ANNOTATION); // a template may not name the ring
    metadata.owner_references = Some(vec![node_owner(source.name, node)]);
    let mut spec = revision.pod.spec.clone().unwrap_or_default();
    spec.hostname = Some(source.name.to_owned());
    // Not in the template, so that pods of earlier revisions get it, too. Without the annotation it is empty.
    let field = format!("metadata.annotations['{}']", names::CLUSTER_ID_ANNOTATION);
    if let Some(container) = spec.containers.first_mut() {
        let variables = container.env.get_or_insert_default();
        variables.push(from_metadata("ANNULUS_NODE_CLUSTER_ID", &field));
    }
    let volumes = spec.volumes.get_or_insert_default();
    volumes.insert(0, claim_volume("data", source.name));
    let mut mounts = spec.containers.iter().flat_map(|it| &it.volume_mounts);
    if mounts.any(|all| all.iter().any(|mount| mount.name == CERTIFICATES)) {
        let uid = node.metadata.uid.as_deref().unwrap_or_default();
        let secret = names::certificate_secret(source.name, uid);
        volumes.push(secret_volume(CERTIFICATES, secret));
    }
    Pod {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Returns the pod with the only ring that its node may serve; with `None`, the node serves the ring that it finds.
pub(crate) fn for_ring(mut pod: Pod, ring: Option<Uuid>) -> Pod {
    let note = ring.map(|id| (names::CLUSTER_ID_ANNOTATION.to_owned(), id.to_string()));
    pod.metadata
        .annotations
        .get_or_insert_default()
        .extend(note);
    pod
}

/// Whether a pod has a certificate, and so accepts encrypted connections.
pub(crate) fn has_certificates(pod: &Pod) -> bool {
    has_volume(pod, CERTIFICATES)
}

/// Whether a pod shows clients the certificate from the operator, and none that users provide.
pub(crate) fn shows_issued_certificate(pod: &Pod) -> bool {
    has_certificates(pod) && !has_volume(pod, CLIENT_CERTIFICATE)
}

fn has_volume(pod: &Pod, name: &str) -> bool {
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_ref());
    volumes.is_some_and(|all| all.iter().any(|volume| volume.name == name))
}

/// Returns a pod of the pool without what differs between nodes: name and disk. `config` is the name of the ConfigMap
/// with the configuration file.
pub(super) fn pod_template(
    cluster: &ValidCluster,
    pool: &Pool,
    config: &str,
    image: &str,
) -> PodTemplateSpec {
    let asked = pool.pod_template.clone().unwrap_or_default();
    let metadata = asked.metadata.clone().map(|marks| ObjectMeta {
        labels: Some(marks.labels),
        annotations: Some(marks.annotations),
        ..ObjectMeta::default()
    });
    let spec = PodSpec {
        subdomain: Some(names::peers_service(&cluster.name)),
        service_account_name: Some(names::service_account(&cluster.name)),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        restart_policy: Some("Always".to_owned()),
        termination_grace_period_seconds: Some(stop_delay(cluster) + FINISH_SECONDS),
        security_context: Some(pod_security(&asked)),
        affinity: Some(affinity(cluster, pool, &asked)),
        topology_spread_constraints: Some(vec![zone_spread(cluster)]),
        containers: vec![container(cluster, pool, image)],
        volumes: Some(volumes(cluster, config)),
        image_pull_secrets: asked.image_pull_secrets,
        node_selector: asked.node_selector,
        tolerations: asked.tolerations,
        priority_class_name: asked.priority_class_name,
        scheduler_name: asked.scheduler_name,
        ..PodSpec::default()
    };
    PodTemplateSpec {
        metadata,
        spec: Some(spec),
    }
}

fn container(cluster: &ValidCluster, pool: &Pool, image: &str) -> Container {
    Container {
        name: names::CONTAINER.to_owned(),
        image: Some(image.to_owned()),
        image_pull_policy: Some(cluster.image_pull_policy.as_str().to_owned()),
        command: Some(vec!["annulus-node".to_owned()]),
        args: Some(vec![
            "--config".to_owned(),
            format!("{CONFIG_DIRECTORY}/{CONFIG_FILE}"),
            "--name".to_owned(),
            "$(POD_NAME)".to_owned(),
        ]),
        env: Some(variables(cluster)),
        ports: Some(ports(cluster)),
        resources: Some(requirements(&pool.resources)),
        // A node is alive if it answers, which it does once its data is open. So recovery, repairs and lost peers never
        // make Kubernetes restart it.
        startup_probe: Some(probe("/livez", 1, 5, START_SECONDS)),
        liveness_probe: Some(probe("/livez", 10, 5, 6)),
        readiness_probe: Some(probe("/readyz", 2, 2, 2)),
        lifecycle: Some(leave_first(stop_delay(cluster))),
        // Puts the last output of a process into the pod's status, from where it gets into the cluster's.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        security_context: Some(container_security()),
        volume_mounts: Some(mounts(cluster)),
        ..Container::default()
    }
}

fn ports(cluster: &ValidCluster) -> Vec<ContainerPort> {
    let mut all = vec![
        port("grpc", names::GRPC_PORT),
        port("http", names::HTTP_PORT),
        port("peer", names::PEER_PORT),
        port("admin", names::ADMIN_PORT),
        port("redis", names::REDIS_PORT),
        port("redis-cluster", names::REDIS_CLUSTER_PORT),
    ];
    let linked = cluster.linked_sites();
    all.extend(linked.map(|_| port("sites", names::SITES_PORT)));
    all
}

/// Returns the environment variables of a node. Settings are here, and not in the configuration file, where earlier
/// images may ignore them.
fn variables(cluster: &ValidCluster) -> Vec<EnvVar> {
    let mut all = vec![
        from_metadata("POD_NAME", "metadata.name"),
        from_metadata("POD_NAMESPACE", "metadata.namespace"),
        cluster_name_variable(cluster),
    ];
    all.push(if cluster.is_certified {
        variable("ANNULUS_NODE_TLS_DIR", CERTIFICATES_DIRECTORY)
    } else {
        variable("ANNULUS_NODE_OPEN", "true")
    });
    if cluster.client_secret().is_some() {
        let path = CLIENT_CERTIFICATE_DIRECTORY;
        all.push(variable("ANNULUS_NODE_CLIENT_TLS_DIR", path));
    }
    if let Some(traces) = &cluster.traces {
        all.push(variable("ANNULUS_NODE_TRACES_ENDPOINT", &traces.endpoint));
    }
    all
}

fn mounts(cluster: &ValidCluster) -> Vec<VolumeMount> {
    let mut all = vec![
        mount("data", DATA_PATH, false),
        mount("config", CONFIG_DIRECTORY, true),
        mount("context-key", CONTEXT_KEY_DIRECTORY, true),
    ];
    if cluster.is_certified {
        all.push(mount(CERTIFICATES, CERTIFICATES_DIRECTORY, true));
    }
    if cluster.client_secret().is_some() {
        let path = CLIENT_CERTIFICATE_DIRECTORY;
        all.push(mount(CLIENT_CERTIFICATE, path, true));
    }
    all
}

pub(super) fn variable(name: &str, value: &str) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..EnvVar::default()
    }
}

fn from_metadata(name: &str, field: &str) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: field.to_owned(),
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    }
}

/// Returns the variable with the cluster's name, which tells the node from one that runs on a copy of its disk
/// elsewhere. The namespace is the pod's, even if all objects were copied with the disks.
fn cluster_name_variable(cluster: &ValidCluster) -> EnvVar {
    let name = format!("$(POD_NAMESPACE)/{}", cluster.name);
    variable("ANNULUS_NODE_CLUSTER_NAME", &name)
}

fn port(name: &str, number: i32) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: number,
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

pub(super) fn requirements(asked: &Resources) -> ResourceRequirements {
    ResourceRequirements {
        requests: quantities(&asked.requests),
        limits: quantities(&asked.limits),
        claims: None,
    }
}

fn quantities(map: &BTreeMap<String, Quantity>) -> Option<BTreeMap<String, Quantity>> {
    (!map.is_empty()).then(|| map.clone())
}

fn probe(path: &str, period: i32, timeout: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("admin".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        timeout_seconds: Some(timeout),
        failure_threshold: Some(failures),
        ..Probe::default()
    }
}

fn stop_delay(cluster: &ValidCluster) -> i64 {
    cluster.rollout.stop_delay_seconds.unwrap_or(LEAVE_SECONDS)
}

fn leave_first(seconds: i64) -> Lifecycle {
    Lifecycle {
        pre_stop: Some(LifecycleHandler {
            sleep: Some(SleepAction { seconds }),
            ..LifecycleHandler::default()
        }),
        ..Lifecycle::default()
    }
}

pub(super) fn mount(name: &str, path: &str, read_only: bool) -> VolumeMount {
    VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    }
}

fn volume(name: &str) -> Volume {
    Volume {
        name: name.to_owned(),
        ..Volume::default()
    }
}

pub(super) fn claim_volume(name: &str, claim: &str) -> Volume {
    Volume {
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim.to_owned(),
            read_only: None,
        }),
        ..volume(name)
    }
}

fn volumes(cluster: &ValidCluster, config: &str) -> Vec<Volume> {
    let mut all = vec![
        Volume {
            config_map: Some(ConfigMapVolumeSource {
                name: config.to_owned(),
                items: Some(vec![KeyToPath {
                    key: CONFIG_FILE.to_owned(),
                    path: CONFIG_FILE.to_owned(),
                    mode: None,
                }]),
                ..ConfigMapVolumeSource::default()
            }),
            ..volume("config")
        },
        secret_volume("context-key", names::context_key_secret(&cluster.name)),
    ];
    let given = cluster.client_secret().map(str::to_owned);
    all.extend(given.map(|secret| secret_volume(CLIENT_CERTIFICATE, secret)));
    all
}

fn secret_volume(name: &str, secret: String) -> Volume {
    Volume {
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            // Readable for every user, because the node may run as any; nobody else is in the pod.
            default_mode: Some(0o444),
            ..SecretVolumeSource::default()
        }),
        ..volume(name)
    }
}

/// Returns the security context that users ask for, or else one with the image's own user. Settings that the
/// `restricted` standard requires are added in any case.
pub(super) fn pod_security(asked: &PodTemplate) -> PodSecurityContext {
    let asked = asked.security_context().ok().flatten();
    let mut context = asked.unwrap_or_else(|| PodSecurityContext {
        run_as_user: Some(NODE_USER),
        run_as_group: Some(NODE_USER),
        fs_group: Some(NODE_USER),
        ..PodSecurityContext::default()
    });
    context.run_as_non_root.get_or_insert(true);
    let policy = &mut context.fs_group_change_policy;
    policy.get_or_insert_with(|| "OnRootMismatch".to_owned());
    let profile = &mut context.seccomp_profile;
    profile.get_or_insert_with(|| SeccompProfile {
        type_: "RuntimeDefault".to_owned(),
        localhost_profile: None,
    });
    context
}

pub(super) fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        run_as_non_root: Some(true),
        capabilities: Some(Capabilities {
            drop: Some(vec!["ALL".to_owned()]),
            add: None,
        }),
        ..SecurityContext::default()
    }
}

/// Returns the rule that spreads pods over zones. It is only a preference: a strict rule would keep a pod from coming
/// back while a zone is down, though its disk ties it to its own zone anyway.
fn zone_spread(cluster: &ValidCluster) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: ZONE_KEY.to_owned(),
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        label_selector: Some(pods_of(cluster)),
        ..TopologySpreadConstraint::default()
    }
}

/// Returns the affinity that users ask for, limited to the pool's zones. Unless users say otherwise, nodes are kept on
/// different machines.
fn affinity(cluster: &ValidCluster, pool: &Pool, asked: &PodTemplate) -> Affinity {
    let mut affinity = asked.affinity().ok().flatten().unwrap_or_default();
    if !pool.zones.is_empty() {
        bind_to_zones(affinity.node_affinity.get_or_insert_default(), &pool.zones);
    }
    let apart = &mut affinity.pod_anti_affinity;
    apart.get_or_insert_with(|| one_per_machine(cluster));
    affinity
}

fn one_per_machine(cluster: &ValidCluster) -> PodAntiAffinity {
    let term = PodAffinityTerm {
        topology_key: HOST_KEY.to_owned(),
        label_selector: Some(pods_of(cluster)),
        ..PodAffinityTerm::default()
    };
    match cluster.machines {
        Machines::Required => PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: Some(vec![term]),
            ..PodAntiAffinity::default()
        },
        Machines::Preferred => PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![
                WeightedPodAffinityTerm {
                    weight: 100,
                    pod_affinity_term: term,
                },
            ]),
            ..PodAntiAffinity::default()
        },
    }
}

/// Adds the zones to each of the selector's terms, because it is enough for a pod that one term holds.
fn bind_to_zones(affinity: &mut NodeAffinity, zones: &[String]) {
    let required = &mut affinity.required_during_scheduling_ignored_during_execution;
    let terms = &mut required.get_or_insert_default().node_selector_terms;
    if terms.is_empty() {
        terms.push(NodeSelectorTerm::default());
    }
    for term in terms {
        let expressions = term.match_expressions.get_or_insert_default();
        expressions.push(NodeSelectorRequirement {
            key: ZONE_KEY.to_owned(),
            operator: "In".to_owned(),
            values: Some(zones.to_vec()),
        });
    }
}

fn pods_of(cluster: &ValidCluster) -> LabelSelector {
    LabelSelector {
        match_labels: Some(names::pod_selector(&cluster.name)),
        ..LabelSelector::default()
    }
}
