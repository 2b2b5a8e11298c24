//! Tests of the `annulus` command in unusual situations: odd addresses, closed outputs, contexts from other programs.

mod relayed_node;
mod reporting_nodes;

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use crate::dev_process::{Answer, DevRing, annulus};
use annulus_proto::cluster::v1::{Problem, State};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Returns an output that is always full.
fn full() -> Stdio {
    File::options()
        .write(true)
        .open("/dev/full")
        .unwrap()
        .into()
}

/// Returns a pipe whose reader is gone.
fn closed() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

#[test]
fn an_output_that_takes_nothing_changes_no_result() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let run = |args: &[&str], (stdout, stderr): (Stdio, Stdio)| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
        command.args(["--endpoint", &ring.endpoint(1)]).args(args);
        let status = command.stdout(stdout).stderr(stderr).status();
        status.unwrap().code()
    };
    for output in [full, closed] {
        let both = || (output(), output());
        assert_eq!(run(&["put", "k", "v"], both()), Some(0));
        assert_eq!(run(&["put", "k", "v", "-o", "json"], both()), Some(0));
        assert_eq!(run(&["get", "nosuch"], both()), Some(3));
        assert_eq!(run(&["get", "nosuch", "-o", "yaml"], both()), Some(3));
        assert_eq!(run(&["get", "k"], (Stdio::null(), output())), Some(0));
        assert_eq!(run(&["delete", "k"], both()), Some(0));
        assert_eq!(run(&["node", "nosuch"], both()), Some(3));
    }
    let watched = run(&["status", "--watch"], (closed(), Stdio::null()));
    assert_eq!(
        watched,
        Some(0),
        "it goes on although nobody looks any more"
    );
}

#[test]
fn no_owners_are_named_for_a_keyspace_that_does_not_exist() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let answer = ring.annulus(1, &["ring", "--key", "k", "--keyspace", "nosuch"]);
    assert_eq!((answer.code, answer.stdout.as_str()), (3, ""), "{answer:?}");
}

#[test]
fn a_keyspace_that_exists_is_not_said_to_be_created() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    for said in ["created", "exists already"] {
        let answer = ring.annulus(1, &["keyspace", "create", "orders"]).ok();
        assert!(answer.stderr.contains(said), "{answer:?}");
    }
}

#[test]
fn a_value_is_read_changed_and_written_back() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let run = |args: &[&str]| ring.annulus(1, args);
    for value in ["1", "2", "3"] {
        run(&["put", "greeting", value]).ok();
    }
    assert_eq!(run(&["get", "greeting"]).ok().stdout, "3");

    // For an absent key, `jq -r .context` prints `null`.
    let absent = run(&["get", "new", "-o", "json"]);
    assert_eq!(
        (absent.code, &absent.json()["context"]),
        (3, &serde_json::Value::Null)
    );
    assert_eq!(run(&["delete", "new", "--context", "null"]).code, 3);
    run(&["put", "new", "v", "--context", "null"]).ok();
    let unguarded = run(&["put", "new", "v", "--keyspace", "locks", "--context=null"]);
    assert_eq!(unguarded.code, 2, "a write meanwhile would be replaced");
    let sloppy = run(&["delete", "new", "--keyspace", "types", "--sloppy"]);
    assert!(
        sloppy.code == 2 && sloppy.stderr.contains("--sloppy"),
        "{sloppy:?}"
    );

    run(&["put", "new", "w", "--blind", "--ttl", "1h"]).ok();
    let new = run(&["get", "new", "-o", "json"]).ok().json();
    let lives = new["values"].as_array().unwrap().iter();
    let lives: Vec<_> = lives.map(|value| value["ttl"].as_u64()).collect();
    assert!(
        lives.contains(&None) && lives.iter().flatten().all(|ttl| *ttl > 3000),
        "{new}"
    );
    let http = format!("http://127.0.0.1:{}/kv/new", ring.base_port + 101);
    let both = get_json(&http);
    assert_eq!(both["values"].as_array().unwrap().len(), 2, "{both}");
    run(&[
        "put",
        "new",
        "both",
        "--context",
        &both["context"].to_string(),
    ])
    .ok();
    assert_eq!(run(&["get", "new"]).ok().stdout, "both");

    let refused = run(&["get", "new", "--read-consistency", "4"]);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains("--read-consistency"), "{refused:?}");
}

fn get_json(url: &str) -> serde_json::Value {
    let http = reqwest::Client::builder()
        .tls_certs_only([])
        .no_proxy()
        .build()
        .unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { http.get(url).send().await.unwrap().json().await.unwrap() })
}

#[test]
fn options_that_a_benchmark_refuses_are_wrong_usage() {
    for wrong in [
        "--duration=2h",
        "--value-size=17MiB",
        "--add",
        "--operations=0",
    ] {
        let answer = annulus("127.0.0.1:1", &["bench", wrong]);
        assert_eq!(answer.code, 2, "{wrong}: {answer:?}");
    }
}

/// Fails unless each command line is refused as wrong usage, with a message that names the option.
fn assert_refused(lines: &[(&str, &str)]) {
    let state = tempfile::tempdir().unwrap();
    for (line, option) in lines {
        let ended = Command::new(env!("CARGO_BIN_EXE_annulus"))
            .args(line.split(' '))
            .env("ANNULUS_ENDPOINT", "127.0.0.1:1")
            .env("XDG_STATE_HOME", state.path())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.code(), Some(2), "{line}: {said}");
        assert!(said.contains(option), "{line}: {said}");
    }
}

#[test]
fn an_option_that_belongs_to_another_command_is_refused() {
    assert_refused(&[
        ("drain node-2 --endpoint orders", "--endpoint"),
        ("--from-secret app move cancel", "--from-secret"),
        ("dev remove node-2 --timeout 1m", "--timeout"),
        ("dev --nodes 5 add", "--nodes"),
        ("dev --secure remove node-2", "--secure"),
        ("ring --key k plan --nodes 4", "--key"),
        // This option counts, so the command gets as far as looking for the ring.
        ("dev --data-dir /nosuch add", "ring in /nosuch"),
    ]);
}

#[test]
fn a_command_that_prints_no_answer_refuses_a_format() {
    assert_refused(&[
        ("lock k -o json -- true", "--output"),
        ("completion bash -o yaml", "--output"),
        ("-o json dev add", "--output"),
        ("drain node-2 --output json", "--output"),
        ("move cancel -o json", "--output"),
    ]);
}

#[test]
fn an_option_that_the_others_leave_without_effect_is_refused() {
    let read = "--read-consistency";
    assert_refused(&[
        ("put k v --blind --read-consistency all", read),
        ("put k v --context null --read-consistency all", read),
        ("put k v --if-absent --read-consistency all", read),
        ("put k 1 --keyspace data --read-consistency all", read),
        ("delete k --context null --read-consistency all", read),
        ("bench --mix put --read-consistency all", read),
        ("bench --mix put --hot 50", "--hot"),
        ("bench --mix get --hot-writes 50", "--hot-writes"),
        ("ring --keyspace data", "--key <"),
    ]);
}

#[test]
fn a_benchmark_reports_only_times_that_it_has_measured() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let short = "bench --mix put --concurrency 1 --operations 3 --duration 1h --warmup 1ms -o json";
    let mut bench: Vec<&str> = short.split(' ').collect();
    bench.extend(["--via", "endpoint", "--no-batching"]);
    bench.extend(["--keyspace", relayed_node::UNWRITABLE]);
    let report = annulus(&endpoint, &bench).json();
    let (seconds, run) = (&report["duration_seconds"], &report["runs"][0]);
    assert!(seconds.as_f64().unwrap() < 60.0, "{report}");
    assert_eq!(&run["duration_seconds"], seconds, "{report}");
    assert!(run["p50_ms"].is_null() && run["max_ms"].is_null(), "{run}");
}

#[test]
fn a_wrong_endpoint_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let clients = ring.endpoint(1);
    let port = ring.base_port + 100;
    for form in [format!("http://{clients}"), format!(":{port}")] {
        annulus(&form, &["status"]).ok();
    }
    for (above, what) in [(1, "HTTP port"), (2, "other nodes"), (3, "operators")] {
        let address = format!("127.0.0.1:{}", port + above);
        for args in [&["get", "k"][..], &["put", "k", "v"], &["status"]] {
            let Answer { code, stderr, .. } = annulus(&address, args);
            assert_eq!(code, 1, "{address}: {stderr}");
            let is_named = stderr.contains(what) && stderr.contains(&clients);
            assert!(is_named, "{address} {args:?}: {stderr}");
        }
    }
    let of_redis_cluster = annulus(&format!(":{}", port + 5), &["get", "k"]).stderr;
    assert!(of_redis_cluster.contains(&clients), "{of_redis_cluster}");
    for wrong in ["127.0.0.1:99999", "127.0.0.1:abc", "::1:9700"] {
        let Answer { code, stderr, .. } = annulus(wrong, &["get", "k"]);
        assert_eq!(code, 2, "{wrong}: {stderr}");
        let from_environment = Command::new(env!("CARGO_BIN_EXE_annulus"))
            .args(["get", "k"])
            .env("ANNULUS_ENDPOINT", wrong)
            .output()
            .unwrap();
        assert_eq!(from_environment.status.code(), Some(2));
    }
}

#[test]
fn a_cluster_behind_one_forwarded_port_can_be_looked_at_and_measured() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let status = annulus(&endpoint, &["status", "-o", "json"]).ok().json();
    assert_eq!(status["health"]["state"], "degraded", "{status}");
    assert_eq!(status["problems"][0]["title"], "node-3 is down");
    let seen = [0_usize, 2].map(|node| status["nodes"][node]["seen"]["by_asked"].clone());
    assert_eq!(seen, ["alive", "down"], "{status}");
    let node = annulus(&endpoint, &["node", "node-1"]).ok();
    assert!(node.stderr.contains("--admin"), "{node:?}");
    let bench =
        "bench --mix put --keys 10 --concurrency 1 --operations 10 --duration 5s --warmup 1ms";
    let bench: Vec<&str> = bench.split(' ').collect();
    let bench = annulus(&endpoint, &bench).ok();
    assert!(bench.stderr.contains("--via endpoint"), "{bench:?}");
}

#[test]
fn a_silent_node_is_given_as_long_as_the_timeout_says() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let admin = format!("--admin={}", silent.local_addr().unwrap());
    // On a machine that stalls, the endpoint may not answer in time either.
    crate::dev_process::eventually("the node is given up after that time", || {
        let node = ["node", "node-1", &admin, "--timeout=300ms", "-o", "json"];
        let said = annulus(&endpoint, &node).stdout;
        said.contains("no answer within 300ms")
    });
}

#[test]
fn a_benchmark_fails_and_says_why_if_no_request_of_a_kind_succeeds() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let short = "bench --keys 1 --concurrency 1 --operations 3 --duration 1m --warmup 1ms";
    for mix in ["put,get", "get"] {
        let mut bench: Vec<&str> = short.split(' ').collect();
        bench.extend(["--via", "endpoint", "--no-batching", "--mix", mix]);
        bench.extend(["--keyspace", relayed_node::UNREADABLE]);
        let answer = annulus(&endpoint, &bench);
        assert_eq!(answer.code, 2, "{answer:?}");
        assert!(answer.stdout.contains("3 invalid_argument"), "{answer:?}");
        let why = "no get succeeded: --read-consistency: too many";
        assert!(answer.stderr.contains(why), "{answer:?}");
    }
}

#[test]
fn a_benchmark_reports_as_many_keys_as_it_has_used() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let short = "bench --mix put --keys 1 --concurrency 4 --operations 4 --warmup 1ms -o json";
    let mut bench: Vec<&str> = short.split(' ').collect();
    bench.extend(["--via", "endpoint", "--no-batching", "--cleanup=false"]);
    let report = annulus(&endpoint, &bench).ok().json();
    assert_eq!(report["keys"], 4, "{report}");
}

#[test]
fn a_benchmark_counts_the_requests_that_were_due_and_not_sent() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let put = |limit: &str| {
        let fast = "bench --mix put --rate 1000000 --concurrency 1 --warmup 1ms -o json";
        let mut bench: Vec<&str> = fast.split(' ').collect();
        bench.extend(["--via=endpoint", "--no-batching", "--cleanup=false", limit]);
        annulus(&endpoint, &bench).ok().json()["runs"][0].clone()
    };
    let run = put("--duration=200ms");
    assert!(run["errors"]["not_sent"].as_u64() > Some(100_000), "{run}");
    let run = put("--operations=4");
    assert!(run["errors"]["not_sent"].is_null(), "{run}");
}

#[test]
fn a_benchmark_that_wrote_nothing_names_no_keys_to_delete() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let short = "bench --keys 10 --concurrency 1 --operations 3 --duration 1m --warmup 1ms";
    for (mix, cleanup) in [("put", "--cleanup=true"), ("get", "--cleanup=false")] {
        let mut bench: Vec<&str> = short.split(' ').collect();
        bench.extend(["--via", "endpoint", "--no-batching", "--mix", mix]);
        bench.extend(["--keyspace", relayed_node::UNWRITABLE, cleanup]);
        let answer = annulus(&endpoint, &bench);
        assert_eq!(answer.code, 2, "{answer:?}");
        assert!(!answer.stderr.contains("bench-"), "{answer:?}");
    }
}

#[test]
fn a_benchmark_can_be_interrupted_while_it_deletes_its_keys() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(relayed_node::start());
    let short = "bench --mix put --keys 10 --concurrency 1 --operations 10 --duration 5s";
    let mut bench = Command::new(env!("CARGO_BIN_EXE_annulus"))
        .args(["--endpoint", &endpoint])
        .args(short.split(' '))
        .args(["--warmup", "1ms", "--keyspace", relayed_node::HELD])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let stderr = BufReader::new(bench.stderr.take().unwrap());
    let mut lines = stderr.lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("deleting the keys")));
    let pid = Pid::from_raw(bench.id().try_into().unwrap());
    kill(pid, Signal::SIGINT).unwrap();
    assert_eq!(lines.next().unwrap(), "warning: stopped");
    let hint = lines.next().unwrap();
    assert!(hint.contains("annulus delete --prefix bench-"), "{hint}");
    assert!(bench.wait().unwrap().success());
}

#[test]
fn nodes_whose_disks_hang_do_not_count_although_they_answer() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let status = |hung: &'static [&'static str]| {
        let endpoint = runtime.block_on(reporting_nodes::start(hung, State::default()));
        let mut answer = None;
        // On a machine that stalls, a node may not answer in time.
        crate::dev_process::eventually("all nodes answer", || {
            let said = annulus(&endpoint, &["status"]);
            let is_whole = said.stdout.matches(" serving ").count() == 3;
            answer = Some(said);
            is_whole
        });
        answer.unwrap()
    };
    let one = status(&["node-3"]).ok();
    assert!(one.stdout.contains("degraded: "), "{one:?}");
    assert!(one.stdout.contains("disk does not answer"), "{one:?}");
    let two = status(&["node-2", "node-3"]);
    assert_eq!(two.code, 4, "{two:?}");
}

#[test]
fn copies_that_a_rebuilding_node_does_not_list_are_not_counted_on() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(reporting_nodes::start_rebuilding());
    let status = annulus(&endpoint, &["status"]);
    assert_eq!(status.code, 4, "{status:?}");
}

#[test]
fn a_node_whose_hints_were_dropped_is_not_well_although_it_serves() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(reporting_nodes::start_after_dropped_hints());
    // On a machine that stalls, a node may not answer in time.
    crate::dev_process::eventually("the status names the node", || {
        let said = annulus(&endpoint, &["status"]).stdout;
        said.contains("see the problem of node-3") && said.contains("missed writes in 7 ")
    });
}

#[test]
fn a_site_that_is_joining_is_not_available() {
    let joining = State {
        problems: vec![Problem {
            id: "AnnulusSiteJoining".to_owned(),
            severity: "warning".to_owned(),
            title: "this site is joining".to_owned(),
            ..Problem::default()
        }],
        ..State::default()
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(reporting_nodes::start(&[], joining));
    // On a machine that stalls, a node may not answer in time.
    crate::dev_process::eventually("the status says that keys are refused", || {
        let status = annulus(&endpoint, &["status"]);
        status.code == 4 && status.stdout.contains("unavailable: this site is joining")
    });
}

/// Starts `annulus status --watch` with pipes as its outputs.
fn watch(endpoint: &str, more: &[&str]) -> std::process::Child {
    Command::new(env!("CARGO_BIN_EXE_annulus"))
        .args(["--endpoint", endpoint, "status", "--watch"])
        .args(more)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn each_watched_status_is_a_yaml_document_of_its_own() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = runtime.block_on(reporting_nodes::start(&[], State::default()));
    let mut watching = watch(&endpoint, &["-o", "yaml"]);
    let stdout = BufReader::new(watching.stdout.take().unwrap());
    let first = stdout.lines().next();
    watching.kill().unwrap();
    watching.wait().unwrap();
    assert_eq!(first.unwrap().unwrap(), "---");
}

#[test]
fn wrong_usage_ends_a_watch() {
    let mut watching = watch("127.0.0.1:1", &["--ca", "/nosuch"]);
    let stderr = BufReader::new(watching.stderr.take().unwrap());
    // A watch that goes on says the same again.
    let said: Vec<_> = stderr.lines().take(2).collect();
    watching.kill().unwrap();
    assert_eq!(watching.wait().unwrap().code(), Some(2), "{said:?}");
}

/// Returns what bash suggests for the last of these words.
fn offered(words: &[&str]) -> Vec<String> {
    let script = r#"
        source <("$0" completion bash)
        COMP_WORDS=(annulus "$@")
        COMP_CWORD=$#
        registered=$(complete -p annulus)
        [[ $registered == *default* ]] && echo "files for all that nothing fits"
        function=${registered#*-F }
        "${function%% *}" annulus "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
        printf '%s\n' "${COMPREPLY[@]}"
    "#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script, env!("CARGO_BIN_EXE_annulus")]);
    let output = bash.args(words).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let offered = text.lines().filter(|word| !word.is_empty());
    offered.map(str::to_owned).collect()
}

#[test]
fn bash_completes_what_can_stand_there() {
    let nothing: [&str; 0] = [];
    assert_eq!(offered(&["get", ""]), nothing, "a key is no option");
    assert_eq!(offered(&["get", "k", "--timeout", ""]), nothing);
    assert_eq!(offered(&["get", "--keys"]), ["--keyspace"]);
    assert_eq!(offered(&["status", "-o", "j"]), ["json"]);
    assert_eq!(offered(&["dev", "re"]), ["remove"]);
    let subcommands = offered(&["dev", ""]);
    let are_words = subcommands.iter().all(|word| !word.starts_with('-'));
    assert!(are_words && subcommands.len() > 1, "{subcommands:?}");
}

#[tokio::test]
async fn a_lock_behind_one_address_leaves_a_dead_connection_in_time() {
    use tokio::io::AsyncReadExt as _;

    let path = crate::forgetful_path::ForgetfulPath::to(relayed_node::start().await).await;
    let mut holder = tokio::process::Command::new(env!("CARGO_BIN_EXE_annulus"))
        .args(["--endpoint", &path.address, "--timeout", "12s"])
        .args(["lock", "k", "--ttl", "600s", "--", "sh", "-c", "echo; cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    holder.stdout.as_mut().unwrap().read_u8().await.unwrap();
    path.forget();
    drop(holder.stdin.take());
    let ended = holder.wait_with_output().await.unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{ended:?}");
    assert!(!said.contains("could not be released"), "{said}");
}

#[test]
fn a_folder_that_does_not_exist_is_not_listed_as_one_without_backups() {
    let dir = tempfile::tempdir().unwrap();
    let list = |place: &str| annulus("127.0.0.1:1", &["backup", "list", place]);
    let empty = dir.path().to_str().unwrap();
    list(empty).ok();
    let missing = list(&format!("{empty}/nosuch"));
    assert_eq!(missing.code, 1, "{missing:?}");
    assert!(missing.stderr.contains("nosuch"), "{missing:?}");
}
