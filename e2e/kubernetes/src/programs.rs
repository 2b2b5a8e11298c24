//! Runs `kubectl`, `helm` and `annulus`, as people do. All of them exist wherever scenarios run.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::installation::target_directory;

/// Time that `kubectl` may take to forward a port.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs a program and returns its output. If it fails, the error contains what it wrote to stderr.
pub async fn call(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).output().await;
    let output = output.with_context(|| format!("start {program}"))?;
    ensure!(
        output.status.success(),
        "{program} {} failed: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    String::from_utf8(output.stdout).with_context(|| format!("{program} prints UTF-8"))
}

/// Returns the path of the command `annulus`, from the same build as the images.
pub fn annulus() -> String {
    let program = target_directory().join("optimized/debug/annulus");
    program.to_string_lossy().into_owned()
}

/// Forwards a free port on loopback to a Service. Returns its address and the process, which forwards as long as it
/// lives.
pub async fn forward(namespace: &str, service: &str, port: u16) -> Result<(String, Child)> {
    let mut kubectl = Command::new("kubectl")
        .args(["port-forward", "--address=127.0.0.1", "-n", namespace])
        .args([format!("service/{service}"), format!(":{port}")])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("start kubectl")?;
    // The pipe is kept open: the program prints more later, and would end if that failed.
    let output = kubectl.stdout.as_mut().context("its output is piped")?;
    let mut line = String::new();
    let told = timeout(PATIENCE, BufReader::new(output).read_line(&mut line)).await;
    told.context("kubectl forwards no port")??;
    // The line looks like this: Forwarding from 127.0.0.1:40123 -> 9600
    let address = line.split_whitespace().nth(2);
    let address = address.with_context(|| format!("kubectl says {line:?}"))?;
    Ok((address.to_owned(), kubectl))
}
