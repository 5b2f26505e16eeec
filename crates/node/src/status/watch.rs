//! Exports the levels of the status as metrics, on the leader of each region's home group.
//!
//! A result never outlives the next check, this node's leadership or its process.

use super::StatusChecker;
use super::pipeline::PipelineTracker;
use crate::types::{StatusFinding, StatusLevel};
use pipeline::runtime::PipelineMonitor;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The interval at which the pipeline's counters are read, and a new leader is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The time after which a check has no result.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The worst level of each area and place.
type WorstLevels = BTreeMap<[String; 2], StatusLevel>;

impl StatusChecker {
    /// Returns the task that runs until the node stops. The pipeline is checked from now on.
    pub(crate) fn export_metrics(
        self: Arc<Self>,
        monitor: PipelineMonitor,
        dead_letters: PathBuf,
    ) -> impl Future<Output = ()> {
        let tracker = Arc::clone(self.pipeline.get_or_init(|| Arc::new(PipelineTracker::new(monitor, dead_letters))));
        async move {
            let node = &self.node;
            let mut published = WorstLevels::new();
            let mut next_check = Instant::now();
            loop {
                sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
                let tracker = Arc::clone(&tracker);
                let _ = node.world.background.spawn_blocking(move || tracker.sample()).await;
                if !node.home_group().group.is_leader() {
                    published = self.publish(&published, WorstLevels::new());
                    next_check = Instant::now();
                } else if next_check <= Instant::now() {
                    next_check = Instant::now() + CHECK_INTERVAL;
                    let findings = timeout(CHECK_TIMEOUT, self.cluster_findings()).await.unwrap_or_default();
                    published = self.publish(&published, worst_levels(&findings, &node.cluster().name));
                }
            }
        }
    }

    /// Replaces the series one by one: a scrape that missed them would restart the waiting time of their alerts.
    fn publish(&self, published: &WorstLevels, levels: WorstLevels) -> WorstLevels {
        let metrics = &self.node.metrics;
        for (labels, level) in &levels {
            let value = match level {
                StatusLevel::Ok => 0,
                StatusLevel::Warning => 1,
                StatusLevel::Unknown => 2,
                StatusLevel::Critical => 3,
            };
            metrics.status.with_label_values(labels).set(value);
        }
        for removed in published.keys().filter(|labels| !levels.contains_key(*labels)) {
            let _ = metrics.status.remove_label_values(removed);
        }
        metrics.status_checked.set(f64::from(!levels.is_empty()));
        levels
    }
}

fn worst_levels(findings: &[StatusFinding], cluster: &str) -> WorstLevels {
    let mut levels = WorstLevels::new();
    for StatusFinding { level, area, places, text, .. } in findings {
        // Each node that is down has a series of its own, or a rolling restart would look like one long fault.
        let subject = text
            .split_once(": ")
            .and_then(|(prefix, _)| prefix.strip_prefix("node ").or(prefix.strip_prefix("region ")));
        let default_place = [subject.filter(|_| area == "nodes").unwrap_or(cluster).to_owned()];
        for place in if places.is_empty() { &default_place[..] } else { places } {
            let worst = levels.entry([area.clone(), place.clone()]).or_insert(*level);
            *worst = (*worst).min(*level);
        }
    }
    levels
}
