//! Restores lost files of the event archive from the backups into a running region.
//!
//! Invariant: each lost file is tried once per run, and the command succeeds only if none has failed and the region has
//! finished its check for lost files.

use crate::connection::Client;
use crate::terminal::show::{self, cells, sanitise};
use anyhow::{Context as _, Result, anyhow, ensure};
use backup::restore::RestoreSource;
use holdfast_client::Method;
use recordings::types::{LostEventFile, LostEventFiles, RestoreProgress, RestoreState};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

pub(crate) const PATH: &str = "/v1/restores/events";
/// The time without a new file after which the command stops waiting for the region to finish its check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn format_files(files: &[LostEventFile]) -> String {
    let row = |file: &LostEventFile| cells![file.id, file.tenant, show::format_time(file.hour_ms), file.events];
    show::table(["file", "tenant", "hour", "events"], files.iter().map(row))
}

pub(super) async fn restore(client: &Client, source: &RestoreSource) -> Result<()> {
    let mut lost: LostEventFiles = client.read(PATH).await?;
    let region = lost.region.clone();
    ensure!(
        region == source.catalog.region,
        "these are the backups of {0}, and the node is in {region}: give the --api of a node in {0}",
        source.catalog.region
    );
    let read_file = block_in_place(|| source.event_file_reader())?;
    let mut tried = BTreeSet::new();
    let mut restored = Vec::new();
    let mut failed = 0;
    let mut deadline = Instant::now() + CHECK_TIMEOUT;
    loop {
        for file in lost.files.into_iter().filter(|file| tried.insert(file.id.clone())) {
            let result = match block_in_place(|| read_file(&file)) {
                Ok(Some(bytes)) => upload(client, &file, bytes).await,
                Ok(None) if file.accepted => continue,
                Ok(None) => {
                    Err(anyhow!("the backups do not have it: `holdfast tenants accept-loss platform` gives it up"))
                }
                Err(error) => Err(error),
            };
            deadline = Instant::now() + CHECK_TIMEOUT;
            match result {
                Ok(()) => restored.push(file),
                // One damaged file must not stop the restore of the others.
                Err(error) => {
                    let events =
                        format!("{} events of {} from {}", file.events, file.tenant, show::format_time(file.hour_ms));
                    eprintln!("holdfast: {}", sanitise(&format!("{} ({events}): {error:#}", file.id)));
                    failed += 1;
                }
            }
        }
        if lost.complete || Instant::now() >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
        lost = client.read(PATH).await?;
    }
    if !restored.is_empty() {
        println!("Restored in {region}:\n{}", format_files(&restored));
    } else if !tried.is_empty() {
        println!("The backups have brought none of the lost files in {region} back.");
    } else if lost.complete {
        println!("No file of the archive in {region} is known to be lost.");
    }
    ensure!(failed == 0, "{failed} of the lost files could not be restored");
    ensure!(
        lost.complete,
        "more files may be lost: run this again once `holdfast status` knows the copies in {region}"
    );
    Ok(())
}

async fn upload(client: &Client, file: &LostEventFile, bytes: Vec<u8>) -> Result<()> {
    let timeout = super::recordings::upload_timeout(file.size_bytes);
    let client = client.with_timeout(timeout);
    let path = format!("{PATH}/{}/content", file.id);
    let response =
        client.send(Method::PUT, &path, |request| request.body("application/octet-stream", bytes).within(timeout));
    let progress: RestoreProgress = response.await?.parse()?;
    (progress.state == RestoreState::Restored).then_some(()).context("too few nodes have stored it")
}
