//! The archive of events on this node, which [`archiver`] fills, and searches (`jobs`) and hunts (`hunt`) in it.

pub mod archiver;
pub mod copy;
mod explain;
mod gaps;
mod hunt;
mod jobs;
mod keepers;
mod repair;
pub mod routes;
pub(crate) mod saved;
mod scope;
pub mod worker;

use crate::rules::snapshot::RuleSnapshot;
use parking_lot::Mutex;
use pipeline::transform::enrich::Addresses;
use replica::Node;
use scope::Scope;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use worker::ArchiveWorker;

/// The handlers of searches and hunts.
pub struct Search {
    node: Arc<Node>,
    rules: watch::Receiver<RuleSnapshot>,
    /// The list that locates addresses, if one is configured.
    addresses: Option<Arc<Addresses>>,
    /// The scope of each job that the archive keeps, by its id.
    scopes: Mutex<BTreeMap<u128, Scope>>,
    /// Set once the node knows whether it has an archive. Simulated nodes have none.
    pub opened: OnceLock<Option<ArchiveWorker>>,
}

impl Search {
    pub fn archive(&self) -> Option<&ArchiveWorker> {
        self.opened.get()?.as_ref()
    }

    pub fn new(node: Arc<Node>, rules: watch::Receiver<RuleSnapshot>, addresses: Option<Arc<Addresses>>) -> Self {
        Self { node, rules, addresses, scopes: Mutex::default(), opened: Default::default() }
    }
}
