//! Keeps the documents of a ring's nodes in step: creates the first one, fetches newer ones from other nodes, updates
//! the voters to the ring's nodes, and completes changes that were abandoned.
//!
//! The first document is created once: by the member with the lowest id, from its configuration, when all other members
//! have said that they have none. Until a node has a document, it serves no keyspace.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::keyspace::change::{Change, Ring};
use annulus_replica::keyspace::document::Document;
use annulus_ring::{NodeId, Placement};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::driver::{Agreement, Listed};
use super::vote::{Ballot, is_quorum, meets_each_quorum};
use crate::membership::Membership;

/// Timeout for one node to send its document.
const SHARE_TIMEOUT: Duration = Duration::from_millis(500);

/// Most nodes that are asked about a keyspace that this node does not know.
const ASKED_AT_ONCE: usize = 8;

/// Time between two requests of a node that has no document yet, or has one that most nodes have yet to be told.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Time between two checks whether other nodes hold a newer document, and who the voters should be.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// One time that other nodes were asked for a newer document.
#[derive(Debug)]
pub(super) struct Round {
    began: Instant,
    /// Most nodes that were to be asked.
    most: usize,
    /// The nodes that answered, and this node.
    heard: BTreeSet<NodeId>,
}

/// Returns the error of a node that can't tell whether its document is the latest.
fn outdated() -> RequestError {
    let message = "this node may have missed a change of keyspaces, and too few others answer it; try again, or another node";
    RequestError::rejected(ErrorCode::Unavailable, message)
}

impl Agreement {
    /// Returns the keyspace of this name. If this node does not know it, asks other nodes first, since it may have been
    /// created a moment ago.
    pub async fn find(
        &self,
        name: &KeyspaceName,
        deadline: Instant,
    ) -> Result<Arc<Keyspace>, RequestError> {
        self.look_up(|| self.keyspaces().named(name), deadline)
            .await
    }

    /// Returns a keyspace as it is listed. Asks other nodes as [`Self::find`] does.
    pub async fn find_listed(
        &self,
        name: &KeyspaceName,
        deadline: Instant,
    ) -> Result<Listed, RequestError> {
        self.look_up(|| self.listed(name), deadline).await
    }

    /// Returns what `look` finds, if need be after asking other nodes. Says that there is no such keyspace only if enough of
    /// them have answered, because clients don't ask another node after that.
    async fn look_up<T>(
        &self,
        look: impl Fn() -> Result<T, RequestError>,
        deadline: Instant,
    ) -> Result<T, RequestError> {
        if let Ok(found) = look() {
            return Ok(found);
        }
        // On the heap, because each request passes here.
        let is_sure = Box::pin(self.ask_others(deadline)).await;
        look().map_err(|error| match error.code {
            ErrorCode::InvalidArgument | ErrorCode::NotFound if !is_sure => outdated(),
            _ => error,
        })
    }

    /// Learns all changes that were acknowledged so far. Fails with `unavailable` if too few nodes answer.
    pub async fn catch_up(&self, deadline: Instant) -> Result<(), RequestError> {
        let heard = self.ask(usize::MAX, deadline).await;
        let is_enough = self.knows_all_changes(&heard);
        is_enough.then_some(()).ok_or_else(outdated)
    }

    /// Asks some other nodes for a newer document. Returns whether enough have answered that this node is not cut off.
    pub async fn ask_others(&self, deadline: Instant) -> bool {
        let heard = self.ask(ASKED_AT_ONCE, deadline).await;
        heard.len() > ASKED_AT_ONCE / 2 || self.knows_all_changes(&heard)
    }

    /// Returns whether one of these nodes is in each quorum that has been told of a change.
    fn knows_all_changes(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let known = self.document().zip(self.0.parts.placement.current());
        known.is_some_and(|(document, placement)| {
            let members = placement.nodes().iter().map(|node| node.id).collect();
            meets_each_quorum(nodes, &document, &members)
        })
    }

    /// Asks up to `most` other nodes for a newer document. Returns those that answered, and this node. Callers that want this
    /// at the same time share one round.
    async fn ask(&self, most: usize, deadline: Instant) -> BTreeSet<NodeId> {
        let parts = &self.0.parts;
        let came = parts.clock.now();
        let Ok(mut last) = timeout_at(deadline, self.0.asked.lock()).await else {
            return BTreeSet::new();
        };
        if let Some(last) = &*last
            && last.began >= came
            && last.most >= most
        {
            return last.heard.clone();
        }
        let began = parts.clock.now();
        let mut others = self.others();
        others.truncate(most);
        let heard = self.share_with_all(others, deadline).await;
        // A round that was dropped or cut short does not count for those who wait.
        if parts.clock.now() < deadline {
            let heard = heard.clone();
            *last = Some(Round { began, most, heard });
        }
        heard
    }

    /// Sends the document to all nodes that can be reached. Returns those that answered, and this node.
    pub(super) async fn spread(&self, deadline: Instant) -> BTreeSet<NodeId> {
        self.share_with_all(self.others(), deadline).await
    }

    /// Sends the document until a quorum of the voters of `base` has it.
    ///
    /// Until then, the other nodes would take a change back to the state of `base` for one that changes nothing.
    pub(super) async fn spread_to_most(
        &self,
        base: &Document,
        members: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let mut told = self.spread(deadline).await;
        while !is_quorum(&told, base, members) {
            if self.0.parts.clock.now() + ASK_EVERY >= deadline {
                let message = "the change of keyspaces is decided, but most nodes have not been told yet; try again";
                return Err(RequestError::unknown(ErrorCode::Timeout, message));
            }
            sleep(ASK_EVERY).await;
            told.extend(self.spread(deadline).await);
        }
        Ok(())
    }

    /// Sends the document to all nodes. Returns the ids of those that did not answer, and a list of their names for people.
    async fn silent_nodes(
        &self,
        placement: &Placement,
        deadline: Instant,
    ) -> (Vec<NodeId>, String) {
        let told = self.spread(deadline).await;
        let silent = placement.nodes().iter().filter(|it| !told.contains(&it.id));
        let (ids, names): (Vec<_>, Vec<_>) = silent.map(|it| (it.id, &*it.name)).unzip();
        (ids, names.join(", "))
    }

    /// Fails if a keyspace is shared with other sites, and a node would miss its deletion.
    ///
    /// Sites know keyspaces only by their given names. That node would send the deleted keys into a new keyspace of this
    /// name there, and from there they would come back here.
    pub(super) async fn check_deletion(
        &self,
        name: &KeyspaceName,
        placement: &Placement,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let keyspace = self.keyspaces().get(name);
        if !keyspace.is_ok_and(|keyspace| self.0.parts.site_notes.ships(&keyspace)) {
            return Ok(());
        }
        let (ids, names) = self.silent_nodes(placement, deadline).await;
        if ids.is_empty() {
            return Ok(());
        }
        let message = format!(
            "nodes that do not answer would go on sending this keyspace's keys to other sites ({names}); try again when \
             they are back or replaced"
        );
        Err(RequestError::rejected(
            ErrorCode::QuorumUnavailable,
            message,
        ))
    }

    /// Sends the document to all nodes, and fails if one may lack it. That one would acknowledge writes with `w=one` into a
    /// deleted keyspace, whose clients mean the new one of the same name.
    pub(super) async fn spread_deletion(
        &self,
        placement: &Placement,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let (ids, names) = self.silent_nodes(placement, deadline).await;
        if ids.is_empty() {
            return Ok(());
        }
        let message = format!(
            "nodes that do not answer may still serve the deleted keyspace of this name ({names}); try again when they \
             are back, or take another name"
        );
        Err(RequestError::rejected(
            ErrorCode::QuorumUnavailable,
            message,
        ))
    }

    /// Exchanges documents with these nodes. Returns those that answered, and this node.
    async fn share_with_all(&self, nodes: Vec<NodeId>, deadline: Instant) -> BTreeSet<NodeId> {
        let until = deadline.min(self.0.parts.clock.now() + SHARE_TIMEOUT);
        let share = |node| async move { self.share_with(node, until).await.then_some(node) };
        let answered = join_all(nodes.into_iter().map(share)).await;
        let own = self.0.parts.placement.node();
        answered.into_iter().flatten().chain([own]).collect()
    }

    /// Returns the ring's other nodes that are not down. They start with those after this one, so that not all nodes
    /// ask the same ones.
    fn others(&self) -> Vec<NodeId> {
        let parts = &self.0.parts;
        let Some(placement) = parts.placement.current() else {
            return Vec::new();
        };
        let others = others(&placement, parts.placement.node());
        others
            .filter(|node| !parts.membership.is_down(*node))
            .collect()
    }

    /// Keeps this node's document up to date for as long as the node runs.
    pub async fn run(self, membership: Membership) {
        let placement = &self.0.parts.placement;
        let (mut has_asked, mut begun) = (false, None);
        loop {
            let epoch = placement.epoch();
            let pause = match (placement.current(), self.document()) {
                (None, _) => LOOK_EVERY,
                (Some(held), None) => {
                    self.find_first(&held).await;
                    if self.document().is_some() {
                        continue;
                    }
                    ASK_EVERY
                }
                (Some(held), Some(document)) => {
                    if !std::mem::replace(&mut has_asked, true) {
                        self.spread(self.0.parts.clock.now() + SHARE_TIMEOUT).await;
                        self.mend_copies().await;
                    }
                    self.follow_others(&membership, &document).await;
                    self.follow_members(&held, &document).await;
                    begun = self.settle_what_was_left(begun).await;
                    // This does not run at each new epoch as well: while data moves there are two per second, and a
                    // change that is still being carried out would be taken for an abandoned one.
                    sleep(LOOK_EVERY).await;
                    continue;
                }
            };
            tokio::select! {
                biased;
                () = placement.epoch_after(epoch) => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Gets the first document: receives it from another node, or creates it.
    async fn find_first(&self, placement: &Placement) {
        let parts = &self.0.parts;
        let until = parts.clock.now() + SHARE_TIMEOUT;
        let own = parts.placement.node();
        let others: Vec<_> = others(placement, own).collect();
        let have_none = self.share_with_all(others, until).await;
        let members = || placement.nodes().iter().map(|node| node.id);
        let founds = members().min() == Some(own) && members().all(|it| have_none.contains(&it));
        if founds && self.document().is_none() {
            let voters = Ring::of(placement, self.0.settings.levels).staying;
            let first = Document::first(voters, self.0.settings.configured.iter().cloned());
            if let Err(error) = self.learn(first).await {
                tracing::error!(%error, "the ring's first keyspaces could not be written");
            }
        }
    }

    /// Fetches the document from the node that reports the newest one, if it is newer than this node's.
    async fn follow_others(&self, membership: &Membership, document: &Document) {
        let newest = membership.newest_keyspaces();
        if let Some((node, _)) = newest.filter(|(_, version)| *version > document.version) {
            let until = self.0.parts.clock.now() + SHARE_TIMEOUT;
            self.share_with(node, until).await;
        }
    }

    /// Updates the voters to the ring's nodes. Only the first node that is alive does this.
    async fn follow_members(&self, placement: &Placement, document: &Document) {
        let parts = &self.0.parts;
        let own = parts.placement.node();
        let is_there = |node: &NodeId| *node == own || !parts.membership.is_down(*node);
        let first = placement.nodes().iter().map(|node| node.id).find(is_there);
        if document.voters == Ring::of(placement, self.0.settings.levels).staying
            || first != Some(own)
        {
            return;
        }
        if let Err(error) = self.change(&Change::Voters, self.deadline(None)).await {
            tracing::debug!(%error, "the nodes that decide on keyspaces are not the ring's yet");
        }
    }

    /// Completes a change that was already running at the last check, under the ballot `before`, and has not ended
    /// since. Returns the ballot of the change that is running now.
    async fn settle_what_was_left(&self, before: Option<Ballot>) -> Option<Ballot> {
        let begun = self.begun().await;
        if let Some(left) = begun.filter(|_| begun == before)
            && let Err(error) = self.settle(left).await
        {
            tracing::debug!(%error, "a change of keyspaces that somebody began has no end yet");
        }
        begun
    }
}

/// Returns the other nodes of a placement, starting with those after this one.
fn others(placement: &Placement, own: NodeId) -> impl Iterator<Item = NodeId> {
    let nodes = placement.nodes();
    let at = nodes.iter().position(|node| node.id == own).unwrap_or(0);
    let in_turn = nodes.iter().cycle().skip(at).take(nodes.len());
    in_turn.map(|node| node.id).filter(move |node| *node != own)
}
