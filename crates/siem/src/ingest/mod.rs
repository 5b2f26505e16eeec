//! Ingestion: events from the API and from the pipeline ([`intake`]) go into the region's [`event_log`].
//!
//! Detection and the archive read that log, and the audit logs, through [`streams`].

mod audit_source;
mod dead_letters;
pub mod egress;
pub mod event_log;
pub(crate) mod follower;
mod holdings;
pub mod intake;
mod loader;
mod requests;
pub mod routes;
pub mod streams;
pub mod topology;
mod user_type;

use crate::rules::snapshot::RuleSnapshot;
use crate::sources::Sources;
use parking_lot::Mutex;
use replica::Node;
use replica::leases::handle::LeasedTask;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use topology::RunningPipeline;

/// The handlers of requests that bring events, and of those about the pipeline.
pub struct Ingestion {
    node: Arc<Node>,
    /// The counts of the events that this node receives.
    pub sources: Arc<Sources>,
    /// The running pipeline. Simulated nodes have none.
    pipeline: OnceLock<RunningPipeline>,
    tasks: Mutex<Vec<Arc<dyn LeasedTask>>>,
    config_errors: Mutex<Vec<String>>,
    rules: watch::Receiver<RuleSnapshot>,
    buffers: Mutex<BufferState>,
}

#[derive(Default)]
struct BufferState {
    are_configured: bool,
    /// Set while the sources are paused: the number of events in each buffer that no component uses.
    abandoned: Option<Result<BTreeMap<String, u64>, String>>,
}

impl Ingestion {
    pub fn new(node: Arc<Node>, rules: watch::Receiver<RuleSnapshot>) -> Self {
        let sources = Arc::new(Sources::new(Arc::clone(&node), rules.clone()));
        Self {
            node,
            sources,
            rules,
            pipeline: OnceLock::new(),
            tasks: Mutex::default(),
            config_errors: Mutex::default(),
            buffers: Mutex::default(),
        }
    }

    /// Returns the leased tasks that the pipeline needs now.
    pub fn tasks(&self) -> Vec<Arc<dyn LeasedTask>> {
        self.tasks.lock().clone()
    }

    /// Returns the reasons why the current files of the topology or of lists are not in use.
    pub fn config_errors(&self) -> Vec<String> {
        self.config_errors.lock().clone()
    }

    /// Returns the reason why some of the node's own rule files are not in use.
    pub fn rules_error(&self) -> Option<String> {
        self.rules.borrow().load_error.clone()
    }
}
