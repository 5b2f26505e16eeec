//! Measures the time from the start of a node until it has the recordings that were uploaded while it was down.

use super::client::Endpoint;
use super::transfers::{Direction, Load};
use crate::cluster::Lab;
use crate::process::resident_bytes;
use anyhow::{Result, ensure};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SIZE_BYTES: u64 = 2 << 20;
/// The time limit of the uploads, and that of the repair.
const WITHIN: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Repair {
    recordings: u64,
    seconds: f64,
}

/// Uploads small recordings, and prints how the rate and the memory develop.
pub async fn fill(endpoint: &Endpoint, count: u64) -> Result<()> {
    println!("| recordings | puts a second | memory of a node, MB |\n|--:|--:|--:|");
    let mut stored = 0;
    while stored < count {
        let load = Load::new(1 << 10, count.div_ceil(10).min(count - stored) << 10);
        let done = load.run(endpoint, Direction::Put, WITHIN).await?;
        let memory = endpoint.processes.iter().try_fold(0, |most, id| resident_bytes(*id).map(|own| own.max(most)))?;
        stored += done.count;
        println!("| {stored} | {:.0} | {} |", done.count as f64 / done.seconds, memory / 1_000_000);
    }
    Ok(())
}

pub async fn run(mut lab: Lab, mut endpoint: Endpoint, count: u64) -> Result<Repair> {
    let folders: Vec<PathBuf> =
        lab.nodes().iter().map(|node| lab.folder_of(&node.name).join("data/recordings")).collect();
    let first = &folders[0];
    let last = &folders[folders.len() - 1];
    lab.kill_last();
    endpoint.addresses.pop();
    endpoint.prepare().await?;
    let earlier = files(first)?;
    let recordings = Load::new(SIZE_BYTES, count * SIZE_BYTES).run(&endpoint, Direction::Put, WITHIN).await?.count;
    // Both remaining nodes have every upload, since they are the majority.
    let mut missing = &files(first)? - &earlier;
    ensure!(missing.len() as u64 >= recordings, "{}: fewer new files than uploads", first.display());
    let began = Instant::now();
    lab.start_last()?;
    while !missing.is_empty() {
        ensure!(began.elapsed() < WITHIN, "{} files are not repaired within {WITHIN:?}", missing.len());
        lab.check()?;
        tokio::time::sleep(POLL).await;
        missing.retain(|file| !last.join(file).exists());
    }
    Ok(Repair { recordings, seconds: began.elapsed().as_secs_f64() })
}

/// Returns the finished recordings in a node's folder, which also has the files of the archive.
fn files(folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let of_archive = format!("-{}", model::bucket::ARCHIVE.get());
    let mut all = BTreeSet::new();
    for slot in (0..=u8::MAX).map(|slot| PathBuf::from(format!("{slot:02x}"))).filter(|slot| folder.join(slot).is_dir())
    {
        for file in std::fs::read_dir(folder.join(&slot))? {
            let name = file?.file_name();
            if !name.to_string_lossy().contains(&of_archive) {
                all.insert(slot.join(name));
            }
        }
    }
    Ok(all)
}

impl Repair {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { recordings, seconds } = *self;
        writeln!(out, "\n### Repair of a node that was down\n")?;
        writeln!(out, "| missed recordings of 2 MiB | seconds from its start | MB/s |\n|--:|--:|--:|")?;
        writeln!(out, "| {recordings} | {seconds:.1} | {:.0} |", (recordings * SIZE_BYTES) as f64 / 1e6 / seconds)
    }
}
