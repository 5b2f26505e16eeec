//! Measures the memory of nodes while one large object is uploaded in one request, and downloaded.

use super::client::Endpoint;
use super::transfers::Load;
use crate::load::rest;
use crate::process::resident_bytes;
use anyhow::Result;
use serde::Serialize;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Memory {
    size_mb: u64,
    up: Transfer,
    down: Transfer,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Transfer {
    pub seconds: f64,
    /// The largest rise of one node above its memory before.
    pub rise_mb: f64,
}

pub async fn run(endpoint: &Endpoint, size_mb: u64) -> Result<Memory> {
    let object = Load::new(size_mb * 1_000_000, 0).object(0);
    rest(&endpoint.processes).await?;
    let before = resident(endpoint)?;
    let up = watch(&before, endpoint.client(0).await?.put(object)).await?;
    let down = watch(&before, endpoint.client(1).await?.get(object, None)).await?;
    Ok(Memory { size_mb, up, down })
}

/// Returns each process with its memory.
pub fn resident(endpoint: &Endpoint) -> Result<Vec<(u32, u64)>> {
    endpoint.processes.iter().map(|&process| Ok((process, resident_bytes(process)?))).collect()
}

pub async fn watch<T>(before: &[(u32, u64)], transfer: impl Future<Output = Result<T>>) -> Result<Transfer> {
    let began = Instant::now();
    let mut rise = 0;
    let mut transfer = std::pin::pin!(transfer);
    loop {
        let ended = tokio::time::timeout(SAMPLE_INTERVAL, &mut transfer).await;
        for &(process, bytes) in before {
            rise = resident_bytes(process)?.saturating_sub(bytes).max(rise);
        }
        if let Ok(result) = ended {
            return result.map(|_| Transfer { seconds: began.elapsed().as_secs_f64(), rise_mb: rise as f64 / 1e6 });
        }
    }
}

impl Memory {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Memory for one recording of {} MB\n", self.size_mb)?;
        writeln!(out, "| transfer | MB/s | largest rise of a node | target |\n|---|--:|--:|--:|")?;
        for (name, Transfer { seconds, rise_mb }) in [("upload", self.up), ("download", self.down)] {
            writeln!(out, "| {name} | {:.0} | {rise_mb:.0} MB | < 64 MB |", self.size_mb as f64 / seconds)?;
        }
        Ok(())
    }
}
