//! Sources: the share of their events that parsers understand, and the rules whose events or fields never arrive.
//!
//! Start at [`Sources::count`]. Each node keeps `counts` of the events that it receives, in memory and without their
//! values. [`report`] collects the counts of the region, and [`watch`] notices when a source of this node degrades. One
//! node of the [`region`] audits these degradations, and detects senders that fall silent or lag (`activity`).

mod activity;
mod counts;
mod fields;
pub mod region;
pub mod report;
pub mod routes;
mod share;
pub mod watch;

use crate::rules::snapshot::RuleSnapshot;
use counts::SourceCounts;
use detection::Event;
use parking_lot::Mutex;
use pipeline::runtime::PipelineMonitor;
use pipeline::topology::Topology;
use replica::Node;
use std::sync::Arc;

/// The prefix of the names of sources that send to `POST /v1/events`. No name in a topology has a slash.
pub(crate) const API_PREFIX: &str = "api/";
/// The owner of events whose source has no tenant.
const PLATFORM: &str = "platform";

/// The counts of this node's sources, and the handlers of requests about them.
pub struct Sources {
    node: Arc<Node>,
    rules: tokio::sync::watch::Receiver<RuleSnapshot>,
    counts: Mutex<SourceCounts>,
    pipeline: Mutex<Option<(PipelineMonitor, Topology)>>,
}

impl Sources {
    pub fn new(node: Arc<Node>, rules: tokio::sync::watch::Receiver<RuleSnapshot>) -> Self {
        Self { node, rules, counts: Mutex::default(), pipeline: Mutex::default() }
    }

    /// Reports that the events of a source become dead letters because of their tenant.
    pub(crate) fn record_refusal(&self, source: &str, reason: &str) {
        self.counts.lock().record_fault(
            self.node.now_ms(),
            (PLATFORM, source),
            "tenant".into(),
            format!("unread: {reason}"),
        );
    }

    /// Watches the sources of the topology that runs from now on.
    pub(crate) fn set_pipeline(&self, monitor: PipelineMonitor, topology: &Topology) {
        *self.pipeline.lock() = Some((monitor, topology.clone()));
    }

    /// Counts an event on its way to detection, or with `None` one that became a dead letter.
    pub(crate) fn count(&self, tenant: Option<&str>, source: &str, event: Option<&Event>) {
        let outcome = if event.is_some_and(Event::is_understood) { "understood" } else { "unknown" };
        // Clients choose the names of their sources, so these are no labels.
        let label = if source.starts_with(API_PREFIX) { API_PREFIX } else { source };
        self.node.metrics.source_events.with_label_values(&[label, outcome]).inc();
        let now_ms = self.node.world.clock.wall_ms();
        self.counts.lock().count(now_ms, tenant.unwrap_or(PLATFORM), source, event);
    }
}
