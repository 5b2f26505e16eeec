//! The groups of a node as other nodes reach them. A group that has lost its log is opened step by step.

use consensus::Group;
use model::{GroupId, RegionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use transport::Peer;

/// The Raft messages of a group that this node accepts. Unless it is `Open`, the node has lost its data of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// All messages. This is the normal state.
    Open,
    /// All messages, so that the group regains a majority; see [`super::way`].
    Lending,
    /// All messages except requests for this node's vote.
    Learning,
    /// No messages.
    Closed,
}

/// The groups, and the requests of other nodes that may reach each.
pub struct Gates {
    region: RegionId,
    incarnation: std::sync::OnceLock<u16>,
    groups: Mutex<BTreeMap<GroupId, Group>>,
    gates: Mutex<BTreeMap<GroupId, Gate>>,
}

impl Gates {
    /// Creates the router for a node of a region.
    pub fn new(region: RegionId) -> Self {
        Self { region, incarnation: std::sync::OnceLock::new(), groups: Mutex::default(), gates: Mutex::default() }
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
    pub fn passes(&self, group: GroupId, request: &[u8]) -> bool {
        match self.gate_of(group) {
            Gate::Open | Gate::Lending => true,
            Gate::Learning => !consensus::asks_for_vote(request),
            Gate::Closed => false,
        }
    }
    /// Returns whether a peer may access a group. A data group belongs to one region, the control group to all.
    pub fn may(&self, peer: &Peer, group: GroupId) -> bool {
        group == GroupId::CONTROL || self.region == peer.region
    }
}
