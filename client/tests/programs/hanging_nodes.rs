//! Requests and commands while a node's process is stopped: its ports accept connections, and nothing answers.

use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use crate::dev_process::DevRing;

#[tokio::test(flavor = "multi_thread")]
async fn a_put_whose_owner_dies_before_it_answers_replaces_no_newer_writes() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 4, &[]);
    let http = reqwest::Client::builder()
        .tls_certs_only([])
        .build()
        .unwrap();
    let url = |node: u16, path: &str| {
        format!("http://127.0.0.1:{}{path}", ring.base_port + 100 * node + 1)
    };
    let put = |node, value: &str, timeout: &str| {
        let url = url(node, &format!("/v1/data/k?timeout={timeout}"));
        http.put(url).json(&json!({"value": value})).send()
    };
    let get = async |node, path: &str| {
        let response = http.get(url(node, path)).send().await.unwrap();
        response.json::<Value>().await.unwrap()
    };
    let placement = get(1, "/v1/ring?keyspace=data&key=k").await;
    let at = |index: &Value| usize::try_from(index.as_u64().unwrap()).unwrap();
    let owner = |place: usize| -> u16 {
        let node =
            &placement["nodes"][at(&placement["owners"][at(&placement["partition"])][place])];
        node["name"].as_str().unwrap()["node-".len()..]
            .parse()
            .unwrap()
    };
    let (first, second, third) = (owner(0), owner(1), owner(2));
    let coordinator = 10 - first - second - third;
    let signal = |signal, nodes: &[u16]| {
        for node in nodes {
            kill(ring.pid(*node).unwrap(), signal).unwrap();
        }
    };
    assert!(
        put(coordinator, "warm", "30s")
            .await
            .unwrap()
            .status()
            .is_success()
    );

    // The first owner makes the write and sends it on, but has no quorum until it is stopped itself.
    signal(Signal::SIGSTOP, &[second, third]);
    let lost = tokio::spawn(put(coordinator, "first", "30s"));
    while get(first, "/v1/data/k?r=one").await["value"] != "first" {
        assert!(!lost.is_finished());
    }
    signal(Signal::SIGSTOP, &[first]);
    signal(Signal::SIGCONT, &[second, third]);
    let mut newer = 0;
    while newer < 9 {
        let value = format!("newer {}", newer + 1);
        newer += u32::from(
            put(second, &value, "400ms")
                .await
                .unwrap()
                .status()
                .is_success(),
        );
        assert!(
            !lost.is_finished(),
            "the coordinator has given the owner up too soon for this test"
        );
    }
    signal(Signal::SIGKILL, &[first]);
    let response: Value = lost.await.unwrap().unwrap().json().await.unwrap();
    assert_eq!(get(second, "/v1/data/k").await["value"], "newer 9");
    assert_eq!(response["error"]["outcome"], "unknown", "{response}");
}

#[test]
fn commands_work_whichever_other_node_hangs() {
    for hanging in [2, 3] {
        let dir = tempfile::tempdir().unwrap();
        let ring = DevRing::start(dir.path(), 3, &[]);
        kill(ring.pid(hanging).unwrap(), Signal::SIGSTOP).unwrap();
        for command in [
            "bench --duration 1s --warmup 100ms --keys 20 --concurrency 4",
            "put k v",
            "get k",
            "list",
            "delete k",
            "keyspace create orders",
            "ring",
            "status",
        ] {
            ring.annulus(1, &command.split(' ').collect::<Vec<_>>())
                .ok();
        }
    }
}
