//! Transport over gRPC, with a link to every other node of the placement.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use annulus_replica::watched::Watched;
use annulus_ring::NodeId;
use annulus_tls::Certificates;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cluster_name::ClusterName;
use super::link::{Link, OwnSide};
use super::outbox::Outbox;
use super::transport::{Call, PeerCallError, Reachability, Replied, Transport};
use crate::net::Network;
use crate::placement::PlacementStore;

/// Links to all other nodes. Clones share the same links.
#[derive(Debug, Clone)]
pub struct TonicTransport(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    own: Arc<OwnSide>,
    links: Mutex<BTreeMap<NodeId, Arc<Link>>>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl TonicTransport {
    /// Connects to all nodes of the placement, and follows its changes.
    pub fn start(
        network: Network,
        cluster_name: ClusterName,
        placement: PlacementStore,
        clock: Arc<dyn Clock>,
        randomness: Arc<dyn Randomness>,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        let own = Arc::new(OwnSide {
            network,
            cluster_name,
            placement,
            clock,
            randomness,
            renewals: Arc::default(),
        });
        let transport = Self(Arc::new(Inner {
            own,
            links: Mutex::default(),
            tasks,
            shutdown,
        }));
        let following = transport.clone().follow_placement();
        transport.0.tasks.spawn(following);
        transport
    }

    /// Returns each other node of the placement, and whether it is connected.
    pub fn peers(&self) -> Vec<(NodeId, bool)> {
        let links = self.0.links.lock();
        let peers = links
            .iter()
            .map(|(peer, link)| (*peer, link.is_connected()));
        peers.collect()
    }

    /// Notes that a peer has greeted this node from an IP address. A link that can't reach the peer then tries that
    /// address, without waiting for the end of its pause.
    pub fn called_from(&self, peer: NodeId, origin: IpAddr) {
        if let Some(link) = self.0.links.lock().get(&peer) {
            link.called_from.set(Some((origin, self.0.own.clock.now())));
        }
    }

    /// Returns the certificates that this node presents to others, if it has any.
    pub fn certificates(&self) -> Option<&Certificates> {
        self.0.own.network.certificates()
    }

    /// Returns the name of the issue of certificates and terms by which all present streams were made; empty: there is
    /// none, or some streams have still to be reconnected.
    pub fn certificates_issue(&self) -> String {
        let Some(held) = self.0.own.network.held() else {
            return String::new();
        };
        let links = self.0.links.lock();
        let is_old = |link: &Arc<Link>| {
            let made_with = link.made_with.lock();
            link.is_connected() && !made_with.as_ref().is_some_and(|it| Arc::ptr_eq(it, &held))
        };
        if links.values().any(is_old) {
            return String::new();
        }
        held.terms.issue.clone()
    }

    async fn follow_placement(self) {
        loop {
            let seen = self.0.own.placement.epoch();
            self.match_placement();
            tokio::select! {
                biased;
                () = self.0.shutdown.cancelled() => return,
                () = self.0.own.placement.epoch_after(seen) => {}
            }
        }
    }

    /// Opens a link to each new node of the placement, and closes those to nodes that left.
    fn match_placement(&self) {
        let Some(placement) = self.0.own.placement.current() else {
            return;
        };
        let mut links = self.0.links.lock();
        links.retain(|peer, link| {
            let stays = placement.index_of(*peer).is_some();
            if !stays {
                link.stop.cancel();
            }
            stays
        });
        for node in placement.nodes() {
            if node.id != self.0.own.placement.node() && !links.contains_key(&node.id) {
                links.insert(node.id, self.open_link(node.id));
            }
        }
    }

    fn open_link(&self, peer: NodeId) -> Arc<Link> {
        let link = Arc::new(Link {
            own: self.0.own.clone(),
            peer,
            outbox: Arc::new(Outbox::new()),
            stop: self.0.shutdown.child_token(),
            made_with: Mutex::default(),
            called_from: Watched::new(None),
        });
        self.0.tasks.spawn(link.clone().run());
        link
    }

    /// Returns the outbox of a node. If the node is new in the placement, its link is opened now.
    fn outbox(&self, node: NodeId) -> Option<Arc<Outbox>> {
        let find = || Some(self.0.links.lock().get(&node)?.outbox.clone());
        find().or_else(|| {
            self.match_placement();
            find()
        })
    }
}

impl Transport for TonicTransport {
    fn call(
        &self,
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Replied, PeerCallError>> {
        let ticket = match self.outbox(to) {
            Some(outbox) => outbox
                .enqueue(call, deadline)
                .map(|ticket| (outbox, ticket)),
            None => Err(PeerCallError::NotSent("it is not in the placement")),
        };
        Box::pin(async move {
            let (outbox, mut ticket) = ticket?;
            let mut waiting = Waiting {
                outbox: &outbox,
                id: Some(ticket.id),
            };
            let answered = timeout_at(deadline, &mut ticket.answer).await;
            waiting.id = None;
            match answered {
                Ok(answered) => answered.unwrap_or(Err(PeerCallError::Lost("its link ended"))),
                Err(_) => Err(outbox.give_up(ticket.id, "the deadline passed")),
            }
        })
    }

    fn reachability(&self, node: NodeId) -> Reachability {
        match self.outbox(node) {
            Some(outbox) => outbox.reachability().get(),
            None => Reachability::Unreachable,
        }
    }

    fn reach(&self, node: NodeId, deadline: Instant) -> BoxFuture<'static, bool> {
        let outbox = self.outbox(node);
        Box::pin(async move {
            let Some(outbox) = outbox else {
                return false;
            };
            let reachability = outbox.reachability();
            let settled = reachability.wait_for(|now| now != Reachability::Connecting);
            timeout_at(deadline, settled).await == Ok(Reachability::Connected)
        })
    }
}

/// Removes a call from the outbox if its caller is dropped before the answer arrives.
struct Waiting<'a> {
    outbox: &'a Outbox,
    id: Option<u64>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.outbox.give_up(id, "the caller went away");
        }
    }
}
