//! `make up`: starts a Kubernetes with a ready KVCluster that has served a key.

use anyhow::Result;

use crate::lab::{self, Lab};
use crate::steps::Steps;

/// Starts a Kubernetes, installs the operator, applies the example and uses it.
pub(crate) fn up() -> Result<()> {
    lab::requirements()?;
    let mut steps = Steps::new("up");
    steps.run("programs and images", lab::build_images)?;
    steps.run("cluster up", || Lab::FIRST.up())?;
    steps.run("operator installed", || Lab::FIRST.install())?;
    steps.run("example serves", || Lab::FIRST.example())?;
    steps.finish();
    println!(
        "\nInside the cluster's network: e2e/lab/lab run kubectl get kvc,kvn,pods\nEnd it with: make down"
    );
    Ok(())
}

/// Stops what [`up`] or the tests started.
pub(crate) fn down() -> Result<()> {
    Lab::FIRST.down().and(Lab::SECOND.down())
}
