//! The five-minute tour as a program: applies the example cluster, writes a key through one node, and reads it through
//! another. It prints what a user sees.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::cluster::{Lab, output_of, run};
use crate::programs;

const NAME: &str = "orders";

/// Script that forwards a port to a pod, and runs `annulus` there. Its arguments: the program, the pod, the command.
const THROUGH_A_FORWARDED_PORT: &str = r#"
exec 3< <(exec kubectl port-forward --address=127.0.0.1 "$1" :9600)
trap "kill $!" EXIT
read -r _ _ address _ <&3
"$0" --endpoint "$address" --from-secret orders-app "${@:2}"
"#;

/// Applies `docs/examples/orders.yaml` in the default namespace and uses the cluster. Running it again is harmless.
pub fn serve(lab: &Lab) -> Result<()> {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/examples/orders.yaml");
    run(lab.command("kubectl").args(["apply", "-f"]).arg(&manifest))?;
    let wait = [
        "wait",
        "--for=condition=Ready",
        "kvcluster/orders",
        "--timeout=180s",
    ];
    run(lab.command("kubectl").args(wait))?;
    let pods = two_nodes(lab)?;
    let mut said = String::new();
    for (pod, command) in pods.iter().zip(["put greeting hello", "get greeting"]) {
        // The nodes' certificates are valid for a forwarded port, and not for the address of a pod.
        let mut through = lab.command("bash");
        through.args(["-c", THROUGH_A_FORWARDED_PORT, &programs::annulus(), pod]);
        said = output_of(through.args(command.split(' ')))?;
        println!(
            "through {pod}: annulus --from-secret orders-app {command}: {}",
            said.trim()
        );
    }
    ensure!(said.contains("hello"), "the other node answered {said:?}");
    run(lab.command("kubectl").args(["get", "kvc"]))
}

fn two_nodes(lab: &Lab) -> Result<[String; 2]> {
    let selector = output_of(lab.command("kubectl").args([
        "get",
        "kvcluster",
        NAME,
        "-o",
        "jsonpath={.status.selector}",
    ]))?;
    let pods = ["get", "pods", "--selector", selector.trim(), "-o", "name"];
    let pods = output_of(lab.command("kubectl").args(pods))?;
    let mut pods = pods.split_whitespace().map(str::to_owned);
    let first = pods.next().context("the cluster has no pod")?;
    Ok([first, pods.next().context("the cluster has one pod only")?])
}
