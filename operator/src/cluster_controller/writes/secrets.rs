//! Writes Secrets, which the operator may not read. It learns whether there is one from how the API server answers a
//! write.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::Api;

use crate::cluster_controller::writes::apply::{self, Created, dry_run, post_params};
use crate::cluster_controller::writes::write_error::WriteError;

/// A resourceVersion that is older than any Secret.
const OUTDATED_VERSION: &str = "1";

/// Creates a Secret, unless there is one of that name already.
pub(crate) async fn create(secrets: &Api<Secret>, secret: &Secret) -> Result<Created, WriteError> {
    let created = apply::create(secrets, secret).await;
    // A quota refuses a new object before it is looked up whether the name is taken.
    let is_refused = matches!(created, Err(WriteError::Refused { .. }));
    if is_refused && exists(secrets, secret.clone()).await {
        return Ok(Created::Before);
    }
    created
}

/// Whether the API server shows that it has a Secret of this name.
///
/// The dry run of an outdated update changes nothing and counts for no quota. The server answers it with a conflict
/// only if the Secret exists.
async fn exists(secrets: &Api<Secret>, mut secret: Secret) -> bool {
    secret.metadata.resource_version = Some(OUTDATED_VERSION.to_owned());
    let (name, params) = (secret.name_any(), dry_run());
    let answer = secrets.replace(&name, &params, &secret).await;
    matches!(answer, Err(kube::Error::Api(status)) if status.code == 409)
}

/// Overwrites a Secret that the operator can't read.
///
/// A restored Secret has no owner, and some API servers let only those change its owners who may delete it. It is then
/// written without one. Other API servers would remove an owner with that write, and a refusal does not tell its cause.
/// So the owner is left out only if it is refused both before and after a dry run without it has passed.
pub(crate) async fn replace(secrets: &Api<Secret>, secret: &Secret) -> Result<(), WriteError> {
    let (name, params) = (secret.name_any(), post_params());
    let failed = |error: kube::Error| WriteError::of(secret, &error);
    let is_forbidden = || async {
        match secrets.replace(&name, &params, secret).await {
            Err(kube::Error::Api(status)) if status.code == 403 => Ok(true),
            written => written.map(|_| false).map_err(failed),
        }
    };
    if !is_forbidden().await? {
        return Ok(());
    }
    let mut unowned = secret.clone();
    unowned.metadata.owner_references = None;
    let tried = secrets.replace(&name, &dry_run(), &unowned).await;
    tried.map_err(failed)?;
    if is_forbidden().await? {
        let written = secrets.replace(&name, &params, &unowned).await;
        written.map_err(failed)?;
    }
    Ok(())
}
