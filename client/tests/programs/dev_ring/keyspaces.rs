//! The part of `dev_ring` that makes keyspaces, and uses those with typed values.

use annulus_client::{
    Client, ClientOptions, End, GetOptions, Key, KeyspaceName, Sibling, TypesOptions, UpdateOptions,
};
use annulus_proto::kv::v1::ReadRequest;
use annulus_proto::kv::v1::types_client::TypesClient;
use tonic::transport::Endpoint;

use crate::dev_process::{DevRing, PATIENCE, eventually};

#[test]
fn keyspaces_are_made_changed_and_deleted_while_the_ring_runs() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &["--respawn"]);
    let keyspace = |node: u16, args: &str| {
        let args: Vec<_> = ["keyspace"].into_iter().chain(args.split(' ')).collect();
        ring.annulus(node, &args)
    };
    let sessions = |node: u16, args: &[&str]| {
        ring.annulus(node, &[args, &["--keyspace", "sessions"]].concat())
    };
    ring.kill_node(2);
    keyspace(1, "create sessions --conflict lww --default-ttl 1h").ok();
    sessions(3, &["put", "k", "v"]).ok();
    eventually("the node that was away serves it too", || {
        sessions(2, &["get", "k"]).stdout == "v"
    });

    let both = std::thread::scope(|scope| {
        let one = scope.spawn(|| keyspace(1, "create carts --default-ttl 1m").code);
        let other = scope.spawn(|| keyspace(3, "create carts --default-ttl 2m").code);
        [one.join().unwrap(), other.join().unwrap()]
    });
    assert!(both == [0, 1] || both == [1, 0], "{both:?}: one of them");
    keyspace(2, "set carts --default-ttl never --write-consistency all").ok();
    assert_eq!(keyspace(2, "set carts").code, 2, "nothing is to change");
    let refused = keyspace(2, "set carts --conflict lww");
    assert!(
        refused.code == 2 && refused.stderr.contains("make another keyspace"),
        "{}",
        refused.stderr
    );
    let listed = keyspace(2, "list -o json").ok().json();
    let carts = &listed[0];
    assert_eq!(carts["name"], "carts", "{listed}");
    assert_eq!(
        (&carts["default_ttl"], &carts["write"]),
        (&0.into(), &"all".into())
    );

    assert_eq!(keyspace(1, "delete sessions").code, 2, "it asks first");
    keyspace(1, "delete sessions --yes").ok();
    assert_eq!(keyspace(1, "delete sessions --yes").code, 3);
    eventually("there is no such keyspace any more", || {
        let read = sessions(3, &["get", "k"]);
        read.code == 3 && read.stderr.contains("sessions does not exist")
    });
    keyspace(3, "create sessions").ok();
    assert_eq!(sessions(1, &["get", "k"]).code, 3, "it shows nothing old");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_with_types_are_read_and_deleted_like_others() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let client = Client::connect([ring.endpoint(1)], options).await.unwrap();
    let types = client.types(TypesOptions::default());
    let key = |name: &'static str| Key::new(name).unwrap();
    types.add(&key("hits"), 7).await.unwrap();
    types.insert(&key("tags"), ["a"]).await.unwrap();
    let (ada, fields) = (key("user"), [("name", "Ada")]);
    types.set_fields(&ada, fields).await.unwrap();
    assert_eq!(types.add_to_field(&ada, "visits", 5).await.unwrap(), 5);
    assert_eq!(types.add_to_field(&ada, "visits", -2).await.unwrap(), 3);
    assert!(types.add_to_field(&ada, "name", 1).await.is_err());
    let removed = types.remove_fields(&ada, ["visits", "absent"]).await;
    assert_eq!(removed.unwrap(), 1);
    let jobs: Vec<_> = (0..1_200).map(|job| job.to_string()).collect(); // more than a page
    let queue = key("jobs");
    types.push(&queue, End::Right, jobs.clone()).await.unwrap();

    let run = |args: &str| {
        let args: Vec<_> = args.split(' ').chain(["--keyspace", "types"]).collect();
        ring.annulus(1, &args)
    };
    assert_eq!(run("get hits").ok().stdout, "7");
    assert_eq!(run("get tags").ok().stdout, "a\n");
    assert_eq!(run("get user").ok().stdout, "name\tAda\n");
    assert_eq!(run("get jobs").ok().stdout, jobs.join("\n") + "\n");
    let user = run("get user -o json").ok().json();
    assert_eq!(user["type"], "map");
    let field = serde_json::json!([{"name": "name", "text": "Ada", "value": "QWRh"}]);
    assert_eq!(user["values"], field);

    assert_eq!(run("delete hits --if-version 1").code, 2);
    run("delete hits").ok();
    assert_eq!([run("get hits").code, run("delete hits").code], [3, 3]);
    let deleted = run("delete --prefix j --yes -o json").ok().json();
    assert_eq!(deleted["deleted"], 1);
    assert_eq!([run("get jobs").code, run("get tags").code], [3, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_set_does_not_end_when_the_former_one_would_have() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let keyspace = |args: &str| {
        let args: Vec<_> = ["keyspace"].into_iter().chain(args.split(' ')).collect();
        ring.annulus(1, &args)
    };
    keyspace("create states --conflict types --default-ttl 1h").ok();
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let client = Client::connect([ring.endpoint(1)], options).await.unwrap();
    let types = client.types(TypesOptions {
        keyspace: KeyspaceName::new("states").unwrap(),
        ..TypesOptions::default()
    });
    let key = Key::new("k").unwrap();
    types.set(&key, "old").await.unwrap();
    keyspace("set states --default-ttl 10h").ok();
    types.set(&key, "new").await.unwrap();

    let node = Endpoint::from_shared(format!("http://{}", ring.endpoint(1))).unwrap();
    let mut reader = TypesClient::new(node.connect_lazy());
    let request = ReadRequest {
        keyspace: "states".to_owned(),
        key: key.to_bytes(),
        ..ReadRequest::default()
    };
    let found = reader.read(request).await.unwrap().into_inner();
    assert!(found.ends_in_ms > Some(9 * 3_600_000), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_an_absent_key_loses_no_concurrent_first_write() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    ring.annulus(1, &["keyspace", "create", "carts"]).ok();
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let client = Client::connect([ring.endpoint(1)], options).await.unwrap();
    let key = Key::new("k").unwrap();
    let update = async |keyspace: &str| {
        let options = UpdateOptions {
            keyspace: KeyspaceName::new(keyspace).unwrap(),
            ..UpdateOptions::default()
        };
        let merge = |seen: &[Sibling]| {
            if let Some(first) = seen.first() {
                return [&first.value[..], b"b"].concat();
            }
            ring.annulus(1, &["put", "k", "a", "--keyspace", keyspace])
                .ok();
            b"b".to_vec()
        };
        client.update(&key, &options, merge).await.unwrap();
        let read = GetOptions::of(options.keyspace);
        client.get(&key, &read).await.unwrap().values
    };
    assert_eq!(update("locks").await[0].value, "ab");
    assert_eq!(update("carts").await.len(), 2, "both are siblings");
}
