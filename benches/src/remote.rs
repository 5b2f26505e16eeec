//! Measures replication from a commit in one region to its commit in another, over a link with a known round trip.
//!
//! There are two regions of one node each, and four measurements: the receiving node's own metric, the latency of a
//! write that waits for the other region (`Holdfast-Durability: remote:1`), the time until a client there sees the
//! write, and the time until followers of the change feed get it.

use crate::change_feed;
use crate::cluster::LocalCluster;
use crate::holdfast::Holdfast;
use crate::http_connection::Protocol;
use crate::load::{KeyValueClient as _, LATENCY_US_MAX};
use crate::process::{fetch_metrics, sum_samples};
use anyhow::{Context as _, Result, bail};
use hdrhistogram::Histogram;
use http::HeaderValue;
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const METRIC: &str = "holdfast_replication_remote_durable_seconds";
const WRITERS: usize = 8;
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);

/// The measurements for one round trip time.
#[derive(Clone, Debug, Serialize)]
pub struct RemoteLatency {
    /// The round trip time of the link.
    pub round_trip_ms: u64,
    /// The number of changes that the receiving node measured.
    pub changes: f64,
    /// The exact mean time from commit to commit.
    pub durable_mean_ms: f64,
    /// The median time from commit to commit, interpolated within the histogram's bucket.
    pub durable_p50_ms: f64,
    /// The number of writes with `remote:1` in a second, by [`WRITERS`] clients.
    pub remote_1_per_second: f64,
    /// The median latency of a write with `remote:1`.
    pub remote_1_p50_ms: f64,
    /// The 99th percentile of the latency of a write with `remote:1`.
    pub remote_1_p99_ms: f64,
    /// The median time from the response to a write until a client in the other region has read it. It is an upper
    /// bound.
    pub seen_p50_ms: f64,
    /// The median time from the response to a write until a follower of changes in the same region has it.
    pub fed_here_p50_ms: f64,
    /// The median time until a follower in the other region has the write.
    pub fed_there_p50_ms: f64,
    /// The target for the median time from commit to commit: RTT/2 + 20 ms.
    pub target_p50_ms: f64,
}

/// Measures one round trip time.
pub async fn run(
    binary: &Path,
    folder: &Path,
    round_trip_ms: u64,
    seconds: f64,
    samples: usize,
) -> Result<RemoteLatency> {
    let mut cluster = LocalCluster::init(binary, folder, "eu,us", 1, None)?;
    let _proxies = cluster.delay_regions(Duration::from_millis(round_trip_ms)).await?;
    cluster.start().await?;
    let holdfast = Holdfast::from_cluster(cluster, 1).await?;
    let mut local = holdfast.connect(0, 0, Protocol::Http1).await?;
    let mut remote = holdfast.connect(1, 0, Protocol::Http1).await?;
    remote.level = crate::holdfast::LOCAL_READ_QUERY;
    // The link must work and both sides must have the tenant before measuring starts.
    wait_for_replication(&mut local, &mut remote).await?;
    let local_follower = holdfast.connect(0, 0, Protocol::Http1).await?;
    let remote_follower = holdfast.connect(1, 0, Protocol::Http1).await?;
    let local_feed_us = change_feed::run(&mut local, local_follower, "near", samples).await?;
    let remote_feed_us = change_feed::run(&mut local, remote_follower, "far", samples).await?;
    let remote_metrics = holdfast.cluster().nodes()[1].metrics.to_string();
    let before = fetch_metrics(&remote_metrics).await?;
    let latency_us = measure_remote_writes(&holdfast, seconds).await?;
    let after = fetch_metrics(&remote_metrics).await?;
    let seen_us = measure_visibility(&mut local, &mut remote, samples).await?;
    let delta = |suffix: &str| {
        sum_samples(&after, &format!("{METRIC}{suffix}"), "") - sum_samples(&before, &format!("{METRIC}{suffix}"), "")
    };
    let quantile_ms = |histogram: &Histogram<u64>, quantile| histogram.value_at_quantile(quantile) as f64 / 1_000.0;
    Ok(RemoteLatency {
        round_trip_ms,
        changes: delta("_count"),
        durable_mean_ms: 1_000.0 * delta("_sum") / delta("_count").max(1.0),
        durable_p50_ms: 1_000.0 * median_between_scrapes(&parse_buckets(&before), &parse_buckets(&after)),
        remote_1_per_second: latency_us.len() as f64 / seconds,
        remote_1_p50_ms: quantile_ms(&latency_us, 0.5),
        remote_1_p99_ms: quantile_ms(&latency_us, 0.99),
        seen_p50_ms: quantile_ms(&seen_us, 0.5),
        fed_here_p50_ms: quantile_ms(&local_feed_us, 0.5),
        fed_there_p50_ms: quantile_ms(&remote_feed_us, 0.5),
        target_p50_ms: round_trip_ms as f64 / 2.0 + 20.0,
    })
}

type Client = crate::holdfast::HoldfastClient;

async fn wait_for_replication(local: &mut Client, remote: &mut Client) -> Result<()> {
    local.write("settle", "settled").await?;
    let deadline = Instant::now() + VISIBILITY_TIMEOUT * 3;
    while !remote.exists("settle").await.unwrap_or(false) {
        if Instant::now() > deadline {
            bail!("the first write was not replicated to the other region");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn measure_remote_writes(holdfast: &Holdfast, seconds: f64) -> Result<Histogram<u64>> {
    let end = Instant::now() + Duration::from_secs_f64(seconds);
    let mut writers = JoinSet::new();
    for number in 0..WRITERS {
        let mut client = holdfast.connect(0, 0, Protocol::Http1).await?;
        client.durability = Some(HeaderValue::from_static("remote:1"));
        writers.spawn(async move {
            let mut latencies = Vec::new();
            for count in 0.. {
                let sent_at = Instant::now();
                if sent_at >= end {
                    break;
                }
                client.write(&format!("remote-{number}-{count}"), "a value that goes far").await?;
                latencies.push(sent_at.elapsed());
            }
            anyhow::Ok(latencies)
        });
    }
    let mut latency_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    while let Some(result) = writers.join_next().await {
        for latency in result?? {
            latency_us.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1));
        }
    }
    Ok(latency_us)
}

/// Writes records in one region and polls the other until each is visible there.
async fn measure_visibility(local: &mut Client, remote: &mut Client, samples: usize) -> Result<Histogram<u64>> {
    let mut seen_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    for count in 0..samples {
        let key = format!("seen-{count}");
        local.write(&key, "a value that is looked for").await?;
        let written_at = Instant::now();
        while !remote.exists(&key).await? {
            if written_at.elapsed() > VISIBILITY_TIMEOUT {
                bail!("{key} was not seen within {VISIBILITY_TIMEOUT:?}");
            }
        }
        seen_us.saturating_record(u64::try_from(written_at.elapsed().as_micros()).unwrap_or(u64::MAX).max(1));
    }
    Ok(seen_us)
}

/// Returns the cumulative counts of a histogram by upper bound, in order.
fn parse_buckets(text: &str) -> Vec<(f64, f64)> {
    let name = format!("{METRIC}_bucket");
    let mut bounds: Vec<(f64, f64)> = Vec::new();
    for line in text.lines().filter(|line| line.starts_with(&name)) {
        let bound = line.split_once("le=\"").and_then(|(_, rest)| rest.split_once('"'));
        let Some(bound) = bound.and_then(|(bound, _)| bound.parse::<f64>().ok()) else { continue };
        let count = line.rsplit(' ').next().and_then(|count| count.parse::<f64>().ok()).unwrap_or(0.0);
        match bounds.iter_mut().find(|(other_bound, _)| *other_bound == bound) {
            Some((_, sum)) => *sum += count,
            None => bounds.push((bound, count)),
        }
    }
    bounds.sort_by(|left, right| left.0.total_cmp(&right.0));
    bounds
}

/// Returns the median of the observations between two scrapes, by linear interpolation as in Prometheus.
fn median_between_scrapes(before: &[(f64, f64)], after: &[(f64, f64)]) -> f64 {
    let count_before =
        |bound: f64| before.iter().find(|(other_bound, _)| *other_bound == bound).map_or(0.0, |(_, count)| *count);
    let counts: Vec<(f64, f64)> = after.iter().map(|(bound, count)| (*bound, count - count_before(*bound))).collect();
    let half = counts.last().map_or(0.0, |(_, count)| *count) / 2.0;
    let mut count_below = 0.0;
    let mut lower_bound = 0.0;
    for (bound, count) in counts {
        if count >= half && count > count_below {
            return if bound.is_finite() {
                lower_bound + (bound - lower_bound) * (half - count_below) / (count - count_below)
            } else {
                lower_bound
            };
        }
        count_below = count;
        lower_bound = bound;
    }
    0.0
}

/// Returns an error if the metric counted nothing, for example because it was renamed.
pub fn check_metric_counted(remote: &RemoteLatency) -> Result<()> {
    (remote.changes > 0.0).then_some(()).with_context(|| format!("{METRIC}: nothing was counted"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_median_is_interpolated_within_bucket() {
        let text = |a, b, c| {
            format!(
                "{METRIC}_bucket{{from=\"eu\",le=\"0.05\"}} {a}\n{METRIC}_bucket{{from=\"eu\",le=\"0.1\"}} {b}\n{METRIC}_bucket{{from=\"eu\",le=\"+Inf\"}} {c}\n"
            )
        };
        let before = parse_buckets(&text(5, 5, 5));
        let after = parse_buckets(&text(5, 15, 15));
        assert!((median_between_scrapes(&before, &after) - 0.075).abs() < 1e-9);
        assert_eq!(median_between_scrapes(&after, &after), 0.0);
    }
}
