//! Settings of Redis, for `CONFIG GET` and `CONFIG SET`.
//!
//! Clients and test suites change how Redis stores its data, which has no meaning here. Such settings are remembered
//! while the node runs, but have no effect. A name that Redis does not know is refused. So is the setting for
//! notifications, because clients would wait for them in vain.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::arguments::{Arguments, shorten};
use super::failure::{Answered, Failure};
use super::glob;
use super::reply::Reply;
use super::session::Session;

/// Most bytes in a value.
const MAX_VALUE_BYTES: usize = 1_024;

/// Setting for which changes of keys Redis notifies clients. Here it can only be empty: none.
const NOTIFICATIONS: &str = "notify-keyspace-events";

/// Known settings with Redis's default values; those on how data is stored have the values that are true here.
const KNOWN: &[(&str, &str)] = &[
    ("active-expire-effort", "1"),
    ("activedefrag", "no"),
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("client-query-buffer-limit", "1073741824"),
    ("databases", "16"),
    ("hash-max-listpack-entries", "512"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "512"),
    ("hash-max-ziplist-value", "64"),
    ("hz", "10"),
    ("latency-monitor-threshold", "0"),
    ("lazyfree-lazy-eviction", "no"),
    ("lazyfree-lazy-expire", "no"),
    ("lazyfree-lazy-server-del", "no"),
    ("lazyfree-lazy-user-del", "no"),
    ("lazyfree-lazy-user-flush", "no"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("loglevel", "notice"),
    ("maxclients", "10000"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("maxmemory-samples", "5"),
    (NOTIFICATIONS, ""),
    ("proto-max-bulk-len", "536870912"),
    ("rdb-key-save-delay", "0"),
    ("sanitize-dump-payload", "no"),
    ("save", ""),
    ("set-max-intset-entries", "512"),
    ("slowlog-log-slower-than", "10000"),
    ("slowlog-max-len", "128"),
    ("tcp-keepalive", "60"),
    ("timeout", "0"),
    ("tracking-table-max-keys", "1000000"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

/// Settings that clients have changed.
#[derive(Debug, Default)]
pub(super) struct Settings(Mutex<BTreeMap<&'static str, Bytes>>);

impl Settings {
    /// Returns all settings whose names match one of the patterns.
    fn get(&self, patterns: &[Bytes]) -> Reply {
        let set = self.0.lock();
        let is_wanted = |name: &str| {
            let name = name.as_bytes();
            let mut patterns = patterns.iter();
            patterns.any(|pattern| glob::fits(&pattern.to_ascii_lowercase(), name))
        };
        let wanted = KNOWN.iter().filter(|(name, _)| is_wanted(name));
        let pairs = wanted.map(|(name, usual)| {
            let value = set.get(name).cloned();
            let value = value.unwrap_or_else(|| Bytes::from_static(usual.as_bytes()));
            (Reply::word(name), Reply::Bytes(value))
        });
        Reply::Map(pairs.collect())
    }

    /// Changes settings, given as alternating names and values; either all or none.
    fn set(&self, pairs: &[Bytes]) -> Answered {
        let mut changes = Vec::new();
        for pair in pairs.chunks(2) {
            let mut all = KNOWN.iter();
            let known = all.find(|(known, _)| pair[0].eq_ignore_ascii_case(known.as_bytes()));
            match (known, pair) {
                (Some((name, _)), [_, value]) if *name == NOTIFICATIONS && !value.is_empty() => {
                    return Err(Failure::known(
                        "ERR no channel tells of changed keys here: notify-keyspace-events can only be empty",
                    ));
                }
                (Some((name, _)), [_, value]) if value.len() <= MAX_VALUE_BYTES => {
                    changes.push((*name, value.clone()));
                }
                _ => {
                    let name = shorten(&pair[0]);
                    return Err(Failure::new(&format!(
                        "Unknown option or number of arguments for CONFIG SET - '{name}'"
                    )));
                }
            }
        }
        self.0.lock().extend(changes);
        Ok(Reply::OK)
    }
}

/// `CONFIG GET|SET|RESETSTAT`.
pub(super) fn config(session: &mut Session, words: &Arguments) -> Answered {
    let settings = &session.door.settings;
    match words.rest(2) {
        patterns @ [_, ..] if words.is(1, "GET") => {
            glob::check_length(patterns.iter().map(Bytes::len).sum())?;
            Ok(settings.get(patterns))
        }
        pairs @ [_, _, ..] if words.is(1, "SET") => settings.set(pairs),
        [] if words.is(1, "RESETSTAT") => Ok(Reply::OK),
        _ => Err(words.unknown_subcommand()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(words: &[&'static str]) -> Vec<Bytes> {
        words.iter().copied().map(Bytes::from).collect()
    }

    fn shown(settings: &Settings, pattern: &'static str) -> Vec<(Reply, Reply)> {
        match settings.get(&bytes(&[pattern])) {
            Reply::Map(pairs) => pairs,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn names_of_redis_are_remembered_and_others_refused_all_or_none() {
        let settings = Settings::default();
        assert_eq!(
            shown(&settings, "SAVE"),
            [(Reply::word("save"), Reply::word(""))]
        );
        assert!(shown(&settings, "*").len() > 30);
        let set = settings.set(&bytes(&["Save", "60 1", "hz", "20"]));
        assert_eq!(set, Ok(Reply::OK));
        assert_eq!(
            shown(&settings, "hz"),
            [(Reply::word("hz"), Reply::word("20"))]
        );
        for bad in [
            &["hz", "5", "unheard", "1"][..],
            &["hz", "5", "save"],
            &["hz", "5", NOTIFICATIONS, "KEA"],
        ] {
            assert!(settings.set(&bytes(bad)).is_err());
        }
        assert_eq!(
            shown(&settings, "hz"),
            [(Reply::word("hz"), Reply::word("20"))]
        );
    }

    #[test]
    fn the_names_are_in_order_and_known_once() {
        assert!(KNOWN.is_sorted_by(|(one, _), (next, _)| one < next));
    }
}
