//! The archive worker: copies this region's events, in order, into the node's archive.
//!
//! Each keeper archives the region's events on its own disk. So it can answer any search, and a lost
//! disk is filled again from a neighbour ([`copy`]) and the region's log. Removals are written to the audit log first.
//! Events whose removal cannot be recorded are kept.

use super::worker::{ArchiveWorker, RETRY, blocking};
use super::{Search, copy, repair};
use crate::config::ArchiveConfig;
use crate::ingest::event_log::Taken;
use crate::ingest::follower::Follower;
use crate::ingest::streams;
use crate::rules::snapshot::Forecasts;
use anyhow::Context;
use archive::forecast::Bounds;
use archive::job::Jobs;
use archive::retain::{Removed, Why};
use archive::row::PLATFORM;
use archive::{Archive, Entry, Span};
use detection::SourceKind;
use detection::normalise::normalise_for;
use detection::rules::RuleSet;
use encryption::Files;
use machine::draft::AuditDraft;
use model::TenantId;
use replica::Node;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The archive's folder in the node's data directory.
pub const FOLDER: &str = "archive";
const MAINTAIN_EVERY_MS: u64 = 60_000;
/// The interval at which unwritten events are checked if nothing new arrives.
const TICK: Duration = Duration::from_secs(5);
/// The time for which new events are gathered, so that a few events cost little each.
const GATHER: Duration = Duration::from_millis(250);
/// The longest time for which a maintenance run merges files while new events wait. The next run continues.
const COMPACT_MS_MAX: u64 = 5_000;
/// The same for the check of files' hashes.
const SCRUB_MS_MAX: u64 = 1_000;
/// The pause after a repair, before one that has failed is tried again.
const REPAIR_EVERY_MS: u64 = 600_000;
/// The maximum number of search programs that are being started at the same time.
const STARTS_MAX: usize = 2;
const FORECAST_MS: u64 = 24 * 3_600_000;

/// Opens the node's archive. A new one is first filled from another node (`is_awaited`) if the region's logs lack old
/// events, or may lack them: the region was restored, this node `has_lost` its disk, or it may have joined.
pub fn open(
    node: &Node,
    config: &ArchiveConfig,
    data: &Path,
    files: &Files,
    has_lost: bool,
) -> anyhow::Result<ArchiveWorker> {
    let archive = Archive::open_with(&data.join(FOLDER), files).context("it cannot be opened")?;
    let is_restored = node.region.incarnation > 0;
    // The logs have purged events that this archive never got. Record the gap, so that searches report it.
    if !archive.is_new() && copy::lacks(node, &archive) {
        archive.note_gap(node.world.clock.wall_ms())?;
    }
    Ok(ArchiveWorker {
        is_awaited: Arc::new(AtomicBool::new(
            archive.is_new() && (has_lost || is_restored || node.is_adopted() || copy::lacks(node, &archive)),
        )),
        archive: Arc::new(archive),
        jobs: Jobs::default(),
        starts: Semaphore::new(STARTS_MAX),
        config: config.clone(),
    })
}

/// Returns the alerts that rules would have raised in the last 24 hours of this node's archive, by rule id. A rollout
/// compares the actual alerts with them. Empty if the node has no archive.
pub(crate) async fn forecast(search: &Search, rules: Arc<RuleSet>) -> Forecasts {
    let Some(worker) = search.archive().filter(|_| !search.is_remote()) else { return Forecasts::new() };
    let (archive, to_ms) = (Arc::clone(&worker.archive), search.node.world.clock.wall_ms());
    let span = Span { from_ms: to_ms.saturating_sub(FORECAST_MS), to_ms };
    let report = blocking(move || archive::forecast::run(&archive, &rules, span, Bounds::default())).await;
    report.map(|report| report.forecast()).unwrap_or_default()
}

/// Archives events until the node stops. Returns at once if the node has no archive.
pub async fn run(search: Arc<Search>) {
    let node = &search.node;
    let Some(worker) = search.archive() else { return };
    loop {
        if search.is_awaited() {
            while !search.is_needed().await {
                tokio::time::sleep(node.world.until_beat(TICK)).await;
            }
            copy::fill(node, &worker.archive).await;
            worker.is_awaited.store(false, Ordering::Release);
        }
        follow(&search, worker).await;
    }
}

/// Empties an archive that others keep. Returns whether it did.
async fn release(node: &Node, worker: &ArchiveWorker) -> bool {
    let draft = draft(node, audit::Action::ReplicaDelete, format!("nodes/{}/archive", node.local.name));
    if node.record(TenantId::PLATFORM, draft).await.is_err() {
        return false;
    }
    worker.is_awaited.store(true, Ordering::Release);
    loop {
        let archive = Arc::clone(&worker.archive);
        match blocking(move || archive.clear()).await {
            Some(Ok(())) => break,
            error => tracing::error!(?error, "the archive cannot be emptied; retrying"),
        }
        tokio::time::sleep(RETRY).await;
    }
    update_metrics(node, worker);
    true
}

/// Archives events until other nodes keep them.
async fn follow(search: &Arc<Search>, worker: &ArchiveWorker) {
    let node = &search.node;
    // The archive is stuck if it is full of events under legal hold. Nothing is read then, and that is audited once.
    let (mut maintained_ms, mut is_stuck, mut is_recorded) = (0, false, false);
    let mut repaired_ms = 0;
    let follower = Arc::new(Follower::new(Arc::clone(node)));
    for number in 0_usize.. {
        let now_ms = node.world.clock.wall_ms();
        if now_ms >= maintained_ms + MAINTAIN_EVERY_MS {
            if search.is_spare(worker).await && release(node, worker).await {
                return;
            }
            maintained_ms = now_ms;
            is_stuck = maintain(node, worker, now_ms).await;
            // If the audit log entry cannot be written, the next run tries again.
            is_recorded = is_stuck && (is_recorded || record_stuck(node, worker).await);
        }
        if worker.archive.awaits_repair() || now_ms.abs_diff(repaired_ms) >= REPAIR_EVERY_MS {
            repaired_ms = now_ms;
            repair::run(node, &worker.archive).await;
        }
        if is_stuck {
            follower.clear();
        }
        let (reader, logs) = (Arc::clone(search), Arc::clone(&follower));
        let read =
            move |archive: &Archive| if is_stuck { 0 } else { read_streams(&reader, &logs, archive, number, now_ms) };
        match round(&worker.archive, now_ms, read).await {
            None => {
                node.metrics.archive_errors.inc();
                tokio::time::sleep(RETRY).await;
            }
            // At least a full batch was read, so more may be waiting: continue without a pause.
            Some(count) if count >= streams::TURN => {}
            Some(count) => {
                if count == 0 {
                    let _ = tokio::time::timeout(TICK, follower.changed()).await;
                }
                follower.gather(GATHER).await;
            }
        }
    }
}

/// Writes pending events if there are too many, and then reads more. While a disk fails, events therefore wait in the
/// region's log and not in memory. Returns the number of stream positions read, or `None` if there was no room.
async fn round(
    archive: &Arc<Archive>,
    now_ms: u64,
    read: impl FnOnce(&Archive) -> usize + Send + 'static,
) -> Option<usize> {
    if archive.is_full(now_ms) {
        let full = Arc::clone(archive);
        let rolled = blocking(move || full.roll(now_ms)).await?;
        let log_error = |error: &archive::ArchiveError| {
            tracing::error!(%error, "events cannot be archived: they wait in the region's log");
        };
        rolled.inspect_err(log_error).ok()?;
    }
    // Parsing takes time, so it runs on a thread for blocking work.
    let archive = Arc::clone(archive);
    blocking(move || read(&archive)).await
}

/// Reads one batch of every stream, or of as many as there is room for. Round `number` selects the first stream.
fn read_streams(search: &Search, follower: &Follower, archive: &Archive, number: usize, now_ms: u64) -> usize {
    let node = &*search.node;
    let mut names = streams::names(node);
    let first = number % names.len().max(1);
    names.rotate_left(first);
    let mut count = 0;
    for stream in names {
        if archive.is_full(now_ms) {
            break;
        }
        let next = archive.next(&stream);
        let events = follower.turn(search.addresses.as_deref(), &stream, next).events;
        // The log has removed events that this archive never got.
        if let Some((_, first)) = events.first().filter(|(sequence, _)| *sequence > next)
            && let Err(error) = archive.note_gap(first.as_ref().map_or(now_ms, |first| first.raw.received_ms))
        {
            tracing::error!(%error, "events cannot be archived: they wait in the region's log");
            follower.clear();
            break;
        }
        for (sequence, taken) in events {
            count += 1;
            match taken {
                Some(taken) => {
                    ingest(|name| node.control().tenant(name).is_some(), archive, &stream, sequence, taken, now_ms)
                }
                // The reader of the stream has already logged the error.
                None => archive.take(&stream, sequence, None, now_ms),
            }
        }
    }
    count
}

fn ingest(is_known: impl Fn(&str) -> bool, archive: &Archive, stream: &str, sequence: u64, taken: Taken, now_ms: u64) {
    let source = taken.raw.source;
    if source == SourceKind::Audit {
        return archive.take_audit(stream, sequence, &taken.raw, is_known, now_ms);
    }
    let entry = normalise_for(&taken.raw, taken.owner()).ok().map(|event| {
        // The endpoint that received an event knows its tenant.
        let name = taken.tenant.filter(|name| archive::layout::is_tenant(name));
        Entry { tenant: name.as_deref().unwrap_or(PLATFORM).into(), source, event }
    });
    // The detector reads the same events and counts those that cannot be parsed.
    archive.take(stream, sequence, entry, now_ms);
}

/// Removes expired events, merges and checks files, and updates metrics. Returns whether the archive can take no more.
pub async fn maintain(node: &Node, worker: &ArchiveWorker, now_ms: u64) -> bool {
    let mut policy = worker.policy(node);
    // `leaving` lists what the policy would remove now. If that is nothing, `retain` may run without an audit.
    let mut may_remove = worker.archive.leaving(&policy, now_ms).is_empty();
    // This node may not know of a new legal hold yet, so it confirms its control plane before it removes anything.
    if !may_remove && node.confirmed_now().await.is_some() {
        policy = worker.policy(node);
        may_remove = audit_removals(node, &worker.archive.leaving(&policy, now_ms)).await;
    }
    if may_remove {
        let (archive, policy) = (Arc::clone(&worker.archive), policy.clone());
        blocking(move || archive.retain(&policy, now_ms)).await;
    }
    let (archive, clock) = (Arc::clone(&worker.archive), Arc::clone(&node.world.clock));
    let compact = move || {
        let until_ms = clock.wall_ms() + SCRUB_MS_MAX;
        archive.scrub(now_ms, || clock.wall_ms() < until_ms);
        let until_ms = clock.wall_ms() + COMPACT_MS_MAX;
        archive.compact(now_ms, || clock.wall_ms() < until_ms)
    };
    if let Some(Err(error)) = blocking(compact).await {
        tracing::error!(%error, "files of the archive cannot be merged");
    }
    update_metrics(node, worker);
    worker.archive.is_stuck(&policy, now_ms)
}

/// Logs and records that the archive is full. Returns `false` if the audit log entry cannot be written.
pub async fn record_stuck(node: &Node, worker: &ArchiveWorker) -> bool {
    tracing::error!(
        "the archive is full of events under legal hold: it takes nothing more until its size limit is raised"
    );
    let why = format!("{} bytes, {} are allowed", worker.archive.size_bytes(), worker.config.max_bytes);
    let draft = AuditDraft { refused: Some(why), ..draft(node, audit::Action::ArchiveFull, "archive".into()) };
    node.record(TenantId::PLATFORM, draft).await.is_ok()
}

fn draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    let tenant = Some(PLATFORM.to_owned());
    AuditDraft { tenant, resource: Some(resource), node: node.local.id, ..AuditDraft::new(action) }
}

/// Writes an audit log entry for each removal. Returns `false` if one cannot be written.
async fn audit_removals(node: &Node, leaving: &[Removed]) -> bool {
    for removed in leaving {
        let action = if removed.why == Why::Full { audit::Action::ArchiveEvict } else { audit::Action::ArchiveExpire };
        let old = serde_json::json!({"rows": removed.rows, "bytes": removed.size_bytes, "node": node.local.name});
        let resource = format!("archive/{}/days/{}", removed.tenant, removed.day);
        let values = Some((Some(old.to_string()), None));
        let tenant = Some(removed.tenant.to_string());
        let draft = AuditDraft { tenant, values, ..draft(node, action, resource) };
        if let Err(problem) = node.record(TenantId::PLATFORM, draft).await {
            tracing::warn!(%problem, "expired events stay in the archive: their removal cannot be recorded");
            return false;
        }
        if removed.why == Why::Full {
            tracing::warn!(tenant = %removed.tenant, day = removed.day, "the archive is full: events are removed before they expire");
        }
    }
    true
}

fn update_metrics(node: &Node, worker: &ArchiveWorker) {
    let files = worker.archive.files();
    let rows: u64 = files.iter().map(|file| file.name.rows).sum();
    let metric = |what, value: u64| node.metrics.archive.with_label_values(&[what]).set(value as f64);
    metric("files", files.len() as u64);
    metric("rows", rows);
    metric("bytes", worker.archive.size_bytes());
    metric("open", worker.archive.open_rows() as u64);
    metric("broken", worker.archive.broken().len() as u64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::archive::OPEN_ROWS_MAX;
    use detection::normalise::normalise;
    use detection::{Position, RawEvent};

    const STREAM: &str = "events/eu";
    const TURN: u64 = 5_000;

    /// Adds one turn of events, like a source that never ends.
    fn more(archive: &Archive) -> usize {
        let from = archive.next(STREAM);
        for sequence in from..from + TURN {
            let position = Some(Position { stream: STREAM.into(), sequence });
            let bytes = r#"{"time":1000,"message":"x"}"#.into();
            let event = normalise(&RawEvent { source: SourceKind::Ndjson, received_ms: 1_000, position, bytes });
            let entry = Entry { tenant: "acme".into(), source: SourceKind::Ndjson, event: event.unwrap() };
            archive.take(STREAM, sequence, Some(entry), 1_000);
        }
        TURN as usize
    }

    #[test]
    fn a_tenants_events_are_its_own_where_this_node_does_not_know_it_yet() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(folder.path()).unwrap();
        let event = |tenant: Option<&str>| {
            let bytes = r#"{"time":1000,"message":"x"}"#.into();
            let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 1_000, position: None, bytes };
            Taken { raw, tenant: tenant.map(str::to_owned) }
        };
        for (sequence, tenant) in (0..).zip([Some("acme"), None, Some("../up")]) {
            ingest(|_| false, &archive, STREAM, sequence, event(tenant), 1_000);
        }
        archive.roll(1_000).unwrap();
        let mut rows: Vec<(String, u64)> =
            archive.files().iter().map(|file| (file.partition.tenant.to_string(), file.name.rows)).collect();
        rows.sort();
        assert_eq!(rows, [("acme".into(), 1), ("platform".into(), 2)]);
    }

    #[tokio::test]
    async fn while_a_disk_fails_events_wait_in_the_regions_log_and_not_in_memory() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Arc::new(Archive::open(folder.path()).unwrap());
        let in_the_way = folder.path().join("tenant=acme");
        std::fs::write(&in_the_way, b"").unwrap();
        let mut rounds = Vec::new();
        for _ in 0..20 {
            rounds.push(round(&archive, 1_000, more).await.is_some());
        }
        let turns = OPEN_ROWS_MAX / TURN as usize;
        assert_eq!(rounds, (0..20).map(|round| round < turns).collect::<Vec<_>>());
        assert_eq!(archive.open_rows(), OPEN_ROWS_MAX);
        // No event was lost, and writing continues once the disk works again.
        std::fs::remove_file(&in_the_way).unwrap();
        assert_eq!(round(&archive, 1_000, more).await, Some(TURN as usize));
        assert_eq!(archive.files().iter().map(|file| file.name.rows).sum::<u64>(), OPEN_ROWS_MAX as u64);
        assert_eq!(round(&archive, 1_000, |_| panic!("a defect")).await, None, "a panic is no success");
    }
}
