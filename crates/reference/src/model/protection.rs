//! The protections of a tenant, and what each node must know of them.
//!
//! A node may lag behind the control plane for any time, but it never returns to an older state. Once it has
//! acknowledged a change, it knows all changes that were acknowledged before.

use crate::Node;
use std::collections::BTreeMap;

/// A protection that the workload toggles. Each is off at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// The agreement hides the category `contact`.
    CategoryLimit,
    StrictMode,
    /// The record of this key is restricted.
    Restriction(&'static str),
}

/// The state of one protection.
#[derive(Clone, Debug, Default)]
pub struct ProtectionSwitch {
    /// The number of toggles that were requested. The protection is on if it is odd.
    toggle_count: usize,
    /// Whether the last toggle is not acknowledged yet.
    pub is_pending: bool,
    /// Whether a request has an unknown outcome. It may still take effect, so the switch is not toggled again.
    pub has_unknown_outcome: bool,
    /// The number of toggles that each node has certainly seen.
    known_toggles: BTreeMap<Node, usize>,
}

#[derive(Clone, Debug, Default)]
pub struct ProtectionModel {
    pub switches: BTreeMap<Protection, ProtectionSwitch>,
    /// For each request, the number of approvals that were sent, and the number that the request has used.
    pub approvals: BTreeMap<String, (u32, u32)>,
}

impl ProtectionSwitch {
    /// Returns its state after the last change.
    pub const fn is_on(&self) -> bool {
        self.toggle_count % 2 == 1
    }

    pub fn toggles_known_to(&self, node: Node) -> usize {
        self.known_toggles.get(&node).copied().unwrap_or(0)
    }

    /// Returns whether a node knows all acknowledged changes.
    pub fn is_current(&self, node: Node) -> bool {
        self.toggles_known_to(node) >= self.acknowledged_toggles()
    }

    pub const fn toggle(&mut self) {
        self.toggle_count = self.toggle_count + 1;
        self.is_pending = true;
    }

    /// Records that a response showed the protection as `is_on`. Returns whether that is possible for a node that had
    /// seen `known_toggles` toggles when the request was sent.
    pub fn observe(&mut self, node: Node, known_toggles: usize, is_on: bool) -> bool {
        let min_toggles = known_toggles + usize::from((known_toggles % 2 == 1) != is_on);
        self.mark_known(node, min_toggles.min(self.toggle_count));
        min_toggles <= self.toggle_count
    }

    fn acknowledged_toggles(&self) -> usize {
        self.toggle_count - usize::from(self.is_pending)
    }

    fn mark_known(&mut self, node: Node, toggle_count: usize) {
        self.known_toggles.insert(node, self.toggles_known_to(node).max(toggle_count));
    }
}

impl ProtectionModel {
    pub fn switch_mut(&mut self, protection: Protection) -> &mut ProtectionSwitch {
        self.switches.entry(protection).or_default()
    }

    /// Records that a node has seen all acknowledged toggles.
    pub fn catch_up(&mut self, node: Node) {
        self.switches.values_mut().for_each(|switch| switch.mark_known(node, switch.acknowledged_toggles()));
    }

    /// Applies a restore. It ends no protection, but may bring back lifted restrictions and used approvals.
    pub fn rewind(&mut self) {
        self.approvals.values_mut().for_each(|(_, used)| *used = 0);
        for (protection, switch) in &mut self.switches {
            let may_return =
                matches!(protection, Protection::Restriction(_)) && switch.toggle_count > 0 && !switch.is_on();
            switch.is_pending = may_return;
            switch.has_unknown_outcome = may_return;
        }
    }
}
