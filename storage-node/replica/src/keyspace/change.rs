//! Changes of the document that lists a ring's keyspaces: pure. A document and a change give the next document, or
//! the reason why the change is refused.
//!
//! Every change can be repeated: if the document is already as wanted, nothing changes and there is no error.

use std::collections::BTreeSet;

use annulus_proto::model::{Consistency, ErrorCode, FieldRefused, KeyspaceName, RequestError};
use annulus_ring::{NodeId, NodeState, Placement};
use serde_json::Value;

use super::document::{Document, Entry, MAX_DOCUMENT_BYTES, MAX_KEYSPACES};
use super::history::History;
use super::{KeyspaceRules, Levels};

/// Limit for the name of a keyspace's manager, in bytes.
const MAX_MANAGER_BYTES: usize = 400;

/// Number of deleted keyspaces whose names the document remembers.
const DELETED_NAMES: usize = 100;

/// A requested change of the ring's keyspaces. `manager` names the program that manages the keyspace; it is empty for
/// people, and for programs that manage nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates a keyspace.
    Create {
        /// Name of the keyspace.
        name: KeyspaceName,
        /// Rules of the keyspace.
        rules: KeyspaceRules,
        /// Who asks, and becomes the keyspace's manager.
        manager: String,
    },
    /// Changes a keyspace's rules; rules that are not given stay as they are.
    Set {
        /// Name of the keyspace.
        name: KeyspaceName,
        /// The rules to change.
        rules: KeyspaceRules,
        /// Who asks, and becomes the keyspace's manager if it has none.
        manager: String,
    },
    /// Deletes a keyspace with all its keys.
    Delete {
        /// Name of the keyspace.
        name: KeyspaceName,
        /// Who asks.
        manager: String,
    },
    /// Makes the ring's present nodes the voters on the next change, after nodes have joined or left.
    Voters,
    /// Adds news to the histories of keyspaces, which are given by their stored names. Deleted ones are skipped.
    Histories(Vec<(KeyspaceName, History)>),
}

/// The data about a ring that the validity of changes depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ring {
    /// All nodes of the ring.
    pub members: BTreeSet<NodeId>,
    /// The nodes that are not leaving. They vote on the next change.
    pub staying: BTreeSet<NodeId>,
    /// Number of replicas of each key.
    pub copies: usize,
    /// The cluster's default consistency levels.
    pub levels: Levels,
    /// Names of the keyspaces that the ring shares with other sites, unless it still waits for their data.
    pub shared: BTreeSet<String>,
}

impl Ring {
    /// Reads the nodes and the number of replicas from a placement.
    pub fn of(placement: &Placement, levels: Levels) -> Self {
        let nodes = placement.nodes().iter();
        let members: BTreeSet<_> = nodes.clone().map(|node| node.id).collect();
        let staying = nodes.filter(|node| node.state == NodeState::Active);
        let staying: BTreeSet<_> = staying.map(|node| node.id).collect();
        Self {
            staying: if staying.is_empty() {
                members.clone()
            } else {
                staying
            },
            members,
            copies: placement.replication_factor().get().into(),
            levels,
            shared: BTreeSet::new(),
        }
    }
}

impl Document {
    /// Returns the document after this change; `None`: it is already as wanted.
    pub fn after(&self, change: &Change, ring: &Ring) -> Result<Option<Self>, RequestError> {
        let mut next = self.clone();
        next.version += 1;
        next.voters.clone_from(&ring.staying);
        let has_changed = match change {
            Change::Create {
                name,
                rules,
                manager,
            } => {
                check(rules, manager, ring)?;
                next.create(name, rules, manager, ring)?
            }
            Change::Set {
                name,
                rules,
                manager,
            } => {
                check(rules, manager, ring)?;
                next.set(name, rules, manager)?
            }
            Change::Delete { name, manager } => next.delete(name, manager)?,
            Change::Voters => self.voters != ring.staying,
            Change::Histories(news) => next.extend_histories(news),
        };
        if has_changed && next.text().len() > MAX_DOCUMENT_BYTES {
            let message = "keyspaces: all of them together are as long as may be; delete some";
            return Err(RequestError::rejected(ErrorCode::TooLarge, message));
        }
        Ok(has_changed.then_some(next))
    }

    /// Returns a new version of the document without any other change.
    #[must_use]
    pub fn unchanged(&self) -> Self {
        let mut next = self.clone();
        next.version += 1;
        next
    }

    /// Returns the stored name of the keyspace that this change deletes, if it exists.
    pub fn deleted_by(&self, change: &Change) -> Option<KeyspaceName> {
        let Change::Delete { name, .. } = change else {
            return None;
        };
        let entry = self.keyspaces.get(name.given())?;
        Some(entry.stored_name(name))
    }

    /// Returns whether this change creates a keyspace under the name of one that was deleted lately.
    pub fn is_name_reused_by(&self, change: &Change) -> bool {
        let Change::Create { name, .. } = change else {
            return false;
        };
        self.deleted_lately.iter().any(|it| it == name.given())
    }

    fn create(
        &mut self,
        name: &KeyspaceName,
        rules: &KeyspaceRules,
        manager: &str,
        ring: &Ring,
    ) -> Result<bool, RequestError> {
        let keyspace = rules.keyspace(name.clone(), ring.levels)?;
        if let Some(held) = self.keyspaces.get(name.given()) {
            check_manager(name, held, manager)?;
            let mut others = other_rules(name, held, rules, ring.levels)?;
            if held.managed_by != manager {
                others.push("it has no manager".to_owned());
            }
            if others.is_empty() {
                return Ok(false);
            }
            let others = others.join("; ");
            let message = format!(
                "keyspace {name} is there already, with other rules ({others}); change it, or take another name"
            );
            return Err(RequestError::rejected(ErrorCode::Conflict, message));
        }
        if self.keyspaces.len() >= MAX_KEYSPACES {
            let message =
                format!("keyspaces: there are {MAX_KEYSPACES}, as many as may be; delete one");
            return Err(RequestError::rejected(ErrorCode::TooLarge, message));
        }
        // The conflict policy can never change, so it is written down even if it is the default: a later program may
        // have another default.
        let rules = KeyspaceRules {
            conflict: Some(keyspace.conflict),
            ..rules.clone()
        };
        let entry = Entry {
            made: Some(self.version),
            managed_by: manager.to_owned(),
            rules: rules.to_json(),
            history: History {
                starts_empty: ring.shared.contains(name.given()),
                ..History::default()
            },
            ..Entry::default()
        };
        self.keyspaces.insert(name.given().to_owned(), entry);
        Ok(true)
    }

    fn set(
        &mut self,
        name: &KeyspaceName,
        rules: &KeyspaceRules,
        manager: &str,
    ) -> Result<bool, RequestError> {
        let held = self.keyspaces.get_mut(name.given());
        let held = held.ok_or_else(|| absent(name))?;
        check_manager(name, held, manager)?;
        let before = held.clone();
        held.rules.extend(rules.to_json());
        if !manager.is_empty() {
            manager.clone_into(&mut held.managed_by);
        }
        if held.rules.get("conflict") != before.rules.get("conflict") {
            let reason = "can't be changed: what is there was written under the other one, and would be lost or shown \
                          wrongly; make another keyspace, and copy what is to stay";
            return Err(FieldRefused::invalid("conflict", reason).into());
        }
        if held.rules.contains_key("evict") != before.rules.contains_key("evict") {
            let reason =
                "can't be given later: caches keep their keys elsewhere; make another keyspace";
            return Err(FieldRefused::invalid("evict", reason).into());
        }
        let now = KeyspaceRules::from_json(&held.rules).map_err(|why| {
            let message = format!(
                "keyspace {name} was changed by a later version ({why}); ask a node of that one"
            );
            RequestError::rejected(ErrorCode::Unsupported, message)
        })?;
        now.keyspace(name.clone(), Levels::QUORUM)?;
        Ok(*held != before)
    }

    fn extend_histories(&mut self, news: &[(KeyspaceName, History)]) -> bool {
        let mut has_changed = false;
        for (name, news) in news {
            let held = self.keyspaces.get_mut(name.given());
            let held = held.filter(|held| held.made == name.made());
            has_changed |= held.is_some_and(|held| held.history.join(news));
        }
        has_changed
    }

    fn delete(&mut self, name: &KeyspaceName, manager: &str) -> Result<bool, RequestError> {
        let held = self.keyspaces.get_mut(name.given());
        let held = held.ok_or_else(|| absent(name))?;
        check_manager(name, held, manager)?;
        let always = [
            KeyspaceName::kv(),
            KeyspaceName::data(),
            KeyspaceName::types(),
        ];
        if always.contains(name) {
            if manager.is_empty() {
                let message = format!("keyspace {name} is always there; delete its keys instead");
                return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
            }
            // The manager gives up the keyspace, which stays.
            held.managed_by.clear();
            return Ok(true);
        }
        if held.made.is_none() {
            self.removed.insert(name.given().to_owned());
        }
        self.keyspaces.remove(name.given());
        self.deleted_lately.retain(|it| it != name.given());
        self.deleted_lately.insert(0, name.given().to_owned());
        self.deleted_lately.truncate(DELETED_NAMES);
        Ok(true)
    }
}

/// Describes each rule in which an existing keyspace differs from the wanted one, with defaults where they say nothing.
/// A client that took another keyspace for its own could lose data, if that one keeps less than the client expects.
fn other_rules(
    name: &KeyspaceName,
    held: &Entry,
    wanted: &KeyspaceRules,
    levels: Levels,
) -> Result<Vec<String>, FieldRefused> {
    let other_default = |level: Consistency| match level.canonical() {
        Consistency::One => Consistency::All,
        _ => Consistency::One,
    };
    let changed = Levels {
        read: other_default(levels.read),
        write: other_default(levels.write),
    };
    let under = |levels| held.keyspace(name.clone(), levels);
    let (Ok(now), Ok(later)) = (under(levels), under(changed)) else {
        return Ok(vec!["a later version wrote them".to_owned()]);
    };
    let given = wanted.to_json();
    let wanted = wanted.keyspace(name.clone(), levels)?;
    let [now, later, wanted] = [now, later, wanted].map(|mut it| {
        (it.read, it.write) = (it.read.canonical(), it.write.canonical());
        KeyspaceRules::of(&it).to_json()
    });
    let rules: BTreeSet<_> = now.keys().chain(wanted.keys()).collect();
    let text = |value: Option<&Value>| value.map_or("unset".to_owned(), Value::to_string);
    let others = rules.into_iter().filter_map(|rule| {
        let (is, should) = (text(now.get(rule)), text(wanted.get(rule)));
        if is != should {
            return Some(format!("{rule} is {is}, not {should}"));
        }
        // Who names a level relies on it, also after the cluster's default has changed.
        let may_change = given.contains_key(rule) && later.get(rule) != now.get(rule);
        may_change.then(|| format!("{rule} follows the cluster's default"))
    });
    Ok(others.collect())
}

/// Checks the rules that depend on the ring, and the manager's name.
fn check(rules: &KeyspaceRules, manager: &str, ring: &Ring) -> Result<(), FieldRefused> {
    if manager.len() > MAX_MANAGER_BYTES {
        let reason = format!("must have {MAX_MANAGER_BYTES} bytes at most");
        return Err(FieldRefused::invalid("managed_by", reason));
    }
    let is_too_many = |level: &Consistency| level.resolve(ring.copies).is_none();
    for (field, level) in [("read", rules.read), ("write", rules.write)] {
        if let Some(level) = level.filter(is_too_many) {
            let reason = format!("is {level} replicas; each key has {}", ring.copies);
            return Err(FieldRefused::invalid(field, reason));
        }
    }
    Ok(())
}

fn check_manager(name: &KeyspaceName, held: &Entry, manager: &str) -> Result<(), RequestError> {
    let managed_by = &held.managed_by;
    if managed_by.is_empty() || managed_by == manager {
        return Ok(());
    }
    let message = format!("keyspace {name} is managed by {managed_by}: change that");
    Err(RequestError::rejected(ErrorCode::Conflict, message))
}

fn absent(name: &KeyspaceName) -> RequestError {
    RequestError::rejected(ErrorCode::NotFound, format!("there is no keyspace {name}"))
}

#[cfg(test)]
#[path = "change_test.rs"]
mod tests;
