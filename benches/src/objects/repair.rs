//! Measures the time from the start of a node until it has the recordings that were uploaded while it was down.

use super::client::S3Endpoint;
use super::transfers::{Direction, ObjectSet};
use crate::cluster::LocalCluster;
use crate::process::resident_bytes;
use anyhow::{Result, ensure};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SIZE_BYTES: u64 = 2 << 20;
/// The time limit of each stage: the uploads and the repair.
const STAGE_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct RepairResult {
    recordings: u64,
    seconds: f64,
}

/// Uploads small recordings, and prints how the rate and the memory develop.
pub async fn fill(endpoint: &S3Endpoint, count: u64) -> Result<()> {
    println!("| recordings | puts a second | memory of a node, MB |\n|--:|--:|--:|");
    let mut stored = 0;
    while stored < count {
        let objects = ObjectSet::new(1 << 10, count.div_ceil(10).min(count - stored) << 10);
        let uploaded = objects.transfer(endpoint, Direction::Put, STAGE_TIMEOUT).await?;
        let memory = endpoint.pids.iter().try_fold(0, |max, pid| resident_bytes(*pid).map(|bytes| bytes.max(max)))?;
        stored += uploaded.count;
        println!("| {stored} | {:.0} | {} |", uploaded.count as f64 / uploaded.seconds, memory / 1_000_000);
    }
    Ok(())
}

pub async fn run(mut cluster: LocalCluster, mut endpoint: S3Endpoint, count: u64) -> Result<RepairResult> {
    let folders: Vec<PathBuf> =
        cluster.nodes().iter().map(|node| cluster.node_folder(&node.name).join("data/recordings")).collect();
    let first_folder = &folders[0];
    let last_folder = &folders[folders.len() - 1];
    cluster.kill_last();
    endpoint.addresses.pop();
    endpoint.prepare().await?;
    let existing = list_recordings(first_folder)?;
    let recordings =
        ObjectSet::new(SIZE_BYTES, count * SIZE_BYTES).transfer(&endpoint, Direction::Put, STAGE_TIMEOUT).await?.count;
    // Both remaining nodes have every upload, since they are the majority.
    let mut missing = &list_recordings(first_folder)? - &existing;
    ensure!(missing.len() as u64 >= recordings, "{}: fewer new files than uploads", first_folder.display());
    let started = Instant::now();
    cluster.start_last()?;
    while !missing.is_empty() {
        ensure!(started.elapsed() < STAGE_TIMEOUT, "{} files are not repaired within {STAGE_TIMEOUT:?}", missing.len());
        cluster.check_no_exits()?;
        tokio::time::sleep(POLL_INTERVAL).await;
        missing.retain(|file| !last_folder.join(file).exists());
    }
    Ok(RepairResult { recordings, seconds: started.elapsed().as_secs_f64() })
}

/// Returns the finished recordings in a node's folder, which also has the files of the archive.
fn list_recordings(folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let archive_marker = format!("-{}", model::bucket::ARCHIVE.get());
    let mut recordings = BTreeSet::new();
    for slot in (0..=u8::MAX).map(|slot| PathBuf::from(format!("{slot:02x}"))).filter(|slot| folder.join(slot).is_dir())
    {
        for file in std::fs::read_dir(folder.join(&slot))? {
            let name = file?.file_name();
            if !name.to_string_lossy().contains(&archive_marker) {
                recordings.insert(slot.join(name));
            }
        }
    }
    Ok(recordings)
}

impl RepairResult {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { recordings, seconds } = *self;
        writeln!(out, "\n### Repair of a node that was down\n")?;
        writeln!(out, "| missed recordings of 2 MiB | seconds from its start | MB/s |\n|--:|--:|--:|")?;
        writeln!(out, "| {recordings} | {seconds:.1} | {:.0} |", (recordings * SIZE_BYTES) as f64 / 1e6 / seconds)
    }
}
