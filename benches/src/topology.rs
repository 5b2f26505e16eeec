//! Measures how records spread over added nodes, and what moves of partitions, replicas and tenants cost clients.

mod moves;
mod operator;
mod spread;

use anyhow::{Result, ensure};
use serde::Serialize;
use std::path::Path;

/// The sizes of the moved tenant in megabytes, unless others are given.
const SIZES_MB: [f64; 2] = [100.0, 1_000.0];
const QUICK_SIZES_MB: [f64; 2] = [1.0, 10.0];

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Topology {
    pub spread: spread::Spread,
    pub loads: Vec<moves::Load>,
    pub moves: Vec<moves::Move>,
}

/// The binary to measure, and the size of the measurements.
pub struct Asked<'a> {
    pub binary: &'a Path,
    pub rules: Option<&'a Path>,
    /// The sizes of the moved tenant. The first is also the total size of the tenants in the rebalance.
    pub sizes_mb: &'a [f64],
    pub quick: bool,
    /// The least duration of the control, which is the load before a move.
    pub seconds: f64,
}

pub async fn run(asked: Asked<'_>, home: &Path) -> Result<Topology> {
    let Asked { binary, rules, sizes_mb, quick, seconds } = asked;
    let default = if quick { QUICK_SIZES_MB } else { SIZES_MB };
    let sizes_mb = if sizes_mb.is_empty() { default.as_slice() } else { sizes_mb };
    ensure!(sizes_mb.iter().all(|size_mb| *size_mb >= 1.0), "--move-mb counts from 1");
    // Each cluster is deleted before the next one is filled.
    let folder = tempfile::tempdir_in(home)?;
    let spread = spread::run(binary, folder.path(), rules, sizes_mb[0]).await?;
    drop(folder);
    let mut loads = Vec::new();
    let mut moves = Vec::new();
    for size_mb in sizes_mb {
        let (load, in_region) =
            moves::run(binary, tempfile::tempdir_in(home)?.path(), rules, *size_mb, seconds).await?;
        loads.push(load);
        moves.extend(in_region);
        moves.push(moves::across_regions(binary, tempfile::tempdir_in(home)?.path(), rules, *size_mb, seconds).await?);
    }
    Ok(Topology { spread, loads, moves })
}

impl Topology {
    /// Writes the measurements as tables.
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        self.spread.write_table(out)?;
        moves::write_tables(out, &self.loads, &self.moves)
    }
}
