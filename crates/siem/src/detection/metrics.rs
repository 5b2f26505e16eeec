//! Metrics of a shard while this node runs it.
//!
//! Counters grow by differences, so they survive a restart of the detector. Gauges are removed with the lease.

use detection::engine::DetectorCounts;
use replica::Node;
use std::collections::BTreeSet;
use std::sync::Arc;

const PHASES: [&str; 3] = ["steady", "shadow", "watched"];

pub(crate) struct ShardMetrics {
    node: Arc<Node>,
    shard: String,
    /// The detector's counts at the last update.
    previous: DetectorCounts,
    /// The streams that have a lag gauge.
    streams: BTreeSet<String>,
}

impl ShardMetrics {
    pub fn new(node: Arc<Node>, shard: u16) -> Self {
        Self { node, shard: shard.to_string(), previous: DetectorCounts::default(), streams: BTreeSet::new() }
    }

    /// Counts an event that the detector did not accept.
    pub fn count_rejected(&self, reason: &str) {
        self.node.metrics.detection.with_label_values(&[self.shard.as_str(), reason]).inc();
    }

    /// Sets how long the next events of a stream have waited.
    pub(crate) fn set_lag(&mut self, stream: &str, lag_ms: u64) {
        if !self.streams.contains(stream) {
            self.streams.insert(stream.to_owned());
        }
        let gauge = self.node.metrics.detection_lag_seconds.with_label_values(&[self.shard.as_str(), stream]);
        gauge.set(lag_ms as f64 / 1000.0);
    }

    /// Removes the lag gauges of streams that are not read any more.
    pub(crate) fn retain_streams(&mut self, streams: &[String]) {
        let lags = &self.node.metrics.detection_lag_seconds;
        let shard = self.shard.as_str();
        self.streams.retain(|stream| {
            let is_read = streams.contains(stream);
            if !is_read {
                let _ = lags.remove_label_values(&[shard, stream.as_str()]);
            }
            is_read
        });
    }

    pub fn update(&mut self, current: DetectorCounts, late_spans: usize, phase: &str) {
        for ((name, current), (_, before)) in counters(current).into_iter().zip(counters(self.previous)) {
            let counter = self.node.metrics.detection.with_label_values(&[self.shard.as_str(), name]);
            counter.inc_by(current.saturating_sub(before));
        }
        if self.shard == "0" {
            self.node.metrics.detection_read.inc_by(current.events.saturating_sub(self.previous.events));
        }
        self.previous = current;
        let state = [("keys", current.keys), ("remembered", current.dedup_ids), ("late_spans", late_spans as u64)];
        for (label, count) in state {
            let gauge = self.node.metrics.detection_state.with_label_values(&[self.shard.as_str(), label]);
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        for phase_label in PHASES {
            let gauge = self.node.metrics.rollout.with_label_values(&[self.shard.as_str(), phase_label]);
            gauge.set(i64::from(phase_label == phase));
        }
    }
}

impl Drop for ShardMetrics {
    fn drop(&mut self) {
        // From now on another node reports them. Gauges that were never set cannot be removed, which is no error.
        let metrics = &self.node.metrics;
        for stream in &self.streams {
            let _ = metrics.detection_lag_seconds.remove_label_values(&[self.shard.as_str(), stream]);
        }
        for label in ["keys", "remembered", "late_spans"] {
            let _ = metrics.detection_state.remove_label_values(&[self.shard.as_str(), label]);
        }
        for phase_label in PHASES {
            let _ = metrics.rollout.remove_label_values(&[self.shard.as_str(), phase_label]);
        }
    }
}

/// Returns all counters with their names. A counter that is added to the detector must be named here.
pub(crate) fn counters(counts: DetectorCounts) -> [(&'static str, u64); 18] {
    let DetectorCounts {
        events,
        duplicates,
        late,
        clamped,
        matches,
        alerts,
        over_quota,
        shadowed,
        superseded,
        keys_evicted,
        entries_lost,
        finalised_early,
        evicted_early,
        late_skipped,
        non_numeric,
        lagging,
        stalled,
        rows_lost,
        keys: _,
        dedup_ids: _,
    } = counts;
    [
        ("events", events),
        ("duplicates", duplicates),
        ("late", late),
        ("ahead", clamped),
        ("matches", matches),
        ("alerts", alerts),
        ("held", over_quota),
        ("shadowed", shadowed),
        ("superseded", superseded),
        ("keys_evicted", keys_evicted),
        ("entries_lost", entries_lost),
        ("early", finalised_early),
        ("forgotten_early", evicted_early),
        ("late_unseen", late_skipped),
        ("not_numbers", non_numeric),
        ("behind", lagging),
        ("standing", stalled),
        ("rows_lost", rows_lost),
    ]
}
