//! Measures the memory of nodes while one large object is uploaded in one request, and downloaded.

use super::client::S3Endpoint;
use super::transfers::ObjectSet;
use crate::load::wait_until_idle;
use crate::process::resident_bytes;
use anyhow::Result;
use serde::Serialize;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct MemoryUsage {
    size_mb: u64,
    up: TransferUsage,
    down: TransferUsage,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct TransferUsage {
    pub seconds: f64,
    /// The largest rise of one node above its memory before.
    pub rise_mb: f64,
}

pub async fn run(endpoint: &S3Endpoint, size_mb: u64) -> Result<MemoryUsage> {
    let object = ObjectSet::new(size_mb * 1_000_000, 0).object(0);
    wait_until_idle(&endpoint.pids).await?;
    let baseline = resident_by_pid(endpoint)?;
    let up = measure_transfer(&baseline, endpoint.connect(0).await?.put(object)).await?;
    let down = measure_transfer(&baseline, endpoint.connect(1).await?.get(object, None)).await?;
    Ok(MemoryUsage { size_mb, up, down })
}

/// Returns each process with its memory.
pub fn resident_by_pid(endpoint: &S3Endpoint) -> Result<Vec<(u32, u64)>> {
    endpoint.pids.iter().map(|&pid| Ok((pid, resident_bytes(pid)?))).collect()
}

pub async fn measure_transfer<T>(
    baseline: &[(u32, u64)],
    transfer: impl Future<Output = Result<T>>,
) -> Result<TransferUsage> {
    let started = Instant::now();
    let mut rise_bytes = 0;
    let mut transfer = std::pin::pin!(transfer);
    loop {
        let outcome = tokio::time::timeout(SAMPLE_INTERVAL, &mut transfer).await;
        for &(pid, bytes) in baseline {
            rise_bytes = resident_bytes(pid)?.saturating_sub(bytes).max(rise_bytes);
        }
        if let Ok(result) = outcome {
            return result
                .map(|_| TransferUsage { seconds: started.elapsed().as_secs_f64(), rise_mb: rise_bytes as f64 / 1e6 });
        }
    }
}

impl MemoryUsage {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Memory for one recording of {} MB\n", self.size_mb)?;
        writeln!(out, "| transfer | MB/s | largest rise of a node | target |\n|---|--:|--:|--:|")?;
        for (name, TransferUsage { seconds, rise_mb }) in [("upload", self.up), ("download", self.down)] {
            writeln!(out, "| {name} | {:.0} | {rise_mb:.0} MB | < 64 MB |", self.size_mb as f64 / seconds)?;
        }
        Ok(())
    }
}
