//! Stores the certificate authorities of all clusters, each in a Secret in the operator's own namespace. So somebody
//! who can read the Secrets in a cluster's namespace cannot sign certificates for it.
//!
//! They are read once and then cached, because only the leading operator writes them. A cluster that is deleted leaves
//! its Secret behind.
//!
//! Another Secret says for each KVRing which cluster had it last. A cluster that finds the very same KVRing, as after
//! `kubectl delete --cascade=orphan`, gets the authorities of that one. Nobody can pretend to have it, because the API
//! server chooses the uid of an object.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use annulus_tls::Dialer;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ObjectMeta};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;

use crate::certificates::Authorities;
use crate::cluster_controller::writes::apply::post_params;
use crate::cluster_controller::writes::write_error::{ObjectName, WriteError, described};
use crate::lookup::{Lookup as _, is_absent};
use crate::names::{self, FIELD_MANAGER, MANAGED_BY_LABEL};

/// Name of the entry in the Secret.
const FILE: &str = "authorities.json";
/// Name of the entry in the Secret of a KVRing.
const CLUSTER: &str = "cluster";

/// Store of the certificate authorities of all clusters. Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct Safe {
    namespace: String,
    known: Arc<Mutex<HashMap<String, Kept>>>,
    shown: Arc<Mutex<HashMap<String, (Dialer, String)>>>,
    /// Uids of clusters by those of their KVRings, as far as they are noted.
    rings: Arc<Mutex<HashMap<String, String>>>,
}

/// The authorities of a cluster, as they were read from their Secret.
#[derive(Clone)]
pub(crate) struct Kept {
    /// The authorities.
    pub(crate) authorities: Authorities,
    /// The Secret's resourceVersion, by which a concurrent change is noticed.
    version: Option<String>,
}

impl Safe {
    /// Returns a store that uses the Secrets of this namespace.
    pub(crate) fn new(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            known: Arc::default(),
            shown: Arc::default(),
            rings: Arc::default(),
        }
    }

    /// Remembers the certificate that the operator presents to the nodes of the cluster with this uid.
    pub(crate) fn show(&self, cluster: &str, dialer: Dialer, certified_as: &str) {
        let shown = (dialer, certified_as.to_owned());
        self.shown.lock().insert(cluster.to_owned(), shown);
    }

    /// Returns the certificate that the operator presented last to the nodes of this cluster, and the uid in it.
    pub(crate) fn shown(&self, cluster: &str) -> Option<(Dialer, String)> {
        self.shown.lock().get(cluster).cloned()
    }

    /// Returns the authorities of the cluster with this uid; `None` if it has none.
    ///
    /// A cluster without any first gets those of the one that had the KVRing with the uid `ring` before.
    pub(crate) async fn find(
        &self,
        client: &Client,
        cluster: &str,
        ring: Option<&str>,
    ) -> Result<Option<Kept>, WriteError> {
        let own = self.read(client, cluster).await?;
        let Some(ring) = ring.filter(|_| own.is_none()) else {
            return Ok(own);
        };
        let Some(former) = self.cluster_of(client, ring).await? else {
            return Ok(None);
        };
        match self.read(client, &former).await? {
            Some(left) => self
                .create(client, cluster, &left.authorities)
                .await
                .map(Some),
            None => Ok(None),
        }
    }

    /// Notes that the cluster with this uid has the KVRing with that one. The cluster must have its authorities.
    pub(crate) async fn note_ring(
        &self,
        client: &Client,
        cluster: &str,
        ring: &str,
    ) -> Result<(), WriteError> {
        if self.rings.lock().get(ring).is_some_and(|it| it == cluster) {
            return Ok(());
        }
        let (secrets, name) = (self.api(client), names::ring_secret(ring));
        let secret = with_entry(name.clone(), CLUSTER, cluster.as_bytes().to_vec());
        let noted = self.cluster_of(client, ring).await?;
        let written = match noted {
            Some(noted) if noted == cluster => Ok(()),
            Some(_) => secrets
                .replace(&name, &post_params(), &secret)
                .await
                .map(drop),
            None => secrets.create(&post_params(), &secret).await.map(drop),
        };
        written.map_err(|error| WriteError::of(&secret, &error))?;
        self.rings
            .lock()
            .insert(ring.to_owned(), cluster.to_owned());
        Ok(())
    }

    /// Returns the Secret with this name; `None` if there is none.
    async fn secret(&self, client: &Client, name: &str) -> Result<Option<Secret>, WriteError> {
        let found = self.api(client).find(name).await;
        found.map_err(|error| WriteError::new(ObjectName::new("Secret", name), &error))
    }

    /// Returns the uid of the cluster that had the KVRing with this uid last; `None` if none is noted.
    async fn cluster_of(&self, client: &Client, ring: &str) -> Result<Option<String>, WriteError> {
        let name = names::ring_secret(ring);
        let found = self.secret(client, &name).await?;
        let entry = found.and_then(|secret| secret.data?.remove(CLUSTER));
        Ok(entry.and_then(|uid| String::from_utf8(uid.0).ok()))
    }

    async fn read(&self, client: &Client, cluster: &str) -> Result<Option<Kept>, WriteError> {
        let known = self.known.lock().get(cluster).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let name = names::authorities_secret(cluster);
        let found = self.secret(client, &name).await?;
        found
            .map(|secret| self.remember(cluster, &secret))
            .transpose()
    }

    /// Stores the first authorities of a cluster. Fails if it already has some.
    pub(crate) async fn create(
        &self,
        client: &Client,
        cluster: &str,
        authorities: &Authorities,
    ) -> Result<Kept, WriteError> {
        let secret = secret(cluster, authorities, None);
        let made = self.api(client).create(&post_params(), &secret).await;
        let made = made.map_err(|error| WriteError::of(&secret, &error))?;
        self.remember(cluster, &made)
    }

    /// Replaces the authorities `before` by `after`. Fails if the stored ones have changed since they were read.
    pub(crate) async fn replace(
        &self,
        client: &Client,
        cluster: &str,
        (before, after): (&Kept, &Authorities),
    ) -> Result<Kept, WriteError> {
        let secret = secret(cluster, after, before.version.clone());
        let (secrets, name) = (self.api(client), secret.name_any());
        match secrets.replace(&name, &post_params(), &secret).await {
            Ok(written) => self.remember(cluster, &written),
            // The Secret was deleted, so the cache has the only copy of the keys.
            Err(kube::Error::Api(status)) if is_absent(&status) => {
                self.create(client, cluster, after).await
            }
            Err(error) => {
                // After a conflict, the next run reads them again. After other errors, the Secret may be gone.
                if matches!(&error, kube::Error::Api(status) if status.code == 409) {
                    self.known.lock().remove(cluster);
                }
                Err(WriteError::of(&secret, &error))
            }
        }
    }

    fn api(&self, client: &Client) -> Api<Secret> {
        Api::namespaced(client.clone(), &self.namespace)
    }

    fn remember(&self, cluster: &str, secret: &Secret) -> Result<Kept, WriteError> {
        let data = secret.data.as_ref().and_then(|data| data.get(FILE));
        let json = data.map_or_default(|data| data.0.as_slice());
        let authorities = serde_json::from_slice(json);
        let kept = Kept {
            authorities: authorities.map_err(|error| {
                // The error itself quotes strings, and so private keys.
                let (line, column) = (error.line(), error.column());
                let message = format!(
                    "{FILE} in it can't be read at line {line}, column {column}; restore the Secret, or delete it: then all nodes get new certificates"
                );
                WriteError::refused(described(secret), message)
            })?,
            version: secret.resource_version(),
        };
        self.known.lock().insert(cluster.to_owned(), kept.clone());
        Ok(kept)
    }
}

fn secret(cluster: &str, authorities: &Authorities, version: Option<String>) -> Secret {
    let json = serde_json::to_vec(authorities).expect("authorities are plain data");
    let mut secret = with_entry(names::authorities_secret(cluster), FILE, json);
    secret.metadata.resource_version = version;
    secret
}

/// Returns a Secret of this name with one entry.
fn with_entry(name: String, entry: &str, bytes: Vec<u8>) -> Secret {
    let label = (MANAGED_BY_LABEL.to_owned(), FIELD_MANAGER.to_owned());
    Secret {
        metadata: ObjectMeta {
            name: Some(name),
            labels: Some(BTreeMap::from([label])),
            ..ObjectMeta::default()
        },
        data: Some(BTreeMap::from([(entry.to_owned(), ByteString(bytes))])),
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The refusal is shown to all who may read the KVCluster.
    #[test]
    fn authorities_that_were_restored_as_one_string_are_not_quoted() {
        let twice_encoded = ByteString(br#""{PRIVATE KEY}""#.to_vec());
        let secret = Secret {
            data: Some(BTreeMap::from([(FILE.to_owned(), twice_encoded)])),
            ..Secret::default()
        };
        let refusal = Safe::default().remember("c", &secret).err().unwrap();
        assert!(!format!("{refusal:?}").contains("PRIVATE"), "{refusal:?}");
    }
}
