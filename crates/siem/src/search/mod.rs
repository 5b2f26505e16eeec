//! The region's archive of events, and searches (`jobs`) and hunts (`hunt`) in it.
//!
//! One node at a time is the `writer`. Its files are blobs, which the `recordings` crate stores. Every node follows the
//! `catalog` of files, and reads the latest events from the `logs` when it searches. A node that has an archive of an
//! earlier release continues to use that (`local`) until the `takeover`.

pub mod archiver;
mod catalog;
mod explain;
mod hunt;
mod jobs;
mod local;
mod logs;
mod peers;
mod policy;
pub mod routes;
pub(crate) mod saved;
mod scope;
mod takeover;
pub mod worker;
pub mod writer;

use crate::rules::snapshot::RuleSnapshot;
use parking_lot::Mutex;
use pipeline::transform::enrich::CountryLookup;
use recordings::Recordings;
use replica::Node;
use scope::SearchScope;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use worker::ArchiveWorker;

/// The handlers of searches and hunts.
pub struct Search {
    node: Arc<Node>,
    recordings: Arc<Recordings>,
    rules: watch::Receiver<RuleSnapshot>,
    /// The list that locates addresses, if one is configured.
    addresses: Option<Arc<CountryLookup>>,
    /// The scope of each job that the archive keeps, by its id.
    scopes: Mutex<BTreeMap<u128, SearchScope>>,
    /// Set once the node knows whether its archive is enabled.
    worker: OnceLock<Option<Arc<ArchiveWorker>>>,
}

impl Search {
    pub fn archive_worker(&self) -> Option<&Arc<ArchiveWorker>> {
        self.worker.get()?.as_ref()
    }

    pub fn new(
        recordings: Arc<Recordings>,
        rules: watch::Receiver<RuleSnapshot>,
        addresses: Option<Arc<CountryLookup>>,
    ) -> Self {
        let node = Arc::clone(&recordings.node);
        Self { node, recordings, rules, addresses, scopes: Mutex::default(), worker: Default::default() }
    }
}
