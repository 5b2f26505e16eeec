//! Measures the latency of a table's change feed: from the response to a write until a follower has the change.

use crate::holdfast::HoldfastClient;
use crate::load::{KeyValueClient as _, LATENCY_US_MAX};
use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The longest time that a change may take.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between writes, so that the follower waits again.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Writes records, whose keys begin with `label`, and returns the times until the follower has them, in microseconds.
pub async fn run(
    writer: &mut HoldfastClient,
    mut follower: HoldfastClient,
    label: &str,
    samples: usize,
) -> Result<Histogram<u64>> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let follower_task = tokio::spawn(async move {
        let mut token = None;
        loop {
            let (keys, next) = follower.poll_changes(token.as_ref()).await?;
            token = Some(next);
            let now = Instant::now();
            if keys.into_iter().any(|key| sender.send((key, now)).is_err()) {
                return anyhow::Ok(());
            }
        }
    });
    let mut latency_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    for count in 0..samples {
        let key = format!("{label}-{count}");
        tokio::time::sleep(WRITE_INTERVAL).await;
        writer.write(&key, "a value that is waited for").await?;
        let written_at = Instant::now();
        let arrival = async {
            loop {
                let (received_key, received_at) = receiver.recv().await.context("the follower has stopped")?;
                if received_key == key {
                    return anyhow::Ok(received_at);
                }
            }
        };
        let received_at =
            tokio::time::timeout(DELIVERY_TIMEOUT, arrival).await.context("a change did not arrive")??;
        let latency = received_at.saturating_duration_since(written_at);
        latency_us.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1));
    }
    follower_task.abort();
    Ok(latency_us)
}
