use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use super::pod::pod_template;
use super::*;
use crate::cluster_controller::observe::NodeView;
use crate::cluster_controller::pods::node_record::record;
use crate::cluster_controller::spec::validate::validate;
use crate::crd::{ClientEncryption, KVCluster, RetentionPolicy, Tls};
use crate::fixtures;

struct Built {
    cluster: ValidCluster,
    claim: PersistentVolumeClaim,
    pod: Pod,
    config: String,
}

fn built(cluster: &KVCluster) -> Built {
    let cluster = validate(cluster, &fixtures::defaults()).unwrap();
    let seat = cluster.nodes["orders-default-0"].clone();
    let pool = cluster.pools["default"].clone();
    let source = NodeSource {
        name: "orders-default-0",
        seat: &seat,
        pool: &pool,
    };
    let claim = claim(&cluster, &source);
    let mut node = unseen_node(&cluster, &source);
    node.metadata.uid = Some("node-uid".into());
    let kept = revision(&cluster, &pool, "node:1");
    let revision = Revision::read(&kept).unwrap();
    let pod = pod(&cluster, &source, &node, &revision);
    Built {
        cluster,
        claim,
        pod,
        config: kept.data.unwrap().remove("config.yaml").unwrap(),
    }
}

/// Returns the KVNode of a node of which nothing is known yet.
fn unseen_node(cluster: &ValidCluster, source: &NodeSource<'_>) -> KVNode {
    let spec = record(cluster, source, &NodeView::default(), None);
    node(cluster, source, spec)
}

fn value<T: serde::Serialize>(object: &T) -> Value {
    serde_json::to_value(object).unwrap()
}

#[test]
fn a_pod_meets_the_restricted_standard() {
    let pod = value(&built(&fixtures::cluster(3)).pod);
    let spec = &pod["spec"];
    assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
    assert_eq!(spec["securityContext"]["runAsUser"], 65532);
    assert_eq!(spec["securityContext"]["fsGroup"], 65532);
    assert_eq!(
        spec["securityContext"]["seccompProfile"]["type"],
        "RuntimeDefault"
    );
    assert_eq!(spec["automountServiceAccountToken"], false);
    let container = &spec["containers"][0]["securityContext"];
    assert_eq!(container["allowPrivilegeEscalation"], false);
    assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
    assert_eq!(container["readOnlyRootFilesystem"], true);
}

#[test]
fn a_pod_has_a_stable_dns_name_and_its_own_disk() {
    let built = built(&fixtures::cluster(3));
    let pod = value(&built.pod);
    assert_eq!(pod["metadata"]["name"], "orders-default-0");
    assert_eq!(pod["spec"]["hostname"], "orders-default-0");
    assert_eq!(pod["spec"]["subdomain"], "orders-peers");
    assert_eq!(
        pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"],
        "orders-default-0"
    );
    assert_eq!(
        built.claim.metadata.name.as_deref(),
        Some("orders-default-0")
    );
    assert_eq!(pod["metadata"]["ownerReferences"][0]["kind"], "KVNode");
    assert_eq!(pod["metadata"]["ownerReferences"][0]["uid"], "node-uid");
}

#[test]
fn the_number_of_streams_is_told_where_it_is_another_than_usual() {
    let mut cluster = fixtures::cluster(3);
    let usual = built(&cluster).config;
    assert!(!usual.contains("moves"));
    cluster.spec.rebalance.streams_per_node = 5;
    let config = built(&cluster).config;
    let config: Value = serde_saphyr::from_str(&config).unwrap();
    assert_eq!(config["moves"], json!({"streams": 5}));
}

#[test]
fn nodes_are_told_which_keyspaces_redis_clients_find() {
    let usual = built(&fixtures::cluster(3)).config;
    assert!(!usual.contains("redis"));
    let config = built(&example("all-fields.yaml")).config;
    let config: Value = serde_saphyr::from_str(&config).unwrap();
    assert_eq!(
        config["redis"],
        json!({"databases": {"0": "types", "1": "locks"}})
    );
}

#[test]
fn nodes_are_told_who_collects_traces() {
    let told = |cluster: &KVCluster| {
        let pod = value(&built(cluster).pod);
        let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        let mut variables = variables.iter();
        let endpoint = variables.find(|it| it["name"] == "ANNULUS_NODE_TRACES_ENDPOINT");
        endpoint.map(|it| it["value"].clone())
    };
    assert_eq!(told(&fixtures::cluster(3)), None);
    let collector = json!("http://collector.monitoring:4317");
    assert_eq!(told(&example("all-fields.yaml")), Some(collector));
}

#[test]
fn probes_ask_the_admin_port() {
    let pod = value(&built(&fixtures::cluster(3)).pod);
    let container = &pod["spec"]["containers"][0];
    assert_eq!(
        container["livenessProbe"]["httpGet"],
        json!({"path": "/livez", "port": "admin"})
    );
    assert_eq!(
        container["readinessProbe"]["httpGet"],
        json!({"path": "/readyz", "port": "admin"})
    );
    assert_eq!(
        container["ports"][3],
        json!({"name": "admin", "containerPort": 9603, "protocol": "TCP"})
    );
    assert_eq!(
        container["args"],
        json!([
            "--config",
            "/etc/annulus/config.yaml",
            "--name",
            "$(POD_NAME)"
        ])
    );
}

#[test]
fn a_long_replay_is_no_reason_to_kill_a_node() {
    let pod = value(&built(&fixtures::cluster(3)).pod);
    let probe = &pod["spec"]["containers"][0]["startupProbe"];
    assert_eq!(probe["httpGet"], json!({"path": "/livez", "port": "admin"}));
    let seconds = |field: &str| probe[field].as_i64().unwrap();
    assert!(seconds("periodSeconds") * seconds("failureThreshold") >= 3600);
}

#[test]
fn a_node_leaves_the_services_before_it_stops() {
    let pod = value(&built(&fixtures::cluster(3)).pod);
    let leave = &pod["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"];
    let grace = &pod["spec"]["terminationGracePeriodSeconds"];
    assert_eq!((leave, grace), (&json!(3), &json!(63)));
}

#[test]
fn zones_of_a_pool_bind_its_pods() {
    let mut cluster = fixtures::cluster(3);
    cluster.spec.pools[0].zones = vec!["a".into(), "b".into()];
    let pod = value(&built(&cluster).pod);
    let term = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        ["nodeSelectorTerms"][0];
    assert_eq!(
        term["matchExpressions"][0],
        json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["a", "b"]})
    );
}

#[test]
fn the_configuration_says_where_everything_is() {
    let config = built(&fixtures::cluster(3)).config;
    let config: Value = serde_saphyr::from_str(&config).unwrap();
    assert_eq!(config["data_dir"], "/var/lib/annulus");
    assert_eq!(
        config["context_key_file"],
        "/etc/annulus-secrets/context.key"
    );
    assert_eq!(
        config["consistency"],
        json!({"read": "quorum", "write": "quorum"})
    );
    assert!(config["listen"].is_null(), "nodes know IPv4 and IPv6");
}

#[test]
fn the_block_cache_grows_with_the_memory_that_a_node_is_sure_of() {
    let mebibytes = |resources: Value| {
        let mut cluster = fixtures::cluster(3);
        cluster.spec.pools[0].resources = serde_json::from_value(resources).unwrap();
        let config = built(&cluster).config;
        let config: Value = serde_saphyr::from_str(&config).unwrap();
        Some(config["storage"]["block_cache_bytes"].as_u64()? >> 20)
    };
    let [little, much] = ["2Gi", "8Gi"].map(|size| json!({"memory": size}));
    assert_eq!(mebibytes(json!({})), None);
    assert_eq!(mebibytes(json!({"requests": little, "limits": much})), None);
    assert_eq!(mebibytes(json!({"requests": much})), Some(2304));
    assert_eq!(mebibytes(json!({"limits": much})), Some(2304));
}

#[test]
fn services_are_one_for_clients_and_one_between_nodes() {
    let cluster = validate(&fixtures::cluster(3), &fixtures::defaults()).unwrap();
    let [clients, peers] = [clients_service(&cluster), peers_service(&cluster)];
    let (clients, peers) = (value(&clients), value(&peers));
    assert_eq!(clients["metadata"]["name"], "orders");
    let ports: Vec<i64> = clients["spec"]["ports"]
        .as_array()
        .unwrap()
        .iter()
        .map(|port| port["port"].as_i64().unwrap())
        .collect();
    assert_eq!(ports, [9600, 9601, 9604, 9605]);
    assert_eq!(clients["spec"]["ports"][2]["name"], "redis");
    assert_eq!(peers["metadata"]["name"], "orders-peers");
    assert_eq!(peers["spec"]["clusterIP"], "None");
    assert_eq!(peers["spec"]["publishNotReadyAddresses"], true);
}

#[test]
fn the_service_for_clients_is_as_it_is_asked_for() {
    let mut cluster = fixtures::cluster(3);
    cluster.spec.service = serde_json::from_value(json!({
        "type": "LoadBalancer", "loadBalancerClass": "example.com/inner",
        "annotations": {"example.com/inner": "true"},
        "ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6"],
    }))
    .unwrap();
    let cluster = validate(&cluster, &fixtures::defaults()).unwrap();
    let [clients, peers] = [clients_service(&cluster), peers_service(&cluster)];
    let service = value(&clients);
    assert_eq!(
        service["metadata"]["annotations"]["example.com/inner"],
        "true"
    );
    let spec = &service["spec"];
    assert_eq!(spec["type"], "LoadBalancer");
    assert_eq!(spec["loadBalancerClass"], "example.com/inner");
    assert_eq!(spec["ipFamilies"], json!(["IPv6"]));
    assert_eq!(
        value(&peers)["spec"]["type"],
        Value::Null,
        "for nodes alone"
    );
    // Kubernetes has added the other IP family.
    let mut live = clients.clone();
    let both = vec!["IPv6".to_owned(), "IPv4".to_owned()];
    live.spec.as_mut().unwrap().ip_families = Some(both);
    assert_eq!(with_families(clients, Some(&live)), live);
}

#[test]
fn garbage_collection_never_takes_data_that_is_to_be_kept() {
    let retained = built(&fixtures::cluster(3));
    assert_eq!(retained.claim.metadata.owner_references, None);
    assert_eq!(
        context_key(&retained.cluster, [1; 32])
            .metadata
            .owner_references,
        None
    );

    let mut cluster = fixtures::cluster(3);
    cluster.spec.pools[0].storage.when_deleted = RetentionPolicy::Delete;
    let deleted = built(&cluster);
    assert_eq!(deleted.claim.metadata.owner_references, None);
    assert!(
        context_key(&deleted.cluster, [1; 32])
            .metadata
            .owner_references
            .is_some()
    );
}

#[test]
fn the_revision_is_the_specs_alone() {
    let id = |cluster: &KVCluster, image: &str| {
        let defaults = crate::cluster_controller::NodeDefaults {
            image: Some(image.into()),
            ..fixtures::defaults()
        };
        let cluster = validate(cluster, &defaults).unwrap();
        revision_id(&cluster, &cluster.pools["default"])
    };
    let mut cluster = fixtures::cluster(3);
    let before = id(&cluster, "node:1");
    assert_eq!(before, id(&cluster, "node:2"), "another operator");
    assert_eq!(
        before, "92fe46265a5ca26f",
        "what is asked for is written otherwise: all nodes of all clusters would be made anew"
    );
    cluster.spec.pools[0].nodes = 5;
    assert_eq!(before, id(&cluster, "node:1"), "pods are as before");
    cluster.spec.consistency.read = "one".into();
    assert_ne!(before, id(&cluster, "node:1"));
}

#[test]
fn a_certificate_is_for_one_node_and_only_where_it_is_asked_for() {
    let mut cluster = validate(&fixtures::cluster(3), &fixtures::defaults()).unwrap();
    let pool = cluster.pools["default"].clone();
    let before = revision_id(&cluster, &pool);
    cluster.is_certified = true;
    assert_ne!(before, revision_id(&cluster, &pool), "pods are made anew");
    let seat = cluster.nodes["orders-default-0"].clone();
    let source = NodeSource {
        name: "orders-default-0",
        seat: &seat,
        pool: &pool,
    };
    let mut node = unseen_node(&cluster, &source);
    node.metadata.uid = Some("1a2b3c4d-0000".into());
    let kept = Revision::read(&revision(&cluster, &pool, "node:1")).unwrap();
    let made = pod(&cluster, &source, &node, &kept);
    assert!(has_certificates(&made));
    let is_open = |pod: &Value| {
        let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        variables.contains(&json!({"name": "ANNULUS_NODE_OPEN", "value": "true"}))
    };
    let made = value(&made);
    assert!(!is_open(&made));
    let volumes = made["spec"]["volumes"].as_array().unwrap();
    let secret = &volumes.last().unwrap()["secret"]["secretName"];
    assert_eq!(*secret, "orders-default-0-tls-1a2b3c4d");
    let plain = built(&fixtures::cluster(3)).pod;
    assert!(!has_certificates(&plain));
    assert!(is_open(&value(&plain)), "it would not start otherwise");
}

#[test]
fn clients_are_shown_the_certificate_that_users_give() {
    let mut cluster = fixtures::cluster(3);
    let mut is_mounted = |clients| {
        cluster.spec.tls = Some(Tls {
            clients: Some(clients),
            client_secret: Some("orders-clients".into()),
            ..fixtures::plain()
        });
        let pod = value(&built(&cluster).pod);
        let volumes = pod["spec"]["volumes"].as_array().unwrap();
        let mut secrets = volumes.iter().map(|it| &it["secret"]["secretName"]);
        secrets.any(|name| name == "orders-clients")
    };
    assert!(is_mounted(ClientEncryption::Optional));
    assert!(
        !is_mounted(ClientEncryption::Disabled),
        "nobody is shown any"
    );
}

/// Reads a cluster from `docs/examples`.
fn example(name: &str) -> KVCluster {
    let path = format!("{}/../docs/examples/{name}", env!("CARGO_MANIFEST_DIR"));
    let mut cluster: KVCluster =
        serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    cluster.metadata.namespace = Some("shop".into());
    cluster.metadata.uid = Some("cluster-uid".into());
    cluster
}

#[test]
fn the_example_with_all_fields_can_be_carried_out() {
    let cluster = example("all-fields.yaml");
    kube::core::cel::validate_cel(&cluster).unwrap();
    validate(&cluster, &fixtures::defaults()).unwrap();
}

#[test]
fn the_example_for_production_reaches_the_pods() {
    let cluster = example("production.yaml");
    kube::core::cel::validate_cel(&cluster).unwrap();
    let built = built(&cluster);
    let pod = value(&built.pod);
    let spec = &pod["spec"];
    assert_eq!(spec["imagePullSecrets"], json!([{"name": "registry"}]));
    assert_eq!(spec["priorityClassName"], "databases");
    assert_eq!(spec["tolerations"][0]["operator"], "Exists");
    assert_eq!(
        spec["nodeSelector"],
        json!({"example.com/pool": "databases"})
    );
    let apart = &spec["affinity"]["podAntiAffinity"];
    let apart = &apart["requiredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!(apart[0]["topologyKey"], "kubernetes.io/hostname");
    let metadata = &pod["metadata"];
    assert_eq!(metadata["annotations"]["example.com/scrape"], "true");
    assert_eq!(metadata["labels"]["annulus.dev/node"], "orders-default-0");
    let service = clients_service(&built.cluster);
    for object in [&value(&service), &value(&built.claim), &pod] {
        assert_eq!(object["metadata"]["labels"]["example.com/team"], "shop");
    }
    for pool in built.cluster.pools.values() {
        let limit = pool.resources.limits.get("memory");
        assert!(limit.is_some(), "{} may take all memory", pool.name);
        assert_eq!(pool.resources.requests.get("memory"), limit);
    }
    let large = &built.cluster.pools["large"];
    let pod = value(&pod_template(&built.cluster, large, "", "node:1"));
    let machines = &pod["spec"]["nodeSelector"];
    assert_eq!(*machines, json!({"example.com/pool": "large-databases"}));
    assert_eq!(pod["spec"]["priorityClassName"], "databases");
}

#[test]
fn a_pod_template_never_takes_what_makes_a_pod_a_node() {
    let mut cluster = fixtures::cluster(3);
    cluster.spec.pools[0].zones = vec!["a".into()];
    let term = |key: &str| json!({"matchExpressions": [{"key": key, "operator": "Exists"}]});
    let terms = json!([term("ssd"), term("nvme")]);
    let node =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
    cluster.spec.pod_template = serde_json::from_value(json!({
        "metadata": {"labels": {"annulus.dev/node": "other"}, "annotations": {"annulus.dev/revision": "x"}},
        "securityContext": {},
        "affinity": {"nodeAffinity": node},
    }))
    .unwrap();
    let pod = value(&built(&cluster).pod);
    assert_eq!(
        pod["metadata"]["labels"]["annulus.dev/node"],
        "orders-default-0"
    );
    assert_ne!(pod["metadata"]["annotations"]["annulus.dev/revision"], "x");
    let security = &pod["spec"]["securityContext"];
    assert_eq!(security["runAsNonRoot"], true);
    assert_eq!(security["runAsUser"], Value::Null, "Kubernetes chooses");
    let required = &pod["spec"]["affinity"]["nodeAffinity"];
    let required = &required["requiredDuringSchedulingIgnoredDuringExecution"];
    for term in required["nodeSelectorTerms"].as_array().unwrap() {
        assert_eq!(term["matchExpressions"][1]["values"], json!(["a"]));
    }
    assert!(pod["spec"]["affinity"]["podAntiAffinity"].is_object());
}
