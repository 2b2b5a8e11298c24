//! The charts as Helm renders them. Needs Helm: `HELM_BIN=… cargo test --test charts -- --ignored`.
#![expect(clippy::unwrap_used, reason = "a test that fails by panicking")]

use std::process::{Command, Output};

use serde_json::Value;

const NEEDS_HELM: &str = "set HELM_BIN to the path of helm";

fn helm(chart: &str, arguments: &[&str]) -> Output {
    let chart = format!("{}/../charts/{chart}", env!("CARGO_MANIFEST_DIR"));
    Command::new(std::env::var_os("HELM_BIN").expect(NEEDS_HELM))
        .args([
            "template",
            "annulus",
            &chart,
            "--namespace",
            "annulus-system",
        ])
        .args(arguments)
        .output()
        .unwrap()
}

fn rendered(chart: &str, arguments: &[&str]) -> Vec<Value> {
    let output = helm(chart, arguments);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout).unwrap();
    text.split("\n---")
        .map(|document| serde_saphyr::from_str::<Value>(document).unwrap())
        .filter(|object| !object.is_null())
        .collect()
}

fn refused(chart: &str, arguments: &[&str]) -> String {
    let output = helm(chart, arguments);
    assert!(!output.status.success(), "{arguments:?} was accepted");
    String::from_utf8(output.stderr).unwrap()
}

fn of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    objects
        .iter()
        .filter(|object| object["kind"] == kind)
        .collect()
}

fn only<'a>(objects: &'a [Value], kind: &str) -> &'a Value {
    let [only] = of_kind(objects, kind)[..] else {
        panic!("not one {kind}")
    };
    only
}

fn variable<'a>(deployment: &'a Value, name: &str) -> &'a Value {
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    let variables = container["env"].as_array().unwrap();
    &variables
        .iter()
        .find(|variable| variable["name"] == name)
        .unwrap()["value"]
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn the_operator_runs_restricted_and_small() {
    let objects = rendered("annulus-operator", &[]);
    let deployment = only(&objects, "Deployment");
    assert_eq!(deployment["metadata"]["name"], "annulus-operator");
    let pod = &deployment["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(
        pod["securityContext"]["seccompProfile"]["type"],
        "RuntimeDefault"
    );
    let container = &pod["containers"][0];
    assert_eq!(
        container["securityContext"]["capabilities"]["drop"][0],
        "ALL"
    );
    assert_eq!(
        container["securityContext"]["allowPrivilegeEscalation"],
        false
    );
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
    assert_eq!(container["resources"]["requests"]["cpu"], "100m");
    assert_eq!(container["resources"]["limits"]["memory"], "512Mi");
    let listens = variable(deployment, "ANNULUS_OPERATOR_LISTEN");
    assert_eq!(listens, "[::]:8080", "also where there is no IPv4");
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn the_user_of_the_operator_is_left_to_its_image_or_to_openshift() {
    let objects = rendered("annulus-operator", &[]);
    let pod = &only(&objects, "Deployment")["spec"]["template"]["spec"];
    for owner in [pod, &pod["containers"][0]] {
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert!(owner["securityContext"][field].is_null(), "{field}");
        }
    }
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn images_come_from_tags_or_digests() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let set_digest = format!("image.digest={digest}");
    let objects = rendered(
        "annulus-operator",
        &[
            "--set",
            "image.repository=localhost/annulus-operator",
            "--set",
            &set_digest,
            "--set",
            "nodeImage.repository=localhost/annulus-node,nodeImage.tag=dev,nodeImage.pullPolicy=Never",
        ],
    );
    let deployment = only(&objects, "Deployment");
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(
        container["image"],
        format!("localhost/annulus-operator@{digest}")
    );
    assert_eq!(
        variable(deployment, "ANNULUS_OPERATOR_NODE_IMAGE"),
        "localhost/annulus-node:dev"
    );
    assert_eq!(
        variable(deployment, "ANNULUS_OPERATOR_NODE_IMAGE_PULL_POLICY"),
        "Never"
    );
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn crds_are_kept_and_can_be_left_out() {
    let objects = rendered("annulus-operator", &[]);
    let crds = of_kind(&objects, "CustomResourceDefinition");
    assert_eq!(crds.len(), 5);
    for crd in crds {
        let annotations = &crd["metadata"]["annotations"];
        assert_eq!(annotations["helm.sh/resource-policy"], "keep");
        assert_eq!(
            annotations["argocd.argoproj.io/sync-options"],
            "Prune=false,Delete=false"
        );
        assert!(!crd["spec"]["versions"][0]["schema"].is_null());
    }
    let without = rendered("annulus-operator", &["--set", "crds.install=false"]);
    assert!(of_kind(&without, "CustomResourceDefinition").is_empty());
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn a_namespaced_operator_holds_a_binding_that_needs_no_role_of_the_namespace() {
    let objects = rendered("annulus-operator", &["--set", "watchNamespaces={a}"]);
    let name = variable(
        only(&objects, "Deployment"),
        "ANNULUS_OPERATOR_ROLE_BINDING",
    );
    let bindings = of_kind(&objects, "RoleBinding");
    let held = bindings.iter().find(|it| it["metadata"]["name"] == *name);
    assert_eq!(held.unwrap()["roleRef"]["kind"], "ClusterRole");
    assert_eq!(
        of_kind(&objects, "ClusterRoleBinding").len(),
        1,
        "for machines"
    );
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn a_namespaced_operator_gets_no_right_elsewhere() {
    let arguments = [
        "--set",
        "watchNamespaces={a,b}",
        "--set",
        "rbac.nodeReader=false",
    ];
    let objects = rendered("annulus-operator", &arguments);
    assert!(of_kind(&objects, "ClusterRoleBinding").is_empty());
    let namespaces: Vec<&str> = of_kind(&objects, "Role")
        .iter()
        .map(|role| role["metadata"]["namespace"].as_str().unwrap())
        .collect();
    assert_eq!(
        namespaces
            .iter()
            .filter(|namespace| **namespace == "a")
            .count(),
        1
    );
    assert_eq!(
        namespaces
            .iter()
            .filter(|namespace| **namespace == "b")
            .count(),
        1
    );
    let deployment = only(&objects, "Deployment");
    let arguments = &deployment["spec"]["template"]["spec"]["containers"][0]["args"];
    assert_eq!(
        arguments,
        &serde_json::json!(["run", "--watch-namespace=a", "--watch-namespace=b"])
    );
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn outside_of_namespaces_only_volumes_are_changed() {
    let objects = rendered("annulus-operator", &["--set", "watchNamespaces={a}"]);
    let of_operator = |role: &&&Value| {
        let name = role["metadata"]["name"].as_str().unwrap();
        name.ends_with("-node-reader")
    };
    let roles = of_kind(&objects, "ClusterRole");
    let role = roles.iter().find(of_operator).unwrap();
    let rules = serde_json::json!([
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list"]},
        {"apiGroups": [""], "resources": ["persistentvolumes"], "verbs": ["get", "list", "patch"]},
    ]);
    assert_eq!(role["rules"], rules);
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn the_operator_reads_no_secret_but_its_own() {
    for object in rendered("annulus-operator", &[]) {
        if object["metadata"]["name"] == "annulus-operator-authorities" {
            assert_eq!(object["metadata"]["namespace"], "annulus-system");
            continue;
        }
        for rule in object["rules"].as_array().into_iter().flatten() {
            let secrets = rule["resources"]
                .as_array()
                .unwrap()
                .iter()
                .any(|r| r == "secrets");
            assert!(
                !secrets || rule["verbs"] == serde_json::json!(["create", "update"]),
                "{rule}"
            );
            let verbs = rule["verbs"].as_array().unwrap();
            assert!(verbs.iter().all(|verb| verb != "*"), "{rule}");
        }
    }
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn a_cluster_is_what_the_values_say() {
    let objects = rendered(
        "annulus-cluster",
        &[
            "--set",
            "pools[0].nodes=5,image=node:2,service.type=NodePort",
        ],
    );
    let cluster = only(&objects, "KVCluster");
    assert_eq!(cluster["metadata"]["name"], "annulus");
    assert_eq!(cluster["spec"]["image"], "node:2");
    let policy = &cluster["spec"]["imagePullPolicy"];
    assert!(policy.is_null(), "the operator's default counts");
    assert_eq!(cluster["spec"]["pools"][0]["nodes"], 5);
    assert_eq!(cluster["spec"]["consistency"]["read"], "quorum");
    assert_eq!(cluster["spec"]["service"]["type"], "NodePort");
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn strangers_reach_the_ports_for_clients_alone() {
    assert!(of_kind(&rendered("annulus-cluster", &[]), "NetworkPolicy").is_empty());
    let monitoring = "networkPolicy.metrics[0].namespaceSelector.matchLabels.team=watch";
    let set = format!("networkPolicy.enabled=true,{monitoring}");
    let objects = rendered("annulus-cluster", &["--set", &set]);
    let rules = only(&objects, "NetworkPolicy")["spec"]["ingress"].as_array();
    let rules = rules.unwrap();
    let ports = |rule: &Value| -> Vec<u64> {
        let ports = rule["ports"].as_array().unwrap().iter();
        ports.map(|it| it["port"].as_u64().unwrap()).collect()
    };
    let (open, closed): (Vec<&Value>, _) = rules.iter().partition(|it| it["from"].is_null());
    let [open] = open[..] else {
        panic!("{rules:?}")
    };
    assert_eq!(ports(open), [9600, 9601, 9604, 9605]);
    let [own, admin] = closed[..] else {
        panic!("{rules:?}")
    };
    assert!(ports(own).contains(&9602) && !ports(admin).contains(&9602));
    let from = admin["from"].as_array().unwrap();
    let watching = &from[1]["namespaceSelector"]["matchLabels"]["team"];
    assert_eq!((from.len(), watching), (2, &Value::from("watch")));
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn a_level_may_be_a_number() {
    for set in ["--set", "--set-string"] {
        let objects = rendered("annulus-cluster", &[set, "consistency.read=2"]);
        let cluster = only(&objects, "KVCluster");
        assert_eq!(cluster["spec"]["consistency"]["read"], "2");
    }
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn mistaken_values_are_refused() {
    assert!(refused("annulus-operator", &["--set", "replicas=2"]).contains("replicas"));
    assert!(refused("annulus-operator", &["--set", "log.format=xml"]).contains("format"));
    let unnamed = ["--set", "serviceAccount.create=false"];
    assert!(refused("annulus-operator", &unnamed).contains("serviceAccount.name"));
    let unelected = ["--set", "replicaCount=2,leaderElection.enabled=false"];
    assert!(refused("annulus-operator", &unelected).contains("replicaCount=1"));
    assert!(refused("annulus-cluster", &["--set", "pools[0].nodes=-1"]).contains("nodes"));
    assert!(refused("annulus-cluster", &["--set", "consistency.read=most"]).contains("read"));
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn two_installations_share_nothing() {
    let names = |namespace: &str| -> Vec<String> {
        let arguments = ["--namespace", namespace, "--set", "crds.install=false"];
        let objects = rendered("annulus-operator", &arguments);
        let global = objects
            .iter()
            .filter(|it| it["metadata"]["namespace"].is_null());
        let named = |it: &Value| format!("{} {}", it["kind"], it["metadata"]["name"]);
        global.map(named).collect()
    };
    let (one, other) = (names("one"), names("other"));
    assert!(!one.is_empty());
    assert!(one.iter().all(|it| !other.contains(it)), "{one:?}");
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn alerts_lead_to_what_is_to_be_done() {
    assert!(of_kind(&rendered("annulus-operator", &[]), "PrometheusRule").is_empty());
    let set = "monitoring.enabled=true,monitoring.docs=https://docs.example,monitoring.labels.release=here";
    let objects = rendered("annulus-operator", &["--set", set]);
    let rule = only(&objects, "PrometheusRule");
    assert_eq!(rule["metadata"]["labels"]["release"], "here");
    let alert = &rule["spec"]["groups"][0]["rules"][0];
    assert_eq!(
        alert["annotations"]["runbook_url"],
        "https://docs.example/operations/alerts.md#annulusunavailable"
    );
    assert_eq!(of_kind(&objects, "PodMonitor").len(), 2);
    // An upgrade with --reuse-values brings the former default, a folder.
    for docs in ["", ",monitoring.docs=docs"] {
        let set = format!("monitoring.enabled=true{docs}");
        let objects = rendered("annulus-operator", &["--set", &set]);
        let alert = &only(&objects, "PrometheusRule")["spec"]["groups"][0]["rules"][0];
        let link = &alert["annotations"]["runbook_url"];
        assert!(link.is_null(), "no address is known, but there is {link}");
    }
}

/// Returns the paths of the fields of a CRD's schema that the schema of a chart's values refuses.
fn fields_refused(path: &str, field: &Value, value: &Value, chart: &Value) -> Vec<String> {
    let shared = value["$ref"].as_str();
    let value = shared.map_or(value, |it| chart.pointer(&it[1..]).unwrap());
    if field["items"].is_object() {
        return fields_refused(path, &field["items"], &value["items"], chart);
    }
    let mut paths = Vec::new();
    for (name, field) in field["properties"].as_object().into_iter().flatten() {
        let (path, inner) = (format!("{path}.{name}"), &value["properties"][name]);
        if inner.is_null() && value["additionalProperties"] == false {
            paths.push(path);
        } else {
            paths.extend(fields_refused(&path, field, inner, chart));
        }
    }
    paths
}

#[test]
fn the_values_may_have_every_field_of_a_cluster() {
    let crd: Value = serde_saphyr::from_str(include_str!("../../crds/kvclusters.yaml")).unwrap();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let chart = include_str!("../../charts/annulus-cluster/values.schema.json");
    let chart: Value = serde_json::from_str(chart).unwrap();
    // `nodes` is what `kubectl scale` sets.
    assert_eq!(fields_refused("spec", spec, &chart, &chart), ["spec.nodes"]);
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn names_that_look_like_numbers_or_truth_values_stay_text() {
    let set = "watchNamespaces={2024},serviceAccount.name=7,priorityClassName=1000";
    let more =
        "monitoring.enabled=true,metrics.service.enabled=true,podDisruptionBudget.enabled=true";
    let arguments = ["--namespace", "1234", "--set-string", set, "--set", more];
    let operator = rendered("annulus-operator", &arguments);
    let pod = &only(&operator, "Deployment")["spec"]["template"]["spec"];
    assert_eq!(pod["serviceAccountName"], "7");
    assert_eq!(pod["priorityClassName"], "1000");
    let arguments = [
        "--namespace",
        "1234",
        "--set",
        "networkPolicy.enabled=true",
        "--set-string",
        "name=true",
    ];
    let cluster = rendered("annulus-cluster", &arguments);
    assert_eq!(only(&cluster, "KVCluster")["metadata"]["name"], "true");
    for object in operator.iter().chain(&cluster) {
        let metadata = &object["metadata"];
        assert!(metadata["name"].is_string(), "{metadata}");
        assert!(!metadata["namespace"].is_number(), "{metadata}");
    }
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn an_optional_map_may_be_null() {
    let cluster = rendered("annulus-cluster", &["--set", "tls=null"]);
    assert!(only(&cluster, "KVCluster")["spec"]["tls"].is_null());
    let set = "monitoring.enabled=true,monitoring.labels=null,monitoring.dashboardLabels=null";
    let operator = rendered("annulus-operator", &["--set", set]);
    let labels = &only(&operator, "ConfigMap")["metadata"]["labels"];
    assert_eq!(labels["app.kubernetes.io/instance"], "annulus");
    assert!(labels["grafana_dashboard"].is_null());
}

#[test]
#[ignore = "needs helm: HELM_BIN"]
fn a_long_name_leaves_room_for_the_service_of_the_metrics() {
    let set = format!(
        "metrics.service.enabled=true,fullnameOverride={}",
        "a".repeat(63)
    );
    let objects = rendered("annulus-operator", &["--set", &set]);
    let name = &only(&objects, "Service")["metadata"]["name"];
    assert!(name.as_str().unwrap().len() <= 63, "{name}");
}

#[test]
fn the_commands_in_the_notes_can_be_pasted() {
    let notes = include_str!("../../charts/annulus-operator/templates/NOTES.txt");
    // A shell ends a here-document only at a line with nothing before the word.
    assert!(notes.contains("\nEOF\n"));
    assert!(notes.contains("kubectl get kvclusters --namespace "));
}
