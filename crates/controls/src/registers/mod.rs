//! Registers: sites, policies, devices, suppliers, vulnerabilities and the like, with their evidence.
//!
//! Read [`kinds`] first. `values`, `content` and `rules` turn input into the normal form on which the state machine
//! relies, `rights` decides who reads and writes, and `changes` commits.

mod changes;
pub(crate) mod conditions;
mod content;
pub mod dates;
pub(crate) mod due;
pub(crate) mod evidence;
mod import;
pub mod kinds;
mod requests;
mod rights;
pub mod routes;
mod rules;
pub mod values;
mod view;

#[cfg(fuzzing)]
pub use import::fuzz;
pub(crate) use rights::require_complete_login;

use replica::Node;
use std::sync::Arc;

/// The handlers of requests for registers.
pub struct Registers {
    node: Arc<Node>,
}

impl Registers {
    pub const fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}
