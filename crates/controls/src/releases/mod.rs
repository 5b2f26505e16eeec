//! Releases: a binary with its test and drill reports, which a member of the signers' group signs off.
//!
//! A release is an entry of the platform's register, and its sign-off the approval of a proposal. Each node checks its
//! own binary against the releases (`node::host`).

pub(crate) mod conditions;
mod report;
mod requests;
pub mod routes;

use replica::Node;
use std::sync::Arc;

/// The handlers of releases.
pub struct Releases {
    node: Arc<Node>,
}

impl Releases {
    pub const fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}
