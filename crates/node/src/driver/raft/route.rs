//! Answers requests from other nodes. The peer's region decides which groups it may access.

use crate::driver::raft::proposer::Forwarded;
use crate::driver::raft::rejoin;
use crate::driver::replication::{serve, snapshot};
use crate::driver::{archive, backup, home};
use crate::node::Node;
use crate::telemetry::reading;
use async_trait::async_trait;
use bytes::Bytes;
use consensus::Group;
use model::{GroupId, RegionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use transport::{FrameStream, Handler, Peer, Service};

/// The router for requests from other nodes. A group answers as soon as it has started.
pub struct Router {
    region: RegionId,
    incarnation: std::sync::OnceLock<u16>,
    node: std::sync::OnceLock<Weak<Node>>,
    groups: Mutex<BTreeMap<GroupId, Group>>,
    gates: Mutex<BTreeMap<GroupId, Gate>>,
}

/// The Raft messages of a group that this node accepts. Unless it is `Open`, the node has lost its data of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// All messages. This is the normal state.
    Open,
    /// All messages, so that the group regains a majority; see [`rejoin`].
    Lending,
    /// All messages except requests for this node's vote.
    Learning,
    /// No messages.
    Closed,
}

impl Router {
    /// Creates the router for a node of a region.
    pub fn new(region: RegionId) -> Self {
        Self {
            region,
            incarnation: std::sync::OnceLock::new(),
            node: std::sync::OnceLock::new(),
            groups: Mutex::default(),
            gates: Mutex::default(),
        }
    }
    /// Sets the incarnation of the region that this node's data belongs to.
    pub fn is_of(&self, incarnation: u16) {
        assert!(self.incarnation.set(incarnation).is_ok(), "the incarnation is set once");
    }
    /// Returns the incarnation of the region that this node's data belongs to, once it is known.
    pub fn incarnation(&self) -> Option<u16> {
        self.incarnation.get().copied()
    }
    /// Adds a group. Groups must answer before the node has started completely, since they elect leaders meanwhile.
    pub fn add(&self, group: Group) {
        self.groups.lock().insert(group.id(), group);
    }
    /// Sets the node after it has started completely. From then on, all requests are answered.
    pub fn node(&self, node: &Arc<Node>) {
        assert!(self.node.set(Arc::downgrade(node)).is_ok(), "the node is set once");
    }
    /// Returns a group of this node, once it has started.
    pub fn group(&self, id: GroupId) -> Option<Group> {
        self.groups.lock().get(&id).cloned()
    }
    /// Sets the messages that are accepted for a group.
    pub fn gate(&self, group: GroupId, gate: Gate) {
        self.gates.lock().insert(group, gate);
    }
    /// Returns whether this node has lost its data of a group and has not rejoined the group yet.
    pub fn has_lost(&self, group: GroupId) -> bool {
        self.gate_of(group) != Gate::Open
    }
    fn gate_of(&self, group: GroupId) -> Gate {
        self.gates.lock().get(&group).copied().unwrap_or(Gate::Open)
    }
    fn passes(&self, group: GroupId, request: &[u8]) -> bool {
        match self.gate_of(group) {
            Gate::Open | Gate::Lending => true,
            Gate::Learning => !consensus::asks_for_vote(request),
            Gate::Closed => false,
        }
    }
    /// Returns the node, once it has started completely.
    pub fn running(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }
    /// Returns whether a peer may access a group. A data group belongs to one region, the control group to all.
    pub fn may(&self, peer: &Peer, group: GroupId) -> bool {
        group == GroupId::CONTROL || self.region == peer.region
    }
}

#[async_trait]
impl Handler for Router {
    async fn call(&self, peer: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        match service {
            Service::Raft => {
                let id =
                    consensus::group_of(&request).filter(|id| self.may(peer, *id) && self.passes(*id, &request))?;
                self.group(id)?.handle_call(peer, request).await
            }
            Service::Propose => {
                let forwarded = Forwarded::decode(&request).filter(|forwarded| self.may(peer, forwarded.group))?;
                let (node, id) = (self.running()?, forwarded.group);
                Some(node.proposer(id)?.answer_forwarded(&self.group(id)?, forwarded).await)
            }
            Service::Status => {
                let of_node = |node: Arc<Node>| {
                    let answer = node.clocks.answer(&request).or_else(|| reading::answer(&node, &request));
                    answer.or_else(|| backup::status::answer(&node, &request))
                };
                match self.running().and_then(of_node) {
                    Some(answer) => Some(answer),
                    None => rejoin::answer(self, peer, &request).await,
                }
            }
            Service::Home => {
                let node = self.running().filter(|node| node.region.id != peer.region)?;
                // A region that starts over would judge by a part of its data.
                node.data.keys().all(|group| !self.has_lost(*group)).then_some(())?;
                home::answer(&node, peer, &request).await.map(Bytes::from)
            }
            Service::Pull => {
                let node = self.running().filter(|node| node.region.id != peer.region)?;
                snapshot::answer(&node, peer, &request).await
            }
            Service::Snapshot => None,
        }
    }

    async fn stream(&self, peer: &Peer, service: Service, mut stream: Box<dyn FrameStream>) {
        match service {
            Service::Snapshot => {
                let Ok(Some(first)) = stream.receive().await else { return };
                let id = consensus::group_of(&first).filter(|id| self.may(peer, *id) && self.passes(*id, &first));
                if let Some(group) = id.and_then(|id| self.group(id)) {
                    group.handle_stream(peer, first, stream).await;
                }
            }
            Service::Pull => {
                if let Some(node) = self.running().filter(|node| node.region.id != peer.region) {
                    serve::serve(node, peer.clone(), stream).await;
                }
            }
            Service::Status => {
                if let Some(node) = self.running().filter(|node| node.region.id == peer.region) {
                    archive::copy::serve(node, stream).await;
                }
            }
            Service::Raft | Service::Propose | Service::Home => {}
        }
    }
}
