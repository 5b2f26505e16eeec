//! Reads the region's logs into an archive's buffer: continuously for its writer, and on demand for a search.
//!
//! Several readers may fill one archive. Each starts at the archive's position, and the archive ignores duplicates.

use super::Search;
use super::worker::ArchiveWorker;
use crate::ingest::event_log::LoggedEvent;
use crate::ingest::follower::LogFollower;
use crate::ingest::streams::{self, StreamBatch};
use api::ApiResult;
use archive::archive::Positions;
use archive::row::PLATFORM;
use archive::{Archive, ArchiveEntry, Span};
use detection::SourceKind;
use detection::normalise::normalise_for;
use futures::future::join_all;
use pipeline::transform::enrich::CountryLookup;
use replica::Node;
use replica::audit_log::holder::{Freshness, GroupLog, wait_committed};
use replica::wait::run_blocking;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which unwritten events are checked if nothing new arrives.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which new events are gathered, so that a few events cost little each.
const BATCH_DELAY: Duration = Duration::from_millis(250);
/// The time for which a search reads the latest events, or waits for the writer to make room for them.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Follows all streams of the region.
pub(super) struct ArchiveLogReader {
    node: Arc<Node>,
    addresses: Option<Arc<CountryLookup>>,
    follower: Arc<LogFollower>,
    /// The number of rounds so far. It selects the first stream.
    round: usize,
}

impl ArchiveLogReader {
    pub(super) fn new(Search { node, addresses, .. }: &Search) -> Self {
        let follower = Arc::new(LogFollower::new(Arc::clone(node)));
        Self { node: Arc::clone(node), addresses: addresses.clone(), follower, round: 0 }
    }

    /// Reads one batch of every stream, or of as many as there is room for. Then waits, unless more may be there.
    pub(super) async fn read(&mut self, archive: &Arc<Archive>) {
        let count = self.read_once(archive).await;
        if count == 0 {
            let _ = tokio::time::timeout(IDLE_INTERVAL, self.follower.changed()).await;
        }
        if count < streams::BATCH_EVENTS_MAX {
            self.follower.gather(BATCH_DELAY).await;
        }
    }

    /// Like [`Self::read`] without the wait. Returns the number of positions read.
    pub(super) async fn read_once(&mut self, archive: &Arc<Archive>) -> usize {
        let node = Arc::clone(&self.node);
        let addresses = self.addresses.clone();
        let follower = Arc::clone(&self.follower);
        let archive = Arc::clone(archive);
        let mut names = streams::names(&node);
        self.round = (self.round + 1) % names.len();
        names.rotate_left(self.round);
        let read = move || {
            let read = |stream: &String| {
                let from = archive.next_sequence(stream);
                append_batch(&node, &archive, (stream, from), follower.next_batch(addresses.as_deref(), stream, from))
            };
            names.iter().take_while(|_| !archive.is_buffer_full()).map(read).sum()
        };
        run_blocking(read).await.unwrap_or(0)
    }

    /// Reads nothing for a while. Events wait in the logs, and not in memory.
    pub(super) async fn pause(&self, duration: Duration) {
        self.follower.clear();
        tokio::time::sleep(duration).await;
    }
}

/// Adds a batch that was read from a position on. Returns the number of its positions.
fn append_batch(
    node: &Node,
    archive: &Archive,
    (stream, from): (&str, u64),
    StreamBatch { events, .. }: StreamBatch,
) -> usize {
    let count = events.len();
    let now_ms = node.world.clock.wall_ms();
    let control = node.control();
    // The log has removed events that this archive never got.
    if let Some((sequence, first)) = events.first().filter(|(sequence, _)| *sequence > from) {
        archive.record_gap(stream, *sequence, first.as_ref().map_or(now_ms, |first| first.raw.received_ms));
    }
    for (sequence, logged) in events {
        match logged {
            Some(logged) => {
                append_event(|name| control.tenant(name).is_some(), archive, stream, sequence, logged, now_ms)
            }
            // The reader of the stream has already logged the error.
            None => archive.append(stream, sequence, None, now_ms),
        }
    }
    count
}

fn append_event(
    tenant_exists: impl Fn(&str) -> bool,
    archive: &Archive,
    stream: &str,
    sequence: u64,
    logged: LoggedEvent,
    now_ms: u64,
) {
    let source = logged.raw.source;
    if source == SourceKind::Audit {
        return archive.append_audit(stream, sequence, &logged.raw, tenant_exists, now_ms);
    }
    let entry = normalise_for(&logged.raw, logged.owner()).ok().map(|event| {
        // The endpoint that received an event knows its tenant.
        let name = logged.tenant.filter(|name| archive::layout::is_valid_tenant_name(name));
        ArchiveEntry { tenant: name.as_deref().unwrap_or(PLATFORM).into(), source, event }
    });
    // The detector reads the same events and counts those that cannot be parsed.
    archive.append(stream, sequence, entry, now_ms);
}

/// Returns the streams on this node that have lost events at or after these positions, each with the first that is left.
pub(super) fn purged_streams(node: &Node, positions: &Positions) -> Vec<(String, u64)> {
    let first_remaining = |stream: String| {
        let next = positions.get(&stream).copied().unwrap_or(0);
        let head = streams::head(node, &stream);
        let batch = streams::read_batch(node, None, &stream, next).ok()?;
        let first = batch.events.first().map_or(head, |(sequence, _)| *sequence);
        (first > next).then_some((stream, first))
    };
    streams::names(node)
        .into_iter()
        .filter(|stream| streams::is_local(node, stream))
        .filter_map(first_remaining)
        .collect()
}

impl Search {
    /// Reads the events that the region has committed by now. Returns notes on those that may be missing.
    pub(super) async fn catch_up_and_list_gaps(&self, span: Span) -> ApiResult<Vec<String>> {
        let worker = self.require_worker()?;
        let is_current = self.read_latest(worker).await;
        if worker.is_takeover_pending(&self.node) {
            return Ok(vec![
                "events are missing: the region has not taken its archive over yet; use another node".into(),
            ]);
        }
        let since_ms = worker.complete_since_ms();
        let time = jiff::Timestamp::from_millisecond(since_ms.cast_signed()).unwrap_or(jiff::Timestamp::MAX);
        let early =
            (span.from_ms < since_ms).then(|| format!("events that were received before {time:.3} may be missing"));
        let late = (!is_current).then(|| "this node may not have archived the latest events yet: search again".into());
        Ok(early.into_iter().chain(late).collect())
    }

    /// Brings the archive up to the current ends of the logs. Returns whether it has got there in time.
    pub async fn read_latest(&self, worker: &ArchiveWorker) -> bool {
        let read = async {
            let is_current = wait_committed(&self.node.home_group().group).await;
            worker.catalog.refresh().await.ok()?;
            let streams = streams::names(&self.node).into_iter();
            let results = join_all(streams.map(|stream| self.read_to_end(worker, stream))).await;
            Some(is_current && !results.contains(&None))
        };
        tokio::time::timeout(CATCH_UP_TIMEOUT, read).await.ok().flatten().unwrap_or(false)
    }

    /// Returns `None` if the end of the stream is unknown, or cannot be read.
    async fn read_to_end(&self, worker: &ArchiveWorker, stream: String) -> Option<()> {
        let node = &self.node;
        let archive = worker.archive();
        let end = match streams::audit_group(&stream) {
            Some(group) => GroupLog::open(node, group, Freshness::Committed).await.ok()?.head.size,
            None if streams::is_audit(&stream) && !wait_committed(&node.control.group).await => return None,
            None => streams::head(node, &stream),
        };
        let _guard = worker.catch_up_lock.lock().await;
        while archive.next_sequence(&stream) < end {
            if archive.is_buffer_full() {
                tokio::time::sleep(POLL_INTERVAL).await;
                worker.catalog.refresh().await.ok()?;
                continue;
            }
            let from = archive.next_sequence(&stream);
            let batch =
                streams::fetch_batch(node, self.addresses.as_deref(), &stream, (from, false), end).await.ok()?;
            let node = Arc::clone(node);
            let archive = Arc::clone(&archive);
            let stream = stream.clone();
            // The last entries of a log may be purged.
            if run_blocking(move || append_batch(&node, &archive, (&stream, from), batch)).await.ok()? == 0 {
                break;
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::RawEvent;

    #[test]
    fn event_is_archived_under_its_tenant_or_else_under_platform() {
        let archive = Archive::default();
        let event = |tenant: Option<&str>| {
            let bytes = r#"{"time":1000,"message":"x"}"#.into();
            let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 1_000, position: None, bytes };
            LoggedEvent { raw, tenant: tenant.map(str::to_owned) }
        };
        for (sequence, tenant) in (0..).zip([Some("acme"), None, Some("../up")]) {
            append_event(|_| false, &archive, "events/eu", sequence, event(tenant), 1_000);
        }
        let files = archive.flush(|_| true).unwrap().unwrap().files;
        let rows = Vec::from_iter(files.iter().map(|file| (&*file.partition.tenant, file.rows)));
        assert_eq!(rows, [("acme", 1), ("platform", 2)]);
    }
}
