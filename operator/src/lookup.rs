//! Reads objects that may be absent, and tells which errors mean that.
//!
//! The operator deletes claims because a machine is absent, and makes authorities because their Secret is. So only the
//! API server's own `NotFound` counts. kube's `get_opt` also believes the bare 404 of a proxy.

use std::fmt::Debug;

use kube::Api;
use kube::core::response::reason::NOT_FOUND;
use kube::core::{PartialObjectMeta, Status};
use serde::de::DeserializeOwned;

/// Finds objects by name. `None`: the API server says that there is none.
pub(crate) trait Lookup<K> {
    async fn find(&self, name: &str) -> kube::Result<Option<K>>;

    async fn find_metadata(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>>;
}

impl<K: Clone + Debug + DeserializeOwned> Lookup<K> for Api<K> {
    async fn find(&self, name: &str) -> kube::Result<Option<K>> {
        found(self.get(name).await)
    }

    async fn find_metadata(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>> {
        found(self.get_metadata(name).await)
    }
}

/// Whether a request failed because its object does not exist.
pub(crate) fn is_absent(status: &Status) -> bool {
    status.reason == NOT_FOUND
}

/// Whether nothing can be created any more because the namespace is being deleted. That needs no attention, because the
/// cluster is deleted with it.
pub(crate) fn namespace_ends(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == "NamespaceTerminating")
}

/// Returns the answer to a request; `None` if its object does not exist.
pub(crate) fn found<T>(answer: kube::Result<T>) -> kube::Result<Option<T>> {
    match answer {
        Err(kube::Error::Api(status)) if is_absent(&status) => Ok(None),
        answer => answer.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Node;

    use super::*;
    use crate::fake_api;

    fn machines(page: &'static str) -> Api<Node> {
        Api::all(fake_api::not_found(page))
    }

    #[tokio::test]
    async fn only_the_api_server_can_say_that_a_machine_is_gone() {
        let server = machines(r#"{"status": "Failure", "reason": "NotFound", "code": 404}"#);
        assert!(server.find("m").await.unwrap().is_none());
        assert!(server.find_metadata("m").await.unwrap().is_none());
        for proxy in ["404 page not found", r#"{"code": 404}"#].map(machines) {
            assert!(proxy.find("m").await.is_err());
            assert!(proxy.find_metadata("m").await.is_err());
        }
    }
}
