//! The protections of a tenant, and what each node must know of them.
//!
//! A node may be behind the control plane for any time. But it never goes back, and once it has acknowledged a change
//! it knows all that were acknowledged before.

use crate::Node;
use std::collections::BTreeMap;

/// A protection that the workload toggles. Each is off at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// The agreement hides the category `contact`.
    Limit,
    Strict,
    /// The record of this key is restricted.
    Restriction(&'static str),
}

/// The state of one protection.
#[derive(Clone, Debug, Default)]
pub struct Switch {
    /// The number of toggles that were requested. The protection is on if it is odd.
    turns: usize,
    /// Whether the last of them is not acknowledged yet.
    pub is_pending: bool,
    /// Whether a request has an unknown outcome. It may still take effect, so the switch is not toggled again.
    pub is_stuck: bool,
    /// The number of toggles that each node has certainly seen.
    known: BTreeMap<Node, usize>,
}

#[derive(Clone, Debug, Default)]
pub struct Protections {
    pub switches: BTreeMap<Rule, Switch>,
    /// For each request, the number of approvals that were sent, and of those that it has used.
    pub approvals: BTreeMap<String, (u32, u32)>,
}

impl Switch {
    /// Returns its state after the last change.
    pub const fn is_on(&self) -> bool {
        self.turns % 2 == 1
    }

    pub fn known_to(&self, node: Node) -> usize {
        self.known.get(&node).copied().unwrap_or(0)
    }

    /// Returns whether a node knows all acknowledged changes.
    pub fn is_current(&self, node: Node) -> bool {
        self.known_to(node) >= self.acknowledged()
    }

    pub const fn turn(&mut self) {
        self.turns = self.turns + 1;
        self.is_pending = true;
    }

    /// Records that a response showed the protection as `is_on`. Returns whether that is possible for a node that had
    /// seen `known` toggles when the request was sent.
    pub fn observe(&mut self, node: Node, known: usize, is_on: bool) -> bool {
        let least = known + usize::from((known % 2 == 1) != is_on);
        self.learn(node, least.min(self.turns));
        least <= self.turns
    }

    fn acknowledged(&self) -> usize {
        self.turns - usize::from(self.is_pending)
    }

    fn learn(&mut self, node: Node, turns: usize) {
        self.known.insert(node, self.known_to(node).max(turns));
    }
}

impl Protections {
    pub fn of(&mut self, rule: Rule) -> &mut Switch {
        self.switches.entry(rule).or_default()
    }

    /// Records that a node has seen all acknowledged toggles.
    pub fn catch_up(&mut self, node: Node) {
        self.switches.values_mut().for_each(|switch| switch.learn(node, switch.acknowledged()));
    }

    /// Applies a restore. It ends no protection, but may bring back lifted restrictions and used approvals.
    pub fn rewind(&mut self) {
        self.approvals.values_mut().for_each(|(_, used)| *used = 0);
        for (rule, switch) in &mut self.switches {
            let may_return = matches!(rule, Rule::Restriction(_)) && switch.turns > 0 && !switch.is_on();
            switch.is_pending = may_return;
            switch.is_stuck = may_return;
        }
    }
}
