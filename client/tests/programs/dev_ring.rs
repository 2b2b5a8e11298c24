//! Tests of `annulus dev` with real nodes, used through the `annulus` command like a person would.

mod dev_directory;
mod keyspaces;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::dev_process::{
    Answer, DevRing, PATIENCE, annulus, dev_command, eventually, is_alive, kubectl, node_program,
    within,
};
use annulus_test_support::ports::free_base_port;
use nix::sys::signal::{Signal, kill};

/// Returns the nodes' ids by name, as `annulus status` shows them.
fn identities(ring: &DevRing) -> BTreeMap<String, String> {
    let status = ring.annulus(1, &["status", "-o", "json"]).ok().json();
    let text = |node: &serde_json::Value, field: &str| node[field].as_str().unwrap().to_owned();
    let nodes = status["nodes"].as_array().unwrap();
    nodes
        .iter()
        .map(|node| (text(node, "name"), text(node, "id")))
        .collect()
}

#[test]
fn nodes_start_threads_for_their_share_of_the_cores() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let share = std::thread::available_parallelism()
        .unwrap()
        .get()
        .div_ceil(3);
    let threads = std::fs::read_dir(format!("/proc/{}/task", ring.pid(1).unwrap())).unwrap();
    let committers = threads
        .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok())
        .filter(|name| name.starts_with("commit-"));
    assert_eq!(committers.count(), share.min(2));
}

#[test]
fn every_node_serves_every_key() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    for writer in 1..=3 {
        let key = format!("written-by-{writer}");
        ring.annulus(writer, &["put", &key, "hello"]).ok();
        for reader in 1..=3 {
            assert_eq!(ring.annulus(reader, &["get", &key]).ok().stdout, "hello");
        }
        let deleter = writer % 3 + 1;
        ring.annulus(deleter, &["delete", &key]).ok();
        for reader in 1..=3 {
            assert_eq!(ring.annulus(reader, &["get", &key]).code, 3);
        }
    }
    assert_eq!(ring.stop(), 0);
}

#[test]
fn a_secure_ring_is_for_its_user_alone_and_stays_so() {
    let home = tempfile::tempdir().unwrap();
    // This is the default directory, so the command finds the ring by itself.
    let dir = home.path().join("annulus/dev");
    let as_user = |ring: &DevRing, args: &[&str]| {
        let answer = Command::new(env!("CARGO_BIN_EXE_annulus"))
            .args(["--endpoint", &ring.endpoint(2)])
            .args(args)
            .env("XDG_STATE_HOME", home.path())
            .output()
            .unwrap();
        assert!(answer.status.success(), "{answer:?}");
        answer.stdout
    };
    let first = DevRing::start(&dir, 3, &["--secure"]);
    as_user(&first, &["put", "greeting", "hello"]);
    let stranger = first.annulus(1, &["get", "greeting"]);
    assert_eq!(stranger.code, 1, "{stranger:?}");
    let authority = dir.join("ca.crt");
    let nobody = ["get", "greeting", "--ca", authority.to_str().unwrap()];
    let nobody = first.annulus(1, &nobody);
    assert!(nobody.stderr.contains("password"), "{nobody:?}");
    people_need_the_name_of_a_secret(&first, home.path());
    let base_port = first.base_port;
    assert_eq!(first.stop(), 0);

    let again = DevRing::start_at(&dir, base_port, 3, &[]);
    assert_eq!(as_user(&again, &["get", "greeting"]), b"hello");
    assert_eq!(again.annulus(1, &["get", "greeting"]).code, 1);
    assert_eq!(again.stop(), 0);
}

/// Tests that people need only the name of a Secret, which the command reads by `kubectl`.
fn people_need_the_name_of_a_secret(ring: &DevRing, dir: &Path) {
    let path = kubectl::knows_user_of(&ring.dir, dir);
    let ask = |secret: &str| {
        Command::new(env!("CARGO_BIN_EXE_annulus"))
            .args(["--endpoint", &ring.endpoint(3), "--from-secret", secret])
            .args(["get", "greeting"])
            .env("PATH", &path)
            // The user whom the environment names does not count beside a Secret.
            .env("ANNULUS_CERTIFICATE", dir.join("another-user.crt"))
            .output()
            .unwrap()
    };
    let known = ask("shop/orders-app");
    assert_eq!(known.stdout, b"hello", "{known:?}");
    let unknown = ask("shop/other");
    assert_eq!(unknown.status.code(), Some(2), "{unknown:?}");
    let said = String::from_utf8(unknown.stderr).unwrap();
    assert!(
        said.contains("--from-secret shop/other: not found"),
        "{said}"
    );
}

#[test]
fn logs_are_files_without_colours() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(DevRing::start(dir.path(), 2, &[]).stop(), 0);
    for node in 1..=2 {
        let log = std::fs::read_to_string(dir.path().join(format!("node-{node}/log"))).unwrap();
        assert!(!log.is_empty());
        assert!(!log.contains('\u{1b}'), "{log}");
    }
}

#[test]
fn concurrent_values_are_siblings_until_they_are_merged() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    ring.annulus(1, &["put", "cart", "apples", "--blind"]).ok();
    ring.annulus(2, &["put", "cart", "pears", "--blind"]).ok();
    let both = ring.annulus(3, &["get", "cart", "-o", "json"]).ok().json();
    assert_eq!(both["values"].as_array().unwrap().len(), 2, "{both}");
    let context = both["context"].as_str().unwrap();
    ring.annulus(1, &["put", "cart", "apples, pears", "--context", context])
        .ok();
    assert_eq!(
        ring.annulus(2, &["get", "cart"]).ok().stdout,
        "apples, pears"
    );

    let versions: Vec<u64> = (1..=2)
        .map(|node| {
            let put = ["put", "n", "1", "--keyspace", "data", "-o", "json"];
            ring.annulus(node, &put).ok().json()["version"]
                .as_u64()
                .unwrap()
        })
        .collect();
    assert!(versions[0] < versions[1], "{versions:?}");

    ring.annulus(1, &["put", "brief", "x", "--ttl", "1s"]).ok();
    eventually("the value expires", || {
        ring.annulus(2, &["get", "brief"]).code == 3
    });
}

#[test]
fn keys_are_listed_and_deleted_by_how_they_begin() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    for key in ["user:1", "user:2", "a b", "other"] {
        ring.annulus(1, &["put", key, "x"]).ok();
    }
    let listed = |args: &[&str]| {
        let args = [&["list"], args].concat();
        let text = ring.annulus(2, &args).ok().stdout;
        let mut keys: Vec<_> = text.lines().map(str::to_owned).collect();
        keys.sort();
        keys
    };
    assert_eq!(listed(&[]), ["a b", "other", "user:1", "user:2"]);
    assert_eq!(listed(&["user:"]), ["user:1", "user:2"]);
    assert_eq!(listed(&["--limit", "3"]).len(), 3);
    assert!(listed(&["--keyspace", "data"]).is_empty());
    let json = ring.annulus(3, &["list", "o", "-o", "json"]).ok().json();
    assert_eq!(json["keys"], serde_json::json!(["other"]));

    let by_prefix = ["delete", "--prefix", "user:"];
    let unasked = ring.annulus(1, &by_prefix);
    assert_eq!((unasked.code, listed(&[]).len()), (2, 4), "{unasked:?}");
    let agreed = [&by_prefix[..], &["--yes", "-o", "json"]].concat();
    assert_eq!(ring.annulus(1, &agreed).ok().json()["deleted"], 2);
    assert_eq!(listed(&[]), ["a b", "other"]);

    let short = ["bench", "--duration", "100ms", "--warmup", "1ms"];
    let few = ["--concurrency", "4", "--keys", "50"];
    let bench = [&short[..], &few].concat();
    ring.annulus(1, &bench).ok();
    let in_turns = [&bench[..], &["--mix", "put,get,put", "-o", "json"]].concat();
    let report = ring.annulus(1, &in_turns).ok().json();
    let runs = report["runs"].as_array().unwrap().iter();
    let operations: Vec<_> = runs.map(|run| &run["operation"]).collect();
    assert_eq!(operations, ["put", "get", "put"]);
    assert_eq!(listed(&[]), ["a b", "other"], "it deleted its keys");
    let kept = ring.annulus(1, &[&bench[..], &["--cleanup=false"]].concat());
    assert_eq!(listed(&["bench-"]).len(), 50);
    assert!(kept.ok().stderr.contains("annulus delete --prefix bench-"));
}

#[test]
fn exit_codes_tell_what_happened() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    assert_eq!(ring.annulus(1, &["get"]).code, 2);
    assert_eq!(
        ring.annulus(1, &["put", "k", "v", "--ttl", "never"]).code,
        2
    );
    assert_eq!(ring.annulus(1, &["get", "no-such-key"]).code, 3);
    assert_eq!(ring.annulus(1, &["delete", "no-such-key"]).code, 3);
    assert_eq!(ring.annulus(1, &["node", "no-such-node"]).code, 3);
    ring.annulus(1, &["put", "k", "v"]).ok();

    ring.kill_node(2);
    ring.annulus(1, &["get", "k"]).ok();
    ring.annulus(1, &["put", "l", "v"]).ok();
    let status = ring.annulus(1, &["status"]).ok().stdout;
    assert!(status.contains("degraded: all keys can be"), "{status}");
    ring.kill_node(3);
    let refused = ring.annulus(1, &["put", "m", "v", "--timeout", "2"]);
    assert_eq!(refused.code, 4, "{refused:?}");
    assert_eq!(ring.annulus(1, &["get", "k", "--timeout", "2s"]).code, 4);
    ring.annulus(1, &["get", "k", "--read-consistency", "one"])
        .ok();

    let status = ring.annulus(1, &["status", "-o", "json"]);
    assert_eq!(status.code, 4, "{status:?}");
    let status = status.json();
    assert_eq!(status["ready_nodes"], 1, "{status}");
    assert_eq!(status["health"]["state"], "unavailable", "{status}");
    assert_eq!(ring.pid(2), None, "a dead node stays down");
}

#[test]
fn status_shows_how_the_others_see_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let seen = |node: usize| {
        let status = ring.annulus(1, &["status", "-o", "json"]).ok().json();
        status["nodes"][node]["seen"].clone()
    };
    assert_eq!(seen(1)["alive"], 2);
    ring.kill_node(2);
    eventually("both others see it down", || seen(1)["down"] == 2);
    assert_eq!(seen(1)["by_asked"], "down");
    assert_eq!(seen(2)["alive"], 1, "the dead one was not asked");
    let table = ring.annulus(1, &["status"]).ok().stdout;
    let row = table.lines().find(|line| line.contains("unreachable"));
    assert!(row.is_some_and(|row| row.contains("down")), "{table}");
}

#[test]
fn a_value_that_begins_like_the_option_for_help_is_no_success() {
    let put = |word| crate::dev_process::annulus("127.0.0.1:1", &["put", "k", word]).code;
    assert_eq!((put("-hello"), put("-h")), (2, 0));
}

#[test]
fn an_unreachable_endpoint_is_explained() {
    let Answer {
        code,
        stdout,
        stderr,
    } = annulus("127.0.0.1:1", &["get", "k"]);
    assert_eq!((code, stdout.as_str()), (1, ""));
    assert!(stderr.contains("annulus dev"), "{stderr}");
}

#[test]
fn a_restart_keeps_data_and_identities() {
    let state = tempfile::tempdir().unwrap();
    let dir = state.path().join("annulus/dev");
    let ring = DevRing::start(&dir, 3, &[]);
    let before = identities(&ring);
    ring.annulus(1, &["put", "k", "v"]).ok();
    let base_port = ring.base_port;
    assert_eq!(ring.stop(), 0);

    // The ring's directory says how many nodes it has, and their ports.
    let mut again = Command::new(env!("CARGO_BIN_EXE_annulus"));
    again.args(["dev", "--data-dir"]).arg(&dir);
    let ring = DevRing::start_with(again, &dir, base_port, 3);
    assert_eq!(identities(&ring), before);
    assert_eq!(ring.annulus(3, &["get", "k"]).ok().stdout, "v");
    // Without an endpoint, the command uses the ring in the default directory.
    let mut found = Command::new(env!("CARGO_BIN_EXE_annulus"));
    found.args(["get", "k"]).env("XDG_STATE_HOME", state.path());
    let found = found.env_remove("ANNULUS_ENDPOINT").output().unwrap();
    assert_eq!(found.stdout, b"v", "{found:?}");
    ring.kill_everything();

    let elsewhere = DevRing::start(&dir, 3, &[]);
    assert_eq!(identities(&elsewhere), before);
    assert_eq!(elsewhere.annulus(2, &["get", "k"]).ok().stdout, "v");
    let had = elsewhere.base_port;
    assert_eq!(elsewhere.stop(), 0);

    let ring_file = || std::fs::read(dir.join("ring.json")).unwrap();
    let (known, other) = (ring_file(), free_base_port(3));
    let _taken = TcpListener::bind(("127.0.0.1", other + 200)).unwrap();
    let refused = dev_command(&dir, other, 3, &[]).output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{said}");
    assert!(said.contains(&format!("goes on at {had}")), "{said}");
    assert_eq!(ring_file(), known, "it stays where it was");
}

#[test]
fn a_ring_waits_for_the_ports_of_nodes_that_are_ending() {
    let (dir, base_port) = (tempfile::tempdir().unwrap(), free_base_port(1));
    let taken = TcpListener::bind(("127.0.0.1", base_port + 100)).unwrap();
    std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(500)); // paced: like a killed node in its last fsync
        drop(taken);
    });
    DevRing::start_at(dir.path(), base_port, 1, &[]);
}

#[test]
fn nodes_end_with_their_supervisor_however_it_ends_and_even_if_they_stand_still() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    ring.annulus(1, &["put", "k", "v"]).ok();
    kill(ring.pid(2).unwrap(), Signal::SIGSTOP).unwrap();
    let (_, base_port, old) = ring.kill_supervisor();
    assert_eq!(old.len(), 3);
    eventually("no node is left", || old.iter().all(|pid| !is_alive(*pid)));
    let ring = DevRing::start_at(dir.path(), base_port, 3, &[]);
    assert_eq!(ring.annulus(1, &["get", "k"]).ok().stdout, "v");
}

#[test]
fn the_end_of_the_terminal_drains_a_ring_unless_it_is_to_outlive_that() {
    let dir = tempfile::tempdir().unwrap();
    let start = |wrapper: &[&str], options: &[&str]| {
        let base_port = free_base_port(2);
        let dev = dev_command(dir.path(), base_port, 2, options);
        let mut wrapped = Command::new(wrapper[0]);
        wrapped.args(&wrapper[1..]);
        wrapped.arg(dev.get_program()).args(dev.get_args());
        let variables = dev.get_envs();
        wrapped.envs(variables.filter_map(|(name, value)| Some((name, value?))));
        DevRing::start_with(wrapped, dir.path(), base_port, 2)
    };
    // These tests may themselves run under `nohup`, which their children would inherit.
    let ring = start(&["env", "--default-signal=HUP"], &[]);
    let nodes: Vec<_> = (1..=2).filter_map(|node| ring.pid(node)).collect();
    assert_eq!(ring.stop_by(Signal::SIGHUP), 0);
    assert!(nodes.iter().all(|pid| !is_alive(*pid)));

    // Started like by `nohup`, and without a reader for its output.
    let nohup = ["sh", "-c", r#"trap "" HUP; exec "$@" 2>&1"#, "sh"];
    let ring = start(&nohup, &["--respawn"]);
    ring.signal(Signal::SIGHUP);
    for node in [2, 1] {
        ring.kill_node(node);
        eventually("the node is started again", || ring.pid(node).is_some());
    }
    assert_eq!(ring.stop(), 0);
}

#[test]
fn a_node_whose_directory_is_gone_comes_back_as_itself_and_is_filled() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let before = identities(&ring);
    let keys: Vec<String> = (0..10).map(|number| format!("k{number}")).collect();
    for key in &keys {
        ring.annulus(1, &["put", key, "v"]).ok();
    }
    let base_port = ring.base_port;
    assert_eq!(ring.stop(), 0);
    std::fs::remove_dir_all(dir.path().join("node-2")).unwrap();

    let ring = DevRing::start_at(dir.path(), base_port, 3, &[]);
    assert_eq!(identities(&ring), before);
    for key in &keys {
        assert_eq!(ring.annulus(2, &["get", key]).ok().stdout, "v");
    }
    // Lost copies are filled only when no request can still rely on them, which takes 30 s.
    let unsound = || {
        let node = ring.annulus(1, &["node", "node-2", "-o", "json"]).ok();
        node.json()["report"]["vnodes_unsound"].as_u64()
    };
    assert_ne!(unsound(), Some(0), "an empty copy must not answer");
    within(3 * PATIENCE, "every copy is whole", || unsound() == Some(0));
    ring.kill_node(1);
    for key in &keys {
        assert_eq!(ring.annulus(2, &["get", key]).ok().stdout, "v");
    }
}

#[test]
fn a_node_is_replaced_without_a_wait_between_the_two_commands() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    ring.annulus(1, &["put", "k", "v"]).ok();
    let change = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
        command
            .arg("dev")
            .args(args)
            .arg("--data-dir")
            .arg(dir.path());
        command.output().unwrap()
    };
    let added = change(&["add"]);
    assert!(added.status.success(), "{added:?}");
    let status = ring.annulus(1, &["status", "-o", "json"]).json();
    // Its share of 256 partitions with three copies each is 192: the moves are not over, and may not have begun.
    let held = status["nodes"][3]["report"]["vnodes"].as_u64();
    assert!(held.unwrap_or_default() < 192, "{status}");
    let removed = change(&["remove", "node-2"]);
    assert!(removed.status.success(), "{removed:?}");
    within(4 * PATIENCE, "node-4 takes the place of node-2", || {
        let status = ring.annulus(1, &["status", "-o", "json"]).json();
        let nodes = status["nodes"].as_array().unwrap().iter();
        let names: Vec<&str> = nodes.map(|node| node["name"].as_str().unwrap()).collect();
        names == ["node-1", "node-3", "node-4"] && status["moves"].is_null()
    });
    assert_eq!(ring.annulus(4, &["get", "k"]).ok().stdout, "v");
}

#[test]
fn moves_wait_for_a_killed_node_until_it_is_started_by_hand() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &["--partitions", "16"]);
    ring.kill_node(2);
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command.args(["dev", "add", "--data-dir"]).arg(dir.path());
    let said = String::from_utf8(command.output().unwrap().stderr).unwrap();
    // It ends with this test, which holds its input.
    let mut by_hand = Command::new(node_program())
        .args(["--until-stdin-ends", "--config"])
        .arg(dir.path().join("node-2/config.yaml"))
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    within(2 * PATIENCE, "node-4 has its share", || {
        let status = ring.annulus(1, &["status", "-o", "json"]).json();
        status["nodes"][3]["report"]["vnodes"] == 12 && status["moves"].is_null()
    });
    assert!(said.contains("warning: node-2 has ended"), "{said}");
    by_hand.kill().unwrap();
    by_hand.wait().unwrap();
}

#[test]
fn a_node_whose_port_is_taken_is_not_added() {
    let (dir, base_port) = (tempfile::tempdir().unwrap(), free_base_port(2));
    let _ring = DevRing::start_at(dir.path(), base_port, 1, &[]);
    let port = base_port + 201;
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command.args(["dev", "add", "--data-dir"]).arg(dir.path());
    let said = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(said.contains(&format!("port {port} is not free")), "{said}");
    assert!(!dir.path().join("wanted.json").exists());
}

#[test]
fn a_node_without_its_directory_ends_and_can_leave() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 4, &[]);
    ring.annulus(1, &["put", "k", "v"]).ok();
    std::fs::remove_dir_all(dir.path().join("node-4")).unwrap();
    eventually("it takes no more writes", || {
        let status = ring.annulus(1, &["status", "-o", "json"]).json();
        status["ready_nodes"] == 3
    });
    let bench = "bench --keys 50 --concurrency 2 --operations 50 --duration 5s --warmup 1ms";
    let bench: Vec<&str> = bench.split(' ').collect();
    ring.annulus(1, &bench).ok(); // what is prepared goes to other owners
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command.args(["dev", "remove", "node-4", "--data-dir"]);
    let removed = command.arg(dir.path()).output().unwrap();
    assert!(removed.status.success(), "{removed:?}");
    within(4 * PATIENCE, "the others have its copies", || {
        let status = ring.annulus(1, &["status", "-o", "json"]).json();
        status["nodes"].as_array().unwrap().len() == 3 && status["moves"].is_null()
    });
    assert_eq!(ring.annulus(2, &["get", "k"]).ok().stdout, "v");
}

#[test]
fn a_lock_has_one_holder() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let locks = ["--keyspace", "locks"];
    let put = |node: u16, who: &str, only: &[&str]| {
        let command = [&["put", "leader", who, "-o", "json"][..], &locks, only].concat();
        ring.annulus(node, &command)
    };
    let held = put(1, "a", &["--if-absent"]).ok().json();
    assert_eq!(put(2, "b", &["--if-absent"]).code, 5);
    let version = held["version"].to_string();
    put(3, "a again", &["--if-version", &version]).ok();
    assert_eq!(put(1, "late", &["--if-version", &version]).code, 5);
    let get = [["get", "leader"], locks].concat();
    assert_eq!(ring.annulus(2, &get).ok().stdout, "a again");
    let seen = ring.annulus(2, &[&get[..], &["-o", "json"]].concat());
    let context = seen.ok().json()["context"].to_string();
    assert_eq!(put(3, "lost", &["--context", &context]).code, 2);
    assert_eq!(ring.annulus(2, &get).ok().stdout, "a again");
}

#[test]
fn with_respawn_a_killed_node_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &["--respawn"]);
    ring.kill_node(2);
    eventually("the node is back and serves", || {
        let status = ring.annulus(1, &["status", "-o", "json"]).ok().json();
        ring.pid(2).is_some() && status["ready_nodes"] == 3
    });
}

#[test]
fn a_ring_tells_where_keys_live_and_what_a_change_would_move() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 4, &[]);
    let ring_json = ring.annulus(4, &["ring", "-o", "json"]).ok().json();
    assert_eq!(ring_json["owners"].as_array().unwrap().len(), 256);
    let key = ring
        .annulus(1, &["ring", "--key", "k", "-o", "json"])
        .ok()
        .json();
    assert_eq!(key["owners"].as_array().unwrap().len(), 3);

    let plan = ring
        .annulus(1, &["ring", "plan", "--nodes", "5", "-o", "json"])
        .ok()
        .json();
    let fields: Vec<&String> = plan.as_object().unwrap().keys().collect();
    let known = ["estimate", "moves", "partitions", "replication_factor"];
    assert_eq!(fields, known);
    assert_eq!(
        (&plan["partitions"], &plan["replication_factor"]),
        (&256.into(), &3.into())
    );
    let moves = plan["moves"].as_array().unwrap();
    assert!(
        moves.len().abs_diff(256 * 3 / 5) <= 1,
        "not a fifth of the vnodes: {}",
        moves.len()
    );
    assert!(moves.iter().all(|step| step["to"] == "node-5"), "{plan}");
    let too_few = ring.annulus(1, &["ring", "plan", "--nodes", "2"]);
    assert_eq!(too_few.code, 2, "{too_few:?}");
}

#[test]
fn a_node_that_can_t_start_ends_the_ring_with_its_reason() {
    let dir = tempfile::tempdir().unwrap();
    let output = dev_command_with_program(dir.path(), "/bin/false");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(output.stdout, b"");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("can't start"),
        "{output:?}"
    );
}

fn dev_command_with_program(dir: &std::path::Path, program: &str) -> std::process::Output {
    Command::new(env!("CARGO_BIN_EXE_annulus"))
        .args(["dev", "--base-port", &free_base_port(3).to_string()])
        .arg("--data-dir")
        .arg(dir)
        .env("ANNULUS_NODE_BIN", program)
        .stdin(Stdio::null())
        .output()
        .unwrap()
}
