//! The Services: `<cluster>` for clients, `<cluster>-peers` for the nodes' DNS names, and `<cluster>-sites` if there
//! are other sites.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::cluster_controller::build::cluster_meta;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{ClientEncryption, ClientService};
use crate::names;

/// Returns the Service for clients, which leads to any node that serves. Fields that the user does not specify are left
/// to Kubernetes.
pub(crate) fn clients_service(cluster: &ValidCluster) -> Service {
    let (name, ports) = (cluster.name.clone(), client_ports(cluster).into());
    to_nodes(cluster, name, ports, cluster.service.as_ref())
}

/// Returns the Service for nodes of other sites; `None` if there are none.
pub(crate) fn sites_service(cluster: &ValidCluster) -> Option<Service> {
    let sites = cluster.linked_sites()?;
    let name = names::sites_service(&cluster.name);
    let ports = vec![port("sites", names::SITES_PORT, None)];
    Some(to_nodes(cluster, name, ports, sites.service.as_ref()))
}

fn to_nodes(
    cluster: &ValidCluster,
    name: String,
    ports: Vec<ServicePort>,
    asked: Option<&ClientService>,
) -> Service {
    let mut metadata = cluster_meta(cluster, name);
    let mut spec = ServiceSpec {
        selector: Some(names::pod_selector(&cluster.name)),
        ports: Some(ports),
        ..ServiceSpec::default()
    };
    if let Some(asked) = asked.cloned() {
        if !asked.annotations.is_empty() {
            let annotations = metadata.annotations.get_or_insert_default();
            annotations.extend(asked.annotations);
        }
        spec.type_ = Some(asked.r#type.to_string());
        spec.load_balancer_class = asked.load_balancer_class;
        spec.ip_family_policy = asked.ip_family_policy;
        spec.ip_families = Some(asked.ip_families).filter(|it| !it.is_empty());
    }
    Service {
        metadata,
        spec: Some(spec),
        ..Service::default()
    }
}

/// Adapts the Service for clients to the existing one, because Kubernetes adds the second IP family by itself.
pub(crate) fn with_families(mut desired: Service, live: Option<&Service>) -> Service {
    let has = live.and_then(|live| live.spec.as_ref()?.ip_families.clone());
    if let (Some(spec), Some(has)) = (&mut desired.spec, has) {
        let policy = spec.ip_family_policy.as_deref();
        let asked = spec.ip_families.as_deref().unwrap_or_default();
        let is_dual = policy.is_some_and(|policy| policy.ends_with("DualStack"));
        if is_dual && !asked.is_empty() && has.starts_with(asked) {
            spec.ip_families = Some(has);
        }
    }
    desired
}

/// Returns the Service for traffic between nodes. It gives each pod a stable DNS name even before the pod is ready,
/// because nodes must find each other to become ready.
pub(crate) fn peers_service(cluster: &ValidCluster) -> Service {
    let mut ports = Vec::from(client_ports(cluster));
    ports.push(port("peer", names::PEER_PORT, None));
    ports.push(port("admin", names::ADMIN_PORT, None));
    Service {
        metadata: cluster_meta(cluster, names::peers_service(&cluster.name)),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(names::pod_selector(&cluster.name)),
            ports: Some(ports),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// Returns the ports for clients, each with its protocol, which some proxies depend on.
fn client_ports(cluster: &ValidCluster) -> [ServicePort; 4] {
    let (grpc, http) = match cluster.tls.clients {
        ClientEncryption::Disabled => ("kubernetes.io/h2c", "http"),
        ClientEncryption::Optional => ("tcp", "tcp"), // a proxy must parse neither kind of connection
        ClientEncryption::Required | ClientEncryption::Authenticated => ("https", "https"),
    };
    [
        port("grpc", names::GRPC_PORT, Some(grpc)),
        port("http", names::HTTP_PORT, Some(http)),
        port("redis", names::REDIS_PORT, None),
        port("redis-cluster", names::REDIS_CLUSTER_PORT, None),
    ]
}

fn port(name: &str, number: i32, app_protocol: Option<&str>) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: number,
        target_port: Some(IntOrString::String(name.to_owned())),
        protocol: Some("TCP".to_owned()),
        app_protocol: app_protocol.map(str::to_owned),
        ..ServicePort::default()
    }
}
