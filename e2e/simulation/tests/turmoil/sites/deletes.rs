//! Fixed sequences in which a deleted value is still somewhere when its tombstone is old enough to go: at a site that is
//! cut off, on a node that is down, or in a slow message. It never comes back.

use std::time::Duration;

use annulus_causality::KeyState;
use annulus_cluster::site_notes::STATE_LIFETIME;
use annulus_node::simulation::{Mistake, REAP_AGE};
use annulus_proto::site::v1::sites_client::SitesClient;
use annulus_proto::site::v1::{MergeRequest, MergeResponse, Record, RecordState};

use super::group::{Group, key, request};
use super::promises::Name;
use super::scenarios::{LATER, SOON, become_equal, check, name, write};
use super::site::THREE;
use crate::asking::What;
use crate::broken::Broken;
use crate::turmoil::calls::connect;
use crate::turmoil::wire::SITES_PORT;

/// Writes a key everywhere, does something, deletes the key at the first site, and waits until its tombstone is old.
fn delete_after(group: &mut Group, fault: fn(&mut Group)) -> Result<[Name; 1], Broken> {
    let gone = [key("gone")];
    write(group, 0, (&gone, "for a while"), Duration::ZERO)?;
    become_equal(group, &gone, SOON)?;
    fault(group);
    let delete = request(gone[0].clone(), What::Delete);
    group.ask(0, vec![delete], Duration::ZERO)?;
    group.wait(3 * REAP_AGE)?;
    Ok(gone.map(|key| name(&key)))
}

/// Checks that the value goes everywhere, then its tombstone, and that the value stays away.
fn goes_for_good(group: &mut Group, gone: &[Name; 1]) -> Result<(), Broken> {
    group.eventually(LATER, |group| group.is_deleted(&gone[0]))?;
    group.eventually(2 * LATER, |group| group.have_no_tombstones(gone))?;
    group.is_deleted(&gone[0])
}

#[test]
fn a_delete_outlasts_a_cut_that_is_longer_than_tombstones_are_kept() {
    let scenario = |group: &mut Group| {
        let gone = delete_after(group, |group| group.cut_off(0))?;
        group.connect();
        goes_for_good(group, &gone)
    };
    let mistakes = [
        Mistake::ReapByAgeAlone,
        Mistake::ReapWithoutSites,
        Mistake::AwaySiteLeftOut,
    ];
    check(scenario, THREE, &mistakes);
}

#[test]
fn a_delete_waits_for_an_owner_that_is_down_at_the_other_site() {
    let scenario = |group: &mut Group| {
        let gone = delete_after(group, |group| group.world.kill(5))?;
        group.world.start(5);
        goes_for_good(group, &gone)
    };
    check(scenario, THREE, &[Mistake::SiteConfirmsBySome]);
}

/// Hands the first node a call as if it came from the second site.
fn deliver(group: &mut Group, call: MergeRequest) -> Result<MergeResponse, Broken> {
    let (to, from) = (group.sites[0].name.clone(), group.sites[1].name.clone());
    group.run(async move {
        let mut node = SitesClient::new(connect("n1", SITES_PORT).await.expect("it is up"));
        let answer = node.merge(MergeRequest { from, to, ..call }).await;
        answer.expect("it knows the site").into_inner()
    })
}

/// Returns the call that an owner would make with a state that it reads now.
fn call_with(group: &mut Group, name: &Name, state: &KeyState) -> Result<MergeRequest, Broken> {
    let mut call = MergeRequest {
        within_ms: u32::try_from(STATE_LIFETIME.as_millis()).expect("some seconds"),
        ..MergeRequest::default()
    };
    call.not_after = deliver(group, call.clone())?.time;
    call.not_after.as_mut().expect("it tells its time").ms += u64::from(call.within_ms);
    let record = Some(Record {
        keyspace: name.0.given().to_owned(),
        conflict: "siblings".to_owned(),
        key: name.1.to_bytes(),
    });
    let state = state.encode();
    call.states.push(RecordState {
        record,
        state,
        donor: None,
    });
    Ok(call)
}

#[test]
fn a_slow_message_with_the_deleted_value_meets_the_tombstone_or_comes_too_late() {
    let scenario = |group: &mut Group| {
        let gone = delete_after(group, |group| group.cut_off(0))?;
        let value = group.states(&gone[0]).find(|it| it.ended_at_ms().is_none());
        group.connect();
        // The value is read at the last moment at which the other site has it.
        group.eventually(LATER, |group| group.is_deleted(&gone[0]))?;
        let slow = call_with(group, &gone[0], &value.unwrap())?;
        group.wait(STATE_LIFETIME.saturating_sub(Duration::from_secs(1)))?;
        assert!(!deliver(group, slow.clone())?.is_late);
        group.is_deleted(&gone[0])?;
        goes_for_good(group, &gone)?;
        deliver(group, slow)?;
        group.is_deleted(&gone[0])
    };
    let mistakes = [Mistake::NoPauseBetweenSites, Mistake::LateStatesMerged];
    check(scenario, THREE, &mistakes);
}
