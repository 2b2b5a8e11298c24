//! Bugs that a simulation injects on purpose, to show that it would find them.
//!
//! Invariant: without the feature `simulation`, which only tests turn on, [`is_made`] is the constant `false`, and
//! the compiler removes the code that depends on it. With it, a bug is injected only on a thread that asked for it.

/// One injected bug. It is made where [`is_made`] names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// A write is acknowledged when it is applied, before the log is on disk.
    AcknowledgeBeforeSync,
    /// A coordinator answers when one owner fewer than requested holds the write.
    OneAckTooFew,
    /// A node accepts new writes for keys that it does not own.
    MintOnNonOwner,
    /// Rule V3 is left out: no fresh epoch when the key is absent.
    NoFreshEpochWhenAbsent,
    /// Rule V4 is left out: no new event when a vnode learns that it has forgotten some.
    NoEventAfterAmnesia,
    /// Rule V5 is left out: a vnode continues to use its key epochs after an unclean stop.
    NoDistrustAfterUncleanStart,
    /// Read repair applies the state that it found as a new write.
    RepairMints,
    /// The epoch is checked before a request is applied, not after.
    FenceOnlyBefore,
    /// A node answers a request under an old epoch, in which another node owned the partition.
    OldEpochsAreServed,
    /// A write that reached too few owners is reported as rejected, although some applied it.
    RejectedThoughApplied,
    /// The causal context in a write's answer covers everything that its owner knows, whether the client saw it or
    /// not.
    ContextCoversUnseen,
    /// A read returns the first owner's state, even if the other owners' digests differ.
    DigestsIgnored,
    /// A damaged record is treated as an absent key.
    DamageReadsAsAbsent,
    /// An unreadable part of a replica is taken for its end.
    UnreadableIsTheEnd,
    /// A vnode answers for the keys that its sources could not give it.
    UnprovenServes,
    /// A hint from before the horizon is merged.
    HintBehindHorizon,
    /// An older disk keeps and passes on the keys whose tombstones the other owners have removed.
    DiskBehindHorizon,
    /// A site that has missed removals of tombstones may send keys.
    SiteBehindHorizon,
    /// Sites match keyspaces by their names alone.
    IncarnationsConfused,
    /// A node continues after a failed log write.
    FailedSyncIgnored,
    /// A retried write becomes a second event.
    RetryMintsAgain,
    /// After a lost answer, a coordinator hands a write to the next owner as if it were new.
    SecondTryIsNew,
    /// A first try that an owner brings late stays, although its retry was replaced.
    FirstTryReturns,
    /// A vnode uses one counter for all its keys.
    OneCounterForVnode,
    /// A merged state loses its expiry.
    MergeForgetsExpiry,
    /// Hints are delivered and accepted even after they have expired.
    HintsNeverExpire,
    /// A delivered hint is applied as a new write.
    ReplayMints,
    /// A hint is removed as soon as it was sent, before its receiver has it on disk.
    HintRemovedBeforeSync,
    /// A sloppy write is acknowledged but not stored when there is no room for its hint.
    SloppyHintDropped,
    /// Merges are applied even if they waited until after their deadline.
    LateMergesApplied,
    /// Owners that gossip reports as down no longer count for quorums.
    GossipEvicts,
    /// A node that gets no answers reports the nodes that it asked as failed, without a second observer.
    SlowObserverAccuses,
    /// Gossip messages wait until all earlier messages are sent.
    GossipWaits,
    /// The hash of a key in the hash tree covers values, expiry and remembered requests.
    TreeHashesValues,
    /// The hash tree is updated after the data, in a separate batch.
    TreeInItsOwnBatch,
    /// Anti-entropy transfers keys without comparing them a second time.
    RepairUnconfirmed,
    /// Anti-entropy applies the states that it receives as new writes.
    ExchangeMints,
    /// A tombstone is removed because of its age alone, whatever the other owners hold.
    ReapByAgeAlone,
    /// A tombstone is removed without checking that it is still the one that all owners confirmed.
    RemoveWhatChanged,
    /// A key whose values have all expired is removed at once, with its clock.
    ExpiryRemovesRecord,
    /// A vnode that is being rebuilt answers reads with what it has so far.
    RebuildingAnswersAbsent,
    /// A rebuilt vnode serves after only one other owner was read.
    RebuildFromOne,
    /// A vnode that dropped its data continues under its old id.
    RebuiltUnderOldId,
    /// While a partition moves, a write is acknowledged by the old owners alone.
    NoJointQuorum,
    /// The source of a partition move sends its data before older writes are settled.
    SnapshotBeforeBarrier,
    /// A node that leaves a partition reports that the new owners have everything, without checking.
    NoDrain,
    /// A node that leaves a partition deletes its replica as soon as requests go to the new owners.
    CleanupBeforeCommit,
    /// A lost replica is rebuilt from one arbitrary other replica.
    ReplacedFromOne,
    /// A node accepts new writes although its clock may be wrong.
    MintsInDoubt,
    /// A node drops expired data although its clock may be wrong.
    DropsInDoubt,
    /// A node whose disk was reset to an older copy serves as if nothing had happened.
    OlderDiskServes,
    /// Owners forget the id of a request as soon as its key does.
    RequestIdsForgotten,
    /// A retry of a delete that finds nothing leaves no tombstone.
    RetriedDeleteLeavesNothing,
    /// A node counts its own copy for a quorum although no other node knows how far its log is written.
    OwnCopyUnwitnessed,
    /// A process keeps running after it was told that another process is its node.
    TwinStays,
    /// A node does not report that its disk hangs.
    HangsInSilence,
    /// An addition whose answer was lost is retried at another owner.
    AddsAreRepeated,
    /// A vnode merges the sums of its older epochs into a new one.
    SumsAreTakenOver,
    /// When the expiry of a key changes, its record forgets which members were deleted.
    CutForgotten,
    /// Repairs and hints bring back values that a later ballot had promised to ignore.
    RepairIgnoresPromises,
    /// After an unclean stop a vnode votes as if it had made no promises.
    PromisesForgotten,
    /// A process votes although it may be a second process of its node.
    TwinVotes,
    /// A vnode that lacks its data votes.
    VotesWithoutData,
    /// Reclaiming a tombstone also drops the promise of a later ballot.
    PromisesAreReaped,
    /// While a partition moves, the old owners alone decide on the value of a key.
    OneSetDecides,
    /// A duplicate request changes a key twice, in keyspaces whose owners agree on each change.
    ChangesTwice,
    /// A site reports that it holds a state as soon as one of its owners does.
    SiteHoldsAfterOne,
    /// A note for another site is removed although its key was written again while it was sent.
    RewrittenNoteGoes,
    /// States that come from other sites are noted for them, like writes.
    MergesAreNoted,
    /// When an owner is lost, only the first of the others compares its copy with other sites.
    OneSurvivorCompares,
    /// A comparison with another site removes a mark that was set after it began.
    NewerMarkGoes,
    /// A key that another site has refused stays at the front of the queue.
    RefusedKeyHoldsUp,
    /// A tombstone of a shared keyspace is removed without the word of other sites.
    ReapWithoutSites,
    /// A tombstone is removed without the word of a site that can't be reached.
    AwaySiteLeftOut,
    /// A site confirms a tombstone for another site although not all of its owners answer.
    SiteConfirmsBySome,
    /// States from other sites are merged however long they were on their way.
    LateStatesMerged,
    /// A tombstone is removed as soon as all sites have confirmed it.
    NoPauseBetweenSites,
    /// A site that joins serves before it has the data of the others.
    JoiningSiteServes,
    /// A node keeps its vnode ids although it can't tell whether its disk is an older copy.
    UnwitnessedKeepsIds,
    /// A node does not compare its copies again with a site that has started anew.
    UnwitnessedStartIgnored,
    /// A partition counts as sent to a joining site as soon as one of its owners has sent its copy.
    FilledByOneOwner,
    /// The vnodes of a new cluster, into which a backup is restored, have the ids of those of the old one.
    RestoredUnderOldIds,
    /// The model of the operator treats everything that it has recorded as acknowledged by all nodes.
    NoBarrier,
}

/// Returns whether this bug is being injected here.
#[cfg(not(feature = "simulation"))]
pub const fn is_made(_: Mistake) -> bool {
    false
}

#[cfg(feature = "simulation")]
pub use seeded::{Seeded, make};
#[cfg(feature = "simulation")]
pub use seeded::{is_made, rule_left_out};

#[cfg(feature = "simulation")]
mod seeded {
    use std::cell::Cell;

    use annulus_causality::Rule;

    use super::Mistake;

    thread_local! {
        static MADE: Cell<Option<Mistake>> = const { Cell::new(None) };
    }

    /// An injected bug. It is active on this thread until this is dropped.
    #[derive(Debug)]
    pub struct Seeded(());

    impl Drop for Seeded {
        fn drop(&mut self) {
            MADE.set(None);
        }
    }

    /// Injects a bug on this thread; `None`: none.
    #[must_use]
    pub fn make(mistake: Option<Mistake>) -> Seeded {
        MADE.set(mistake);
        Seeded(())
    }

    pub fn is_made(mistake: Mistake) -> bool {
        MADE.get() == Some(mistake)
    }

    pub fn rule_left_out() -> Option<Rule> {
        match MADE.get()? {
            Mistake::NoFreshEpochWhenAbsent => Some(Rule::FreshEpochWhenAbsent),
            Mistake::NoEventAfterAmnesia => Some(Rule::EventAfterAmnesia),
            Mistake::NoDistrustAfterUncleanStart => Some(Rule::DistrustAfterUncleanStart),
            Mistake::OneCounterForVnode => Some(Rule::KeyEpochs),
            Mistake::SumsAreTakenOver => Some(Rule::SumsStayApart),
            _ => None,
        }
    }
}
