//! Merges the keys that several owners of a partition have sent: pure.
//!
//! Each owner sends all that it knows up to some token. Up to the lowest of these tokens all owners have answered,
//! and their states are merged as in reads; keys beyond it are asked for again.

use std::collections::BTreeMap;

use annulus_causality::{ConflictPolicy, Cut, KeyState, Sight};
use annulus_proto::model::Key;
use annulus_ring::Token;

use crate::coordinator::merge_replies;

/// A key as one owner knows it.
#[derive(Debug, Clone)]
pub(super) struct Head {
    pub(super) token: Token,
    pub(super) key: Key,
    /// The owner's state of the key, with empty values.
    pub(super) state: KeyState,
}

/// Keys of a partition that one owner has sent.
#[derive(Debug, Clone)]
pub(super) struct Known {
    pub(super) heads: Vec<Head>,
    /// Token up to which the owner has sent all keys; `None`: up to the partition's end.
    pub(super) through: Option<Token>,
}

/// Keys of a partition, merged from the answers of its owners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// Keys that have a value, in the order of their tokens.
    pub(super) keys: Vec<(Token, Key)>,
    /// Token up to which all keys are known; `None`: up to the partition's end.
    pub(super) through: Option<Token>,
}

/// Merges the answers of a partition's owners; there must be as many as a read needs.
pub(super) fn merge(owners: Vec<Known>, policy: ConflictPolicy, now_ms: u64) -> Part {
    let through = owners.iter().filter_map(|owner| owner.through).min();
    let mut states: BTreeMap<(Token, Key), Vec<KeyState>> = BTreeMap::new();
    for head in owners.into_iter().flat_map(|owner| owner.heads) {
        if through.is_none_or(|through| head.token <= through) {
            let known = states.entry((head.token, head.key)).or_default();
            known.push(head.state);
        }
    }
    let cut = &Cut::default();
    let has_value = |states: &[KeyState]| {
        let merged = merge_replies(states.iter().map(Some), policy);
        merged.is_some_and(|merged| match policy {
            // A counter may have a value although it was only added to and never set.
            ConflictPolicy::Types => merged.shown(Sight { cut, now_ms }).is_there(),
            ConflictPolicy::Siblings | ConflictPolicy::Lww | ConflictPolicy::Strong => {
                !merged.is_deleted(now_ms)
            }
        })
    };
    let keys = states.into_iter().filter(|(_, states)| has_value(states));
    Part {
        keys: keys.map(|(place, _)| place).collect(),
        through,
    }
}
