//! A client's session: it sends a request until it gets an answer or gives up, and records all answers.

use annulus_node::simulation::Layout;
use annulus_ring::RingEpoch;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::asking::Asker;
use crate::invariants::Invariants;
use crate::invariants::acknowledged_is_on_disk::{self, Acknowledged};
use crate::recording::{Answer, Asked, Recording, Tried, rejected};

/// A client session, independent of how requests are sent.
pub(crate) trait Session {
    fn asker(&mut self) -> &mut Asker;

    /// Returns the time since the run began, in microseconds.
    fn now_us(&self) -> u64;

    /// Sends a request to one node, once.
    async fn attempt(&mut self, asked: &Asked) -> Answer;

    /// Sends a request, with retries like a real client.
    async fn try_all(&mut self, asked: &Asked) -> Vec<Tried> {
        let mut tried = Vec::new();
        loop {
            let invoked_at_us = self.now_us();
            let answer = self.attempt(asked).await;
            self.asker().learn(asked, &answer);
            tried.push(Tried {
                invoked_at_us,
                completed_at_us: self.now_us(),
                answer,
            });
            let Some(pause) = self.asker().tries_again(asked, &tried) else {
                return tried;
            };
            sleep(pause).await;
        }
    }
}

/// Adds an operation with all its attempts to the recording.
pub(crate) fn conclude(
    invariants: &Invariants,
    recording: &Mutex<Recording>,
    asked: &Asked,
    tried: Vec<Tried>,
) {
    if let Some(value) = rejected(asked, &tried) {
        invariants.rejected(value);
    }
    recording.lock().add(asked, tried);
}

/// Checks that a write which was just acknowledged is on disk, and remembers to check that it stays. `lacks_data`: a
/// node has lost data, so the write may be on one disk fewer, because that node lost it after confirming it.
/// `asked_under`: the epoch that the coordinator held when it got the request.
pub(crate) fn look_at_disks(
    (layout, asked_under): (&Layout, RingEpoch),
    invariants: &Invariants,
    acknowledged: &Mutex<Acknowledged>,
    asked: &Asked,
    answer: &Answer,
    lacks_data: bool,
) {
    let Answer::Done(done) = answer else { return };
    if let Some(mut promise) = acknowledged_is_on_disk::promised(asked, done, asked_under) {
        let about = (&asked.keyspace, &asked.key);
        promise.lost = usize::from(lacks_data);
        invariants.report(acknowledged_is_on_disk::check(layout, about, &promise));
        let mut acknowledged = acknowledged.lock();
        acknowledged.add(about, &promise.event, done.sloppy);
    }
}
