//! Nothing holds up the deletion of a namespace, whatever its scenario did in it. Runs last, so that the others need not
//! wait for theirs.

use std::time::Duration;

use annulus_e2e::{conditions::eventually, namespace::SCENARIO_LABEL};
use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, ResourceExt, api::ListParams};

/// Time that the deletion of a namespace may take.
const DELETION: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn all_deleted_namespaces_go_away() -> Result<()> {
    let namespaces = Api::<Namespace>::all(Client::try_default().await?);
    let deleted = ListParams::default()
        .labels(SCENARIO_LABEL)
        .fields("status.phase=Terminating");
    eventually("the namespaces are gone", DELETION, || async {
        let left = namespaces.list(&deleted).await?.into_iter();
        let left: Vec<_> = left.map(|it| (it.name_any(), it.status)).collect();
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await
}
