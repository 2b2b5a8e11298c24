//! Checks what the spec says about pods and about the metadata of all objects. Pure.
//!
//! Kubernetes would refuse every object with an invalid label, and so every pod that has to be replaced.

use std::collections::BTreeMap;

use crate::cluster_controller::spec::validate::InvalidSpec;
use crate::crd::{Marks, PodTemplate, Pool};

/// Most characters in the name of a label or annotation, without its prefix, and in the value of a label.
const MAX_NAME: usize = 63;
/// Most characters in the prefix of such a name, which is a DNS name.
const MAX_PREFIX: usize = 253;

/// Completes each pool's pod template with the fields of the cluster's.
pub(crate) fn lay_over(
    pools: &mut BTreeMap<String, Pool>,
    of_all: Option<&PodTemplate>,
) -> Result<(), InvalidSpec> {
    let nothing = PodTemplate::default();
    for pool in pools.values_mut() {
        let own = pool.pod_template.as_ref().unwrap_or(&nothing);
        let both = of_all.unwrap_or(&nothing).under(own);
        check(&both)?;
        pool.pod_template = Some(both).filter(|both| *both != nothing);
    }
    Ok(())
}

fn check(template: &PodTemplate) -> Result<(), InvalidSpec> {
    if let Some(marks) = &template.metadata {
        check_marks("podTemplate.metadata", marks)?;
    }
    let refused = |field, expected| {
        move |value: &serde_json::Value| InvalidSpec::text(field, &value.to_string(), expected)
    };
    let expected = "what `kubectl explain pod.spec.affinity --recursive` lists";
    template
        .affinity()
        .map_err(refused("podTemplate.affinity", expected))?;
    let expected = "what `kubectl explain pod.spec.securityContext --recursive` lists";
    template
        .security_context()
        .map_err(refused("podTemplate.securityContext", expected))?;
    Ok(())
}

/// Checks labels and the names of annotations by the rules of Kubernetes.
pub(crate) fn check_marks(field: &'static str, marks: &Marks) -> Result<(), InvalidSpec> {
    let label = |(name, value): &(&String, &String)| {
        !is_name(name) || !(value.is_empty() || is_plain(value))
    };
    let wrong = marks.labels.iter().find(label);
    let mut annotations = marks.annotations.iter();
    let wrong = wrong.or_else(|| annotations.find(|(name, _)| !is_name(name)));
    wrong.map_or(Ok(()), |(name, value)| {
        Err(InvalidSpec::Text {
            field,
            value: format!("{name}: {value}"),
            expected: "names such as team or example.com/team, and values of labels with at most 63 letters, digits, '-', '_' and '.'",
        })
    })
}

/// Whether the text is a valid name of the form `name` or `prefix/name`.
fn is_name(text: &str) -> bool {
    let dns = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    match text.split_once('/') {
        Some((prefix, name)) => {
            let ends = |c| prefix.starts_with(c) || prefix.ends_with(c);
            let is_dns = (1..=MAX_PREFIX).contains(&prefix.len()) && prefix.chars().all(dns);
            is_dns && !ends('-') && !ends('.') && is_plain(name)
        }
        None => is_plain(text),
    }
}

fn is_plain(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let ends = |end: Option<char>| end.is_some_and(|c| c.is_ascii_alphanumeric());
    text.len() <= MAX_NAME
        && text.chars().all(inner)
        && ends(text.chars().next())
        && ends(text.chars().next_back())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_what_kubernetes_takes() {
        let check = |name: &str, value: &str| {
            let labels = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            let marks = Marks {
                labels,
                ..Marks::default()
            };
            check_marks("inheritedMetadata", &marks).is_ok()
        };
        for (name, value) in [
            ("team", "shop"),
            ("example.com/Cost_Center", ""),
            ("a", "1.2"),
        ] {
            assert!(check(name, value), "{name}: {value}");
        }
        let long = "x".repeat(64);
        for (name, value) in [
            ("", "x"),
            ("my team", "x"),
            ("Example.com/team", "x"),
            ("/team", "x"),
            ("team/", "x"),
            ("-team", "x"),
            ("team", "two words"),
            ("team", "x."),
            (long.as_str(), "x"),
            ("team", long.as_str()),
        ] {
            assert!(!check(name, value), "{name}: {value}");
        }
    }
}
