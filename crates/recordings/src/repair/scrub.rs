//! Slowly checks every copy of this node against its hash, and queues damaged ones for replacement.
//!
//! Each slot has a window of wall-clock time. A node that was down catches up from the last window in which it had
//! files.
//!
//! Invariant: the scrub never removes a file. A damaged copy stays until a verified one replaces it.

use super::fate::{self, Fate};
use super::holder::Holder;
use super::mend::BATCH;
use crate::copies::Verdict;
use crate::rows::Rows;
use blobs::BlobName;
use blobs::placement::holders;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use replica::wait::run_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The window of one slot. All have theirs in 24 days.
const WINDOW_MS: u64 = 24 * DAY_MS / 256;
/// An object is read in one of so many rounds, by one node: once a year. Its store checks it too, and charges for reads.
const OBJECT_ROUNDS: u64 = 15;
/// The highest rate of a scrub that is behind its window.
const BYTES_PER_MS_MAX: u64 = 32 << 10;
/// The number of attempts to get the rows of a batch, which then waits for its next window, and the pause between them.
const ATTEMPTS_MAX: usize = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(60);
/// The bounds of the backoff before copies that are not replaced yet are tried again.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Runs until the node stops.
pub(super) async fn run(holder: &Holder) {
    if holder.copies.files().is_some() {
        futures::join!(scrub(holder), take_reports(holder), replace(holder));
    }
}

async fn scrub(holder: &Holder) {
    let clock = &holder.node.world.clock;
    let Some(files) = holder.copies.files() else { return };
    let stored = Arc::clone(files);
    let mut window = first_window(run_blocking(move || stored.scrub_position()).await.ok().flatten(), clock.wall_ms());
    loop {
        if scrub_slot(holder, window).await {
            let files = Arc::clone(files);
            if let Ok(Err(error)) = run_blocking(move || files.set_scrub_position(window)).await {
                tracing::warn!(%error, "cannot store scrub position");
            }
        }
        window = next_window(window, clock.wall_ms());
        sleep(until(window * WINDOW_MS, clock.wall_ms())).await;
    }
}

/// Without a stored position, the node may have stopped in the window before.
fn first_window(scrubbed: Option<u64>, now_ms: u64) -> u64 {
    let now = now_ms / WINDOW_MS;
    scrubbed.map_or(now.saturating_sub(1), |last| next_window(last.min(now), now_ms).min(now))
}

/// A scrub that is behind skips no slot. One that is ahead, because the clock was set back, returns to the clock.
fn next_window(window: u64, now_ms: u64) -> u64 {
    let next = window + 1;
    let now = now_ms / WINDOW_MS;
    if next > now { now + 1 } else { now - (now - next) % 256 }
}

fn until(due_ms: u64, now_ms: u64) -> Duration {
    Duration::from_millis(due_ms.saturating_sub(now_ms).min(WINDOW_MS))
}

/// Returns whether the slot has files.
async fn scrub_slot(holder: &Holder, window: u64) -> bool {
    // The sweep reports a slot that cannot be listed.
    let node = &*holder.node;
    let slot = (window % 256) as u8;
    let mut all = holder.list(slot).await.unwrap_or_default();
    let has_files = !all.is_empty();
    let is_first = holders(&node.topology(), node.region.id, slot).first() == Some(&node.local.id);
    let has_turn = |name: BlobName| (window / 256 + u64::from(name.id.0[1])).is_multiple_of(OBJECT_ROUNDS);
    all.retain(|entry| !entry.is_stub || is_first && has_turn(entry.name));
    let total = all.iter().map(|entry| entry.size).sum::<u64>().max(1);
    let mut done = 0;
    for entries in all.chunks(BATCH) {
        let names: Vec<BlobName> = entries.iter().map(|entry| entry.name).collect();
        let mut fates = fate::ask(node, &names).await;
        for _ in 1..ATTEMPTS_MAX {
            if fates.len() == names.len() {
                break;
            }
            sleep(ATTEMPT_PAUSE).await;
            fates.extend(fate::ask(node, &names).await);
        }
        for entry in entries {
            let due_ms = window * WINDOW_MS + (WINDOW_MS as f64 * done as f64 / total as f64) as u64;
            let least = Duration::from_millis(1 + entry.size / BYTES_PER_MS_MAX);
            sleep(until(due_ms, node.world.clock.wall_ms()).max(least)).await;
            if let Some(Fate::Live(blob)) = fates.get(&entry.name) {
                holder.inspect(entry.name, blob).await;
            }
            done += entry.size;
        }
    }
    has_files
}

async fn take_reports(holder: &Holder) {
    loop {
        for name in holder.copies.suspects().await {
            holder.suspect(name);
        }
    }
}

async fn replace(holder: &Holder) {
    let mut pause = RETRY_MIN;
    loop {
        let suspects = holder.suspects();
        if suspects.is_empty() {
            holder.has_suspect.notified().await;
            pause = RETRY_MIN;
            continue;
        }
        for names in suspects.chunks(BATCH) {
            for (name, fate) in fate::ask(&holder.node, names).await {
                examine(holder, name, fate).await;
            }
        }
        sleep(RETRY_MIN).await;
        if !holder.suspects().is_empty() {
            let is_new = timeout(pause, holder.has_suspect.notified()).await.is_ok();
            pause = if is_new { RETRY_MIN } else { RETRY_MAX.min(2 * pause) };
        }
    }
}

async fn examine(holder: &Holder, name: BlobName, fate: Fate) {
    let is_resolved = match fate {
        _ if holder.is_fetching(name) => false,
        Fate::Live(blob) => {
            let verdict = holder.inspect(name, &blob).await;
            let is_resolved =
                verdict == Verdict::Intact || verdict == Verdict::Absent && !holder.is_holder(name.slot());
            if !is_resolved && verdict != Verdict::Unknown {
                holder.enqueue(name, blob, true);
            }
            is_resolved
        }
        Fate::Deleted | Fate::Missing | Fate::Undecided => true,
    };
    if holder.is_unaudited(name) && audit(holder, name).await {
        holder.note_audited(name);
    }
    if is_resolved {
        holder.acquit(name);
    }
}

async fn audit(holder: &Holder, name: BlobName) -> bool {
    let node = &*holder.node;
    let Some(rows) = Rows::of(node, name.tenant, name.bucket) else { return true };
    let resource =
        if name.is_archive() { format!("archive/files/{}", name.id) } else { rows.resource(&name.id.to_string()) };
    let tenant = Some(rows.tenant.name.clone());
    let resource = Some(resource);
    let draft = AuditDraft { tenant, resource, node: node.local.id, ..AuditDraft::new(audit::Action::RecordingDamage) };
    node.write_audit(name.tenant, draft).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_scrub_skips_no_slot_and_an_early_one_returns_to_the_clock() {
        let next = |window, now: u64| next_window(window, now * WINDOW_MS);
        assert_eq!([next(1_000, 1_000), next(1_000, 1_001), next(1_000, 1_100)], [1_001; 3]);
        assert_eq!(next(1_000, 1_300), 1_001 + 256);
        assert_eq!(next(1_000, 10), 11);
    }

    #[test]
    fn a_restarted_scrub_resumes_after_its_stored_position() {
        let first = |scrubbed| first_window(scrubbed, 1_100 * WINDOW_MS);
        assert_eq!([None, Some(1_000), Some(1_100), Some(u64::MAX)].map(first), [1_099, 1_001, 1_100, 1_100]);
    }
}
