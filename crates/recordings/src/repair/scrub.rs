//! Slowly checks every copy of this node against its hash, and queues damaged ones for replacement.
//!
//! Each slot has a window of wall-clock time. A node that was down catches up from the last window in which it had
//! files.
//!
//! Invariant: the scrub never removes a file. A damaged copy stays until a verified one replaces it.

use super::holder::BlobHolder;
use super::reconcile::BATCH_BLOBS_MAX;
use super::row_status::{self, RowStatus};
use crate::copies::VerifyOutcome;
use crate::rows::BucketRows;
use blobs::BlobName;
use blobs::placement::holders;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use replica::wait::run_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time window of one slot. A round over all slots takes 24 days.
const WINDOW_MS: u64 = 24 * DAY_MS / 256;
/// An object is read in one of so many rounds, by one node: once a year. Its store checks it too, and charges for reads.
const ROUNDS_PER_OBJECT_READ: u64 = 15;
/// The highest rate of a scrub that is behind its window.
const BYTES_PER_MS_MAX: u64 = 32 << 10;
/// The number of attempts to get the rows of a batch, which then waits for its next window, and the pause between them.
const ATTEMPTS_MAX: usize = 60;
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(60);
/// The bounds of the backoff before copies that are not replaced yet are tried again.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Runs until the node stops.
pub(super) async fn run(holder: &BlobHolder) {
    if holder.copies.files().is_some() {
        futures::join!(scrub(holder), receive_suspects(holder), replace_suspects(holder));
    }
}

async fn scrub(holder: &BlobHolder) {
    let clock = &holder.node.world.clock;
    let Some(files) = holder.copies.files() else { return };
    let position_store = Arc::clone(files);
    let mut window =
        first_window(run_blocking(move || position_store.scrub_position()).await.ok().flatten(), clock.wall_ms());
    loop {
        if scrub_slot(holder, window).await {
            let files = Arc::clone(files);
            if let Ok(Err(error)) = run_blocking(move || files.set_scrub_position(window)).await {
                tracing::warn!(%error, "cannot store scrub position");
            }
        }
        window = next_window(window, clock.wall_ms());
        sleep(delay_until(window * WINDOW_MS, clock.wall_ms())).await;
    }
}

/// Returns the window at which the scrub starts. Without a stored position that is the previous window, in which the
/// node may have stopped.
fn first_window(stored_position: Option<u64>, now_ms: u64) -> u64 {
    let current_window = now_ms / WINDOW_MS;
    stored_position.map_or(current_window.saturating_sub(1), |last| {
        next_window(last.min(current_window), now_ms).min(current_window)
    })
}

/// A scrub that is behind skips no slot. One that is ahead, because the clock was set back, returns to the clock.
fn next_window(window: u64, now_ms: u64) -> u64 {
    let next = window + 1;
    let current_window = now_ms / WINDOW_MS;
    if next > current_window { current_window + 1 } else { current_window - (current_window - next) % 256 }
}

fn delay_until(due_ms: u64, now_ms: u64) -> Duration {
    Duration::from_millis(due_ms.saturating_sub(now_ms).min(WINDOW_MS))
}

/// Returns whether the slot has files.
async fn scrub_slot(holder: &BlobHolder, window: u64) -> bool {
    // The sweep reports a slot that cannot be listed.
    let node = &*holder.node;
    let slot = (window % 256) as u8;
    let mut files = holder.list(slot).await.unwrap_or_default();
    let has_files = !files.is_empty();
    let is_first_holder = holders(&node.topology(), node.region.id, slot).first() == Some(&node.local.id);
    let is_object_due =
        |name: BlobName| (window / 256 + u64::from(name.id.0[1])).is_multiple_of(ROUNDS_PER_OBJECT_READ);
    files.retain(|entry| !entry.is_stub || is_first_holder && is_object_due(entry.name));
    let total_bytes = files.iter().map(|entry| entry.size).sum::<u64>().max(1);
    let mut done_bytes = 0;
    for entries in files.chunks(BATCH_BLOBS_MAX) {
        let names: Vec<BlobName> = entries.iter().map(|entry| entry.name).collect();
        let mut statuses = row_status::load_statuses(node, &names).await;
        for _ in 1..ATTEMPTS_MAX {
            if statuses.len() == names.len() {
                break;
            }
            sleep(ATTEMPT_INTERVAL).await;
            statuses.extend(row_status::load_statuses(node, &names).await);
        }
        for entry in entries {
            let due_ms = window * WINDOW_MS + (WINDOW_MS as f64 * done_bytes as f64 / total_bytes as f64) as u64;
            let delay_min = Duration::from_millis(1 + entry.size / BYTES_PER_MS_MAX);
            sleep(delay_until(due_ms, node.world.clock.wall_ms()).max(delay_min)).await;
            if let Some(RowStatus::Live(blob)) = statuses.get(&entry.name) {
                holder.verify_copy(entry.name, blob).await;
            }
            done_bytes += entry.size;
        }
    }
    has_files
}

async fn receive_suspects(holder: &BlobHolder) {
    loop {
        for name in holder.copies.wait_for_suspects().await {
            holder.add_suspect(name);
        }
    }
}

async fn replace_suspects(holder: &BlobHolder) {
    let mut backoff = BACKOFF_MIN;
    loop {
        let suspects = holder.suspects();
        if suspects.is_empty() {
            holder.suspect_added.notified().await;
            backoff = BACKOFF_MIN;
            continue;
        }
        for names in suspects.chunks(BATCH_BLOBS_MAX) {
            for (name, status) in row_status::load_statuses(&holder.node, names).await {
                check_suspect(holder, name, status).await;
            }
        }
        sleep(BACKOFF_MIN).await;
        if !holder.suspects().is_empty() {
            let is_new = timeout(backoff, holder.suspect_added.notified()).await.is_ok();
            backoff = if is_new { BACKOFF_MIN } else { BACKOFF_MAX.min(2 * backoff) };
        }
    }
}

async fn check_suspect(holder: &BlobHolder, name: BlobName, status: RowStatus) {
    let is_resolved = match status {
        _ if holder.is_fetching(name) => false,
        RowStatus::Live(blob) => {
            let outcome = holder.verify_copy(name, &blob).await;
            let is_resolved =
                outcome == VerifyOutcome::Intact || outcome == VerifyOutcome::Missing && !holder.is_holder(name.slot());
            if !is_resolved && outcome != VerifyOutcome::Unknown {
                holder.enqueue_fetch(name, blob, true);
            }
            is_resolved
        }
        RowStatus::Deleted | RowStatus::Missing | RowStatus::Undecided => true,
    };
    if holder.is_unaudited(name) && audit_damage(holder, name).await {
        holder.mark_audited(name);
    }
    if is_resolved {
        holder.clear_suspect(name);
    }
}

async fn audit_damage(holder: &BlobHolder, name: BlobName) -> bool {
    let node = &*holder.node;
    let Some(rows) = BucketRows::for_tenant_id(node, name.tenant, name.bucket) else { return true };
    let resource = if name.is_archive() {
        format!("archive/files/{}", name.id)
    } else {
        rows.audit_resource(&name.id.to_string())
    };
    let tenant = Some(rows.tenant.name.clone());
    let resource = Some(resource);
    let draft = AuditDraft { tenant, resource, node: node.local.id, ..AuditDraft::new(audit::Action::RecordingDamage) };
    node.write_audit(name.tenant, draft).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blob_scrub_catches_up_after_downtime_without_skipping_files() {
        let next = |window, current_window: u64| next_window(window, current_window * WINDOW_MS);
        assert_eq!([next(1_000, 1_000), next(1_000, 1_001), next(1_000, 1_100)], [1_001; 3]);
        assert_eq!(next(1_000, 1_300), 1_001 + 256);
        assert_eq!(next(1_000, 10), 11);
    }

    #[test]
    fn restarted_blob_scrub_resumes_after_stored_position() {
        let first = |stored_position| first_window(stored_position, 1_100 * WINDOW_MS);
        assert_eq!([None, Some(1_000), Some(1_100), Some(u64::MAX)].map(first), [1_099, 1_001, 1_100, 1_100]);
    }
}
