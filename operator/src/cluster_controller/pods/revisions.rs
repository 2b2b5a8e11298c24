//! The existing revisions of a cluster. A revision is made when the spec first asks for it, and deleted when no node
//! uses it any more. One with the cluster's default image always stays, for a spec that names an image no longer.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use kube::api::Api;
use serde_json::json;

use crate::cluster_controller::build::{Revision, cluster_owner, revision, revision_id};
use crate::cluster_controller::observe::{ObservedCluster, of_cluster};
use crate::cluster_controller::pods::pod_state;
use crate::cluster_controller::pods::rollout::Rollout;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::adoption::check_adoption;
use crate::cluster_controller::writes::apply::{Created, create, delete, merge, refuse_foreign};
use crate::cluster_controller::writes::write_error::WriteError;
use crate::context::Context;

/// The revisions of a cluster, by their identifiers.
pub(crate) struct Revisions(BTreeMap<String, (Revision, ConfigMap)>);

impl Revisions {
    /// Returns all existing revisions, and makes those that the spec asks for and that do not exist yet.
    pub(crate) async fn complete<N>(
        cluster: &ValidCluster,
        world: &ObservedCluster,
        context: &Context<N>,
        errors: &mut Vec<WriteError>,
    ) -> Self {
        let maps = &context.cache.config_maps;
        let kept = of_cluster(maps, &cluster.name, &cluster.namespace);
        let mut all = Self(BTreeMap::new());
        for map in &kept {
            all.add(map);
        }
        all.adopt(cluster, context, errors).await;
        let image = all.default_image();
        let image = image.unwrap_or_else(|| usual_image(cluster, world));
        for pool in cluster.pools.values() {
            if all.get(&revision_id(cluster, pool)).is_none() {
                match make(cluster, &revision(cluster, pool, &image), context).await {
                    Ok(made) => all.add(&made),
                    Err(error) => errors.push(error),
                }
            }
        }
        all
    }

    /// Returns the revision with this identifier; `None` if there is none.
    pub(crate) fn get(&self, id: &str) -> Option<&Revision> {
        self.0.get(id).map(|(revision, _)| revision)
    }

    /// Returns the time when a revision was made; `None` if that was in this run, or if there is none.
    pub(crate) fn made(&self, id: &str) -> Option<Timestamp> {
        let (_, map) = self.0.get(id)?;
        map.creation_timestamp().map(|made| made.0)
    }

    /// Whether both revisions exist and have the same image.
    pub(crate) fn have_same_image(&self, one: &str, other: &str) -> bool {
        let both = self.get(one).zip(self.get(other));
        both.is_some_and(|(one, other)| one.image == other.image)
    }

    /// Deletes the revisions that neither the spec nor any node uses.
    pub(crate) async fn delete_unused<N>(
        &self,
        cluster: &ValidCluster,
        rollout: &Rollout,
        world: &ObservedCluster,
        context: &Context<N>,
    ) -> Vec<WriteError> {
        let pools = cluster.pools.values();
        let mut used: BTreeSet<String> = pools.map(|pool| revision_id(cluster, pool)).collect();
        used.extend(rollout.revisions.values().cloned());
        let pods = world.nodes.values().filter_map(|view| view.pod.as_deref());
        used.extend(pods.filter_map(pod_state::revision).map(str::to_owned));
        let mut with_default = self.with_default_image();
        if !with_default.clone().any(|it| used.contains(&it.id)) {
            used.extend(with_default.next().map(|it| it.id.clone()));
        }
        let maps: Api<ConfigMap> = context.api(&cluster.namespace);
        let mut errors = Vec::new();
        for (id, (_, map)) in &self.0 {
            if !used.contains(id) {
                errors.extend(delete(&maps, map).await.err());
            }
        }
        errors
    }

    /// Makes the cluster the owner of revisions that have none, as after a restore of the namespace.
    async fn adopt<N>(
        &self,
        cluster: &ValidCluster,
        context: &Context<N>,
        errors: &mut Vec<WriteError>,
    ) {
        let maps: Api<ConfigMap> = context.api(&cluster.namespace);
        for (_, map) in self.0.values() {
            if map.owner_references().is_empty() {
                if let Err(error) = check_adoption(cluster, &context.client).await {
                    errors.push(error);
                    return;
                }
                let owner = json!({"metadata": {"ownerReferences": [cluster_owner(cluster)]}});
                errors.extend(merge(&maps, map, owner).await.err());
            }
        }
    }

    /// Returns the image that nodes have while the spec names none; `None` if it has always named one.
    fn default_image(&self) -> Option<String> {
        let mut with_default = self.with_default_image();
        with_default.next().map(|it| it.image.clone())
    }

    fn with_default_image(&self) -> impl Iterator<Item = &Revision> + Clone {
        let all = self.0.values().map(|(revision, _)| revision);
        all.filter(|it| it.has_default_image)
    }

    fn add(&mut self, map: &ConfigMap) {
        if let Some(revision) = Revision::read(map) {
            self.0.insert(revision.id.clone(), (revision, map.clone()));
        }
    }
}

/// Returns the image that most nodes serve with. It becomes the default image of a cluster when its spec first names
/// none. So a new operator with a new default changes no node.
pub(crate) fn usual_image(cluster: &ValidCluster, world: &ObservedCluster) -> String {
    let mut images: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for view in world.nodes.values() {
        if let Some(node) = view.node.as_deref() {
            let (serving, all) = images.entry(&node.spec.image).or_default();
            *serving += usize::from(view.serves());
            *all += 1;
        }
    }
    let usual = images.into_iter().max_by_key(|(_, nodes)| *nodes);
    usual.map_or_else(
        || cluster.default_image.clone(),
        |(image, _)| image.to_owned(),
    )
}

/// Creates the ConfigMap of a revision. If it exists already and the watch has not seen it yet, it is read instead.
async fn make<N>(
    cluster: &ValidCluster,
    desired: &ConfigMap,
    context: &Context<N>,
) -> Result<ConfigMap, WriteError> {
    let maps: Api<ConfigMap> = context.api(&cluster.namespace);
    if create(&maps, desired).await? == Created::Now {
        return Ok(desired.clone());
    }
    let found = maps.get(&desired.name_any()).await;
    let found = found.map_err(|error| WriteError::of(desired, &error))?;
    refuse_foreign(&found, cluster)?;
    Ok(found)
}
