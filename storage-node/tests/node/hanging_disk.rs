//! A node whose disk no longer answers.

use std::time::Duration;

use tokio::time::timeout;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::clocks::Clocks;
use crate::cluster::until;
use crate::status::health_at;
use crate::trio::Trio;

const VICTIM: usize = 2;

const KEYS: usize = 30;

/// Time limit for writes. If a write first waited for the node with the hanging disk, it would take at least half a
/// second.
const QUICK: Duration = Duration::from_millis(400);

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_is_not_ready_and_holds_up_no_write_of_others() {
    let trio = Trio::start_with("", Some(&Clocks::build())).await;
    until(async || trio.put(0, "k", "before", "all").await).await;
    trio.hang_disk(VICTIM, true);
    let not_ready = async || {
        // These writes keep the disk busy, which is needed to notice that it hangs.
        trio.put(0, "k", "meanwhile", "quorum").await;
        trio.probe(VICTIM, "readyz").await == Some(503)
    };
    until(not_ready).await;
    let health = async || health_at(trio.addresses(VICTIM).grpc, "").await;
    until(async || health().await == ServingStatus::NotServing).await;
    // Once the others know, they no longer wait for it, although it is the first owner of a third of all keys.
    let are_quick = async || {
        let mut all = true;
        for key in 0..KEYS {
            let key_name = format!("k{key}");
            let written = trio.put(key % 2, &key_name, "meanwhile", "quorum");
            all &= timeout(QUICK, written).await.unwrap_or(false);
        }
        all
    };
    until(are_quick).await;
    trio.hang_disk(VICTIM, false);
    trio.until_answers(VICTIM, "readyz").await;
    until(async || health().await == ServingStatus::Serving).await;
    until(async || trio.put(VICTIM, "k", "after", "all").await).await;
}
