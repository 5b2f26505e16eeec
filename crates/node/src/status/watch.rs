//! Exports the levels of the status as metrics, on the leader of each region's home group.
//!
//! A result never outlives the next check, this node's leadership or its process.

use super::Examiner;
use super::pipeline::Flow;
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
type Conditions = BTreeMap<[String; 2], StatusLevel>;

impl Examiner {
    /// Returns the task that runs until the node stops. The pipeline is checked from now on.
    pub(crate) fn watch(self: Arc<Self>, monitor: PipelineMonitor, dead_letters: PathBuf) -> impl Future<Output = ()> {
        let flow = Arc::clone(self.pipeline.get_or_init(|| Arc::new(Flow::new(monitor, dead_letters))));
        async move {
            let node = &self.node;
            let mut shown = Conditions::new();
            let mut due = Instant::now();
            loop {
                sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
                let flow = Arc::clone(&flow);
                let _ = node.world.background.spawn_blocking(move || flow.sample()).await;
                if !node.home_group().group.is_leader() {
                    shown = self.show(&shown, Conditions::new());
                    due = Instant::now();
                } else if due <= Instant::now() {
                    due = Instant::now() + CHECK_INTERVAL;
                    let findings = timeout(CHECK_TIMEOUT, self.findings()).await.unwrap_or_default();
                    shown = self.show(&shown, conditions(&findings, &node.cluster().name));
                }
            }
        }
    }

    /// Replaces the series one by one: a scrape that missed them would restart the waiting time of their alerts.
    fn show(&self, shown: &Conditions, next: Conditions) -> Conditions {
        let metrics = &self.node.metrics;
        for (labels, level) in &next {
            let value = match level {
                StatusLevel::Ok => 0,
                StatusLevel::Warning => 1,
                StatusLevel::Unknown => 2,
                StatusLevel::Critical => 3,
            };
            metrics.status.with_label_values(labels).set(value);
        }
        for gone in shown.keys().filter(|labels| !next.contains_key(*labels)) {
            let _ = metrics.status.remove_label_values(gone);
        }
        metrics.status_checked.set(f64::from(!next.is_empty()));
        next
    }
}

fn conditions(findings: &[StatusFinding], cluster: &str) -> Conditions {
    let mut all = Conditions::new();
    for StatusFinding { level, area, places, text, .. } in findings {
        // Each node that is down has a series of its own, or a rolling restart would look like one long fault.
        let subject =
            text.split_once(": ").and_then(|(what, _)| what.strip_prefix("node ").or(what.strip_prefix("region ")));
        let whole = [subject.filter(|_| area == "nodes").unwrap_or(cluster).to_owned()];
        for place in if places.is_empty() { &whole[..] } else { places } {
            let worst = all.entry([area.clone(), place.clone()]).or_insert(*level);
            *worst = (*worst).min(*level);
        }
    }
    all
}
