//! Requests of data subjects. Each is an entry `request` of its tenant's register, whose expiry is the deadline.
//!
//! The entry has the keys of the person's records and only keyed hashes of values: an export reads the values with the
//! rights of its caller. A recording is stored as the id of its version under its bucket, because its name may identify
//! the person.

pub(crate) mod conditions;
mod confirmation;
mod entry;
mod find;
mod matches;
mod readers;
mod requests;
pub mod routes;

use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;
use store::records::Records;
use store::retention::Retention;

/// Registers the handlers of the requests of other nodes.
pub fn register_calls(calls: &mut CallRegistry, node: &Arc<Node>) {
    confirmation::register_calls(calls, node);
    readers::register_calls(calls, node);
}

/// The handlers of data subjects' requests.
pub struct Subjects {
    node: Arc<Node>,
    records: Arc<Records>,
    retention: Arc<Retention>,
    paused_searches: matches::PausedSearches,
}

impl Subjects {
    pub fn new(node: Arc<Node>, records: Arc<Records>, retention: Arc<Retention>) -> Self {
        Self { node, records, retention, paused_searches: Default::default() }
    }
}
