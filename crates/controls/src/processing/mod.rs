//! Transfers of data, as auditors see them: the log of deliveries, the record of processing, and the conditions on
//! agreements and recipients.
//!
//! The refusals are in `machine::control::transfer`. `replica::ledger` counts uses and deliveries, and [`maintenance`]
//! stores its counts.

pub(crate) mod conditions;
mod deliveries;
pub mod maintenance;
mod record;
pub mod routes;

use replica::Node;
use std::sync::Arc;

/// The handlers of requests about deliveries and the record of processing.
pub struct Processing {
    node: Arc<Node>,
}

impl Processing {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}
