//! Measures how records spread over added nodes, and what moves of partitions, replicas and tenants cost clients.

mod moves;
mod operator;
mod rebalance;

use anyhow::{Result, ensure};
use serde::Serialize;
use std::path::Path;

/// The sizes of the moved tenant in megabytes, unless others are given.
const SIZES_MB: [f64; 2] = [100.0, 1_000.0];
const QUICK_SIZES_MB: [f64; 2] = [1.0, 10.0];

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct TopologyResults {
    pub spread: rebalance::RebalanceResult,
    pub loads: Vec<moves::LoadCost>,
    pub moves: Vec<moves::MoveCost>,
}

/// The binary to measure, and the size of the measurements.
pub struct TopologyConfig<'a> {
    pub binary: &'a Path,
    pub rules: Option<&'a Path>,
    /// The sizes of the moved tenant. The first is also the total size of the tenants in the rebalance.
    pub sizes_mb: &'a [f64],
    pub quick: bool,
    /// The least duration of the control, which is the load before a move.
    pub seconds: f64,
}

pub async fn run(config: TopologyConfig<'_>, work_folder: &Path) -> Result<TopologyResults> {
    let TopologyConfig { binary, rules, sizes_mb, quick, seconds } = config;
    let default_sizes_mb = if quick { QUICK_SIZES_MB } else { SIZES_MB };
    let sizes_mb = if sizes_mb.is_empty() { default_sizes_mb.as_slice() } else { sizes_mb };
    ensure!(sizes_mb.iter().all(|size_mb| *size_mb >= 1.0), "--move-mb counts from 1");
    // Each cluster is deleted before the next one is filled.
    let folder = tempfile::tempdir_in(work_folder)?;
    let spread = rebalance::run(binary, folder.path(), rules, sizes_mb[0]).await?;
    drop(folder);
    let mut loads = Vec::new();
    let mut moves = Vec::new();
    for size_mb in sizes_mb {
        let (load, regional_moves) =
            moves::run_within_region(binary, tempfile::tempdir_in(work_folder)?.path(), rules, *size_mb, seconds)
                .await?;
        loads.push(load);
        moves.extend(regional_moves);
        moves.push(
            moves::run_across_regions(binary, tempfile::tempdir_in(work_folder)?.path(), rules, *size_mb, seconds)
                .await?,
        );
    }
    Ok(TopologyResults { spread, loads, moves })
}

impl TopologyResults {
    /// Writes the measurements as tables.
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        self.spread.write_table(out)?;
        moves::write_tables(out, &self.loads, &self.moves)
    }
}
