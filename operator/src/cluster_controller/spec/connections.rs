//! Decides which connections are encrypted where the spec does not say. Pure.
//!
//! A new cluster encrypts everything, and its clients have to log in. A cluster that runs stays as it is, so neither a
//! later operator nor a field that is left out ever locks applications out, or lets strangers in. What counts is
//! remembered in `status.acceptedSpec`.

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::spec::validate::InvalidSpec;
use crate::crd::{ClientEncryption, Encryption, KVCluster, KVClusterSpec, Tls};

/// `spec.tls` with nothing left open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Connections {
    pub(crate) nodes: Encryption,
    pub(crate) clients: ClientEncryption,
    pub(crate) client_secret: Option<String>,
    pub(crate) authority: Option<String>,
    pub(crate) keep_former_authority: bool,
}

impl Connections {
    /// Completes what a spec asks for. `last` is the spec that was carried out before; `None` for a new cluster.
    pub(crate) fn of(
        asked: Option<&Tls>,
        last: Option<&KVClusterSpec>,
    ) -> Result<Self, InvalidSpec> {
        let asked = asked.cloned().unwrap_or_default();
        let last = last.and_then(|last| last.tls.clone()).unwrap_or_default();
        let nodes = asked.nodes.or(last.nodes).unwrap_or(Encryption::Required);
        let clients = asked.clients.or(last.clients).unwrap_or(match nodes {
            Encryption::Required => ClientEncryption::Authenticated,
            Encryption::Optional | Encryption::Disabled => ClientEncryption::Disabled,
        });
        if clients == ClientEncryption::Authenticated && nodes != Encryption::Required {
            let expected = "something else unless tls.nodes is Required: write both, for what is left out stays as it is";
            return Err(InvalidSpec::text("tls.clients", "Authenticated", expected));
        }
        Ok(Self {
            nodes,
            clients,
            client_secret: asked.client_secret,
            authority: asked.authority,
            keep_former_authority: asked.keep_former_authority,
        })
    }

    /// Returns the same as a part of a spec.
    pub(crate) fn spelt_out(&self) -> Tls {
        Tls {
            nodes: Some(self.nodes),
            clients: Some(self.clients),
            client_secret: self.client_secret.clone(),
            authority: self.authority.clone(),
            keep_former_authority: self.keep_former_authority,
        }
    }
}

/// Keeps a cluster plain whose status was lost while its pods run without certificates. It would count as new otherwise.
pub(crate) fn keep_plain(cluster: &mut KVCluster, world: &ObservedCluster) {
    let runs = world
        .nodes
        .values()
        .any(|view| view.node.is_some() && view.pod.is_some());
    let is_plain = runs && !world.nodes.values().any(NodeView::is_certified);
    if is_plain && cluster.accepted_spec().is_none() {
        let tls = cluster.spec.tls.get_or_insert_default();
        tls.nodes.get_or_insert(Encryption::Disabled);
        tls.clients.get_or_insert(ClientEncryption::Disabled);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures;

    /// Returns what counts for nodes and clients, or that it is refused.
    fn of(asked: Value, last: Option<Value>) -> String {
        let asked: Option<Tls> = serde_json::from_value(asked).unwrap();
        let last = last.map(|tls| KVClusterSpec {
            tls: serde_json::from_value(tls).unwrap(),
            ..fixtures::cluster(3).spec
        });
        match Connections::of(asked.as_ref(), last.as_ref()) {
            Ok(it) => format!("{:?} {:?}", it.nodes, it.clients),
            Err(_) => "refused".to_owned(),
        }
    }

    #[test]
    fn a_new_cluster_is_as_secure_as_its_spec_allows() {
        for (asked, expected) in [
            (Value::Null, "Required Authenticated"),
            (json!({"clientSecret": "own"}), "Required Authenticated"),
            (json!({"clients": "Disabled"}), "Required Disabled"),
            (json!({"nodes": "Disabled"}), "Disabled Disabled"),
        ] {
            assert_eq!(of(asked, None), expected);
        }
    }

    #[test]
    fn a_cluster_that_runs_changes_only_in_what_its_spec_says() {
        let plain = json!({"nodes": "Disabled", "clients": "Disabled"});
        let secure = json!({"nodes": "Required", "clients": "Authenticated"});
        for (asked, last, expected) in [
            (Value::Null, &plain, "Disabled Disabled"),
            (json!({"nodes": "Required"}), &plain, "Required Disabled"),
            (json!({"clients": "Authenticated"}), &plain, "refused"),
            (Value::Null, &secure, "Required Authenticated"),
            (json!({"authority": "2"}), &secure, "Required Authenticated"),
            (json!({"nodes": "Disabled"}), &secure, "refused"),
            (json!({"clients": "Optional"}), &secure, "Required Optional"),
        ] {
            assert_eq!(of(asked, Some(last.clone())), expected);
        }
    }
}
