//! Measures the latency of syncs on the disk of the servers, in the same way beside each product.

use anyhow::Result;
use serde::Serialize;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

const PAGE: [u8; 4_096] = [1; 4_096];
const IDLE_SAMPLES: usize = 100;
/// The pause between samples under load. The servers sync about a hundred times as often.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct SyncLatency {
    p50_ms: f64,
    max_ms: f64,
}

impl SyncLatency {
    fn from_samples(mut samples_ms: Vec<f64>) -> Self {
        samples_ms.sort_by(f64::total_cmp);
        let p50_ms = samples_ms.get(samples_ms.len() / 2).copied().unwrap_or_default();
        Self { p50_ms, max_ms: samples_ms.last().copied().unwrap_or_default() }
    }
}

impl std::fmt::Display for SyncLatency {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{:.2} ms (at most {:.1})", self.p50_ms, self.max_ms)
    }
}

/// A file with one page, which is overwritten as in a preallocated log.
pub struct SyncProbe(File);

impl SyncProbe {
    pub fn new(folder: &Path) -> Result<Self> {
        let probe = Self(tempfile::tempfile_in(folder)?);
        // The first sync also allocates the page.
        probe.sample_ms()?;
        Ok(probe)
    }

    pub fn measure_idle(&self) -> Result<SyncLatency> {
        Ok(SyncLatency::from_samples((0..IDLE_SAMPLES).map(|_| self.sample_ms()).collect::<Result<_>>()?))
    }

    /// Takes samples until a time, or until `is_cancelled`. Blocks.
    pub fn measure_until(&self, end: Instant, is_cancelled: impl Fn() -> bool) -> Result<SyncLatency> {
        let mut samples_ms = Vec::new();
        while Instant::now() + SAMPLE_INTERVAL < end && !is_cancelled() {
            std::thread::sleep(SAMPLE_INTERVAL);
            samples_ms.push(self.sample_ms()?);
        }
        Ok(SyncLatency::from_samples(samples_ms))
    }

    fn sample_ms(&self) -> Result<f64> {
        let started = Instant::now();
        self.0.write_all_at(&PAGE, 0)?;
        self.0.sync_data()?;
        Ok(started.elapsed().as_secs_f64() * 1_000.0)
    }
}
