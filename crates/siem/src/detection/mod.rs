//! Detection: each [`shard`] reads all events of the region and stores alerts. Start there.
//!
//! [`reload`] loads changed rules, `rollout` activates them in stages, and `reprocess` evaluates late events.

pub mod backpressure;
mod examples;
mod metrics;
mod probe_filter;
pub mod reload;
mod replay;
mod reprocess;
mod requests;
mod rollout;
pub mod routes;
mod rule_requests;
pub mod segments;
pub mod shard;
mod status;
pub mod transactions;

use crate::rules::snapshot::RuleSnapshot;
use replica::Node;
use std::sync::Arc;
use tokio::sync::watch;

/// The handlers of requests about detection and its rules.
pub struct Detection {
    node: Arc<Node>,
    rules: watch::Receiver<RuleSnapshot>,
}

impl Detection {
    pub fn new(node: Arc<Node>, rules: watch::Receiver<RuleSnapshot>) -> Self {
        Self { node, rules }
    }
}
