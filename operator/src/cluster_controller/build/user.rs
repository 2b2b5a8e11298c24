//! The first user of a cluster, and the Secrets of all users. The operator writes Secrets, and never reads them.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use crate::cluster_controller::build::cluster_meta;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{KVUser, KVUserSpec, UserAccess, UserRight};
use crate::names;

/// Type of the Secrets for users. The API server lets nobody change a Secret's type, so the operator can't overwrite a
/// Secret that it has not made.
const TYPE: &str = "annulus.dev/user";

/// Returns the first user, who may do everything. It is created once, and users may restrict it afterwards.
///
/// The user stays as long as the data does, or a cluster that is made again would give it all rights again.
pub(crate) fn first_user(cluster: &ValidCluster) -> KVUser {
    let spec = KVUserSpec {
        cluster: cluster.name.clone(),
        access: vec![UserAccess {
            keyspaces: vec!["*".to_owned()],
            rights: vec![UserRight::Read, UserRight::Write],
        }],
        password: true,
        certificate: false,
        service_accounts: Vec::new(),
        rotation: 0,
    };
    let name = names::first_user(&cluster.name);
    let mut metadata = cluster_meta(cluster, name.clone());
    metadata.owner_references = None;
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend(names::never_pruned());
    KVUser {
        metadata,
        ..KVUser::new(&name, spec)
    }
}

/// Returns the Secret of `user`, which owns it. It holds the environment variables of an application.
pub(crate) fn user_secret(
    cluster: &ValidCluster,
    user: &KVUser,
    variables: BTreeMap<String, String>,
) -> Secret {
    let mut metadata = cluster_meta(cluster, user.name_any());
    metadata.owner_references = Some(vec![OwnerReference {
        api_version: KVUser::api_version(&()).into_owned(),
        kind: KVUser::kind(&()).into_owned(),
        name: user.name_any(),
        uid: user.uid().unwrap_or_default(),
        ..OwnerReference::default()
    }]);
    let data = variables.into_iter();
    Secret {
        metadata,
        type_: Some(TYPE.to_owned()),
        data: Some(
            data.map(|(name, value)| (name, ByteString(value.into_bytes())))
                .collect(),
        ),
        ..Secret::default()
    }
}
