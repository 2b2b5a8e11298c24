//! Settings for replication between sites: clusters in different places that hold the same keyspaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use annulus_cluster::site_notes::{Gate, Home, SiteNotes};
use annulus_cluster::sites::{CALL_TIMEOUT, Settings};
use annulus_proto::model::{KeyspaceName, is_address};
use annulus_replica::replica::Replica;
use serde::Deserialize;

use super::{ConfigError, Limits, fields, refuse};

/// Most bytes in a site's name.
const MAX_NAME_BYTES: usize = 63;

/// Settings for replication between sites. Default: no other sites.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Sites {
    /// Name of this site, as the other sites know it.
    pub name: String,
    /// Address for nodes of other sites. Default `[::]:9606`. Without certificates (`tls_dir`, with `sites.crt`) only a
    /// loopback address is allowed.
    pub listen: SocketAddr,
    /// Keyspaces replicated to all sites, by the names that users gave them. Default `[kv]`.
    pub keyspaces: BTreeSet<String>,
    /// The other sites by name, each with the addresses (`host:port`) of some of its nodes. Default: none.
    pub others: BTreeMap<String, Vec<String>>,
    /// Whether this site is new, and refuses requests in shared keyspaces until another one has sent it all data.
    /// Default false.
    pub join: bool,
    /// Keyspaces that one site serves for all, by the names that users gave them. The other sites refuse their requests,
    /// and say where to go. Default: none.
    pub homes: BTreeMap<String, Home>,
    /// Bytes of memory, per other site, for the names of keys that it still lacks. Keys that do not fit are found by
    /// comparing partitions. Default 64 MiB.
    pub notes_bytes: usize,
    /// Interval at which the keys that have changed are compared with another site. Default 10m.
    #[serde(deserialize_with = "fields::duration")]
    pub compare_interval: Duration,
    /// Long-term average of bytes per second that comparisons with one other site may send. Default 10,000,000.
    pub compare_bytes_per_second: u64,
}

impl Default for Sites {
    fn default() -> Self {
        Self {
            name: String::new(),
            listen: SocketAddr::from((Ipv6Addr::UNSPECIFIED, 9606)),
            keyspaces: BTreeSet::from([KeyspaceName::kv().as_str().to_owned()]),
            others: BTreeMap::new(),
            join: false,
            homes: BTreeMap::new(),
            notes_bytes: 64 << 20,
            compare_interval: Duration::from_secs(600),
            compare_bytes_per_second: 10_000_000,
        }
    }
}

impl Sites {
    /// Returns for how long a write may count confirmations. Those from other sites are not bound by `limits`.
    pub(super) fn longest_request(&self, limits: &Limits) -> Duration {
        if self.others.is_empty() {
            return limits.max_request_timeout;
        }
        limits.max_request_timeout.max(CALL_TIMEOUT)
    }

    pub(super) fn validate(&self, tls_dir: &Path) -> Result<(), ConfigError> {
        if self.others.is_empty() {
            if self.join || !self.homes.is_empty() {
                return refuse("sites.others", "must name a site, beside `join` or `homes`");
            }
            return Ok(());
        }
        if let Some(reason) = self.homes.iter().find_map(|home| self.fault_of(home)) {
            return refuse("sites.homes", reason);
        }
        if !is_site_name(&self.name) || !self.others.keys().all(|name| is_site_name(name)) {
            let reason = "must be 1 to 63 letters, digits or '-', as those of others";
            return refuse("sites.name", reason);
        }
        if self.others.contains_key(&self.name) {
            return refuse("sites.others", "has this site itself");
        }
        if let Some(wrong) = self.others.values().flatten().find(|it| !is_address(it)) {
            let reason = format!("{wrong:?} is not an address such as orders.example:9606");
            return refuse("sites.others", reason);
        }
        if self.others.values().any(Vec::is_empty) {
            let reason = "must have an address such as orders.example:9606 for each site";
            return refuse("sites.others", reason);
        }
        let is_no_name = |name: &&String| KeyspaceName::new(name).is_err();
        if let Some(wrong) = self.keyspaces.iter().find(is_no_name) {
            let reason = format!("{wrong:?} is not a name of a keyspace");
            return refuse("sites.keyspaces", reason);
        }
        if tls_dir.as_os_str().is_empty() && !self.listen.ip().is_loopback() {
            let reason = "must be a loopback address: nodes without certificates (tls_dir) are open to everybody there";
            return refuse("sites.listen", reason);
        }
        if self.notes_bytes < 1 << 16 {
            return refuse("sites.notes_bytes", "must be 65,536 at least");
        }
        if self.compare_interval < Duration::from_secs(1) {
            return refuse("sites.compare_interval", "must be 1s at least");
        }
        if self.compare_bytes_per_second < 1000 {
            return refuse("sites.compare_bytes_per_second", "must be 1,000 at least");
        }
        Ok(())
    }

    /// Returns what is wrong with the home of a keyspace, if anything is.
    fn fault_of(&self, (keyspace, home): (&String, &Home)) -> Option<String> {
        let fault = if KeyspaceName::new(keyspace).is_err() {
            "is not a name of a keyspace"
        } else if self.keyspaces.contains(keyspace) {
            "is shared, so it can't have a home"
        } else if home.site != self.name && !self.others.contains_key(&home.site) {
            "must have its home at this site or one of the others"
        } else if !is_address(&home.address) {
            "must have an address such as orders.example:9600"
        } else {
            return None;
        };
        Some(format!("{keyspace:?} {fault}"))
    }

    /// Returns an empty record of the keys that the other sites still lack, with what this site does not serve.
    pub(crate) fn notes(&self, own: &Replica) -> SiteNotes {
        let mut elsewhere = self.homes.clone();
        elsewhere.retain(|_, home| home.site != self.name);
        let gate = Gate::new(self.join, elsewhere);
        if self.join && own.site_has_joined() {
            gate.open();
        }
        let others = self.others.keys().cloned();
        SiteNotes::new(others, self.keyspaces.clone(), self.notes_bytes).behind(gate)
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings {
            name: self.name.clone(),
            others: self.others.clone(),
            compare_interval: self.compare_interval,
            compare_bytes_per_second: self.compare_bytes_per_second,
        }
    }
}

fn is_site_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(change: impl FnOnce(&mut Sites)) -> String {
        let mut sites = Sites {
            name: "fra".to_owned(),
            listen: "127.0.0.1:9606".parse().unwrap(),
            others: BTreeMap::from([("ams".to_owned(), vec!["ams.example:9606".to_owned()])]),
            ..Sites::default()
        };
        assert!(sites.validate(Path::new("")).is_ok());
        change(&mut sites);
        sites.validate(Path::new("")).unwrap_err().to_string()
    }

    #[test]
    fn what_can_not_work_is_refused_by_its_field() {
        let refused = refusal(|sites| sites.listen = Sites::default().listen);
        assert!(refused.contains("sites.listen"), "{refused}");
        let refused = refusal(|sites| sites.name = "ams".to_owned());
        assert!(refused.contains("sites.others"), "{refused}");
        let refused = refusal(|sites| sites.name.clear());
        assert!(refused.contains("sites.name"), "{refused}");
        let refused = refusal(|sites| sites.keyspaces = BTreeSet::from(["Kv".to_owned()]));
        assert!(refused.contains("sites.keyspaces"), "{refused}");
        let refused = refusal(|sites| (sites.join, sites.others) = (true, BTreeMap::new()));
        assert!(refused.contains("sites.others"), "{refused}");
        let url = BTreeMap::from([("ams".to_owned(), vec!["https://ams:9606".to_owned()])]);
        let refused = refusal(|sites| sites.others = url);
        assert!(refused.contains("https://ams:9606"), "{refused}");
        for (keyspace, site) in [("kv", "ams"), ("locks", "zrh")] {
            let (site, address) = (site.to_owned(), "far.example:9600".to_owned());
            let homes = BTreeMap::from([(keyspace.to_owned(), Home { site, address })]);
            let refused = refusal(|sites| sites.homes = homes);
            assert!(refused.contains("sites.homes"), "{refused}");
        }
    }

    #[test]
    fn a_lost_copy_waits_for_writes_from_other_sites_however_short_requests_are() {
        let waits = |sites: &str| {
            let yaml = format!("limits: {{max_request_timeout: 3s}}\n{sites}");
            let settings = crate::config::Config::parse(&yaml).unwrap().components();
            [
                settings.rebuild.longest_request,
                settings.moves.longest_request,
            ]
        };
        assert_eq!(waits(""), [Duration::from_secs(3); 2]);
        let sites =
            "sites: {name: fra, listen: '127.0.0.1:9606', others: {ams: ['ams.example:9606']}}";
        assert_eq!(waits(sites), [CALL_TIMEOUT; 2]);
    }

    #[test]
    fn a_cluster_alone_needs_nothing() {
        assert!(Sites::default().validate(Path::new("")).is_ok());
    }
}
