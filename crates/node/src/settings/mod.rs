//! The settings that the cluster stores: a versioned folder of text files, with `settings.toml` at its top.
//!
//! Each node writes a version to its disk (`install`), and the usual loaders read it there. `host::settings` switches
//! the running node over. While no version is stored, each node's local files apply (`local`).

pub(crate) mod applied;
pub(crate) mod calls;
pub mod collect;
pub(crate) mod document;
pub mod files;
pub(crate) mod install;
pub(crate) mod local;
mod object_storage;
mod references;
mod requests;
pub mod routes;
#[cfg(test)]
mod tests;

pub use install::{ignored_keys, with_stored_backup};
pub(crate) use requests::first_version_command;

use crate::config::Config;
use parking_lot::Mutex;
use replica::Node;
use replica::leases::assign::TaskOffers;
use siem::ingest::Ingestion;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, watch};

/// The handlers of the stored settings.
pub struct SettingsService {
    pub(crate) node: Arc<Node>,
    pub(crate) ingestion: Arc<Ingestion>,
    pub(crate) is_simulated: bool,
    /// The node's own file, once it has started. A simulated node has none.
    pub(crate) local_config: OnceLock<Config>,
    /// The settings that this node runs, once it has applied them.
    pub(crate) applied: Mutex<Option<applied::AppliedSettings>>,
    /// The tasks of the region's nodes, while this node assigns them.
    pub(crate) offers: watch::Sender<TaskOffers>,
    /// Wakes the list of leased tasks, which depends on the settings.
    pub(crate) reconfigured: Notify,
}
