//! The keys of a node's disk, and their rotation.

pub mod data_keys;
mod requests;
pub(crate) mod rotation;
pub(crate) mod routes;

use replica::Node;
use std::sync::Arc;

/// The handlers of requests about key rotations.
pub struct KeyRotations {
    pub(crate) node: Arc<Node>,
}
