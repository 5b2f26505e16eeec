//! Measures how fast recordings move to MinIO, the nodes' memory meanwhile, and the first byte of a moved recording.

use super::client::Endpoint;
use super::rates::first_byte_ms;
use super::transfers::{Direction, Load};
use super::{endpoint, memory};
use crate::cluster::Lab;
use crate::holdfast::Holdfast;
use crate::load::{Product as _, rest};
use crate::recovery::RECIPIENT;
use anyhow::{Result, ensure};
use http::Method;
use serde::Serialize;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SIZE_BYTES: u64 = 2 << 20;
/// The number of objects in MinIO itself, for its own first byte.
const CONTROL_OBJECTS: u64 = 100;
/// The time limit of each stage.
const WITHIN: Duration = Duration::from_secs(900);
const POLL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct MoveOut {
    recordings: u64,
    moving: memory::Transfer,
    /// The median times until the first byte of a range.
    local_ms: f64,
    moved_ms: f64,
    store_ms: f64,
}

/// `folder` has MinIO's own folder, and gets the backups.
pub async fn run(mut lab: Lab, store: &Endpoint, folder: &Path, size_mb: u64) -> Result<MoveOut> {
    lab.configure(&settings(store, folder)?)?;
    lab.start().await?;
    let cluster = Holdfast::over(lab, 1).await?;
    let ours = endpoint::open(&cluster).await?;
    let lab = cluster.lab();
    let mut load = Load::new(SIZE_BYTES, size_mb * 1_000_000);
    load.count = load.run(&ours, Direction::Put, WITHIN).await?.count;
    cluster.ask(Method::POST, "/v1/backups").await?;
    until("the backups have the recordings", || {
        Ok(count(&folder.join("backups/bench/eu.recordings"), Path::is_file)? >= load.count)
    })
    .await?;
    rest(&ours.processes).await?;
    let local_ms = first_byte_ms(&ours, load).await?;

    let disks = Vec::from_iter(lab.nodes().iter().map(|node| lab.folder_of(&node.name).join("data/recordings")));
    // The probe of `Endpoint::prepare` moves too.
    let has_moved = |disk: &PathBuf| count(disk, Path::is_symlink).is_ok_and(|stubs| stubs > load.count);
    let before = memory::resident(&ours)?;
    let moving = memory::watch(&before, async {
        cluster.change_bucket("recordings", &json!({"move_out_days": 0})).await?;
        until("the recordings have moved", || Ok(disks.iter().all(has_moved))).await
    });
    let moving = moving.await?;

    let control = Load::new(SIZE_BYTES, CONTROL_OBJECTS * SIZE_BYTES);
    control.run(store, Direction::Put, WITHIN).await?;
    rest(&[&ours.processes[..], &store.processes].concat()).await?;
    let moved_ms = first_byte_ms(&ours, load).await?;
    let store_ms = first_byte_ms(store, control).await?;
    cluster.check_alerts().await?;
    Ok(MoveOut { recordings: load.count, moving, local_ms, moved_ms, store_ms })
}

/// Returns the sections of `node.toml`. A file moves only once a backup has it.
fn settings(store: &Endpoint, folder: &Path) -> Result<String> {
    let home = folder.display();
    let address = store.addresses[0];
    let key = &store.key;
    let credentials =
        format!("aws_access_key_id = {}\naws_secret_access_key = {}\n", key.access_key_id, key.secret_access_key);
    fs::write(folder.join("credentials"), credentials)?;
    fs::create_dir(folder.join("backups"))?;
    Ok(format!(
        "[backup]\nto = '{home}/backups'\nrecipients = ['{RECIPIENT}']\n\
         [object_storage]\nto = 's3://recordings/holdfast'\n\
         [object_storage.bucket]\nendpoint = 'https://{address}'\ncredentials = '{home}/credentials'\n\
         authority = '{home}/minio/certs/public.crt'\n"
    ))
}

/// Counts the files of a kind in the slots of a folder.
fn count(folder: &Path, is_wanted: impl Fn(&Path) -> bool) -> Result<u64> {
    let mut count = 0;
    for slot in (0..=u8::MAX).map(|slot| folder.join(format!("{slot:02x}"))).filter(|slot| slot.is_dir()) {
        for file in fs::read_dir(slot)? {
            count += u64::from(is_wanted(&file?.path()));
        }
    }
    Ok(count)
}

async fn until(what: &str, is_done: impl Fn() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + WITHIN;
    while !is_done()? {
        ensure!(Instant::now() < deadline, "timed out after {WITHIN:?} waiting until {what}");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

impl MoveOut {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { recordings, moving: memory::Transfer { seconds, rise_mb }, local_ms, moved_ms, store_ms } = *self;
        writeln!(out, "\n### Moving recordings to MinIO\n")?;
        writeln!(
            out,
            "| recordings of 2 MiB | MB/s | largest rise of a node | first byte before, ms | afterwards | from MinIO itself |"
        )?;
        let rate = (recordings * SIZE_BYTES) as f64 / 1e6 / seconds;
        writeln!(out, "|--:|--:|--:|--:|--:|--:|")?;
        writeln!(out, "| {recordings} | {rate:.0} | {rise_mb:.0} MB | {local_ms:.1} | {moved_ms:.1} | {store_ms:.1} |")
    }
}
