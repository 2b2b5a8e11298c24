//! Remembers the objects that admission has changed, so that they are not applied again and again.
//!
//! A mutating webhook would make the same of the same request. So such an object is applied again only when it has
//! changed, or when something else is wanted. This is lost with the process: then it is applied once more.

use std::collections::HashMap;
use std::sync::Arc;

use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use parking_lot::Mutex;
use serde_json::Value;

use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::write_error::{ObjectName, described};
use crate::crd::KVCluster;
use crate::objects::Namespaced;

/// What was applied, and the resourceVersion that came of it.
type Write = (Value, String);

/// The last write of each such object, by its cluster, and by its kind and name. Clones share the memory.
#[derive(Clone, Default)]
pub(crate) struct Admitted(Arc<Mutex<HashMap<ObjectRef<KVCluster>, Writes>>>);

type Writes = HashMap<ObjectName, Write>;

impl Admitted {
    /// Notes that `live` came of applying `desired`.
    pub(crate) fn note<K: Namespaced>(&self, cluster: &ValidCluster, live: &K, desired: &K) {
        if let Some(write) = write(live, desired) {
            let mut all = self.0.lock();
            let writes = all.entry(reference(cluster)).or_default();
            writes.insert(described(desired), write);
        }
    }

    /// Whether `live` came of applying `desired`, and has not changed since.
    pub(crate) fn knows<K: Namespaced>(
        &self,
        cluster: &ValidCluster,
        live: &K,
        desired: &K,
    ) -> bool {
        let all = self.0.lock();
        let writes = all.get(&reference(cluster));
        let noted = writes.and_then(|writes| writes.get(&described(desired)));
        noted.is_some_and(|noted| write(live, desired).as_ref() == Some(noted))
    }

    /// Forgets the objects of a cluster that is gone.
    pub(crate) fn forget(&self, cluster: &ObjectRef<KVCluster>) {
        self.0.lock().remove(cluster);
    }
}

fn write<K: Namespaced>(live: &K, desired: &K) -> Option<Write> {
    serde_json::to_value(desired)
        .ok()
        .zip(live.resource_version())
}

fn reference(cluster: &ValidCluster) -> ObjectRef<KVCluster> {
    ObjectRef::new(&cluster.name).within(&cluster.namespace)
}
