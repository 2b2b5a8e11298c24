//! Decides which spec is carried out, with the checks of `validate`. Pure.
//!
//! If a part of the spec cannot be carried out, its last accepted value stays in force, or its default. All other parts
//! are carried out as they are now, so that a mistake in one of them never ends healing.

use std::collections::BTreeSet;

use kube::ResourceExt;
use serde_json::json;

use crate::cluster_controller::spec::spelling::keep_spelling;
use crate::cluster_controller::spec::validate::{
    InvalidSpec, NodeDefaults, ValidCluster, validate,
};
use crate::crd::{KVCluster, KVClusterSpec};
use crate::names::DESTROYED_ANNOTATION;

/// The spec that is carried out, and what was refused.
pub(crate) struct Accepted {
    /// The spec in the form that the other steps read.
    pub(crate) cluster: ValidCluster,
    /// The spec in the form that is written into the status.
    pub(crate) spec: KVClusterSpec,
    /// Errors of the parts that are not carried out.
    pub(crate) refused: Vec<InvalidSpec>,
}

/// A part of the spec that is accepted or refused as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The field `rebalance`.
    Rebalance,
    /// The field `replaceAfter`.
    ReplaceAfter,
    /// The field `consistency`.
    Consistency,
    /// The fields `podTemplate` of the cluster and of its pools.
    PodTemplate,
    /// The field `inheritedMetadata`.
    Marks,
    /// The field `sites`.
    Sites,
    /// The field `sites`, and `tls` beside sites that were accepted: other sites know nodes by certificates.
    SitesAndTls,
    /// The field `traces`.
    Traces,
    /// The field `tls`.
    Tls,
    /// The annotation that names destroyed disks.
    Destroyed,
    /// Nodes, pools, partitions and replication factor, which depend on one another.
    Ring,
    /// The whole spec.
    Everything,
}

/// Accepts the parts of the spec that can be carried out. Fails if neither the present spec nor an earlier one can be.
pub(crate) fn accept(
    cluster: &KVCluster,
    defaults: &NodeDefaults,
) -> Result<Accepted, InvalidSpec> {
    let last = cluster.accepted_spec();
    let mut tried = cluster.clone();
    keep_spelling(&mut tried.spec.pools, last.as_ref());
    let (mut refused, mut given_up) = (Vec::new(), BTreeSet::new());
    loop {
        let invalid = match validate(&tried, defaults) {
            Ok(cluster) => {
                tried.spec.tls = Some(cluster.tls.spelt_out());
                return Ok(Accepted {
                    cluster,
                    spec: tried.spec,
                    refused,
                });
            }
            Err(invalid) => invalid,
        };
        let mut part = part_of(&invalid);
        if !given_up.insert(part) {
            // The last accepted value of one part does not fit the other parts.
            part = Part::Everything;
            if !given_up.insert(part) {
                return Err(refused.swap_remove(0));
            }
        }
        if !go_back(part, &mut tried, last.as_ref()) {
            return Err(invalid);
        }
        if !refused.contains(&invalid) {
            refused.push(invalid);
        }
    }
}

fn part_of(invalid: &InvalidSpec) -> Part {
    match invalid {
        InvalidSpec::Incomplete | InvalidSpec::NoImage => Part::Everything,
        InvalidSpec::Consistency { .. } => Part::Consistency,
        InvalidSpec::Text { field, .. } => match *field {
            "replaceAfter" => Part::ReplaceAfter,
            DESTROYED_ANNOTATION => Part::Destroyed,
            "inheritedMetadata" => Part::Marks,
            "tls.nodes" => Part::SitesAndTls,
            "traces.endpoint" => Part::Traces,
            field if field.starts_with("sites.") => Part::Sites,
            "tls.clients" => Part::Tls,
            field if field.starts_with("podTemplate") => Part::PodTemplate,
            _ => Part::Rebalance,
        },
        InvalidSpec::Name { .. }
        | InvalidSpec::DuplicatePool(_)
        | InvalidSpec::Number { .. }
        | InvalidSpec::TooFewNodes { .. } => Part::Ring,
    }
}

/// Sets a part back to its last accepted value, or to its default. Returns whether there is either.
fn go_back(part: Part, cluster: &mut KVCluster, last: Option<&KVClusterSpec>) -> bool {
    if part == Part::Destroyed {
        let known = |id: &&str| id.parse::<annulus_ring::NodeId>().is_ok();
        if let Some(ids) = cluster.annotations_mut().get_mut(DESTROYED_ANNOTATION) {
            let kept: Vec<&str> = ids.split(',').map(str::trim).filter(known).collect();
            *ids = kept.join(",");
        }
        return true;
    }
    let Some(before) = last.cloned().or_else(|| default_of(part)) else {
        return false;
    };
    let spec = &mut cluster.spec;
    match part {
        Part::Rebalance => spec.rebalance = before.rebalance,
        Part::ReplaceAfter => spec.replace_after = before.replace_after,
        Part::Consistency => spec.consistency = before.consistency,
        Part::Marks => spec.inherited_metadata = before.inherited_metadata,
        Part::Tls => spec.tls = before.tls,
        Part::Traces => spec.traces = before.traces,
        Part::Sites => spec.sites = before.sites,
        Part::SitesAndTls => {
            if before.sites.is_some() {
                spec.tls = before.tls;
            }
            spec.sites = before.sites;
        }
        Part::PodTemplate => {
            spec.pod_template = before.pod_template;
            for pool in &mut spec.pools {
                let earlier = before.pools.iter().find(|it| it.name == pool.name);
                pool.pod_template = earlier.and_then(|it| it.pod_template.clone());
            }
        }
        Part::Ring => {
            spec.pools = before.pools;
            spec.nodes = before.nodes;
            spec.partitions = before.partitions;
            spec.replication_factor = before.replication_factor;
        }
        Part::Destroyed | Part::Everything => *spec = before,
    }
    true
}

/// Returns a spec with the part's default value. `None` if the part has no default: only the user knows which nodes the
/// cluster is to have. And without its `sites`, a new site would serve before it has the data, and one that continues
/// with old disks would remove tombstones that the others lack.
fn default_of(part: Part) -> Option<KVClusterSpec> {
    if matches!(part, Part::Ring | Part::Sites | Part::Everything) {
        return None;
    }
    serde_json::from_value(json!({"pools": []})).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::{Encryption, KVClusterStatus, Marks, PodTemplate, Sites, Tls};
    use crate::fixtures;

    /// Returns a cluster whose last accepted spec was changed by `before`.
    fn cluster(before: impl FnOnce(&mut KVClusterSpec)) -> KVCluster {
        let mut cluster = fixtures::cluster(5);
        before(&mut cluster.spec);
        cluster.status = Some(KVClusterStatus {
            accepted_spec: serde_json::to_value(&cluster.spec).ok(),
            ..KVClusterStatus::default()
        });
        cluster
    }

    fn accepted(cluster: &KVCluster) -> Accepted {
        accept(cluster, &fixtures::defaults()).ok().unwrap()
    }

    #[test]
    fn a_refused_part_stays_as_it_was_and_the_others_follow_the_spec() {
        let mut cluster = cluster(|spec| spec.rebalance.max_bytes_per_second = "10Mi".into());
        cluster.spec.rebalance.max_bytes_per_second = "0".into();
        cluster.spec.consistency.write = "all".into();
        cluster.spec.replication_factor = 9;
        let accepted = accepted(&cluster);
        assert_eq!(accepted.cluster.bytes_per_second, 10 << 20);
        assert_eq!(accepted.cluster.replication_factor, 3);
        assert_eq!(accepted.cluster.consistency.write, "all");
        assert_eq!(accepted.refused.len(), 2);
    }

    #[test]
    fn a_wrong_template_leaves_pods_as_they_were() {
        let own = |key: &str| PodTemplate {
            affinity: Some(json!({key: {}})),
            ..PodTemplate::default()
        };
        let mut cluster = cluster(|spec| spec.pod_template = Some(own("podAffinity")));
        cluster.spec.pools[0].pod_template = Some(own("podAfinity"));
        cluster.spec.inherited_metadata = Some(Marks {
            labels: [("my team".into(), String::new())].into(),
            ..Marks::default()
        });
        let accepted = accepted(&cluster);
        assert_eq!(accepted.refused.len(), 2);
        let pool = &accepted.cluster.pools["default"];
        assert_eq!(pool.pod_template, Some(own("podAffinity")));
        assert_eq!(accepted.cluster.marks, Marks::default());
    }

    #[test]
    fn sites_without_certificates_hold_up_no_other_part() {
        let sites: Option<Sites> =
            serde_json::from_value(json!({"name": "fra", "others": []})).ok();
        let encrypted = Tls {
            nodes: Some(Encryption::Required),
            ..fixtures::plain()
        };
        let mut added = cluster(|_| {});
        added.spec.sites.clone_from(&sites);
        let mut laid_bare = cluster(|spec| {
            spec.sites.clone_from(&sites);
            spec.tls = Some(encrypted.clone());
        });
        laid_bare.spec.tls = Some(fixtures::plain());
        for (mut cluster, sites, tls) in [
            (added, None, fixtures::plain()),
            (laid_bare, sites, encrypted),
        ] {
            cluster.spec.image = Some("node:2".into());
            let accepted = accepted(&cluster);
            assert_eq!(accepted.cluster.image.as_deref(), Some("node:2"));
            assert_eq!(accepted.cluster.sites, sites);
            assert_eq!(accepted.cluster.tls.spelt_out(), tls);
            assert_eq!(accepted.refused.len(), 1);
        }
    }

    #[test]
    fn a_wrong_home_or_collector_holds_up_no_other_part() {
        let mut cluster =
            cluster(|spec| spec.tls = serde_json::from_value(json!({"nodes": "Required"})).ok());
        let homes = json!([{"keyspace": "locks", "site": "nowhere", "address": "a:1"}]);
        cluster.spec.sites =
            serde_json::from_value(json!({"name": "fra", "others": [], "homes": homes})).ok();
        cluster.spec.traces =
            serde_json::from_value(json!({"endpoint": "http://[1:2:3:4:5:6:7:8:9:1]:1"})).ok();
        cluster.spec.image = Some("node:2".into());
        let accepted = accepted(&cluster);
        assert_eq!(accepted.cluster.image.as_deref(), Some("node:2"));
        assert_eq!(accepted.refused.len(), 2);
    }

    #[test]
    fn a_new_cluster_gets_defaults_but_no_nodes_that_nobody_asked_for() {
        let mut cluster = fixtures::cluster(3);
        cluster.spec.rebalance.max_bytes_per_second = "0".into();
        assert_eq!(accepted(&cluster).cluster.bytes_per_second, 50 << 20);
        cluster.spec.partitions = 100;
        let refused = accept(&cluster, &fixtures::defaults()).err();
        assert!(matches!(refused, Some(InvalidSpec::Number { .. })));
    }

    #[test]
    fn a_new_cluster_whose_sites_are_refused_does_not_run_without_them() {
        let mut cluster = fixtures::cluster(3);
        cluster.spec.tls = serde_json::from_value(json!({"nodes": "Required"})).unwrap();
        let fra = json!({"name": "fra", "addresses": ["a:1"], "authority": "no certificate"});
        let sites = json!({"name": "zrh", "join": true, "others": [fra]});
        cluster.spec.sites = serde_json::from_value(sites).unwrap();
        let refused = accept(&cluster, &fixtures::defaults()).err();
        assert_eq!(refused.as_ref().map(part_of), Some(Part::Sites));
    }

    #[test]
    fn where_old_and_new_parts_contradict_each_other_all_is_as_before() {
        let mut cluster = cluster(|spec| {
            spec.replication_factor = 5;
            spec.consistency.read = "5".into();
        });
        cluster.spec.replication_factor = 3;
        let accepted = accepted(&cluster);
        assert_eq!(accepted.cluster.replication_factor, 5);
        assert_eq!(accepted.refused.len(), 1);
    }

    #[test]
    fn a_wrong_identity_of_a_disk_hides_no_right_one() {
        let disk = "00000000-0000-0000-0000-000000000007";
        let mut cluster = fixtures::cluster(3);
        let ids = format!("seven, {disk}");
        let notes = cluster.annotations_mut();
        notes.insert(DESTROYED_ANNOTATION.to_owned(), ids);
        let accepted = accepted(&cluster);
        let destroyed = accepted.cluster.destroyed.iter();
        assert_eq!(
            destroyed.map(ToString::to_string).collect::<Vec<_>>(),
            [disk]
        );
        assert_eq!(accepted.refused.len(), 1);
    }
}
