//! Sites: compares badge events with the grants, monitors readers, sensors and badges, and handles reviews.
//!
//! Start at [`task`]: it reads a `signal` from each event, gets a verdict from the `roster`, and stores it in the
//! `ledger`. Nothing here opens or locks a door.

mod absence;
pub(crate) mod conditions;
mod devices;
mod findings;
mod ledger;
mod review;
mod roster;
pub mod routes;
mod signal;
pub mod task;
mod view;

use replica::Node;
use std::sync::Arc;

/// The handlers of requests about sites.
pub struct Sites {
    node: Arc<Node>,
}

impl Sites {
    pub const fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}
