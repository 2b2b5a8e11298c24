use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::time::Duration;

use annulus_proto::model::Consistency;
use annulus_replica::keyspace::{ConflictPolicy, Durability};

use super::{Config, EngineKind};

const LEAST: &str = "{name: a, data_dir: /d, context_key_file: /k, open: true}";

fn refusal(yaml: &str) -> String {
    let config = Config::parse(yaml);
    config
        .and_then(|config| config.validate())
        .unwrap_err()
        .to_string()
}

#[test]
fn all_but_four_fields_have_defaults() {
    let config = Config::parse(LEAST).unwrap();
    config.validate().unwrap();
    assert_eq!(config.listen.admin.port(), 9603);
    let listen = &config.listen;
    let between_nodes = [listen.peer, listen.admin];
    let for_clients = [listen.grpc, listen.http, listen.redis, listen.redis_cluster];
    for address in between_nodes.into_iter().chain(for_clients) {
        assert_eq!(address.ip(), Ipv6Addr::UNSPECIFIED, "{address}");
    }
    assert_eq!(
        config.limits.default_request_timeout,
        Duration::from_secs(2)
    );
    assert_eq!(config.storage.engine, EngineKind::Rocksdb);
}

#[test]
fn every_section_is_read() {
    let config = Config::parse(
        r#"
name: a
data_dir: /d
context_key_file: /k
open: true
listen: {grpc: "127.0.0.1:0", http: "[::1]:1"}
consistency: {read: 1, write: ALL}
limits: {max_connections: 5, default_request_timeout: 500ms}
storage: {engine: memory, compaction: universal, blob_min_bytes: 4096}
hints: {window: 1h, ttl: 2h, max_bytes: 1000, replay_jitter: 0s}
anti_entropy: {interval: 5m, bytes_per_second: 1000000}
redis: {databases: {0: types, 1: carts}, allow_flush: true}
keyspaces:
  data: {read: one}
  locks: {conflict: strong, default_ttl: 15}
  sessions: {conflict: lww, write: 2, default_ttl: 60, durability: async, max_value_bytes: 100, allow_sloppy: true}
log: {level: debug, format: json}
drain_timeout: 1s
"#,
    )
    .unwrap();
    config.validate().unwrap();
    let levels = config.consistency;
    let keyspaces = config.first_keyspaces().unwrap();
    let keyspaces = keyspaces
        .into_iter()
        .map(|(name, rules)| rules.keyspace(name, levels).unwrap());
    let keyspaces: Vec<_> = keyspaces.collect();
    let named = |name: &str| {
        keyspaces
            .iter()
            .find(|it| it.name.as_str() == name)
            .unwrap()
    };
    let sessions = named("sessions");
    assert_eq!(sessions.conflict, ConflictPolicy::Lww);
    assert_eq!(sessions.read, "1".parse::<Consistency>().unwrap());
    assert_eq!(sessions.write, "2".parse::<Consistency>().unwrap());
    assert_eq!(sessions.durability, Durability::Async);
    assert!(sessions.allow_sloppy);
    assert_eq!(config.redis.databases[&1], "carts");
    assert_eq!(config.hints.max_bytes_on(5_000), 500);
    assert_eq!(config.hints.max_bytes_on(1 << 40), 1000);
    assert_eq!(sessions.default_ttl.unwrap().seconds(), 60);
    let kv = named("kv");
    assert_eq!(kv.conflict, ConflictPolicy::Siblings);
    assert_eq!(kv.write, Consistency::All);
    assert!(!kv.allow_sloppy);
    let data = named("data");
    assert_eq!(
        (data.conflict, data.read),
        (ConflictPolicy::Lww, Consistency::One)
    );
    let locks = named("locks");
    assert_eq!(
        (locks.conflict, locks.read, locks.write),
        (
            ConflictPolicy::Strong,
            Consistency::Quorum,
            Consistency::Quorum
        )
    );
    assert_eq!(locks.default_ttl.unwrap().seconds(), 15);
}

#[test]
fn numbers_may_be_in_quotes() {
    let quoted = r#"redis: {databases: {"1": carts}}, limits: {max_connections: "5"}, open"#;
    let config = Config::parse(&LEAST.replace("open", quoted)).unwrap();
    assert_eq!(config.redis.databases[&1], "carts");
    assert_eq!(config.limits.max_connections, 5);
}

#[test]
fn a_bad_field_is_named() {
    for (yaml, named) in [
        ("{}", "name"),
        ("{name: a b, data_dir: /d, context_key_file: /k}", "name"),
        ("{name: a, context_key_file: /k}", "data_dir"),
        ("{name: a, data_dir: /d}", "context_key_file"),
        ("{nam: a}", "nam"),
        ("{limits: {max_connection: 1}}", "max_connection"),
        ("{consistency: {read: most}}", "most"),
        ("{drain_timeout: fast}", "fast"),
    ] {
        assert!(refusal(yaml).contains(named), "{yaml}: {}", refusal(yaml));
    }
    for (field, named) in [
        ("limits: {max_connections: 0}", "limits.max_connections"),
        ("traces: {endpoint: collector}", "traces.endpoint"),
        (
            "limits: {max_request_timeout: 31s}",
            "limits.max_request_timeout",
        ),
        (
            "limits: {default_request_timeout: 31s}",
            "limits.default_request_timeout",
        ),
        ("storage: {memtable_bytes: 1}", "storage.memtable_bytes"),
        ("hints: {ttl: 24h}", "hints.ttl"),
        ("hints: {ttl: 23h 50m}", "hints.ttl"),
        ("hints: {ttl: 0s}", "hints.ttl"),
        ("hints: {max_disk_percent: 101}", "hints.max_disk_percent"),
        ("hints: {max_waiting: 0}", "hints.max_waiting"),
        ("hints: {probe_interval: 0s}", "hints.probe_interval"),
        (
            "hints: {receive_bytes_per_second: 0}",
            "hints.receive_bytes_per_second",
        ),
        ("gossip: {fanout: 0}", "gossip.fanout"),
        ("gossip: {probe_timeout: 2s}", "gossip.probe_timeout"),
        ("gossip: {down_after: 1s}", "gossip.down_after"),
        ("anti_entropy: {interval: 1ms}", "anti_entropy.interval"),
        ("anti_entropy: {bound: 1m}", "anti_entropy.bound"),
        (
            "anti_entropy: {leaves_per_round: 0}",
            "anti_entropy.leaves_per_round",
        ),
        ("reaping: {age: 3h}", "reaping.age"),
        ("reaping: {max_clock_skew: 21h}", "reaping.age"),
        ("reaping: {age: 3h 10m}", "reaping.age"),
        ("reaping: {interval: 0s}", "reaping.interval"),
        ("moves: {streams: 0}", "moves"),
        ("moves: {page_bytes: 0}", "moves.page_bytes"),
        ("reaping: {keys_per_second: 0}", "reaping.keys_per_second"),
        (
            "storage: {free_space: {values_percent: 10}}",
            "storage.free_space",
        ),
        ("storage: {rebuild: {retry: 0s}}", "storage.rebuild"),
        ("storage: {slow_disk: {every: 0s}}", "storage.slow_disk"),
        ("redis: {databases: {0: data}}", "redis.databases.0"),
        ("redis: {databases: {1: carts}}", "redis.databases.0"),
        ("keyspaces: {A: {}}", "keyspaces.A"),
        (
            "keyspaces: {a: {default_ttl: -1}}",
            "keyspaces.a.default_ttl",
        ),
        (
            "keyspaces: {a: {max_value_bytes: 0}}",
            "keyspaces.a.max_value_bytes",
        ),
        (
            "keyspaces: {data: {conflict: siblings}}",
            "keyspaces.data.conflict",
        ),
        (
            "keyspaces: {data: {conflict: strong}}",
            "keyspaces.data.conflict",
        ),
        (
            "keyspaces: {kv: {conflict: strong}}",
            "keyspaces.kv.conflict",
        ),
        (
            "keyspaces: {a: {conflict: strong, read: one}}",
            "keyspaces.a.read",
        ),
        (
            "keyspaces: {a: {conflict: strong, write: all}}",
            "keyspaces.a.write",
        ),
        (
            "keyspaces: {a: {conflict: strong, durability: async}}",
            "keyspaces.a.durability",
        ),
        (
            "keyspaces: {a: {conflict: strong, allow_sloppy: true}}",
            "keyspaces.a.allow_sloppy",
        ),
    ] {
        let yaml = format!("{{name: a, data_dir: /d, context_key_file: /k, {field}}}");
        assert!(refusal(&yaml).contains(named), "{yaml}: {}", refusal(&yaml));
    }
}

#[test]
fn only_rates_of_scans_that_are_not_given_follow_the_data() {
    let rates = |yaml: &str| {
        let config = Config::parse(yaml).unwrap();
        let pace = config.reaping.pace(&config.limits);
        let scrub = config.anti_entropy.scrub();
        [
            (pace.scan_bytes_per_second, pace.scan_within),
            (scrub.bytes_per_second, scrub.within),
        ]
    };
    let hours = |hours: u64| Some(Duration::from_secs(hours * 3600));
    assert_eq!(
        rates(LEAST),
        [(8 << 20, hours(24)), (10_000_000, hours(84))]
    );
    let given = format!(
        "{{{}, reaping: {{scan_bytes_per_second: 5}}, anti_entropy: {{scrub_bytes_per_second: 5000}}}}",
        LEAST.trim_matches(['{', '}'])
    );
    assert_eq!(rates(&given), [(5, None), (5000, None)]);
}

#[test]
fn a_short_reap_age_needs_short_lives_of_everything_else() {
    let yaml = format!(
        "{{{}, reaping: {{age: 3s, max_clock_skew: 500ms}}, hints: {{ttl: 1s}}, \
         limits: {{max_request_timeout: 1s, default_request_timeout: 1s}}}}",
        LEAST.trim_matches(['{', '}'])
    );
    let config = Config::parse(&yaml).unwrap();
    config.validate().unwrap();
    assert_eq!(config.reaping.rule().age, Duration::from_secs(3));
    let settle = config.reaping.pace(&config.limits).settle;
    assert_eq!(
        settle,
        Duration::from_secs(11),
        "hints are under way for 10 s"
    );
}

#[test]
fn who_believes_everybody_is_reached_from_elsewhere_only_where_that_is_said() {
    let with = |more: &str| format!("{{name: a, data_dir: /d, context_key_file: /k, {more}}}");
    let loopback = "grpc: '127.0.0.1:0', http: '[::1]:0', peer: '127.0.0.2:0', \
                    admin: '127.0.0.1:0', redis: '127.0.0.1:0'";
    let refused = refusal(&with(""));
    assert!(refused.contains("listen.grpc"), "{refused}");
    let refused = refusal(&with(&format!("listen: {{{loopback}}}")));
    assert!(refused.contains("listen.redis_cluster"), "{refused}");
    for allowed in [
        format!("listen: {{{loopback}, redis_cluster: '[::ffff:127.0.0.1]:0'}}"),
        "tls_dir: /t".to_owned(),
        "open: true".to_owned(),
    ] {
        let config = Config::parse(&with(&allowed)).unwrap();
        config.validate().unwrap();
    }
}

/// The parser is the only list of the settings: it names a section's fields when it refuses an unknown one.
#[test]
fn the_reference_has_each_setting() {
    let page = include_str!("../../../docs/operations/settings.md");
    let rows = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut sections: BTreeMap<Vec<&str>, BTreeSet<&str>> = BTreeMap::new();
    for row in rows {
        let path: Vec<_> = row.split('.').collect();
        // A name in capitals stands for any key of a map.
        let fields = path
            .iter()
            .enumerate()
            .filter(|(_, name)| **name != name.to_uppercase());
        for (depth, field) in fields {
            sections
                .entry(path[..depth].to_vec())
                .or_default()
                .insert(field);
        }
    }
    assert!(sections.len() > 10, "{sections:?}");
    for (section, documented) in sections {
        let nest = |inner, name| format!("{{{name}: {inner}}}");
        let yaml = section.iter().rev().fold("{zzz: 1}".to_owned(), nest);
        let refused = Config::parse(&yaml).unwrap_err().to_string();
        let (_, expected) = refused.split_once(", expected ").expect(&refused);
        let known: BTreeSet<_> = expected
            .lines()
            .next()
            .unwrap()
            .split('`')
            .skip(1)
            .step_by(2)
            .collect();
        assert_eq!(documented, known, "the settings under {section:?}");
    }
}
