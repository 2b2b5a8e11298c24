//! Ignores changes that only write the same amount in another way. Pure.
//!
//! Pods are made anew when the text of their settings changes, but `1000m` and `1` are the same number of processors.
//! So resources keep the spelling in which they were accepted, as long as the amounts are the same.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster_controller::spec::units::amount;
use crate::crd::{KVClusterSpec, Pool};

/// Restores the earlier spelling of resources whose amounts have not changed.
pub(crate) fn keep_spelling(pools: &mut [Pool], before: Option<&KVClusterSpec>) {
    for pool in pools {
        let mut earlier = before.into_iter().flat_map(|spec| &spec.pools);
        let Some(earlier) = earlier.find(|it| it.name == pool.name) else {
            continue;
        };
        let (new, old) = (&mut pool.resources, &earlier.resources);
        if are_same(&new.requests, &old.requests) && are_same(&new.limits, &old.limits) {
            new.clone_from(old);
        }
    }
}

fn are_same(new: &BTreeMap<String, Quantity>, old: &BTreeMap<String, Quantity>) -> bool {
    let is_same = |(kind, new): (&String, &Quantity)| {
        let old = old.get(kind);
        old == Some(new) || old.is_some_and(|old| is_same_amount(&new.0, &old.0))
    };
    new.len() == old.len() && new.iter().all(is_same)
}

pub(crate) fn is_same_amount(new: &str, old: &str) -> bool {
    let new = amount(new);
    new.is_some() && new == amount(old)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_compared_and_not_their_texts() {
        let of = |texts: &[(&str, &str)]| -> BTreeMap<String, Quantity> {
            let pair = |(kind, text): &(&str, &str)| ((*kind).into(), Quantity((*text).into()));
            texts.iter().map(pair).collect()
        };
        let old = of(&[("cpu", "1500m"), ("memory", "1Gi")]);
        assert!(are_same(&of(&[("cpu", "1.5"), ("memory", "1024Mi")]), &old));
        assert!(!are_same(&of(&[("cpu", "1.5"), ("memory", "1G")]), &old));
        assert!(!are_same(&of(&[("cpu", "1.5")]), &old));
        let unknown = |text| of(&[("cpu", text)]);
        assert!(!are_same(&unknown("1u"), &unknown("2u")));
    }
}
