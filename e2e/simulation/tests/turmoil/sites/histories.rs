//! Fixed sequences in which a site holds a key whose deletion the other has forgotten. The key does not come back, and other
//! keyspaces go on.

use std::time::Duration;

use annulus_node::simulation::{Mistake, REAP_AGE, UNSYNCED_KEYSPACE};
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::keyspaces_client::KeyspacesClient;
use annulus_proto::kv::v1::{CreateKeyspaceRequest, DeleteKeyspaceRequest, GetRequest, Keyspace};
use annulus_proto::model::KeyspaceName;
use tonic::Code;

use super::group::{Group, key, request};
use super::restored::{restart_all, take_snapshots};
use super::scenarios::{LATER, SOON, become_equal, check, name, write};
use super::site::THREE;
use crate::asking::What;
use crate::broken::Broken;
use crate::recording::{Answer, Asked};
use crate::turmoil::calls::connect;

/// Position of the first node of the second site.
const THERE: usize = 3;

/// The settings while the keyspace `kv` is shared, and while it is not.
const SHARED: (&str, &str) = ("keyspaces: [kv, data", "keyspaces: [data");

/// Writes the key "gone" everywhere.
fn write_everywhere(group: &mut Group) -> Result<(), Broken> {
    write(group, 0, (&[key("gone")], "for a while"), Duration::ZERO)?;
    become_equal(group, &[key("gone")], SOON)
}

/// Deletes that key at the first site, and waits until its tombstone is gone there.
fn delete_for_good(group: &mut Group) -> Result<(), Broken> {
    group.ask(0, vec![request(key("gone"), What::Delete)], Duration::ZERO)?;
    group.eventually(REAP_AGE + 2 * LATER, |group| {
        let copies = group.copies_at(&group.sites[0], &name(&key("gone")));
        if copies.iter().all(|(_, copy)| matches!(copy, Ok(None))) {
            return Ok(());
        }
        Err(Broken::new("G3 tombstones go", format!("{copies:?}")))
    })
}

fn ask_in(group: &mut Group, at: usize, keyspace: &str, what: What) -> Result<Answer, Broken> {
    let asked = Asked {
        keyspace: KeyspaceName::new(keyspace).expect("a name"),
        ..request(key("gone"), what)
    };
    Ok(group.ask(at, vec![asked], Duration::ZERO)?.remove(0))
}

/// Returns whether the first node finds the key "gone" in a keyspace. Its context is not opened: that takes the stored name
/// of a keyspace that was created again.
fn finds(group: &mut Group, keyspace: &str) -> Result<bool, Broken> {
    let get = GetRequest {
        keyspace: keyspace.to_owned(),
        key: key("gone").to_bytes(),
        ..GetRequest::default()
    };
    group.run(async move {
        let mut node = KeyValueClient::new(connect("n1", 9600).await.expect("it is up"));
        let found = node.get(get).await;
        assert!(
            found
                .as_ref()
                .err()
                .is_none_or(|it| it.code() == Code::NotFound),
            "{found:?}"
        );
        found.is_ok()
    })
}

/// Checks that the first site does not get the key back, although the sites reach each other.
fn stays_away(group: &mut Group, keyspace: &str) -> Result<(), Broken> {
    group.wait(LATER)?;
    ask_in(group, THERE, "data", What::Put("arrives".to_owned(), None))?;
    group.wait(SOON)?;
    assert!(finds(group, "data")?, "another keyspace is still shared");
    if finds(group, keyspace)? {
        let rule = "G9 no site brings a forgotten delete back";
        return Err(Broken::new(rule, format!("the key is back in {keyspace}")));
    }
    Ok(())
}

fn configure_all(group: &mut Group, from: &str, to: &str) -> Result<(), Broken> {
    (0..2).try_for_each(|site| restart_all(group, site, |it| it.configure(from, to)))
}

fn create_again(group: &mut Group, node: &'static str) -> Result<(), Broken> {
    group.run(async move {
        let mut node = KeyspacesClient::new(connect(node, 9600).await.expect("it is up"));
        let delete = DeleteKeyspaceRequest {
            name: UNSYNCED_KEYSPACE.to_owned(),
            ..DeleteKeyspaceRequest::default()
        };
        node.delete_keyspace(delete).await.expect("all nodes run");
        let keyspace = Some(Keyspace {
            name: UNSYNCED_KEYSPACE.to_owned(),
            ..Keyspace::default()
        });
        let created = node.create_keyspace(CreateKeyspaceRequest { keyspace });
        created.await.expect("all nodes run");
    })
}

#[test]
fn a_keyspace_that_is_shared_again_after_tombstones_were_removed_is_refused() {
    let scenario = |group: &mut Group| {
        write_everywhere(group)?;
        configure_all(group, SHARED.0, SHARED.1)?;
        delete_for_good(group)?;
        configure_all(group, SHARED.1, SHARED.0)?;
        stays_away(group, "kv")
    };
    check(scenario, THREE, &[Mistake::SiteBehindHorizon]);
}

#[test]
fn a_site_on_disks_from_before_tombstones_were_removed_is_refused() {
    let scenario = |group: &mut Group| {
        write_everywhere(group)?;
        let go_back = take_snapshots(group)?;
        delete_for_good(group)?;
        restart_all(group, 1, go_back)?;
        stays_away(group, "kv")
    };
    check(scenario, THREE, &[Mistake::SiteBehindHorizon]);
}

#[test]
fn a_keyspace_that_is_created_again_gets_its_keys_back_only_if_it_was_not_shared_then() {
    let scenario = |group: &mut Group| {
        let put = What::Put("for a while".to_owned(), None);
        ask_in(group, THERE, UNSYNCED_KEYSPACE, put)?;
        group.wait(SOON)?;
        assert!(finds(group, UNSYNCED_KEYSPACE)?);
        create_again(group, "n1")?;
        stays_away(group, UNSYNCED_KEYSPACE)?;
        let shared = format!("data, {UNSYNCED_KEYSPACE}]");
        restart_all(group, 0, |it| it.configure(&shared, "data]"))?;
        create_again(group, "n1")?;
        restart_all(group, 0, |it| it.configure("data]", &shared))?;
        group.wait(LATER)?;
        assert!(finds(group, UNSYNCED_KEYSPACE)?, "it is filled anew");
        Ok(())
    };
    check(scenario, THREE, &[Mistake::IncarnationsConfused]);
}
