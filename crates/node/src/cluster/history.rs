//! The main metrics of the last six hours, in memory. Each node samples all nodes, so a lost node's history survives.
//! A [`NodeCounters`] has a node's counters since its start; the difference between two readings gives a [`MetricsPoint`].

use super::counters::NodeCounters;
use super::load::ProcessLoad;
use crate::types::{ClusterMetrics, NodeMetrics};
use model::NodeId;
use model::cluster::{Cluster, Region};
use replica::telemetry::metrics::LATENCY_BUCKETS;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of samples in six hours. Older ones are dropped.
const SAMPLES_MAX: usize = 6 * 360;
/// The maximum number of intervals in a response. For longer spans, each interval combines several samples.
const INTERVALS_MAX: usize = 360;

/// The samples of all nodes.
#[derive(Default)]
pub struct MetricsHistory {
    /// The used share of this node's disk at the last sample.
    pub(super) disk_used_percent: Option<f64>,
    samples: VecDeque<ClusterSample>,
    last: BTreeMap<NodeId, NodeCounters>,
    previous: BTreeMap<NodeId, NodeCounters>,
}

struct ClusterSample {
    time_ms: u64,
    nodes: BTreeMap<NodeId, MetricsPoint>,
}

/// The metrics of a node between two readings.
#[derive(Debug, PartialEq)]
struct MetricsPoint {
    requests_per_second: f64,
    latency_p99_ms: Option<f64>,
    disk_used_percent: Option<f64>,
    exposed_ms: Option<f64>,
    processor_percent: Option<f64>,
    memory_bytes: Option<f64>,
    errors_per_minute: Option<f64>,
}

impl MetricsHistory {
    pub(super) fn add_sample(&mut self, time_ms: u64, elapsed: Duration, readings: BTreeMap<NodeId, NodeCounters>) {
        let point = |(id, reading): (&NodeId, &NodeCounters)| {
            Some((*id, MetricsPoint::between(self.last.get(id)?, reading, elapsed)?))
        };
        let nodes = readings.iter().filter_map(point).collect();
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(ClusterSample { time_ms, nodes });
        self.previous = std::mem::replace(&mut self.last, readings);
    }

    /// Returns the mean delay of the changes that went from one region to another in the last sample, if any did.
    pub(crate) fn lag_ms(&self, from: &Region, to: &Region) -> Option<u64> {
        let arrivals = |reading: &NodeCounters| reading.arrivals.get(&from.name).copied().unwrap_or_default();
        let lags = to.nodes.iter().filter_map(|node| {
            let (count, seconds) = arrivals(self.last.get(&node.id)?);
            let (count_before, seconds_before) = arrivals(self.previous.get(&node.id)?);
            (count > count_before).then(|| (1_000.0 * (seconds - seconds_before)) as u64 / (count - count_before))
        });
        lags.max()
    }

    /// Returns the metrics from a time on.
    pub(crate) fn metrics_since(&self, cluster: &Cluster, from_ms: u64) -> ClusterMetrics {
        let intervals = self.intervals(from_ms);
        let nodes = cluster.nodes().map(|(region, node)| NodeMetrics {
            node: node.name.clone(),
            region: region.name.clone(),
            requests_per_second: series(&intervals, node.id, |point| Some(point.requests_per_second), mean),
            latency_p99_ms: series(&intervals, node.id, |point| point.latency_p99_ms, maximum),
            disk_used_percent: series(&intervals, node.id, |point| point.disk_used_percent, maximum),
            exposed_ms: series(&intervals, node.id, |point| point.exposed_ms, maximum),
            processor_percent: series(&intervals, node.id, |point| point.processor_percent, mean),
            memory_bytes: series(&intervals, node.id, |point| point.memory_bytes, maximum),
            errors_per_minute: series(&intervals, node.id, |point| point.errors_per_minute, mean),
        });
        let times_ms = intervals.iter().filter_map(|samples| Some(samples.last()?.time_ms));
        ClusterMetrics { times_ms: times_ms.collect(), nodes: nodes.collect() }
    }

    fn intervals(&self, from_ms: u64) -> Vec<Vec<&ClusterSample>> {
        let samples: Vec<&ClusterSample> = self.samples.iter().filter(|sample| sample.time_ms >= from_ms).collect();
        samples.chunks(samples.len().div_ceil(INTERVALS_MAX).max(1)).map(<[_]>::to_vec).collect()
    }
}

/// Returns one value of a node for each interval, rounded to hundredths.
fn series(
    intervals: &[Vec<&ClusterSample>],
    node: NodeId,
    value: fn(&MetricsPoint) -> Option<f64>,
    combine: fn(&[f64]) -> f64,
) -> Vec<Option<f64>> {
    let combined = intervals.iter().map(|samples| {
        let values: Vec<f64> = samples.iter().filter_map(|sample| value(sample.nodes.get(&node)?)).collect();
        (!values.is_empty()).then(|| (combine(&values) * 100.0).round() / 100.0)
    });
    combined.collect()
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

fn maximum(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

impl MetricsPoint {
    /// Returns `None` if the counters went back, because the node was restarted.
    fn between(before: &NodeCounters, after: &NodeCounters, elapsed: Duration) -> Option<Self> {
        let requests = after.requests.checked_sub(before.requests)?;
        let buckets = after.within.iter().zip(before.within).map(|(after, before)| after.saturating_sub(before));
        let per_second = |counter: fn(ProcessLoad) -> f64| {
            let growth = counter(after.load?) - counter(before.load?);
            (growth >= 0.0).then(|| growth / elapsed.as_secs_f64())
        };
        Some(Self {
            requests_per_second: requests as f64 / elapsed.as_secs_f64(),
            latency_p99_ms: (requests > 0).then(|| 1_000.0 * latency_at_rank(0.99 * requests as f64, buckets)),
            disk_used_percent: after.disk_used_percent,
            exposed_ms: after.exposed_ms.values().max().map(|age_ms| *age_ms as f64),
            processor_percent: per_second(|load| 100.0 * load.processor_seconds),
            memory_bytes: after.load.and_then(|load| load.resident_bytes),
            errors_per_minute: per_second(|load| 60.0 * load.errors),
        })
    }
}

/// Estimates the latency at a rank by interpolating in its bucket, as Prometheus does. `buckets` has cumulative counts.
fn latency_at_rank(rank: f64, buckets: impl Iterator<Item = u64>) -> f64 {
    let mut lower = 0.0;
    let mut count_below = 0.0;
    for (upper, count) in LATENCY_BUCKETS.into_iter().zip(buckets.map(|count| count as f64)) {
        if count >= rank {
            return lower + (upper - lower) * (rank - count_below) / (count - count_below);
        }
        lower = upper;
        count_below = count;
    }
    lower
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(1);

    /// Returns a history of one node with these counts of requests, which all took between 10 and 20 ms.
    fn history_from_counts(counts: impl IntoIterator<Item = Option<u64>>) -> MetricsHistory {
        let mut history = MetricsHistory::default();
        for (time_ms, requests) in (0..).zip(counts) {
            let buckets = |requests| LATENCY_BUCKETS.map(|bound| if bound > 0.01 { requests } else { 0 });
            let reading = requests.map(|requests| NodeCounters {
                requests,
                within: buckets(requests),
                ..NodeCounters::default()
            });
            history.add_sample(time_ms, SAMPLE_INTERVAL, reading.into_iter().map(|reading| (NODE, reading)).collect());
        }
        history
    }

    #[test]
    fn request_rate_series_skips_restarts_and_missing_samples() {
        let history = history_from_counts([Some(0), Some(100), Some(100), Some(5), None, Some(50), Some(70)]);
        let mean_series = |value| series(&history.intervals(1), NODE, value, mean);
        assert_eq!(
            mean_series(|point| Some(point.requests_per_second)),
            [Some(10.0), Some(0.0), None, None, None, Some(2.0)]
        );
        assert_eq!(mean_series(|point| point.latency_p99_ms), [Some(19.9), None, None, None, None, Some(19.9)]);
    }

    #[test]
    fn cpu_and_error_rates_require_two_increasing_readings() {
        let reading = |processor_seconds, errors| {
            let load = Some(ProcessLoad { processor_seconds, resident_bytes: None, errors });
            NodeCounters { load, ..NodeCounters::default() }
        };
        let rates = |now: NodeCounters| {
            let point = MetricsPoint::between(&reading(10.0, 1.0), &now, SAMPLE_INTERVAL).unwrap();
            (point.processor_percent, point.errors_per_minute)
        };
        assert_eq!(rates(reading(15.0, 3.0)), (Some(50.0), Some(12.0)));
        assert_eq!([reading(1.0, 0.0), NodeCounters::default()].map(rates), [(None, None); 2]);
    }

    #[test]
    fn metrics_history_is_bounded_and_downsampled() {
        let history = history_from_counts((0..2 * SAMPLES_MAX as u64).map(|count| Some(30 * count)));
        assert_eq!(history.samples.len(), SAMPLES_MAX);
        let rates = series(&history.intervals(0), NODE, |point| Some(point.requests_per_second), mean);
        assert_eq!(rates, [Some(3.0); INTERVALS_MAX]);
    }
}
