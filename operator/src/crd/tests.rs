use kube::CustomResourceExt;
use kube::core::cel::{validate_cel, validate_cel_update};
use serde_json::{Value, json};

use super::*;
use crate::fixtures;

fn schema(name: &str) -> Value {
    let (_, yaml) = all().into_iter().find(|(file, _)| *file == name).unwrap();
    let crd: Value = serde_saphyr::from_str(&yaml).unwrap();
    crd["spec"]["versions"][0].clone()
}

fn refused(change: impl FnOnce(&mut KVCluster)) -> String {
    let mut cluster = fixtures::cluster(3);
    change(&mut cluster);
    validate_cel(&cluster)
        .expect_err("must be refused")
        .to_string()
}

fn update_refused(change: impl FnOnce(&mut KVCluster)) -> String {
    let (old, mut new) = (fixtures::cluster(3), fixtures::cluster(3));
    change(&mut new);
    validate_cel_update(&new, &old)
        .expect_err("must be refused")
        .to_string()
}

#[test]
fn manifests_are_small_and_hold_no_format_that_the_server_does_not_know() {
    for (name, yaml) in all() {
        assert!(yaml.len() < 100 * 1024, "{name} has {} bytes", yaml.len());
        assert!(!yaml.contains("format: uint"), "{name}");
    }
}

#[test]
fn everything_but_the_number_of_nodes_has_a_default() {
    let cluster: KVCluster = serde_json::from_value(json!({
        "apiVersion": "annulus.dev/v1alpha1", "kind": "KVCluster",
        "metadata": {"name": "orders", "namespace": "shop"},
        "spec": {"pools": [{"nodes": 3}]}
    }))
    .unwrap();
    let mut expected = fixtures::cluster(3).spec;
    expected.tls = None; // its default is not in the schema
    assert_eq!(cluster.spec, expected);
    let schema = schema("kvclusters.yaml");
    let spec = &schema["schema"]["openAPIV3Schema"]["properties"]["spec"];
    assert_eq!(spec["required"], json!(["pools"]));
    assert_eq!(
        spec["properties"]["pools"]["items"]["required"],
        json!(["nodes"])
    );
    assert_eq!(spec["properties"]["replicationFactor"]["default"], 3);
    assert_eq!(spec["properties"]["partitions"]["default"], 256);
}

/// How many fields the API server fills in, in items of lists.
fn filled_in(schema: &Value, is_in_list: bool) -> usize {
    let own = is_in_list && !schema["default"].is_null();
    let fields = schema["properties"].as_object().into_iter().flatten();
    let fields = fields.map(|(_, field)| filled_in(field, is_in_list));
    let items = schema.get("items").map(|items| filled_in(items, true));
    usize::from(own) + fields.sum::<usize>() + items.unwrap_or_default()
}

#[test]
fn what_users_write_into_lists_stays_as_it_is() {
    let schema = schema("kvclusters.yaml");
    let spec = &schema["schema"]["openAPIV3Schema"]["properties"]["spec"];
    assert_eq!(filled_in(spec, false), 1, "the key, pools[].name, alone");
}

#[test]
fn lists_are_maps_where_server_side_apply_must_merge_them() {
    let schema = schema("kvclusters.yaml");
    let root = &schema["schema"]["openAPIV3Schema"]["properties"];
    let conditions = &root["status"]["properties"]["conditions"];
    assert_eq!(conditions["x-kubernetes-list-type"], "map");
    assert_eq!(conditions["x-kubernetes-list-map-keys"], json!(["type"]));
    let pools = &root["spec"]["properties"]["pools"];
    assert_eq!(pools["x-kubernetes-list-map-keys"], json!(["name"]));
    assert_eq!(
        pools["items"]["properties"]["zones"]["x-kubernetes-list-type"],
        "set"
    );
}

#[test]
fn columns_short_name_and_scale_are_the_public_ones() {
    let crd = KVCluster::crd();
    assert_eq!(crd.spec.names.short_names, Some(vec!["kvc".to_owned()]));
    let version = schema("kvclusters.yaml");
    let columns: Vec<&str> = version["additionalPrinterColumns"]
        .as_array()
        .unwrap()
        .iter()
        .map(|column| column["name"].as_str().unwrap())
        .collect();
    assert_eq!(columns, ["Ready", "Status", "Epoch", "Operation", "Age"]);
    assert_eq!(
        version["subresources"]["scale"]["specReplicasPath"],
        ".spec.nodes"
    );
    assert_eq!(
        version["subresources"]["scale"]["statusReplicasPath"],
        ".status.nodes"
    );
}

#[test]
fn a_plain_cluster_passes_all_rules() {
    validate_cel(&fixtures::cluster(3)).unwrap();
    validate_cel_update(&fixtures::cluster(5), &fixtures::cluster(3)).unwrap();
}

#[test]
fn the_number_of_partitions_is_a_power_of_two() {
    assert!(refused(|c| c.spec.partitions = 100).contains("power of two"));
    assert!(refused(|c| c.spec.partitions = 0).contains("power of two"));
}

#[test]
fn there_are_as_many_nodes_as_copies() {
    assert!(refused(|c| c.spec.replication_factor = 4).contains("must not exceed the number"));
    let of_no_pool = |c: &mut KVCluster| {
        c.spec.pools[0].nodes = 0;
        c.spec.nodes = Some(3);
    };
    assert!(refused(of_no_pool).contains("must not exceed the number"));
    assert!(update_refused(|c| c.spec.nodes = Some(2)).contains("must not exceed the number"));
    assert!(update_refused(|c| c.spec.pools[0].nodes = 2).contains("must not exceed the number"));
}

#[test]
fn pods_names_fit_and_no_two_services_collide() {
    assert!(refused(|c| c.metadata.name = Some("x".repeat(37))).contains("36"));
    assert!(refused(|c| c.metadata.name = Some("9lives".into())).contains("start with a letter"));
    assert!(refused(|c| c.metadata.name = Some("a-peers".into())).contains("-peers"));
}

#[test]
fn clients_are_asked_who_they_are_where_nodes_are_too() {
    let authenticated = |nodes| {
        let tls = Tls {
            nodes: Some(nodes),
            clients: Some(ClientEncryption::Authenticated),
            ..Tls::default()
        };
        move |c: &mut KVCluster| c.spec.tls = Some(tls)
    };
    assert!(refused(authenticated(Encryption::Optional)).contains("no password"));
    let mut cluster = fixtures::cluster(3);
    authenticated(Encryption::Required)(&mut cluster);
    validate_cel(&cluster).unwrap();
}

#[test]
fn sites_know_each_other_by_certificates() {
    let with_sites = |c: &mut KVCluster| c.spec.sites = Some(Sites::default());
    assert!(refused(with_sites).contains("sites needs tls.nodes"));
    let mut cluster = fixtures::cluster(3);
    with_sites(&mut cluster);
    let tls = Tls {
        nodes: Some(Encryption::Optional),
        ..Tls::default()
    };
    cluster.spec.tls = Some(tls);
    validate_cel(&cluster).unwrap();
}

#[test]
fn consistency_stays_within_the_number_of_copies() {
    assert!(refused(|c| c.spec.consistency.write = "4".into()).contains("consistency.write"));
    let mut cluster = fixtures::cluster(3);
    cluster.spec.consistency.read = "3".into();
    validate_cel(&cluster).unwrap();
}

#[test]
fn consistency_is_a_name_or_a_number_quoted_or_not() {
    for written in [json!(2), json!("2")] {
        let mut cluster = serde_json::to_value(fixtures::cluster(3)).unwrap();
        cluster["spec"]["consistency"] = json!({"read": written});
        let cluster: KVCluster = serde_json::from_value(cluster).unwrap();
        let consistency = &cluster.spec.consistency;
        assert_eq!(
            (consistency.read.as_str(), consistency.write.as_str()),
            ("2", "quorum")
        );
    }
    let schema = schema("kvclusters.yaml");
    let spec = &schema["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let read = &spec["properties"]["consistency"]["properties"]["read"];
    assert_eq!(read["x-kubernetes-int-or-string"], true);
    assert_eq!(read["default"], "quorum");
    assert_eq!(
        read["type"],
        Value::Null,
        "a type would refuse the other one"
    );
}

#[test]
fn the_scaled_count_needs_a_single_pool() {
    let two_pools = |c: &mut KVCluster| {
        c.spec.pools.push(fixtures::pool("other", 3));
        c.spec.nodes = Some(6);
    };
    assert!(update_refused(two_pools).contains("exactly one pool"));
}

#[test]
fn the_number_that_the_operator_keeps_is_in_nobodys_way() {
    let mut old = fixtures::cluster(3);
    old.spec.nodes = Some(3);
    let mut more_copies = old.clone();
    more_copies.spec.pools[0].nodes = 5;
    more_copies.spec.replication_factor = 5;
    validate_cel_update(&more_copies, &old).unwrap();
    let mut two_pools = old.clone();
    two_pools.spec.pools.push(fixtures::pool("other", 3));
    validate_cel_update(&two_pools, &old).unwrap();
}

#[test]
fn another_pool_takes_no_nodes_away_that_were_scaled_up() {
    let mut old = fixtures::cluster(3);
    old.spec.nodes = Some(10);
    let with_another = |nodes: i32| {
        let mut new = old.clone();
        new.spec.pools[0].nodes = nodes;
        new.spec.pools.push(fixtures::pool("other", 3));
        validate_cel_update(&new, &old)
    };
    let refused = with_another(3).unwrap_err().to_string();
    assert!(refused.contains("write as many"), "{refused}");
    with_another(10).unwrap();
}

#[test]
fn what_cannot_change_on_a_living_cluster_is_immutable() {
    assert!(update_refused(|c| c.spec.partitions = 512).contains("partitions is immutable"));
}

#[test]
fn a_storage_class_can_be_set_right_before_there_is_a_disk() {
    let changed = |has_disks: &str| {
        let mut old = fixtures::cluster(3);
        let disks = PoolStatus {
            name: has_disks.into(),
            disk_size: "10Gi".into(),
        };
        old.status = Some(KVClusterStatus {
            pools: vec![disks],
            ..KVClusterStatus::default()
        });
        let mut new = old.clone();
        new.spec.pools[0].storage.storage_class_name = Some("fast".into());
        validate_cel_update(&new, &old)
    };
    changed("other").expect("this pool has none");
    let refused = changed("default").unwrap_err().to_string();
    assert!(
        refused.contains("storageClassName is immutable"),
        "{refused}"
    );
}

#[test]
fn a_pool_of_another_class_may_take_the_place_of_one() {
    let steps = |change: fn(&mut Vec<Pool>), before: &KVCluster| {
        let mut after = before.clone();
        change(&mut after.spec.pools);
        validate_cel_update(&after, before).unwrap();
        after
    };
    let add = |pools: &mut Vec<Pool>| {
        let mut fast = fixtures::pool("fast", 3);
        fast.storage.storage_class_name = Some("fast".into());
        pools.push(fast);
    };
    let with_both = steps(add, &fixtures::cluster(3));
    let emptied = steps(|pools| pools[0].nodes = 0, &with_both);
    steps(|pools| drop(pools.remove(0)), &emptied);
    let mut too_few = emptied;
    too_few.spec.pools[1].nodes = 2;
    let refused = validate_cel(&too_few).unwrap_err().to_string();
    assert!(refused.contains("replicationFactor"), "{refused}");
}

#[test]
fn disks_grow_and_shrink_no_further_than_to_what_the_claims_have() {
    // 20Gi were wished for, 10Gi are there.
    let resized = |size: &str, claims: &[&str]| {
        let mut old = fixtures::cluster(3);
        old.spec.pools[0].storage.size = "20Gi".into();
        let has = |size: &&str| PoolStatus {
            name: "default".into(),
            disk_size: (*size).into(),
        };
        old.status = Some(KVClusterStatus {
            pools: claims.iter().map(has).collect(),
            ..KVClusterStatus::default()
        });
        let mut new = old.clone();
        new.spec.pools[0].storage.size = size.into();
        validate_cel_update(&new, &old)
    };
    resized("30Gi", &["10Gi"]).unwrap();
    resized("10Gi", &["10Gi"]).unwrap();
    resized("1Gi", &[]).expect("no claim has a volume yet");
    resized("20Gi", &["50Gi"]).expect("a claim was grown by hand");
    for (size, has) in [("5Gi", "10Gi"), ("10Gi", "20Gi")] {
        let refused = resized(size, &[has]).unwrap_err().to_string();
        assert!(refused.contains("cannot shrink"), "{refused}");
    }
}

#[test]
fn a_class_of_load_balancers_needs_one() {
    let mut cluster = fixtures::cluster(3);
    let service = ClientService {
        r#type: ServiceType::LoadBalancer,
        load_balancer_class: Some("example.com/inner".into()),
        ..ClientService::default()
    };
    cluster.spec.service = Some(service.clone());
    validate_cel(&cluster).unwrap();
    let inside = |c: &mut KVCluster| {
        let r#type = ServiceType::ClusterIP;
        c.spec.service = Some(ClientService { r#type, ..service });
    };
    assert!(refused(inside).contains("loadBalancerClass"));
}

#[test]
fn a_size_is_a_quantity() {
    assert!(refused(|c| c.spec.pools[0].storage.size = "big".into()).contains("quantity"));
}

#[test]
fn a_new_cluster_is_not_taken_for_a_finished_one() {
    let schema = schema("kvclusters.yaml");
    let status = &schema["schema"]["openAPIV3Schema"]["properties"]["status"];
    let cluster: KVClusterStatus = serde_json::from_value(status["default"].clone()).unwrap();
    let [ready] = &cluster.conditions[..] else {
        panic!("not one condition")
    };
    assert_eq!(
        (ready.type_.as_str(), ready.status.as_str()),
        ("Ready", "Unknown")
    );
    assert_eq!(cluster.ring_epoch, None, "or no ring would ever be founded");
}

#[test]
fn what_the_keys_of_a_keyspace_depend_on_is_immutable() {
    let keyspace = |spec: Value| -> KVKeyspace {
        let object = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "KVKeyspace",
            "metadata": {"name": "sessions", "namespace": "shop"}, "spec": spec,
        });
        serde_json::from_value(object).unwrap()
    };
    let old = keyspace(json!({"cluster": "orders", "conflict": "lww"}));
    for (spec, expected) in [
        (
            json!({"cluster": "orders", "conflict": "siblings"}),
            "conflict is immutable",
        ),
        (json!({"cluster": "orders"}), "conflict is immutable"),
        (
            json!({"cluster": "other", "conflict": "lww"}),
            "cluster and name",
        ),
        (
            json!({"cluster": "orders", "conflict": "lww", "name": "a"}),
            "cluster and name",
        ),
    ] {
        let refused = validate_cel_update(&keyspace(spec), &old).unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
    }
    let changed = json!({"cluster": "orders", "conflict": "lww", "defaultTtlSeconds": 60});
    validate_cel_update(&keyspace(changed), &old).unwrap();
}

/// Returns the value that a test wants for a schema; `None`: any will do.
type Choose<'a> = &'a dyn Fn(&Value) -> Option<Value>;

/// Returns the smallest value that a schema accepts, with all properties. `choose` may put another in its place.
fn filled(schema: &Value, choose: Choose<'_>) -> Value {
    let properties = || schema["properties"].as_object().into_iter().flatten();
    let given = choose(schema).or_else(|| schema["enum"].get(0).cloned());
    given.unwrap_or_else(|| match schema["type"].as_str() {
        Some("object") => properties()
            .map(|(name, it)| (name.clone(), filled(it, choose)))
            .collect(),
        Some("array") => json!([filled(&schema["items"], choose)]),
        Some("integer") => json!(1),
        Some("boolean") => json!(true),
        _ => json!("1"),
    })
}

/// A list is read as a whole, so one object that can't be read would hide all others from the operator.
#[test]
#[expect(
    clippy::cast_possible_truncation,
    reason = "the limits are whole numbers"
)]
fn what_the_api_server_stores_of_a_spec_can_be_read() {
    let nulls =
        |it: &Value| (it["nullable"] == true && it["properties"].is_null()).then_some(Value::Null);
    let largest = |it: &Value| {
        let of_format = if it["format"] == "int32" {
            i32::MAX.into()
        } else {
            i64::MAX
        };
        let largest = it["maximum"].as_f64().map_or(of_format, |most| most as i64);
        (it["type"] == "integer").then(|| json!(largest))
    };
    let choices: [Choose<'_>; 2] = [&nulls, &largest];
    for choose in choices {
        let spec = |file| {
            filled(
                &schema(file)["schema"]["openAPIV3Schema"]["properties"]["spec"],
                choose,
            )
        };
        serde_json::from_value::<KVClusterSpec>(spec("kvclusters.yaml")).unwrap();
        serde_json::from_value::<kvkeyspace::KVKeyspaceSpec>(spec("kvkeyspaces.yaml")).unwrap();
        serde_json::from_value::<kvuser::KVUserSpec>(spec("kvusers.yaml")).unwrap();
    }
}

#[test]
fn a_rotation_does_not_go_back_to_revoked_passwords() {
    let user = |rotation: u32| {
        let spec = json!({"cluster": "orders", "rotation": rotation});
        KVUser::new("cart", serde_json::from_value(spec).unwrap())
    };
    for (rotation, is_accepted) in [(0, false), (1, false), (2, true), (u32::MAX, true)] {
        let outcome = validate_cel_update(&user(rotation), &user(2));
        assert_eq!(outcome.is_ok(), is_accepted, "{rotation}: {outcome:?}");
    }
}
