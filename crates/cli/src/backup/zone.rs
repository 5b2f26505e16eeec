//! `holdfast backup zone`: test restores, once or on a schedule.

use super::{Backups, Opening};
use crate::show;
use anyhow::{Context as _, Result, bail, ensure};
use backup::rehearsal::Outcome;
use keyring::SigningKey;
use node::world::SystemClock;
use std::time::Duration;
use tokio::task::block_in_place;

/// The shortest interval: every round leaves a report.
const EVERY_MS_MIN: u64 = 60_000;
/// The longest pause after a failure.
const AGAIN_AFTER_MS: u64 = 3_600_000;

pub(super) async fn run(backups: &Backups, opening: &Opening, every_ms: Option<u64>) -> Result<()> {
    ensure!(every_ms.is_none_or(|every_ms| every_ms >= EVERY_MS_MIN), "--every: at least a minute");
    let key = opening.identities()?.first().context("--identity: the file has no key")?.signing_key();
    println!("reports count with this line in [backup] of node.toml: zone = \"{}\"", key.verifying_key().to_base64());
    // Wrong options end the command; later the place may be away for a while.
    block_in_place(|| backups.source(Vec::new()).map(drop))?;
    loop {
        let done = block_in_place(|| rehearse(backups, opening, &key));
        let Some(mut pause_ms) = every_ms else { return done };
        if let Err(error) = done {
            eprintln!("holdfast: {error:#}");
            pause_ms = pause_ms.min(AGAIN_AFTER_MS);
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

fn rehearse(backups: &Backups, opening: &Opening, key: &SigningKey) -> Result<()> {
    let source = backups.source(opening.identities()?)?;
    match node::restore::zone::rehearse(&source, opening.scratch(), key, &SystemClock::new())?.outcome {
        Outcome::Restored { number, files, restore_ms, .. } => {
            let seconds = restore_ms as f64 / 1_000.0;
            println!("{files} files are as they were written, and backup {number} was restored in {seconds:.1} s");
            Ok(())
        }
        Outcome::Failed(why) => {
            bail!("the test restore failed, which is reported to the region: {}", show::plain(&why))
        }
    }
}
