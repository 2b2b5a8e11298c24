//! A separate namespace for each scenario.
//!
//! It enforces the `restricted` pod security standard, so every scenario proves that its pods need no privileges. It is
//! deleted after success. After a failure it is kept, and all evidence is written to `e2e/artifacts/<scenario>/`.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
};

use anyhow::{Context, Result, bail};
use futures::FutureExt;
use k8s_openapi::{api::core::v1::Namespace, apimachinery::pkg::apis::meta::v1::Time};
use kube::{
    Api, Client,
    api::{DeleteParams, PostParams},
};
use serde_json::json;

use crate::artifacts;

/// Label of a namespace that names its scenario.
pub const SCENARIO_LABEL: &str = "annulus.dev/e2e";

/// The namespace of a running scenario.
#[derive(Clone)]
pub struct TestNamespace {
    /// Client of the API server, with administrator rights.
    pub client: Client,
    /// Name of the namespace, different in every run.
    pub name: String,
    /// Time of its creation, by the API server's clock.
    pub created: Option<Time>,
    /// Part of the error lines that the scenario causes on purpose.
    expected_error: Arc<OnceLock<&'static str>>,
}

impl TestNamespace {
    /// Lets the logs have error lines that contain this text. Only the first call counts.
    pub fn expect_error(&self, text: &'static str) {
        self.expected_error.get_or_init(|| text);
    }

    /// Returns the API of a kind in this namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &self.name)
    }
}

/// Runs a scenario in a namespace of its own.
///
/// # Panics
/// When the scenario does, after the evidence is written.
pub async fn with_namespace<F, Fut>(scenario: &str, body: F) -> Result<()>
where
    F: FnOnce(TestNamespace) -> Fut,
    Fut: Future<Output = Result<()>>,
{
    let client = Client::try_default().await.context(
        "find the cluster; scenarios run inside one: cargo run -p annulus-e2e -- run COMMAND (see e2e/README.md)",
    )?;
    let namespace = create(client, scenario).await?;
    let mut outcome = AssertUnwindSafe(Box::pin(body(namespace.clone())))
        .catch_unwind()
        .await;
    if let Ok(Ok(())) = outcome {
        outcome = Ok(refuse_error_lines(&namespace).await);
    }
    match outcome {
        Ok(Ok(())) => delete(&namespace).await,
        failed => {
            match artifacts::write(&namespace, scenario).await {
                Ok(path) => eprintln!("{} is kept; evidence: {}", namespace.name, path.display()),
                Err(error) => eprintln!("no evidence could be written: {error:#}"),
            }
            failed.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        }
    }
}

async fn create(client: Client, scenario: &str) -> Result<TestNamespace> {
    let wanted = serde_json::from_value(json!({
        "metadata": {
            "generateName": format!("e2e-{}-", scenario.replace('_', "-")),
            "labels": {
                SCENARIO_LABEL: scenario,
                "pod-security.kubernetes.io/enforce": "restricted",
                "pod-security.kubernetes.io/enforce-version": "latest",
            },
        },
    }))
    .context("describe the namespace")?;
    let created = Api::<Namespace>::all(client.clone())
        .create(&PostParams::default(), &wanted)
        .await
        .context("create the scenario's namespace")?;
    let name = created
        .metadata
        .name
        .context("the API server gave the namespace no name")?;
    Ok(TestNamespace {
        client,
        name,
        created: created.metadata.creation_timestamp,
        expected_error: Arc::default(),
    })
}

/// Begins the deletion. The scenario `namespaces_end` waits for its end.
async fn delete(namespace: &TestNamespace) -> Result<()> {
    let api = Api::<Namespace>::all(namespace.client.clone());
    api.delete(&namespace.name, &DeleteParams::default())
        .await
        .with_context(|| format!("delete namespace {}", namespace.name))?;
    Ok(())
}

/// Fails if a log contains errors: a person should look at these even if the scenario noticed nothing wrong.
async fn refuse_error_lines(namespace: &TestNamespace) -> Result<()> {
    let expected = namespace.expected_error.get();
    let is_expected = |line: &str| expected.is_some_and(|text| line.contains(text));
    let mut found = Vec::new();
    for (pod, log) in artifacts::logs(namespace).await? {
        let lines = log.lines().filter(|line| !is_expected(line));
        let errors = lines.filter(|line| is_error_line(line)).take(5);
        found.extend(errors.map(|line| format!("{pod}: {line}")));
    }
    if !found.is_empty() {
        bail!(
            "the scenario went well, but the logs have errors:\n{}",
            found.join("\n")
        );
    }
    Ok(())
}

/// Returns whether a log line reports an error. Recognises both log formats: text (level in the second column, possibly
/// coloured) and JSON.
fn is_error_line(line: &str) -> bool {
    let bare = |word: &str| word.trim_matches(|c: char| !c.is_ascii_uppercase()) == "ERROR";
    line.contains(r#""level":"ERROR""#) || line.split_whitespace().take(2).any(bare)
}

#[cfg(test)]
mod tests {
    use super::is_error_line;

    #[test]
    fn errors_are_found_by_their_level_and_not_by_their_words() {
        assert!(is_error_line(
            "2026-01-01T00:00:00Z ERROR annulus_node: engine is poisoned"
        ));
        assert!(is_error_line(
            r#"{"timestamp":"…","level":"ERROR","message":"x"}"#
        ));
        assert!(is_error_line(
            "2026-01-01T00:00:00Z \u{1b}[31mERROR\u{1b}[0m annulus_node: x"
        ));
        assert!(!is_error_line(
            "2026-01-01T00:00:00Z  INFO annulus_node: peer said ERROR"
        ));
    }
}
