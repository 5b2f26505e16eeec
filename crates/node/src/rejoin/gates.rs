//! Filters the Raft messages of other nodes by group. A node that lost its log opens each group's gate step by step.
//!
//! Invariant: a closed gate passes no message, and a learning one passes no request for this node's vote.

use consensus::RaftGroup;
use machine::state::known_topology::KnownTopology;
use model::{GroupId, RegionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use transport::Peer;

/// The Raft messages of a group that this node accepts. After a loss the gate goes from `Closed` to `Learning` (once
/// the group has removed the node) to `Open`. The control group's passes through `Lending` before `Open`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateState {
    /// All messages. This is the normal state.
    Open,
    /// All messages, so that this node's vote can give the group a majority; see [`super::plan`].
    Lending,
    /// All messages except requests for this node's vote.
    Learning,
    /// No messages.
    Closed,
}

/// This node's Raft groups, each with the gate that decides which messages reach it.
pub struct RaftGates {
    pub(super) region: RegionId,
    pub(super) known_topology: KnownTopology,
    incarnation: std::sync::OnceLock<u16>,
    groups: Mutex<BTreeMap<GroupId, RaftGroup>>,
    states: Mutex<BTreeMap<GroupId, GateState>>,
}

impl RaftGates {
    pub fn new(region: RegionId, known_topology: KnownTopology) -> Self {
        Self {
            region,
            known_topology,
            incarnation: std::sync::OnceLock::new(),
            groups: Mutex::default(),
            states: Mutex::default(),
        }
    }
    pub fn set_incarnation(&self, incarnation: u16) {
        assert!(self.incarnation.set(incarnation).is_ok(), "the incarnation is already set");
    }
    /// Returns the incarnation of the region that this node's data belongs to, once it is known.
    pub fn incarnation(&self) -> Option<u16> {
        self.incarnation.get().copied()
    }
    /// Adds a group. Groups must respond before the node has started completely, since they elect leaders meanwhile.
    pub fn add(&self, group: RaftGroup) {
        self.groups.lock().insert(group.id(), group);
    }
    /// Drops the groups. The link owns the gates and each group owns the link, so their stores would never close.
    pub fn clear(&self) {
        self.groups.lock().clear();
    }

    /// Returns a group of this node, once it has started.
    pub fn group(&self, id: GroupId) -> Option<RaftGroup> {
        self.groups.lock().get(&id).cloned()
    }
    pub fn set(&self, group: GroupId, state: GateState) {
        self.states.lock().insert(group, state);
    }
    /// Returns whether this node has lost its data of a group and has not rejoined the group yet.
    pub fn is_rejoining(&self, group: GroupId) -> bool {
        self.state(group) != GateState::Open
    }
    fn state(&self, group: GroupId) -> GateState {
        self.states.lock().get(&group).copied().unwrap_or(GateState::Open)
    }
    pub fn accepts(&self, group: GroupId, request: &[u8]) -> bool {
        match self.state(group) {
            GateState::Open | GateState::Lending => true,
            GateState::Learning => !consensus::is_vote_request(request),
            GateState::Closed => false,
        }
    }
    /// Returns whether a peer may access a group. A data group belongs to one region, the control group to all.
    pub fn may_access(&self, peer: &Peer, group: GroupId) -> bool {
        group == GroupId::CONTROL || self.region == peer.region
    }
}
