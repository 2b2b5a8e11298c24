//! Sites: other clusters that hold the same keyspaces. Decides when a cluster can take part, and builds the Service by
//! which the others reach it.

use annulus_proto::model::{KeyspaceName, is_address};
use annulus_tls::are_authorities;

use crate::cluster_controller::build::sites_service;
use crate::cluster_controller::spec::validate::{InvalidSpec, ValidCluster};
use crate::cluster_controller::writes::apply::Applier;
use crate::cluster_controller::writes::write_error::WriteError;
use crate::context::Context;
use crate::crd::{Encryption, Sites};
use crate::names;

impl ValidCluster {
    /// Returns the settings for other sites, once the cluster's pods have the certificates that sites authenticate each
    /// other by.
    pub(crate) fn linked_sites(&self) -> Option<&Sites> {
        self.sites.as_ref().filter(|_| self.is_certified)
    }
}

/// Checks the settings for other sites: they need encryption, because sites authenticate each other by certificates.
pub(crate) fn valid_sites(
    sites: Option<&Sites>,
    nodes: Encryption,
) -> Result<Option<Sites>, InvalidSpec> {
    if sites.is_some() && nodes == Encryption::Disabled {
        let expected =
            "Optional or Required beside spec.sites: other sites know nodes by certificates";
        return Err(InvalidSpec::text("tls.nodes", "Disabled", expected));
    }
    sites.map(check_others).transpose()?;
    sites.map(check_homes).transpose()?;
    Ok(sites.cloned())
}

/// Checks what nodes would refuse to start with.
fn check_others(sites: &Sites) -> Result<(), InvalidSpec> {
    let refuse = |field, value: &str, expected| Err(InvalidSpec::text(field, value, expected));
    let mut keyspaces = sites.keyspaces.iter();
    if let Some(name) = keyspaces.find(|it| KeyspaceName::new(it).is_err()) {
        return refuse("sites.keyspaces", name, "the name of one keyspace");
    }
    for (at, other) in sites.others.iter().enumerate() {
        if other.name == sites.name {
            return refuse("sites.others", &other.name, "another site than this one");
        }
        if sites.others[..at].iter().any(|it| it.name == other.name) {
            return refuse("sites.others", &other.name, "a site that is named once");
        }
        if let Some(wrong) = other.addresses.iter().find(|it| !is_address(it)) {
            let expected = "an address such as orders.example:9606";
            return refuse("sites.others", wrong, expected);
        }
        if !are_authorities(&other.authority) {
            let expected =
                "a site whose authority is PEM with its line breaks, as in its ConfigMap";
            return refuse("sites.others", &other.name, expected);
        }
    }
    Ok(())
}

/// Checks that each keyspace with a home has one, at a site that is named, and is not shared.
fn check_homes(sites: &Sites) -> Result<(), InvalidSpec> {
    let refuse = |value: &str, expected| Err(InvalidSpec::text("sites.homes", value, expected));
    for (at, home) in sites.homes.iter().enumerate() {
        let is_known =
            home.site == sites.name || sites.others.iter().any(|it| it.name == home.site);
        let has_another = sites.homes[..at]
            .iter()
            .any(|it| it.keyspace == home.keyspace);
        let is_name = KeyspaceName::new(&home.keyspace).is_ok();
        if !is_known {
            let expected = "the name of this site or of one in sites.others";
            return refuse(&home.site, expected);
        }
        if !is_name || has_another || sites.keyspaces.contains(&home.keyspace) {
            let expected = "a keyspace that has no other home and is not in sites.keyspaces";
            return refuse(&home.keyspace, expected);
        }
        if !is_address(&home.address) {
            return refuse(&home.address, "an address such as orders.example:9600");
        }
    }
    Ok(())
}

/// Creates, updates or deletes the Service for other sites. Returns the errors.
pub(crate) async fn apply_sites<N>(
    cluster: &ValidCluster,
    context: &Context<N>,
) -> Vec<WriteError> {
    let (cache, mut errors) = (&context.cache, Vec::new());
    let to = Applier::new(cluster, context);
    if let Some(desired) = sites_service(cluster) {
        to.apply_service(cache, &desired, &mut errors).await;
    } else {
        let name = names::sites_service(&cluster.name);
        errors.extend(to.remove(&cache.services, &name).await.err());
    }
    errors
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_tls::{Authority, Lifetime};
    use serde_json::json;

    use super::*;
    use crate::cluster_controller::build::revision;
    use crate::cluster_controller::spec::validate::validate;
    use crate::fixtures;

    fn authority() -> String {
        let (from, until) = (Duration::ZERO, Duration::from_secs(1));
        Authority::make("ams", Lifetime { from, until })
            .unwrap()
            .1
            .certificate
    }

    #[test]
    fn what_would_keep_nodes_from_starting_is_refused() {
        let is_accepted = |name: &str, authority: String, keyspace: &str| {
            let others = json!([{"name": name, "addresses": ["a:1"], "authority": authority}]);
            let sites = json!({"name": "fra", "keyspaces": [keyspace], "others": others});
            check_others(&serde_json::from_value(sites).unwrap()).is_ok()
        };
        assert!(is_accepted("ams", authority(), "kv"));
        assert!(!is_accepted("fra", authority(), "kv"));
        assert!(!is_accepted("ams", authority().replace('\n', " "), "kv"));
        assert!(!is_accepted("ams", authority(), "session-*"));
    }

    #[test]
    fn each_site_is_named_once_with_addresses_that_can_be_dialled() {
        let is_accepted = |name: &str, address: &str, home: &str| {
            let other =
                |name| json!({"name": name, "addresses": [address], "authority": authority()});
            let homes = json!([{"keyspace": "locks", "site": "ams", "address": home}]);
            let sites =
                json!({"name": "fra", "others": [other("ams"), other(name)], "homes": homes});
            let sites = serde_json::from_value(sites).unwrap();
            valid_sites(Some(&sites), Encryption::Required).is_ok()
        };
        assert!(is_accepted("zrh", "a:1", "a:2"));
        assert!(!is_accepted("ams", "a:1", "a:2"));
        assert!(!is_accepted("zrh", "https://a:1", "a:2"));
        assert!(!is_accepted("zrh", "a:1", "a:96000"));
    }

    #[test]
    fn nodes_are_told_of_other_sites_once_they_have_certificates() {
        let mut cluster = fixtures::cluster(3);
        let sites = json!({
            "name": "fra",
            "others": [{"name": "ams", "addresses": ["ams.example:9606"], "authority": authority()}],
        });
        cluster.spec.sites = serde_json::from_value(sites).unwrap();
        let refused = validate(&cluster, &fixtures::defaults()).unwrap_err();
        assert!(refused.to_string().contains("tls.nodes"), "{refused}");
        cluster.spec.tls = serde_json::from_value(json!({"nodes": "Required"})).unwrap();
        let mut cluster = validate(&cluster, &fixtures::defaults()).unwrap();
        let config = |cluster: &ValidCluster| {
            let kept = revision(cluster, &cluster.pools["default"], "node:1");
            kept.data.unwrap().remove("config.yaml").unwrap()
        };
        assert!(!config(&cluster).contains("sites") && sites_service(&cluster).is_none());
        cluster.is_certified = true;
        assert!(config(&cluster).contains("ams.example:9606"));
        let service = sites_service(&cluster).unwrap();
        assert_eq!(service.metadata.name.as_deref(), Some("orders-sites"));
        let ports = service.spec.unwrap().ports.unwrap();
        assert_eq!(ports[0].port, names::SITES_PORT);

        assert!(!config(&cluster).contains("join") && !config(&cluster).contains("homes"));
        let sites = cluster.sites.as_mut().unwrap();
        let homes = json!([{"keyspace": "locks", "site": "ams", "address": "ams.example:9600"}]);
        (sites.join, sites.homes) = (true, serde_json::from_value(homes).unwrap());
        let mut sites = sites.clone();
        let told = config(&cluster);
        assert!(told.contains("join: true") && told.contains("ams.example:9600"));
        assert!(check_homes(&sites).is_ok());
        sites.homes[0].site = "zrh".to_owned();
        assert!(check_homes(&sites).is_err());
    }
}
