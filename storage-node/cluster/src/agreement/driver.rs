//! The document of keyspaces in use, and carrying out changes to it: collects the votes of the ring's nodes, and sends
//! them the decision.
//!
//! Each change can be repeated: if the document is already as wanted, nothing changes, but most nodes must answer all
//! the same. A deletion applies only to the keyspace that the asked node knew when it arrived, never to one that was
//! created again meanwhile. A ballot has a random part, so that no two attempts share one, even across a restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::ContextKey;
use annulus_proto::model::{ErrorCode, FieldRefused, KeyspaceName, Outcome, RequestError};
use annulus_proto::peer::v1::{Sealed, ShareKeyspaces, VoteKeyspaces};
use annulus_replica::keyspace::change::{Change, Ring};
use annulus_replica::keyspace::document::Document;
use annulus_replica::keyspace::{KeyspaceRules, Keyspaces, Levels};
use annulus_ring::NodeId;
use arc_swap::ArcSwapOption;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::sealed;
use super::storage::{VoteStorage, VoteStorageError};
use super::tried::Tried;
use super::upkeep::Round;
use super::vote::{Answer, Ballot, Record, Tally, Vote, is_quorum};
use crate::parts::NodeParts;

/// Most changes that this node carries out or queues at a time. More are refused at once.
const MAX_CHANGES: usize = 16;

/// Longest time that a change may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for one node's vote.
const VOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// Longest pause before the next attempt if another node is making one, multiplied by the number of failed attempts. It
/// is longer if attempts take longer: on slow disks they would otherwise keep obstructing each other.
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// What a node brings to the agreement on keyspaces.
#[derive(Debug)]
pub struct AgreementSettings {
    /// Where the document and this node's vote are stored durably.
    pub storage: VoteStorage,
    /// The keyspaces in this node's configuration. They become the first document if this node founds a ring.
    pub configured: Vec<(KeyspaceName, KeyspaceRules)>,
    /// Default consistency levels, used where neither the request nor the keyspace sets any.
    pub levels: Levels,
    /// Secret with which messages between nodes are authenticated.
    pub secret: ContextKey,
}

/// This node's part in agreeing on the document of keyspaces. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Agreement(pub(super) Arc<Inner>);

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) parts: NodeParts,
    pub(super) settings: AgreementSettings,
    /// The document and this node's vote, as they are on disk.
    pub(super) record: Mutex<Record>,
    in_use: ArcSwapOption<Document>,
    changes: Semaphore,
    /// Locked by the change that is being carried out, since two at a time would only obstruct each other.
    turn: Mutex<()>,
    /// The last time that other nodes were asked for a newer document.
    pub(super) asked: Mutex<Option<Round>>,
}

/// A keyspace as people are shown it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: KeyspaceName,
    /// The rules of the keyspace; `None`: it has some that this version of the program does not know.
    pub rules: Option<KeyspaceRules>,
    /// Name of the only manager that may change the keyspace; empty: anybody may.
    pub managed_by: String,
    /// Version of the document that created it; `None`: it is as old as its ring.
    pub made: Option<u64>,
}

/// How an attempt to decide on a document ended.
enum Attempt {
    /// This document is decided. It may be that of another attempt.
    Decided(Document),
    /// Another attempt had a higher ballot, in this round.
    Overtaken(u64),
}

impl Agreement {
    /// Starts with the record that was read from disk.
    pub fn new(parts: &NodeParts, settings: AgreementSettings, mut record: Record) -> Self {
        let copy = parts.replica.copy_of_keyspaces();
        if let Some(copy) = copy.and_then(|copy| serde_json::from_slice(&copy).ok()) {
            record.learn(&copy);
        }
        let document = record.document.clone();
        let agreement = Self(Arc::new(Inner {
            parts: parts.clone(),
            settings,
            record: Mutex::new(record),
            in_use: ArcSwapOption::empty(),
            changes: Semaphore::new(MAX_CHANGES),
            turn: Mutex::default(),
            asked: Mutex::default(),
        }));
        if let Some(document) = document {
            agreement.put_in_use(&document);
        }
        agreement
    }

    /// Returns the keyspaces that this node knows.
    pub fn keyspaces(&self) -> &Keyspaces {
        &self.0.parts.keyspaces
    }

    /// Returns the document in use; `None`: there is none yet.
    pub(super) fn document(&self) -> Option<Arc<Document>> {
        self.0.in_use.load_full()
    }

    /// Returns all keyspaces by name, and the version of the document.
    pub fn list(&self) -> Result<(Vec<Listed>, u64), RequestError> {
        let document = self.document().ok_or_else(unknown)?;
        let listed = document.entries().map(|(name, entry)| {
            let keyspace = entry.keyspace(name.clone(), self.0.settings.levels);
            Listed {
                rules: keyspace.ok().map(|keyspace| KeyspaceRules::of(&keyspace)),
                managed_by: entry.managed_by.clone(),
                made: entry.stored_name(&name).made(),
                name,
            }
        });
        Ok((listed.collect(), document.version))
    }

    /// Returns one keyspace by its name.
    pub fn listed(&self, name: &KeyspaceName) -> Result<Listed, RequestError> {
        let (all, _) = self.list()?;
        let found = all.into_iter().find(|listed| listed.name == *name);
        found.ok_or_else(|| {
            let message = format!("there is no keyspace {name}");
            RequestError::rejected(ErrorCode::NotFound, message)
        })
    }

    /// Returns the present state of a keyspace that was just created or changed.
    pub fn changed(&self, name: &KeyspaceName) -> Result<Listed, RequestError> {
        let listed = self.listed(name);
        listed.map_err(|error| after_change(error, name))
    }

    /// Returns the deadline for a change. `timeout`: how long its caller waits, if it says so.
    pub fn deadline(&self, timeout: Option<Duration>) -> Instant {
        let longest = timeout.map_or(CHANGE_TIMEOUT, |timeout| timeout.min(CHANGE_TIMEOUT));
        self.0.parts.clock.now() + longest
    }

    /// Carries out a change. If this succeeds, the change is decided for good, and the nodes that can be reached know
    /// it. It goes on even if the caller stops waiting, so that no change is left half done.
    pub async fn change(&self, change: &Change, deadline: Instant) -> Result<(), RequestError> {
        let (agreement, change) = (self.clone(), change.clone());
        let changing = tokio::spawn(async move { agreement.carry_out(&change, deadline).await });
        changing
            .await
            .expect("changing does not panic and nobody aborts it")
    }

    async fn carry_out(&self, change: &Change, deadline: Instant) -> Result<(), RequestError> {
        let Ok(_place) = self.0.changes.try_acquire() else {
            let message =
                format!("{MAX_CHANGES} changes of keyspaces are under way here; try again later");
            return Err(RequestError::overloaded(message, VOTE_TIMEOUT));
        };
        let meant = self.document().and_then(|it| it.deleted_by(change));
        let Ok(_turn) = timeout_at(deadline, self.0.turn.lock()).await else {
            return Err(too_late(Outcome::Rejected));
        };
        let (mut round, mut attempts) = (1, 0);
        let mut tried = Tried::default();
        let (mut heard, mut has_tried) = (BTreeSet::new(), false);
        loop {
            let placement = self.0.parts.placement.require()?;
            let ring = Ring {
                shared: self.0.parts.site_notes.shared_and_filled(),
                ..Ring::of(&placement, self.0.settings.levels)
            };
            let base = self.document().ok_or_else(unknown)?;
            if tried.is_done(&base, change) {
                return self.spread_to_most(&base, &ring.members, deadline).await;
            }
            let may_be_decided = tried.may_be_decided();
            let failed = |error: RequestError| {
                if may_be_decided {
                    RequestError::unknown(error.code, error.message)
                } else {
                    error
                }
            };
            let began = self.0.parts.clock.now();
            if has_tried && began >= deadline {
                return Err(failed(too_late(Outcome::Rejected)));
            }
            check_same(meant.as_ref(), &base, change).map_err(failed)?;
            let next = base.after(change, &ring);
            // The change may look unnecessary or impossible only because this node's document is outdated, so other
            // nodes are asked first.
            if !matches!(next, Ok(Some(_))) && heard.is_empty() {
                heard = self.spread(deadline).await;
                continue;
            }
            if rests_on_document(&next) && !is_quorum(&heard, &base, &ring.members) {
                return Err(failed(too_few(&base, Outcome::Rejected)));
            }
            let Some(next) = next.map_err(failed)? else {
                return Ok(());
            };
            if base.is_name_reused_by(change) {
                self.spread_deletion(&placement, deadline)
                    .await
                    .map_err(failed)?;
            }
            if let Some(name) = base.deleted_by(change) {
                let checked = self.check_deletion(&name, &placement, deadline).await;
                checked.map_err(failed)?;
            }
            let attempt = self.attempt(round, (base.as_ref(), &next), &ring.members, deadline);
            let (end, has_proposed) = attempt.await.map_err(failed)?;
            let is_done = matches!(&end, Attempt::Decided(decided) if *decided == next);
            if has_proposed {
                tried.propose(&base, next, change);
            }
            has_tried = true;
            match end {
                Attempt::Decided(decided) => {
                    attempts = 0;
                    self.learn(decided).await?;
                    if is_done {
                        // It is done, whatever others have made of it by now.
                        return self.spread_to_most(&base, &ring.members, deadline).await;
                    }
                    self.spread(deadline).await;
                }
                Attempt::Overtaken(by) => {
                    attempts += 1;
                    round = by + 1;
                    self.pause(attempts, began, deadline).await;
                }
            }
        }
    }

    /// Returns the ballot of an attempt to decide on the next version, if this node knows of one that has not ended.
    pub(super) async fn begun(&self) -> Option<Ballot> {
        self.0.record.lock().await.promised()
    }

    /// Completes an attempt that was abandoned under that ballot. Its document is decided if a node accepted it;
    /// otherwise a version without changes is decided. If it was left alone, it could take effect with any later
    /// change.
    pub(super) async fn settle(&self, begun: Ballot) -> Result<(), RequestError> {
        let Ok(_turn) = self.0.turn.try_lock() else {
            return Ok(()); // a change is under way here, and ends it
        };
        let placement = self.0.parts.placement.require()?;
        let members = Ring::of(&placement, self.0.settings.levels).members;
        let base = self.document().ok_or_else(unknown)?;
        let (next, deadline) = (base.unchanged(), self.deadline(None));
        let round = begun.round + 1;
        let attempt = self.attempt(round, (base.as_ref(), &next), &members, deadline);
        if let (Attempt::Decided(decided), _) = attempt.await? {
            self.learn(decided).await?;
            self.spread(deadline).await;
        }
        Ok(())
    }

    /// Tries to have `next` decided as the successor of `base`, or else what was proposed before. Also returns whether
    /// any node may have accepted `next`.
    async fn attempt(
        &self,
        round: u64,
        (base, next): (&Document, &Document),
        members: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(Attempt, bool), RequestError> {
        let missed = |outcome| {
            if self.0.parts.clock.now() < deadline {
                too_few(base, outcome)
            } else {
                too_late(outcome)
            }
        };
        let lot = self.0.parts.randomness.u64();
        let mut vote = Vote {
            ballot: Ballot { round, lot },
            base: base.clone(),
            proposal: None,
        };
        let promises = self.ask_all(&vote, members, deadline).await?;
        if let Some(overtaken) = overtaken(&promises) {
            return Ok((overtaken, false));
        }
        if !promises.is_enough() {
            return Err(missed(Outcome::Rejected));
        }
        let proposal = promises.proposal(next);
        let is_next = proposal == *next;
        vote.proposal = Some(proposal.clone());
        let accepted = self.ask_all(&vote, members, deadline).await?;
        if accepted.is_enough() {
            return Ok((Attempt::Decided(proposal), is_next));
        }
        match overtaken(&accepted) {
            Some(overtaken) => Ok((overtaken, is_next)),
            // Another attempt may find the accepted document, and have it decided, so the outcome is unknown.
            None if is_next => Err(missed(Outcome::Unknown)),
            None => Err(missed(Outcome::Rejected)),
        }
    }

    /// Asks all nodes for their votes, this node first, until enough have agreed.
    async fn ask_all<'a>(
        &self,
        vote: &'a Vote,
        members: &'a BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<Tally<'a>, RequestError> {
        let Inner { parts, .. } = &*self.0;
        let mut tally = Tally::new(&vote.base, members);
        let own = parts.placement.node();
        let own_vote = self.vote(vote.clone()).await?;
        tally.hear(own, own_vote);
        let secret = &self.0.settings.secret;
        let asked = sealed::seal(secret, vote);
        let until = deadline.min(parts.clock.now() + VOTE_TIMEOUT);
        let others = members.union(&vote.base.voters).copied();
        let mut answers: FuturesUnordered<_> = others
            .filter(|node| *node != own)
            .map(|node| {
                let answer = parts.peers.vote_keyspaces(node, asked.clone(), until);
                async move { (node, answer.await) }
            })
            .collect();
        while !tally.is_enough()
            && tally.decided.is_none()
            && let Some((node, answer)) = answers.next().await
        {
            match answer.map(|answer| sealed::open(secret, "answer", answer.as_ref())) {
                Ok(Ok(answer)) => tally.hear(node, answer),
                Ok(Err(error)) => tracing::warn!(peer = %node, %error, "a vote can't be read"),
                Err(error) => tracing::debug!(peer = %node, %error, "no vote on keyspaces"),
            }
        }
        Ok(tally)
    }

    /// Waits for a random time, so that two attempts that obstructed each other do not do so again.
    async fn pause(&self, attempts: u32, began: Instant, deadline: Instant) {
        let now = self.0.parts.clock.now();
        let longest = LONGEST_PAUSE.max(now - began) * attempts.min(10);
        let until = now + longest.mul_f64(self.0.parts.randomness.fraction());
        sleep_until(until.min(deadline)).await;
    }

    /// Casts this node's own vote. It is durable when this returns.
    async fn vote(&self, vote: Vote) -> Result<Answer, RequestError> {
        self.write(move |record| record.vote(&vote)).await
    }

    /// Puts a decided document in use, if it is later than the one in use.
    pub(super) async fn learn(&self, document: Document) -> Result<(), RequestError> {
        self.write(move |record| record.learn(&document)).await
    }

    /// Changes the record. The change is durable, and then in use, when this returns. It goes on even if the caller
    /// stops waiting, so that the file never has two writers.
    async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Record) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let agreement = self.clone();
        let writing = tokio::spawn(async move { agreement.write_to_the_end(change).await });
        let written = writing
            .await
            .expect("writing does not panic and nobody aborts it");
        written.map_err(|error| {
            tracing::error!(%error, "the keyspaces can't be written");
            RequestError::unknown(ErrorCode::Unavailable, error.to_string())
        })
    }

    async fn write_to_the_end<T>(
        &self,
        change: impl FnOnce(&mut Record) -> T,
    ) -> Result<T, VoteStorageError> {
        let mut held = self.0.record.lock().await;
        let mut next = held.clone();
        let answer = change(&mut next);
        if next == *held {
            return Ok(answer);
        }
        self.0.settings.storage.write(&next).await?;
        let is_new = next.document != held.document;
        *held = next;
        if let Some(document) = held.document.as_ref().filter(|_| is_new) {
            self.copy_to_database(document).await;
            self.put_in_use(document);
        }
        Ok(answer)
    }

    fn put_in_use(&self, document: &Document) {
        let settings = &self.0.settings;
        let is_first = self.document().is_none();
        self.0.in_use.store(Some(Arc::new(document.clone())));
        self.keyspaces().follow(document, settings.levels);
        tracing::info!(version = document.version, "keyspaces in use");
        let others = document.contradicted_by(&settings.configured);
        if is_first && !others.is_empty() {
            tracing::warn!(
                keyspaces = others.join(", "),
                "the ring's keyspaces have other rules than this node's configuration, which is passed over; change them \
                 with `annulus keyspace set`"
            );
        }
    }

    /// Handles a document that a peer sends. The later one is put in use; if that is this node's own, it is returned.
    pub async fn shared(&self, shared: ShareKeyspaces) -> Result<Option<Sealed>, RequestError> {
        let secret = &self.0.settings.secret;
        let theirs = shared.document.map(|it| read(secret, &it)).transpose()?;
        if let Some(theirs) = theirs.clone() {
            self.learn(theirs).await?;
        }
        let own = self.document();
        let newer = own.filter(|own| theirs.is_none_or(|theirs| own.replaces(&theirs)));
        Ok(newer.map(|newer| sealed::seal(secret, &*newer)))
    }

    /// Handles a peer's request for this node's vote.
    pub async fn asked(&self, asked: VoteKeyspaces) -> Result<Sealed, RequestError> {
        let secret = &self.0.settings.secret;
        let vote: Vote = sealed::open(secret, "vote", asked.vote.as_ref())?;
        let version = vote.base.version.saturating_add(1);
        let follows = |next: &Document| next.version == version;
        if !vote.proposal.as_ref().is_none_or(follows) {
            return Err(FieldRefused::invalid("vote", "is for no next version").into());
        }
        let answer = self.vote(vote).await?;
        Ok(sealed::seal(secret, &answer))
    }

    /// Sends a node this node's document, and puts the node's own in use if that is later. Returns whether the node
    /// answered.
    pub(super) async fn share_with(&self, node: NodeId, deadline: Instant) -> bool {
        let Inner { parts, .. } = &*self.0;
        let own = self.document();
        let own = own.map(|own| sealed::seal(&self.0.settings.secret, &*own));
        match parts.peers.share_keyspaces(node, own, deadline).await {
            Ok(None) => true,
            Ok(Some(document)) => {
                let learned = match read(&self.0.settings.secret, &document) {
                    Ok(document) => self.learn(document).await,
                    Err(refused) => Err(refused.into()),
                };
                if let Err(error) = &learned {
                    tracing::warn!(peer = %node, %error, "its keyspaces were not taken");
                }
                learned.is_ok()
            }
            Err(error) => {
                tracing::debug!(peer = %node, %error, "keyspaces not shared");
                false
            }
        }
    }
}

fn read(secret: &ContextKey, document: &Sealed) -> Result<Document, FieldRefused> {
    let document: Document = sealed::open(secret, "document", Some(document))?;
    let checked = document.check();
    checked.map_err(|why| FieldRefused::invalid("document", why))
}

/// Refuses a deletion that would hit another keyspace than the one that had the name when it arrived (`meant`). It does
/// not count as done, because this node may have been behind then, and the caller may mean the new one.
fn check_same(
    meant: Option<&KeyspaceName>,
    base: &Document,
    change: &Change,
) -> Result<(), RequestError> {
    match meant.zip(base.deleted_by(change)) {
        Some((meant, present)) if *meant != present => {
            let message = format!(
                "keyspace {} was deleted and made again meanwhile; to delete the new one, ask again",
                present.given()
            );
            Err(RequestError::rejected(ErrorCode::Conflict, message))
        }
        _ => Ok(()),
    }
}

/// Returns the other attempt because of which this one ended, if there is one.
fn overtaken(tally: &Tally<'_>) -> Option<Attempt> {
    if let Some(decided) = &tally.decided {
        return Some(Attempt::Decided(decided.clone()));
    }
    let outbid = tally.outbid.filter(|_| !tally.is_enough());
    outbid.map(|ballot| Attempt::Overtaken(ballot.round))
}

/// Returns whether a change that makes no new document tells its caller which keyspaces there are, and with which rules.
fn rests_on_document(next: &Result<Option<Document>, RequestError>) -> bool {
    match next {
        Ok(next) => next.is_none(),
        Err(error) => matches!(error.code, ErrorCode::NotFound | ErrorCode::Conflict),
    }
}

fn too_few(base: &Document, outcome: Outcome) -> RequestError {
    let (voters, needed) = (base.voters.len(), base.voters.len() / 2 + 1);
    let message = format!(
        "a change of keyspaces needs {needed} of {voters} nodes, and fewer answer; `annulus status` shows which are missing"
    );
    RequestError {
        outcome,
        ..RequestError::rejected(ErrorCode::QuorumUnavailable, message)
    }
}

fn too_late(outcome: Outcome) -> RequestError {
    let message = "the change of keyspaces was not decided in time: others are made at the same time, or nodes are slow; try \
                   again";
    RequestError {
        outcome,
        ..RequestError::rejected(ErrorCode::Timeout, message)
    }
}

/// Returns the error if a keyspace that was just changed can't be shown. "There is no keyspace" alone would read as if
/// the change had not happened.
fn after_change(error: RequestError, name: &KeyspaceName) -> RequestError {
    let message = match error.code {
        ErrorCode::NotFound => format!(
            "keyspace {name} was changed as asked, and another request has deleted it since; if it is still wanted, make it again"
        ),
        _ => error.message,
    };
    RequestError::unknown(error.code, message)
}

fn unknown() -> RequestError {
    let message =
        "this node has not been told the ring's keyspaces yet; try again, or another node";
    RequestError::rejected(ErrorCode::Unavailable, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_changed_a_keyspace_that_is_gone_hears_both() {
        let name = KeyspaceName::new("orders").unwrap();
        let gone = RequestError::rejected(ErrorCode::NotFound, "there is no keyspace orders");
        let told = after_change(gone, &name);
        let (code, outcome) = (told.code, told.outcome);
        assert_eq!((code, outcome), (ErrorCode::NotFound, Outcome::Unknown));
        assert!(told.message.contains("deleted it since"), "{told}");
    }
}
