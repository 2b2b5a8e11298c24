//! The CronJob for backups, and the Job for a restore. They run the `annulus` command, which is in the nodes' image.

use annulus_tls::SITE_HOST;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job, JobSpec, JobTemplateSpec};
use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvFromSource, EnvVar, PodSpec, PodTemplateSpec, SecretEnvSource,
};
use kube::api::ObjectMeta;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster_controller::build::pod::{
    claim_volume, container_security, mount, pod_security, requirements, variable,
};
use crate::cluster_controller::build::{annotations, cluster_meta, with};
use crate::cluster_controller::spec::units::bytes;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{Backups, ClientEncryption, Restore, claim_of};
use crate::names;

/// Path at which a volume claim for backups is mounted.
const MOUNT: &str = "/backups";

/// Returns the CronJob for backups; `image` is the image of the nodes.
pub(crate) fn backups(cluster: &ValidCluster, asked: &Backups, image: &str) -> CronJob {
    let mut options = vec!["--keep".to_owned(), asked.keep.to_string()];
    if let Some(rate) = asked.max_bytes_per_second.as_deref().and_then(bytes) {
        options.extend(["--rate".to_owned(), rate.to_string()]);
    }
    options.extend(asked.encrypted.then(|| "--encrypted".to_owned()));
    if let Some(every) = &asked.verify_every {
        options.extend(["--verify-every".to_owned(), every.clone()]);
    }
    // A retry keeps what was copied, as far as it has not changed since.
    let job = job(cluster, image, ("create", &asked.to, options), 3);
    let revision = [(names::REVISION.to_owned(), checksum(&job))];
    let spec = CronJobSpec {
        schedule: asked.schedule.clone(),
        time_zone: Some("Etc/UTC".to_owned()),
        suspend: Some(asked.suspended),
        // Two backups at a time would read the same data twice, and keep each other from removing unused files.
        concurrency_policy: Some("Forbid".to_owned()),
        job_template: JobTemplateSpec {
            metadata: Some(ObjectMeta {
                annotations: Some(revision.into()),
                ..ObjectMeta::default()
            }),
            spec: Some(job),
        },
        ..CronJobSpec::default()
    };
    let mut metadata = cluster_meta(cluster, names::backups(&cluster.name));
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(names::REVISION.to_owned(), checksum(&spec));
    CronJob {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Returns the Job that restores a backup into the cluster.
pub(crate) fn restore(cluster: &ValidCluster, asked: &Restore, image: &str) -> Job {
    let mut options = vec!["--continue".to_owned()];
    options.extend(
        asked
            .id
            .iter()
            .flat_map(|id| ["--backup".to_owned(), id.clone()]),
    );
    let mut metadata = cluster_meta(cluster, names::restore(&cluster.name));
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(names::REVISION.to_owned(), checksum(asked));
    Job {
        metadata,
        spec: Some(job(cluster, image, ("restore", &asked.from, options), 6)),
        status: None,
    }
}

/// A subcommand of `annulus backup`, its place as the spec has it, and its options.
type Command<'a> = (&'a str, &'a str, Vec<String>);

fn job(cluster: &ValidCluster, image: &str, command: Command<'_>, retries: i32) -> JobSpec {
    JobSpec {
        backoff_limit: Some(retries),
        template: PodTemplateSpec {
            metadata: Some(pod_metadata(cluster)),
            spec: Some(pod(cluster, image, command)),
        },
        ..JobSpec::default()
    }
}

/// Returns a checksum of the spec. Without it, a setting that is no longer asked for would stay, because it looks like
/// one that Kubernetes has added.
fn checksum(spec: &impl Serialize) -> String {
    let spec = serde_json::to_vec(spec).expect("a spec is plain data");
    format!("{:016x}", xxh3_64(&spec))
}

/// Returns the metadata of the backup pods. They lack the labels by which the operator finds its objects, because they
/// are not nodes.
fn pod_metadata(cluster: &ValidCluster) -> ObjectMeta {
    let own = names::backup_labels(&cluster.name);
    ObjectMeta {
        labels: Some(with(&cluster.marks.labels, own)),
        annotations: annotations(cluster),
        ..ObjectMeta::default()
    }
}

fn pod(cluster: &ValidCluster, image: &str, (verb, place, options): Command<'_>) -> PodSpec {
    let claim = claim_of(place);
    let place = claim.map_or_else(
        || place.to_owned(),
        |(_, folder)| format!("{MOUNT}/{folder}"),
    );
    let endpoint = format!("{}:{}", cluster.name, names::GRPC_PORT);
    let args = ["backup", verb, &place, "--endpoint", &endpoint].map(str::to_owned);
    // Runs like the pods of the first pool that has any: on the same machines, with images from the same registry.
    let pool = cluster.pools.values().find(|pool| pool.nodes > 0);
    let template = pool.and_then(|pool| pool.pod_template.clone());
    let template = template.unwrap_or_default();
    // Rules about other pods are meant for nodes, and could keep a backup from every machine.
    let affinity = template.affinity().ok().flatten();
    let machines = affinity.and_then(|affinity| affinity.node_affinity);
    PodSpec {
        service_account_name: Some(names::service_account(&cluster.name)),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        restart_policy: Some("Never".to_owned()),
        security_context: Some(pod_security(&template)),
        containers: vec![Container {
            volume_mounts: claim.map(|_| vec![mount("backups", MOUNT, false)]),
            ..container(cluster, image, [args.into(), options].concat())
        }],
        volumes: claim.map(|(name, _)| vec![claim_volume("backups", name)]),
        affinity: machines.map(|machines| Affinity {
            node_affinity: Some(machines),
            ..Affinity::default()
        }),
        image_pull_secrets: template.image_pull_secrets,
        node_selector: template.node_selector,
        tolerations: template.tolerations,
        ..PodSpec::default()
    }
}

fn container(cluster: &ValidCluster, image: &str, args: Vec<String>) -> Container {
    let resources = cluster.backup.as_ref().and_then(|it| it.resources.as_ref());
    Container {
        name: "backup".to_owned(),
        image: Some(image.to_owned()),
        image_pull_policy: Some(cluster.image_pull_policy.as_str().to_owned()),
        command: Some(vec!["annulus".to_owned()]),
        args: Some(args),
        resources: resources.map(requirements),
        env: cluster.client_secret().map(|_| vec![issued_certificate()]),
        env_from: Some(environment(cluster)),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        security_context: Some(container_security()),
        ..Container::default()
    }
}

/// Returns the variable that makes the command ask nodes for the certificates that the operator has issued.
///
/// One that users provide need not have the Service's name: no public authority signs that. Earlier images ignore the variable.
fn issued_certificate() -> EnvVar {
    variable("ANNULUS_TLS_HOST", SITE_HOST)
}

/// Returns the sources of environment variables: first the user that asks the nodes, where clients may be users, then
/// the user-supplied Secret. If both have a variable, the latter counts.
fn environment(cluster: &ValidCluster) -> Vec<EnvFromSource> {
    let has_users = cluster.tls.clients != ClientEncryption::Disabled;
    let user = has_users.then(|| names::first_user(&cluster.name));
    let secrets = user.into_iter().chain([names::backups(&cluster.name)]);
    let sources = secrets.map(|name| EnvFromSource {
        secret_ref: Some(SecretEnvSource {
            name,
            optional: Some(true),
        }),
        ..EnvFromSource::default()
    });
    sources.collect()
}
