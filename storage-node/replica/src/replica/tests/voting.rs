//! Tests of ballots at one owner: what is on disk before it answers, and which ballots it refuses after a crash.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_causality::{Actor, Ballot, Content, HlcStamp, KeyEpoch, KeyState, NewWrite, VnodeId};
use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::timeout;

use super::fixture::{EPOCH, Fixture, NOW_MS, merge, placement, soon, write};
use crate::keyspace::{ConflictPolicy, Keyspace};
use crate::mistake::{self, Mistake};
use crate::replica::{
    KeyAddress, Proposal, ProposalStep, Reclaim, ReclaimStep, ReplicaError, ReplicaOptions,
    TombstoneRule, Vote,
};
use crate::storage::free_space::FreeSpace;

/// One second in ballot rounds, which are microseconds.
const SECOND: u64 = 1_000_000;

/// Returns a ballot of another owner, `ahead` microseconds after the present time.
fn ballot(ahead: u64) -> Ballot {
    let proposer = Actor::new(VnodeId(9), KeyEpoch(1));
    Ballot::new(NOW_MS * 1000 + ahead, proposer)
}

fn accept(ballot: Ballot) -> ProposalStep {
    ProposalStep::Accept(deleted_under(ballot))
}

fn deleted_under(ballot: Ballot) -> Arc<KeyState> {
    written_under(ballot, Content::Tombstone)
}

fn written_under(ballot: Ballot, content: Content) -> Arc<KeyState> {
    let write = NewWrite {
        content,
        stamp: HlcStamp::at_ms(NOW_MS),
        expires_at_ms: None,
        request_id: None,
    };
    Arc::new(KeyState::changed_under(None, ballot, write))
}

/// Performs one step of a ballot. It is always about the same key.
async fn ask(fixture: &Fixture, step: ProposalStep) -> Vote {
    try_to_ask(fixture, step).await.unwrap()
}

async fn try_to_ask(fixture: &Fixture, step: ProposalStep) -> Result<Vote, ReplicaError> {
    let proposal = Proposal {
        address: key(fixture),
        step,
        deadline: soon(),
        fence: EPOCH,
    };
    fixture.replica.vote(proposal).await
}

fn key(fixture: &Fixture) -> KeyAddress {
    let name = KeyspaceName::new("locks").unwrap();
    let keyspace = Arc::new(Keyspace::new(name, ConflictPolicy::Strong));
    fixture.at(&keyspace, "k")
}

#[tokio::test]
async fn a_node_that_may_be_there_twice_has_no_part_in_what_owners_agree_on() {
    let fixture = Fixture::new().await;
    let replica = &fixture.replica;
    replica.set_sole(false);
    let voted = try_to_ask(&fixture, ProposalStep::Prepare(ballot(0))).await;
    let (shown, digest) = (
        replica.read(&key(&fixture)).await,
        replica.digest(&key(&fixture)).await,
    );
    for refused in [voted.map(drop), shown.map(drop), digest.map(drop)] {
        let is_unrecognised = matches!(refused, Err(ReplicaError::Unrecognised { .. }));
        assert!(is_unrecognised, "{refused:?}");
    }
    assert_eq!(replica.read(&fixture.kv("k")).await, Ok(None));
    replica.set_sole(true);
    let voted = ask(&fixture, ProposalStep::Prepare(ballot(0))).await;
    assert!(matches!(voted, Vote::Promised { .. }));
}

/// A read may have to accept an acknowledged value again, under its own ballot.
#[tokio::test]
async fn a_nearly_full_disk_accepts_again_the_value_that_it_has() {
    static FREE_PERCENT: AtomicU64 = AtomicU64::new(50);
    let space = FreeSpace::probed(|| Some(FREE_PERCENT.load(Ordering::Relaxed)));
    let fixture = Fixture::on_disk(space).await;
    let value =
        |text: &'static str, ahead| written_under(ballot(ahead), Content::Value(text.into()));
    let offer = async |state| try_to_ask(&fixture, ProposalStep::Accept(state)).await;
    offer(value("v", 0)).await.unwrap();
    FREE_PERCENT.store(4, Ordering::Relaxed);
    fixture.until_full().await;

    assert!(matches!(offer(value("v", 1)).await, Ok(Vote::Accepted)));
    let late =
        async |state: Arc<KeyState>| fixture.replica.merge(merge(&key(&fixture), &state)).await;
    assert!(late(value("v", 2)).await.unwrap().changed);
    assert_eq!(
        late(value("new", 3)).await.map(drop),
        Err(ReplicaError::DiskFull)
    );
    assert_eq!(
        offer(value("new", 3)).await.map(drop),
        Err(ReplicaError::DiskFull)
    );
}

#[tokio::test]
async fn nobody_is_told_of_a_promise_before_its_lease_is_on_disk() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let mut promising = Box::pin(ask(&fixture, ProposalStep::Prepare(ballot(0))));
    let early = timeout(Duration::from_millis(50), &mut promising).await;
    assert!(early.is_err(), "{early:?}");
    fixture.engine.release();
    assert!(matches!(promising.await, Vote::Promised { .. }));
    let syncs = fixture.engine.syncs();
    let next = ask(&fixture, ProposalStep::Prepare(ballot(SECOND))).await;
    assert!(matches!(next, Vote::Promised { .. }));
    assert_eq!(fixture.engine.syncs(), syncs, "the lease is long enough");
}

#[tokio::test]
async fn a_lease_is_not_taken_back_by_an_earlier_one_that_is_written_with_it() {
    let fixture = Fixture::new().await;
    fixture.engine.hold();
    let other = write(&fixture.kv("other"), "v");
    let first = fixture.replica.write(other).await.unwrap();
    // These two steps wait in the queue while the first write is delayed, and so form one group.
    let mut accepting = Box::pin(ask(&fixture, accept(ballot(0))));
    let prepare = ProposalStep::Prepare(ballot(3 * SECOND));
    let mut promising = Box::pin(ask(&fixture, prepare));
    assert!(futures::poll!(&mut accepting).is_pending());
    assert!(futures::poll!(&mut promising).is_pending());
    fixture.engine.release();
    first.durable.await.unwrap();
    assert_eq!(accepting.await, Vote::Accepted);
    assert!(matches!(promising.await, Vote::Promised { .. }));
    let last = ask(&fixture, ProposalStep::Prepare(ballot(5 * SECOND))).await;
    assert!(matches!(last, Vote::Promised { .. }));
    let fixture = fixture.restart().await;
    let late = ask(&fixture, accept(ballot(5 * SECOND - 1))).await;
    assert!(matches!(late, Vote::Overtaken { .. }), "{late:?}");
}

/// An event between an owner's promise of a ballot and the arrival of a message from an earlier ballot.
#[derive(Debug, Clone, Copy)]
enum Between {
    /// The earlier state also arrives through a repair.
    Repair,
    /// The process is killed, and starts again.
    Restart,
    /// The vnodes get new ids and keep their data; then the process stops in order, and starts again.
    Renaming,
    /// The data is lost.
    Loss,
    /// There may be a second process of the node, which has made other promises.
    Twin,
    /// The tombstone that the owner holds is old enough to be removed.
    Reaping,
}

/// Starts an owner whose tombstones are due as soon as they are written.
async fn reaping_at_once(max_clock_skew: Duration) -> Fixture {
    let age = Duration::ZERO;
    let options = ReplicaOptions {
        committers: 1,
        tombstones: TombstoneRule {
            age,
            max_clock_skew,
        },
        ..ReplicaOptions::default()
    };
    Fixture::in_tasks(options).await
}

/// Asks the owner to remove its record of the key. Returns whether the record is gone.
async fn remove(fixture: &Fixture) -> bool {
    let key = key(fixture);
    let held = fixture.replica.read(&key).await.unwrap().unwrap();
    let vnodes = fixture.replica.vnodes();
    let own = vnodes.iter().find(|it| it.partition == key.partition());
    let reclaim = Reclaim {
        address: key.clone(),
        through: None,
        step: ReclaimStep::Remove {
            digest: held.record_digest(),
            vnode: own.unwrap().vnode_id,
        },
        deadline: soon(),
        fence: EPOCH,
    };
    fixture.replica.reclaim(reclaim).await.unwrap();
    fixture.replica.read(&key).await.unwrap().is_none()
}

#[tokio::test]
async fn a_tombstone_stays_until_its_round_has_passed_on_all_clocks() {
    let fixture = reaping_at_once(Duration::from_secs(5)).await;
    let ahead = accept(ballot(30 * SECOND));
    assert_eq!(ask(&fixture, ahead).await, Vote::Accepted);
    for (seconds, is_gone) in [(10, false), (34, false), (35, true)] {
        fixture.clock.set_wall_ms(NOW_MS + seconds * 1000);
        assert_eq!(remove(&fixture).await, is_gone, "after {seconds} s");
    }
}

/// Conditions that are not met leave promises behind, and many of them make the vnode refuse all older rounds.
#[tokio::test]
async fn a_tombstone_goes_although_older_rounds_are_refused_by_now() {
    let mut fixture = reaping_at_once(Duration::ZERO).await;
    assert_eq!(ask(&fixture, accept(ballot(0))).await, Vote::Accepted);
    fixture = fixture.restart().await;
    fixture.clock.set_wall_ms(NOW_MS + 30 * 86_400_000);
    assert!(remove(&fixture).await);
    let late = ask(&fixture, accept(ballot(SECOND))).await;
    assert!(matches!(late, Vote::Overtaken { .. }), "{late:?}");
}

/// Returns whether the owner finally accepts a state that it should have refused. `made` is an injected bug.
async fn breaks_its_word(between: Between, made: Option<Mistake>) -> bool {
    let _made = mistake::make(made);
    let mut fixture = reaping_at_once(Duration::ZERO).await;
    let key = key(&fixture);
    assert_eq!(ask(&fixture, accept(ballot(0))).await, Vote::Accepted);
    let promised = ask(&fixture, ProposalStep::Prepare(ballot(2 * SECOND))).await;
    assert!(matches!(promised, Vote::Promised { .. }), "{promised:?}");
    let early = ballot(SECOND);
    match between {
        Between::Repair => {
            let late = merge(&key, &deleted_under(early));
            return fixture.replica.merge(late).await.is_ok();
        }
        Between::Restart => fixture = fixture.restart().await,
        Between::Renaming => {
            fixture.replica.rename_vnodes().await.unwrap();
            fixture.replica.stop().await.unwrap();
            fixture = fixture.restart().await;
        }
        Between::Loss => fixture.replica.give_up(key.partition(), 1).await.unwrap(),
        Between::Twin => {
            fixture.replica.set_sole(false);
            // Even a later ballot than the promised one must be refused, because the other process may have promised
            // a still later one.
            return try_to_ask(&fixture, accept(ballot(3 * SECOND)))
                .await
                .is_ok();
        }
        Between::Reaping => _ = remove(&fixture).await,
    }
    let voted = try_to_ask(&fixture, accept(early)).await;
    matches!(voted, Ok(Vote::Accepted))
}

#[tokio::test]
async fn an_owner_keeps_its_word_but_for_mistakes_made_on_purpose() {
    for (between, made) in [
        (Between::Repair, Mistake::RepairIgnoresPromises),
        (Between::Restart, Mistake::PromisesForgotten),
        (Between::Renaming, Mistake::PromisesForgotten),
        (Between::Loss, Mistake::VotesWithoutData),
        (Between::Twin, Mistake::TwinVotes),
        (Between::Reaping, Mistake::PromisesAreReaped),
    ] {
        assert!(!breaks_its_word(between, None).await, "{between:?}");
        assert!(breaks_its_word(between, Some(made)).await, "{made:?}");
    }
}

#[tokio::test]
async fn an_unsettled_key_does_not_keep_its_message_in_memory() {
    let fixture = Fixture::new().await;
    let (same, message) = (fixture.kv("k"), Bytes::from(vec![b'k'; 1 << 20]));
    let key = Key::new(message.slice(..1)).unwrap();
    let address = KeyAddress::of(&placement(), same.keyspace().clone(), key);
    fixture.replica.note_unsettled(&address);
    drop(address);
    assert!(message.is_unique());
    assert_eq!(fixture.replica.next_unsettled().await[0].key(), same.key());
}

#[tokio::test]
async fn a_stop_is_not_clean_if_the_end_of_promises_can_not_be_written() {
    let fixture = Fixture::new().await;
    ask(&fixture, ProposalStep::Prepare(ballot(0))).await;
    let before = fixture.engine.syncs();
    fixture.engine.fail_writes();
    let stopped = fixture.replica.stop().await;
    assert_eq!(stopped, Err(ReplicaError::Stopped { applied: true }));
    assert_eq!(fixture.engine.syncs(), before + 1, "nothing follows");
}
