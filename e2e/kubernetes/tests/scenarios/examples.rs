//! Checks that every field on the manifest's documentation page has an example, that the API server accepts all
//! examples unchanged, and that people have the rights for what the documentation tells them to do.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use annulus_e2e::{
    conditions::eventually,
    installation::{RELEASE, operator_chart},
    kvcluster::annulus_api,
    namespace::with_namespace,
    programs::call,
};
use anyhow::{Context, Result, ensure};
use kube::{
    ResourceExt,
    api::{DynamicObject, Patch, PatchParams},
};
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../../../docs/operations/manifest.md");
const CRD: &str = include_str!("../../../../crds/kvclusters.yaml");
const CHART: &str = include_str!("../../../../charts/annulus-cluster/templates/kvcluster.yaml");
/// Time that the API server may take to apply a new role.
const NOTICE: Duration = Duration::from_secs(30);

/// Returns the manifests in `docs/examples`.
fn examples() -> Result<Vec<DynamicObject>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/examples");
    let mut examples = Vec::new();
    for file in fs::read_dir(folder).context("read docs/examples")? {
        let path = file?.path();
        if path.is_dir() {
            continue; // programs, and objects of other kinds
        }
        let example = serde_saphyr::from_str(&fs::read_to_string(&path)?);
        examples.push(example.with_context(|| format!("read {}", path.display()))?);
    }
    Ok(examples)
}

/// Returns the fields in the first column of the page's table. Some are given by their last part only.
fn fields_on_the_page() -> impl Iterator<Item = &'static str> {
    let rows = PAGE.lines().filter(|line| line.starts_with("| `"));
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.map(|name| name.trim_start_matches('.'))
}

/// Adds the paths of all fields in a value, such as `pools[].nodes`.
fn add_fields(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = format!("{path}.{name}");
                add_fields(value, &path, found);
                found.insert(path);
            }
        }
        Value::Array(items) => {
            let path = format!("{path}[]");
            for item in items {
                add_fields(item, &path, found);
            }
        }
        _ => {}
    }
}

/// Returns the paths of all fields that the examples use.
fn fields_in_examples() -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for example in examples()? {
        add_fields(&example.data["spec"], "", &mut found);
    }
    Ok(found)
}

/// Adds the paths of all fields in a schema. Left out are a pool's `podTemplate`, which is like the cluster's, and the
/// content of lists that are the same as in a Pod and described there.
fn add_schema(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    let Some(fields) = schema["properties"].as_object() else {
        found.insert(path.to_owned());
        return;
    };
    for (name, field) in fields {
        match name.as_str() {
            "pools" => add_schema(&field["items"], ".pools[]", found),
            "podTemplate" => add_schema(field, ".podTemplate", found),
            _ => add_schema(field, &format!("{path}.{name}"), found),
        }
    }
}

#[test]
fn every_field_on_the_page_has_an_example() -> Result<()> {
    let found = fields_in_examples()?;
    let names: Vec<&str> = fields_on_the_page().collect();
    ensure!(
        names.contains(&"partitions"),
        "no table is found: {names:?}"
    );
    for name in names {
        let end = format!(".{name}");
        ensure!(
            found.iter().any(|path| path.ends_with(&end)),
            "docs/operations/manifest.md has `{name}`, and docs/examples/all-fields.yaml does not"
        );
    }
    Ok(())
}

#[test]
fn every_field_that_there_is_has_its_place_on_the_page_and_an_example() -> Result<()> {
    let crd: Value = serde_saphyr::from_str(CRD).context("read the CRD")?;
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut fields = BTreeSet::new();
    add_schema(&schema["properties"]["spec"], "", &mut fields);
    ensure!(fields.contains(".partitions"), "no schema is found");
    let found = fields_in_examples()?;
    for field in fields {
        let is_named = |name: &str| field.ends_with(&format!(".{name}"));
        ensure!(
            fields_on_the_page().any(is_named),
            "docs/operations/manifest.md lacks `{field}` in the first column of a table"
        );
        ensure!(
            found.contains(&field),
            "docs/examples/all-fields.yaml lacks `{field}`"
        );
    }
    Ok(())
}

#[test]
fn the_chart_has_every_field_as_a_value() -> Result<()> {
    let crd: Value = serde_saphyr::from_str(CRD).context("read the CRD")?;
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let fields = schema["properties"]["spec"]["properties"].as_object();
    // `nodes` is what `kubectl scale` sets.
    for field in fields
        .context("no schema")?
        .keys()
        .filter(|it| *it != "nodes")
    {
        let line = format!("\n  {field}:");
        ensure!(
            CHART.contains(&line),
            "charts/annulus-cluster lacks `{field}`"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn the_api_server_takes_all_examples_and_no_misspelt_field() -> Result<()> {
    with_namespace("examples", |namespace| async move {
        let only_asking = PatchParams::apply("e2e").dry_run().validation_strict();
        for mut example in examples()? {
            let types = example.types.clone().context("an example has no kind")?;
            let (api, name) = (annulus_api(&namespace, &types.kind), example.name_any());
            let manifest = Patch::Apply(&example);
            let taken = api.patch(&name, &only_asking, &manifest).await;
            taken.with_context(|| format!("apply {}", example.data))?;
            example.data["spec"]["partition"] = json!(64);
            let manifest = Patch::Apply(&example);
            let taken = api.patch(&name, &only_asking, &manifest).await;
            ensure!(taken.is_err(), "a field that there is not was taken");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn what_the_pages_tell_people_to_do_is_allowed() -> Result<()> {
    with_namespace("allowed", |namespace| async move {
        administrators_may_mend_clusters(&namespace.name).await?;
        a_second_operator_has_room(&namespace.name).await
    })
    .await
}

/// Checks that the administrator of a namespace can scale clusters there, drain nodes, and restore records.
async fn administrators_may_mend_clusters(namespace: &str) -> Result<()> {
    let create = ["create", "rolebinding", "anybody", "--namespace"];
    let role = [namespace, "--clusterrole", "admin", "--user=anybody"];
    call("kubectl", &[create, role].concat()).await?;
    for (verb, kind) in [
        ("patch", "kvclusters.annulus.dev"),
        ("patch", "kvnodes.annulus.dev"),
        ("delete", "kvrings.annulus.dev"),
    ] {
        let may = ["auth", "can-i", verb, kind, "--as=anybody", "-n", namespace];
        eventually("it is allowed", NOTICE, || async {
            call("kubectl", &may).await.map(drop)
        })
        .await?;
    }
    Ok(())
}

/// Checks that a second operator with the same name fits into another namespace. Helm checks whether any object that it
/// would create already exists, and creates nothing.
async fn a_second_operator_has_room(namespace: &str) -> Result<()> {
    let chart = operator_chart();
    let chart = chart.to_str().context("the chart's path is UTF-8")?;
    let values = format!("crds.install=false,watchNamespaces={{{namespace}}}");
    let install = ["install", RELEASE, chart, "--dry-run=server"];
    let with = ["--namespace", namespace, "--set", &values];
    call("helm", &[install, with].concat()).await.map(drop)
}
