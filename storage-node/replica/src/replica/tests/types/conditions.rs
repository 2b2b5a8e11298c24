//! Tests of the condition that a key exists and has no members.

use super::*;
use crate::types::MembersVersion;

#[tokio::test]
async fn a_number_is_told_from_a_collection_without_a_count() {
    let owner = Fixture::new().await;
    let [counter, group, absent] = ["counter", "group", "absent"].map(|name| key(&owner, name));
    update(&owner, &counter, Change::Add(1)).await;
    update(&owner, &group, members(Kind::Set, [put("x")])).await;
    let look = |address: &KeyAddress| {
        let (only, members) = (Only::Present, Some(MembersVersion::default()));
        vec![step(address, Change::Look { only, members })]
    };

    try_update(&owner, look(&counter)).await.unwrap();
    assert!(!owner.replica.is_counted(&counter));
    for other in [group, absent] {
        assert_eq!(try_update(&owner, look(&other)).await, Err(Refusal::NotMet));
    }
}
