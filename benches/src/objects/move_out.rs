//! Measures how fast recordings move to MinIO, the nodes' memory meanwhile, and the first byte of a moved recording.

use super::client::S3Endpoint;
use super::rates::first_byte_ms;
use super::transfers::{Direction, ObjectSet};
use super::{endpoint, memory};
use crate::cluster::LocalCluster;
use crate::holdfast::Holdfast;
use crate::load::{Product as _, wait_until_idle};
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
const STAGE_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Serialize)]
pub struct MoveOutResult {
    recordings: u64,
    moving: memory::TransferUsage,
    /// The median times until the first byte of a range.
    local_ms: f64,
    moved_ms: f64,
    store_ms: f64,
}

/// `folder` has MinIO's own folder, and gets the backups.
pub async fn run(mut cluster: LocalCluster, minio: &S3Endpoint, folder: &Path, size_mb: u64) -> Result<MoveOutResult> {
    cluster.append_config(&node_config(minio, folder)?)?;
    cluster.start().await?;
    let holdfast = Holdfast::from_cluster(cluster, 1).await?;
    let holdfast_s3 = endpoint::open(&holdfast).await?;
    let cluster = holdfast.cluster();
    let mut objects = ObjectSet::new(SIZE_BYTES, size_mb * 1_000_000);
    objects.count = objects.transfer(&holdfast_s3, Direction::Put, STAGE_TIMEOUT).await?.count;
    holdfast.admin_fetch(Method::POST, "/v1/backups").await?;
    wait_until("the backups have the recordings", || {
        Ok(count_files(&folder.join("backups/bench/eu.recordings"), Path::is_file)? >= objects.count)
    })
    .await?;
    wait_until_idle(&holdfast_s3.pids).await?;
    let local_ms = first_byte_ms(&holdfast_s3, objects).await?;

    let blob_folders =
        Vec::from_iter(cluster.nodes().iter().map(|node| cluster.node_folder(&node.name).join("data/recordings")));
    // The probe of `S3Endpoint::prepare` moves too.
    let has_moved =
        |blob_folder: &PathBuf| count_files(blob_folder, Path::is_symlink).is_ok_and(|stubs| stubs > objects.count);
    let baseline = memory::resident_by_pid(&holdfast_s3)?;
    let moving = memory::measure_transfer(&baseline, async {
        holdfast.change_bucket("recordings", &json!({"move_out_days": 0})).await?;
        wait_until("the recordings have moved", || Ok(blob_folders.iter().all(has_moved))).await
    });
    let moving = moving.await?;

    let control_objects = ObjectSet::new(SIZE_BYTES, CONTROL_OBJECTS * SIZE_BYTES);
    control_objects.transfer(minio, Direction::Put, STAGE_TIMEOUT).await?;
    wait_until_idle(&[&holdfast_s3.pids[..], &minio.pids].concat()).await?;
    let moved_ms = first_byte_ms(&holdfast_s3, objects).await?;
    let store_ms = first_byte_ms(minio, control_objects).await?;
    holdfast.check_alerts().await?;
    Ok(MoveOutResult { recordings: objects.count, moving, local_ms, moved_ms, store_ms })
}

/// Returns the sections of `node.toml`. A file moves only once a backup has it.
fn node_config(minio: &S3Endpoint, folder: &Path) -> Result<String> {
    let root = folder.display();
    let address = minio.addresses[0];
    let key = &minio.key;
    let credentials =
        format!("aws_access_key_id = {}\naws_secret_access_key = {}\n", key.access_key_id, key.secret_access_key);
    fs::write(folder.join("credentials"), credentials)?;
    fs::create_dir(folder.join("backups"))?;
    Ok(format!(
        "[backup]\nto = '{root}/backups'\nrecipients = ['{RECIPIENT}']\n\
         [object_storage]\nto = 's3://recordings/holdfast'\n\
         [object_storage.bucket]\nendpoint = 'https://{address}'\ncredentials = '{root}/credentials'\n\
         authority = '{root}/minio/certs/public.crt'\n"
    ))
}

/// Counts the files of a kind in the slots of a folder.
fn count_files(folder: &Path, predicate: impl Fn(&Path) -> bool) -> Result<u64> {
    let mut count = 0;
    for slot in (0..=u8::MAX).map(|slot| folder.join(format!("{slot:02x}"))).filter(|slot| slot.is_dir()) {
        for file in fs::read_dir(slot)? {
            count += u64::from(predicate(&file?.path()));
        }
    }
    Ok(count)
}

async fn wait_until(condition: &str, is_done: impl Fn() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + STAGE_TIMEOUT;
    while !is_done()? {
        ensure!(Instant::now() < deadline, "timed out after {STAGE_TIMEOUT:?} waiting until {condition}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

impl MoveOutResult {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { recordings, moving: memory::TransferUsage { seconds, rise_mb }, local_ms, moved_ms, store_ms } =
            *self;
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
