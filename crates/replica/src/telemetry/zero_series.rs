//! Creates the series of the counters that alerts watch.
//!
//! A labelled counter otherwise appears with its first event, which Prometheus does not count as an increase.

use crate::Node;
use prometheus::IntCounterVec;

/// The outcomes for which detection may have missed something.
const DETECTION_LOSSES: [&str; 8] =
    ["keys_evicted", "entries_lost", "early", "forgotten_early", "late_unseen", "unreadable", "rows_lost", "standing"];

/// Creates the missing series at 0. Each scrape calls it, because tasks and sinks are added while a node runs.
pub fn create_missing(node: &Node) {
    let metrics = &node.metrics;
    create_series(&metrics.pages, &[], &["untold", "refused", "exhausted"]);
    create_series(&metrics.rule_reloads, &[], &["refused"]);
    create_series(&metrics.recording_repairs, &[], &["damaged"]);
    for action in audit::Action::ALL {
        create_series(&metrics.checkpoints_refused, &[], &[action.as_str()]);
    }
    for group in node.data_groups.keys() {
        create_series(&metrics.conflicts, &[], &[group.to_string().as_str()]);
    }
    for shard in 0..node.topology().cluster.detection_shards {
        create_series(&metrics.detection, &[shard.to_string().as_str()], &DETECTION_LOSSES);
    }
    // Also the tasks of other nodes: one may move here and fail between two scrapes.
    for task in node.home_group().machine.leases().unwrap_or_default().keys() {
        create_series(&metrics.leased_task_failures, &[task.as_str()], &["taken_up_again", "left_out", "refused"]);
        if let Some(sink) = task.strip_prefix("sink/").filter(|sink| !sink.ends_with("/calls")) {
            create_series(&metrics.notifications, &[sink], &["taken", "later", "refused", "lost"]);
        }
    }
}

/// Creates one series for each value of the last label.
fn create_series(counter: &IntCounterVec, first_labels: &[&str], values: &[&str]) {
    for value in values {
        let labels: Vec<&str> = first_labels.iter().copied().chain([*value]).collect();
        counter.with_label_values(&labels).inc_by(0);
    }
}
