//! Drains all machines, one after the other, as for an upgrade. The administrator knows nothing about the store but its
//! disruption budget, and evicts the operator, too. Clients must notice almost nothing, and nobody may have to help,
//! whether disks are local or in a network. One machine never returns, and neither does the disk in it.

use std::{collections::BTreeMap, time::Duration};

use annulus_e2e::{
    cluster::Lab,
    conditions::eventually,
    installation::RELEASE,
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    namespace::with_namespace,
    network_disks::make_network_disks,
    operator::seed,
    picture::Picture,
    programs::call,
    recorded::Load,
    ring::Owners,
    scaling::is_settled,
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, ListParams},
};
use serde_json::json;

const REQUESTS_PER_SECOND: u64 = 60;
/// Time within which a lost node must be given up: `replaceAfter`, the minute that a new operator waits first, and
/// Kubernetes' own delay.
const GIVEN_UP: Duration = Duration::from_secs(240);

/// State of a cluster before the machines are drained.
struct Before {
    cluster: KvCluster,
    owners: Owners,
    pods: BTreeMap<String, (String, i32)>,
    load: Load,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn all_machines_may_be_drained_in_turn_and_one_may_never_return() -> Result<()> {
    let seed = seed()?;
    with_namespace("machines-drained", |namespace| async move {
        // Uses unique cluster names, so that their pods are not mixed up with those that failed runs left behind.
        let name = &namespace.name;
        let local = KvCluster::create(&namespace, &three_nodes(name)).await?;
        local.await_ready(FOUNDING).await?;
        let name = format!("{name}-net");
        make_network_disks(&local, &name).await?;
        let network = KvCluster::create(&namespace, &three_nodes(&name)).await?;
        network.await_ready(FOUNDING).await?;
        let selector = format!(
            "app.kubernetes.io/instance in ({RELEASE}, {}, {name})",
            local.name()
        );
        let mut clusters = Vec::new();
        for cluster in [&local, &network] {
            clusters.push(Before {
                cluster: cluster.clone(),
                owners: Owners::read(cluster).await?,
                pods: Picture::take(cluster).await?.pods,
                load: Load::start(cluster, REQUESTS_PER_SECOND, seed).await?,
            });
        }

        for machine in machines(&namespace.client).await? {
            let drained = drain(&machine, &selector).await;
            call("kubectl", &["uncordon", &machine]).await?;
            drained?;
            let at = clusters[0].load.elapsed().as_secs_f64();
            eprintln!("{machine} was drained after {at:.0} s");
        }
        for before in &clusters {
            before.all_are_back().await?;
        }
        a_machine_never_returns(&local, &selector).await?;

        for before in clusters {
            let told = before.load.stop().await?;
            told.is_noticed_little()?;
            told.judge()?;
        }
        Ok(())
    })
    .await
}

impl Before {
    /// Checks that everything is as before, except that each pod was evicted.
    async fn all_are_back(&self) -> Result<()> {
        // The status may still be from before the last eviction.
        eventually("all nodes are back", FOUNDING, || async {
            self.cluster.all_endpoints(3).await.map(drop)
        })
        .await?;
        assert_eq!(is_settled(&self.cluster, 3).await?, self.owners);
        let after = Picture::take(&self.cluster).await?.pods;
        let mut pods = self.pods.iter();
        ensure!(
            pods.all(|(name, (uid, _))| after.get(name).is_some_and(|(new, _)| new != uid)),
            "a pod was not evicted: {:?}, {after:?}",
            self.pods
        );
        Ok(())
    }
}

/// Drains a machine, kills it and removes it from Kubernetes. The node whose disk was in it must get a new disk
/// elsewhere.
async fn a_machine_never_returns(cluster: &KvCluster, selector: &str) -> Result<()> {
    let soon = json!({"spec": {"replaceAfter": "10s"}});
    cluster.patch(soon).await?;
    cluster.await_ready(FOUNDING).await?;
    let node = cluster.pods().await?.into_iter().next();
    let node = node.context("there are no pods")?;
    let (name, spec) = (node.name_any(), node.spec);
    let machine = spec.and_then(|spec| spec.node_name);
    let machine = machine.context("the pod has no machine")?;
    let drained = async {
        drain(&machine, selector).await?;
        // This provisioner creates the new disk, so it must not stay on the lost machine.
        drain(&machine, "app=local-path-provisioner").await
    };
    if let Err(error) = drained.await {
        call("kubectl", &["uncordon", &machine]).await?;
        return Err(error);
    }

    let lab = Lab::detect()?;
    lab.kill_node(&machine)?;
    let outcome = gets_another_disk(cluster, &name, &machine).await;
    lab.start_node(&machine)?;
    let object = format!("node/{machine}");
    for wait in ["--for=create", "--for=condition=Ready"] {
        call("kubectl", &["wait", wait, &object, "--timeout=2m"]).await?;
    }
    call("kubectl", &["uncordon", &machine]).await?;
    outcome
}

async fn gets_another_disk(cluster: &KvCluster, node: &str, machine: &str) -> Result<()> {
    let claims: Api<PersistentVolumeClaim> = cluster.namespace().api();
    let lost = claims.get(node).await?.uid();
    let machines: Api<Node> = Api::all(cluster.namespace().client.clone());
    machines.delete(machine, &DeleteParams::default()).await?;
    eventually("the lost disk is given up", GIVEN_UP, || async {
        let degraded = cluster.condition("Degraded").await?;
        let claim = claims.get_opt(node).await?;
        let claim = claim.and_then(|claim| claim.uid());
        ensure!(claim.is_some() && claim != lost, "{degraded:?}");
        Ok(())
    })
    .await?;
    is_settled(cluster, 3).await.map(drop)
}

/// Evicts the selected pods from a machine. Waits and tries again if a budget refuses.
async fn drain(machine: &str, pods: &str) -> Result<()> {
    let arguments = ["drain", machine, "--pod-selector", pods, "--timeout=3m"];
    call("kubectl", &arguments).await.map(drop)
}

async fn machines(client: &Client) -> Result<Vec<String>> {
    let machines: Api<Node> = Api::all(client.clone());
    let machines = machines.list(&ListParams::default()).await?;
    Ok(machines.iter().map(ResourceExt::name_any).collect())
}
