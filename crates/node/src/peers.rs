//! Routes requests from other nodes. The peer's zone decides whether it may call a service ([`ZoneGuard`]), and its region
//! which groups it may access: the control group, and the data groups of its own region.
//!
//! After this node has lost its disk, [`RaftGates`] also holds back Raft messages until it has rejoined. A handler returns
//! `None` to refuse a call.

use crate::health::{HealthReport, ReadHealth};
use crate::rejoin;
use crate::rejoin::gates::RaftGates;
use crate::topics::Topics;
use crate::zones::{self, ZoneGuard};
use async_trait::async_trait;
use bytes::Bytes;
use controls::reports::witness;
use model::{GroupId, RegionId};
use replica::Node;
use replica::call::CallRegistry;
use replica::raft::proposer::ForwardedCommands;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use store::replication::{home, serve, snapshot};
use transport::{FrameStream, LinkHandler, Peer, Service};

/// The handler of the connections from other nodes.
pub(crate) struct PeerRouter {
    gates: Arc<RaftGates>,
    pub(crate) zones: ZoneGuard,
    /// Set once the node has started.
    pub(crate) topics: OnceLock<Weak<Topics>>,
    /// The handlers that need the gates. They respond before the node has started.
    calls: CallRegistry,
}

impl PeerRouter {
    pub(crate) fn new(region: RegionId, gates: Arc<RaftGates>, zones: ZoneGuard) -> Arc<Self> {
        Arc::new_cyclic(|router: &Weak<Self>| {
            let router = Arc::new(router.clone());
            let mut calls = CallRegistry::new(region);
            calls.register(&gates, |gates, peer, request| async move {
                rejoin::handle_request(&gates, &peer, request).await
            });
            calls.register(&router, |router, _, ReadHealth| async move { Some(router.upgrade()?.health_report()) });
            calls.register(&router, |router, peer, request| async move {
                // A region that is still catching up may not know yet what it has signed.
                let topics = router.upgrade()?.rejoined_topics()?;
                witness::handle_request(&topics.node, peer.region, request).await
            });
            Self { gates, zones, topics: OnceLock::new(), calls }
        })
    }

    /// Returns the topics, once the node has rejoined all data groups.
    fn rejoined_topics(&self) -> Option<Arc<Topics>> {
        self.running_topics()
            .filter(|topics| topics.node.data_groups.keys().all(|group| !self.gates.is_rejoining(*group)))
    }

    fn running_topics(&self) -> Option<Arc<Topics>> {
        self.topics.get()?.upgrade()
    }

    /// Checks that its own services refuse a peer of another zone, until the node stops.
    pub(crate) async fn observe_zones(self: Arc<Self>, node: Arc<Node>) {
        self.zones.observe(&node, &*self).await;
    }

    /// Returns whether a peer's zone may call a service, or connect at all if `service` is `None`. Audits a refusal.
    async fn admits(&self, peer: &Peer, service: Option<Service>, address: Option<IpAddr>) -> bool {
        let is_admitted = self.zones.admit(peer);
        if !is_admitted && let Some(topics) = self.running_topics() {
            // Boxed, because every Raft message passes here, and almost none is refused.
            Box::pin(zones::audit_denial(&topics.node, peer, service, address)).await;
        }
        is_admitted
    }

    /// Returns the health of this node. Until it has rejoined all groups, it counts as starting.
    fn health_report(&self) -> HealthReport {
        let rejoined = self.rejoined_topics().filter(|_| !self.gates.is_rejoining(GroupId::CONTROL));
        rejoined.map_or_else(HealthReport::starting, |topics| HealthReport::local(&topics.node, &topics.links))
    }
}

/// Returns whether a peer is in another region, and neither of the two is fenced.
fn is_other_region(node: &Node, peer: &Peer) -> bool {
    let are_linked = node
        .known_topology
        .with(|topology| topology.is_replication_source(peer.region) && topology.is_replication_source(node.region.id));
    node.region.id != peer.region && are_linked
}

#[async_trait]
impl LinkHandler for PeerRouter {
    async fn handle_call(&self, peer: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        self.admits(peer, Some(service), None).await.then_some(())?;
        match service {
            Service::Raft => {
                let id = consensus::peek_group(&request)
                    .filter(|id| self.gates.may_access(peer, *id) && self.gates.accepts(*id, &request))?;
                self.gates.group(id)?.handle_call(peer, request).await
            }
            Service::Propose => {
                let forwarded = ForwardedCommands::decode(&request)
                    .filter(|forwarded| self.gates.may_access(peer, forwarded.group))?;
                let topics = self.running_topics()?;
                let id = forwarded.group;
                Some(topics.node.proposer(id)?.serve_forwarded(&self.gates.group(id)?, forwarded).await)
            }
            // Commands that another region sends here to be executed.
            Service::Home => {
                // A region that is still catching up would evaluate commands on incomplete data.
                let topics = self.rejoined_topics().filter(|topics| is_other_region(&topics.node, peer))?;
                home::handle_forward(&topics.node, peer, &request).await.map(Bytes::from)
            }
            // A snapshot of partitions, for another region that lacks purged changes.
            Service::Pull => {
                let topics = self.running_topics().filter(|topics| is_other_region(&topics.node, peer))?;
                snapshot::handle_request(&topics.node, &topics.links, peer, &request).await
            }
            Service::Call | Service::Forward => match self.calls.dispatch(peer, &request).await {
                None => self.running_topics()?.calls.dispatch(peer, &request).await,
                response => response,
            },
            Service::Snapshot | Service::Archive | Service::Blob => None,
        }
    }

    async fn handle_stream(&self, peer: &Peer, service: Service, mut stream: Box<dyn FrameStream>) {
        if !self.admits(peer, Some(service), None).await {
            return;
        }
        match service {
            Service::Snapshot => {
                let Ok(Some(first_frame)) = stream.receive().await else { return };
                let id = consensus::peek_group(&first_frame)
                    .filter(|id| self.gates.may_access(peer, *id) && self.gates.accepts(*id, &first_frame));
                if let Some(group) = id.and_then(|id| self.gates.group(id)) {
                    group.handle_stream(peer, first_frame, stream).await;
                }
            }
            Service::Pull => {
                if let Some(topics) = self.running_topics().filter(|topics| is_other_region(&topics.node, peer)) {
                    serve::serve(Arc::clone(&topics.node), peer.clone(), stream).await;
                }
            }
            // The bytes of recordings. Residency is checked for each blob.
            Service::Blob => {
                if let Some(copies) = self.running_topics().map(|topics| Arc::clone(&topics.recordings.copies)) {
                    copies.serve(peer.clone(), stream).await;
                }
            }
            // A node of the previous release copies the archive of another such node.
            Service::Archive => {}
            Service::Raft | Service::Propose | Service::Home | Service::Call | Service::Forward => {}
        }
    }

    async fn on_unknown_peer(&self, peer: &Peer, address: IpAddr) {
        // The connection is refused already; this audits it if the zone is a reason.
        self.admits(peer, None, Some(address)).await;
    }
}
