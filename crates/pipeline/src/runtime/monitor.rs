//! The counters of a running pipeline, for its status and its metrics.

use super::counters::{ComponentCounts, CounterRegistry};
use super::dead_letters::DeadLetterQueue;
use crate::source;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Access to the counters of a running topology, also while it stops.
#[derive(Clone)]
pub struct PipelineMonitor {
    pub(super) metrics: CounterRegistry,
    pub(super) dead_letters: Arc<DeadLetterQueue>,
    pub(super) sources: Arc<Mutex<BTreeMap<Arc<str>, Arc<source::SourceCounters>>>>,
}

impl PipelineMonitor {
    /// Returns the components with a failed task.
    pub fn failed_components(&self) -> Vec<Arc<str>> {
        let components = self.metrics.snapshot().into_iter();
        components.filter(|(_, counts)| counts.running == 0).map(|(name, _)| name).collect()
    }

    pub fn status(&self) -> PipelineSnapshot {
        let (dead_letters_files_lost, dead_letters_bytes) = self.dead_letters.usage();
        let sources = self.sources.lock().clone();
        let sources = sources.iter().map(|(name, counters)| {
            let counts = counters.snapshot().into_iter().collect();
            (Arc::clone(name), counts)
        });
        let components = self.metrics.snapshot();
        let sources = sources.collect();
        PipelineSnapshot { components, sources, dead_letters_bytes, dead_letters_files_lost }
    }
}

/// The counters of a running topology.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct PipelineSnapshot {
    /// The counters of each component.
    pub components: BTreeMap<Arc<str>, ComponentCounts>,
    /// Further counters of each source, such as connections, files, and losses before events could be read.
    pub sources: BTreeMap<Arc<str>, BTreeMap<&'static str, u64>>,
    /// The size of all dead letters on disk, in bytes.
    pub dead_letters_bytes: u64,
    /// The number of files with dead letters deleted at the size limit.
    pub dead_letters_files_lost: u64,
}
