//! Reads the period of a log review from the audit logs, in steps that later requests continue.
//!
//! A binary search finds the period in each log, so the work does not depend on the entries outside it. A node keeps
//! its recent scans: a request that repeats one reads only the entries that were appended since.
//!
//! Entries can be written long after their time. So a review stores a mark in each log, and the next one continues
//! there, and counts the entries behind the mark however old they are.

use super::log_summary::{ReviewSelection, ReviewSummary};
use crate::audit::reader::{AuditLogReader, StoredRoot};
use crate::types::LogItem;
use machine::control::access::{ReviewMark, ReviewMarks};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

/// The number of entries that one step reads.
const STEP_ENTRIES: u64 = 65_536;
const CHUNK_ENTRIES: u64 = 1_024;
/// The most by which the times of entries may be out of order. A scan reads this far beyond both ends of its period.
const OUT_OF_ORDER_MS: u64 = 10 * 60 * 1000;
/// The distances at which a search samples a log. Single runs of entries have times that are far off: reads that a node
/// wrote after a crash, or those of a wrong clock. With several samples such a run widens a scan, and never narrows it.
const SAMPLE_DISTANCES: [u64; 7] = [0, 4, 32, 256, 2_048, 16_384, 131_072];
/// The highest number of scans that a node keeps. Beyond it the least recently used one is dropped.
const SCANS_MAX: usize = 32;
/// The highest number of scans kept for one tenant, so that it cannot evict the scans of all other tenants.
const TENANT_SCANS_MAX: usize = 4;

/// The recent scans of a node, the most recently used last.
#[derive(Default)]
pub(super) struct ScanCache(Mutex<Vec<(ReviewSelection, Arc<AsyncMutex<ReviewScan>>)>>);

pub(super) struct ReviewScan {
    summary: ReviewSummary,
    /// The marks of the last review; `None` without one, or while the cluster cannot store marks.
    last_marks: Option<Arc<ReviewMarks>>,
    logs: Vec<(AuditLogReader, LogCursor)>,
    /// The number of entries that were read.
    read_count: u64,
}

/// The progress of a scan in one log, in indexes.
#[derive(Clone)]
struct LogCursor {
    unread: Range<u64>,
    /// The first entry that the last review has not read, if that is known.
    first_new: Option<u64>,
    /// The first entry that was read and is deferred to a later review.
    first_deferred: Option<u64>,
    /// Whether the scan began before its period, for lack of a mark.
    overlaps: bool,
}

/// The result of a scan so far.
pub(super) struct ScanProgress {
    pub items: Vec<LogItem>,
    pub others: u64,
    /// The share of the period that was read, or `None` if that is all of it.
    pub read_percent: Option<u64>,
    /// See [`ReviewSummary::signable_until_ms`]. It is known only at the end.
    pub signable_until_ms: Option<u64>,
    /// Whether the end of the last period counts again.
    pub overlaps: bool,
}

impl ScanCache {
    /// Returns the scan of a selection, which is new if the node does not have it.
    pub fn get_or_create(&self, selection: ReviewSelection) -> Arc<AsyncMutex<ReviewScan>> {
        let mut scans = self.0.lock();
        let scan = match scans.iter().position(|(cached, _)| *cached == selection) {
            Some(index) => scans.remove(index).1,
            None => Arc::new(AsyncMutex::new(ReviewScan::new(selection.clone()))),
        };
        let tenant_scans: Vec<usize> =
            (0..scans.len()).filter(|index| scans[*index].0.tenant == selection.tenant).collect();
        if tenant_scans.len() >= TENANT_SCANS_MAX {
            scans.remove(tenant_scans[0]);
        } else if scans.len() >= SCANS_MAX {
            scans.remove(0);
        }
        scans.push((selection, Arc::clone(&scan)));
        scan
    }
}

impl ReviewScan {
    fn new(selection: ReviewSelection) -> Self {
        Self { summary: ReviewSummary::new(selection), last_marks: None, logs: Vec::new(), read_count: 0 }
    }

    /// Sets the marks of the last review and the current time. Call it before [`Self::seek`].
    pub fn set_last_review(&mut self, last_marks: Option<Arc<ReviewMarks>>, now_ms: u64) {
        self.last_marks = last_marks;
        self.summary.future_cutoff_ms = now_ms.saturating_add(OUT_OF_ORDER_MS);
    }

    /// Returns the marks at which the next review continues.
    pub async fn next_marks(&self) -> io::Result<ReviewMarks> {
        let mut marks = ReviewMarks::new();
        for (reader, cursor) in self.logs.iter().filter(|(_, cursor)| cursor.unread.start > 0) {
            let end = cursor.unread.start.min(reader.size);
            let next = cursor.first_deferred.unwrap_or(end).min(end);
            marks.insert(reader.name.clone(), ReviewMark { next, end, root: root_or_zero(reader, end).await? });
        }
        Ok(marks)
    }

    /// Returns a cursor at the last review's mark. Without a mark that matches the log, late entries cannot be
    /// distinguished from reviewed ones, so the end of the last period counts again.
    async fn initial_cursor(&self, reader: &AuditLogReader) -> io::Result<LogCursor> {
        let cursor_at =
            |start, first_new| LogCursor { unread: start..start, first_new, first_deferred: None, overlaps: false };
        let period_start = find_start_index(reader, self.summary.period().start);
        let Some(last_marks) = &self.last_marks else { return Ok(cursor_at(period_start.await?, None)) };
        Ok(match last_marks.get(&reader.name) {
            Some(mark) if mark.end <= reader.size && root_or_zero(reader, mark.end).await? == mark.root => {
                cursor_at(mark.next, Some(mark.end))
            }
            None if !last_marks.is_empty() => cursor_at(0, Some(0)),
            _ => {
                // In a quiet log, late entries are the last ones before the period, however old they are.
                let previous_ms = match period_start.await?.checked_sub(1) {
                    Some(index) => reader.entry_time_ms(index).await?,
                    None => None,
                };
                let start = find_start_index(reader, previous_ms.unwrap_or(0)).await?;
                LogCursor { overlaps: true, ..cursor_at(start, Some(start)) }
            }
        })
    }

    /// Finds the entries of the period that are still to be read, in the logs as they are now.
    pub async fn seek(&mut self, readers: Vec<AuditLogReader>) -> io::Result<()> {
        let period = self.summary.period();
        let mut logs = Vec::with_capacity(readers.len());
        for reader in readers {
            let cursor = match self.logs.iter().find(|(existing, _)| existing.name == reader.name) {
                Some((_, cursor)) => cursor.clone(),
                None => self.initial_cursor(&reader).await?,
            };
            let start = cursor.unread.start.max(reader.first_index);
            let end = find_end_index(&reader, start, period.end).await?;
            logs.push((reader, LogCursor { unread: start..end, ..cursor }));
        }
        self.logs = logs;
        Ok(())
    }

    /// Reads the next [`STEP_ENTRIES`] entries at most.
    pub async fn step(&mut self) -> io::Result<ScanProgress> {
        let until_ms = self.summary.period().end;
        let read_max = self.read_count + STEP_ENTRIES;
        for (reader, LogCursor { unread, first_new, first_deferred, .. }) in &mut self.logs {
            while unread.start < unread.end && self.read_count < read_max {
                let count = (unread.end - unread.start).min(CHUNK_ENTRIES).min(read_max - self.read_count);
                let leaves = reader.leaves(unread.start, count as usize).await?;
                if leaves.is_empty() {
                    return Err(io::Error::other(format!("entry {} of {} is missing", unread.start, reader.name)));
                }
                for (index, leaf) in (unread.start..).zip(&leaves) {
                    if self.summary.count_leaf(leaf, first_new.is_some_and(|first| first <= index)) {
                        first_deferred.get_or_insert(index);
                    }
                }
                unread.start += leaves.len() as u64;
                self.read_count += leaves.len() as u64;
            }
        }
        // A summary with too many items shortens its period.
        let shortened_ms = self.summary.period().end;
        if shortened_ms < until_ms {
            for (reader, LogCursor { unread, .. }) in &mut self.logs {
                unread.end = find_end_index(reader, unread.start, shortened_ms).await?;
            }
        }
        Ok(self.progress())
    }

    fn progress(&self) -> ScanProgress {
        let remaining: u64 = self.logs.iter().map(|(_, LogCursor { unread, .. })| unread.end - unread.start).sum();
        let (items, others) = self.summary.top_items();
        let read_percent = (remaining > 0).then(|| self.read_count * 100 / (self.read_count + remaining));
        let signable_until_ms = self.summary.signable_until_ms().filter(|_| remaining == 0);
        let overlaps = self.logs.iter().any(|(_, cursor)| cursor.overlaps);
        ScanProgress { items, others, read_percent, signable_until_ms, overlaps }
    }
}

/// Returns the root hash of a log's first entries. Damaged hashes yield zeros, and are left to the log's verification.
async fn root_or_zero(reader: &AuditLogReader, size: u64) -> io::Result<[u8; 32]> {
    Ok(match reader.stored_root(size).await? {
        StoredRoot::Computed(root) => *root.as_bytes(),
        StoredRoot::Damaged(_) => [0; 32],
    })
}

/// Returns the index at which a scan of the entries from a time on begins, by binary search.
async fn find_start_index(reader: &AuditLogReader, from_ms: u64) -> io::Result<u64> {
    let from_ms = from_ms.saturating_sub(OUT_OF_ORDER_MS);
    let mut low = reader.first_index;
    let mut high = reader.size;
    while low < high {
        let middle = low + (high - low) / 2;
        let earlier = SAMPLE_DISTANCES.map(|distance| middle.checked_sub(distance));
        if all_times_match(reader, earlier, |time_ms| time_ms < from_ms).await? {
            low = middle + 1
        } else {
            high = middle
        }
    }
    Ok(low)
}

/// Returns the index at which a scan of the entries before a time ends, by binary search: `start`, or a later one.
async fn find_end_index(reader: &AuditLogReader, start: u64, until_ms: u64) -> io::Result<u64> {
    let until_ms = until_ms.saturating_add(OUT_OF_ORDER_MS);
    let mut low = start;
    let mut high = reader.size;
    while low < high {
        let middle = low + (high - low) / 2;
        let later = SAMPLE_DISTANCES.map(|distance| middle.checked_add(distance));
        if all_times_match(reader, later, |time_ms| time_ms >= until_ms).await? {
            high = middle
        } else {
            low = middle + 1
        }
    }
    Ok(low)
}

/// Returns whether the times of these entries all meet a condition. Ignores indexes outside the log.
async fn all_times_match(
    reader: &AuditLogReader,
    indexes: [Option<u64>; SAMPLE_DISTANCES.len()],
    predicate: impl Fn(u64) -> bool,
) -> io::Result<bool> {
    for index in indexes {
        let Some(index) = index.filter(|index| (reader.first_index..reader.size).contains(index)) else { continue };
        if !reader.entry_time_ms(index).await?.is_some_and(&predicate) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::reader::{ReaderSource, expect_ready};
    use identity::access::LogKind;
    use std::ops::Bound;
    use std::sync::atomic::{AtomicU64, Ordering};
    use storage::{Batch, Checkpoint, CheckpointInstaller, Keyspace, StateStore};

    const SIZE: u64 = 100_000_000;
    /// The time between two entries. At this rate the log covers more than a quarter.
    const ENTRY_INTERVAL_MS: u64 = 100;
    const MARGIN_ENTRIES: u64 = OUT_OF_ORDER_MS / ENTRY_INTERVAL_MS;

    /// A log of reads that generates its entries when they are read.
    struct GeneratedLog {
        /// Returns the time of an entry and the number of its user.
        entry_at: fn(u64) -> (u64, u64),
        reads: AtomicU64,
    }

    impl GeneratedLog {
        fn new(entry_at: fn(u64) -> (u64, u64)) -> Arc<Self> {
            Arc::new(Self { entry_at, reads: AtomicU64::new(0) })
        }

        fn leaf(&self, index: u64) -> Vec<u8> {
            const EVENT: &str = r#""region":"eu","node":"eu-1","group":0,"action":"record.view","outcome":"success""#;
            const ID: &str = "000102030405060708090a0b0c0d0e0f";
            self.reads.fetch_add(1, Ordering::Relaxed);
            let (time_ms, user) = (self.entry_at)(index);
            let actor_json = format!(r#""tenant":"acme","user":"u{user}","session":"{ID}","address":"192.0.2.1""#);
            let resource_json =
                format!(r#""resource":"tenants/acme/tables/calls/records/{index}","request_id":"{ID}""#);
            format!(r#"{{"v":1,"time_ms":{time_ms},{EVENT},{actor_json},{resource_json}}}"#).into_bytes()
        }

        /// Returns the number of entries that were read since the last call.
        fn take_reads(&self) -> u64 {
            self.reads.swap(0, Ordering::Relaxed)
        }
    }

    fn decode_index(key: &[u8]) -> u64 {
        u64::from_be_bytes(key.try_into().unwrap())
    }

    impl StateStore for GeneratedLog {
        fn get(&self, _: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
            Ok(Some(self.leaf(decode_index(key))))
        }
        fn scan_bounded(
            &self,
            _: Keyspace,
            from: Bound<&[u8]>,
            _: Bound<&[u8]>,
            _: bool,
            limit: usize,
            _: usize,
        ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
            let Bound::Included(from) = from else { return Err(io::ErrorKind::Unsupported.into()) };
            Ok((decode_index(from)..)
                .take(limit)
                .map(|index| (index.to_be_bytes().to_vec(), self.leaf(index)))
                .collect())
        }
        fn write(&self, _: Batch) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn flush(&self) -> io::Result<()> {
            Ok(())
        }
        fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn size_bytes(&self) -> u64 {
            0
        }
    }

    fn readers(log: &Arc<GeneratedLog>, size: u64) -> Vec<AuditLogReader> {
        let source = ReaderSource::Local(log.clone());
        vec![AuditLogReader { name: "eu-0".into(), origin: String::new(), source, first_index: 0, size, root: [0; 32] }]
    }

    /// Selects a tenant's entries by their indexes.
    fn selection(tenant: &str, indexes: Range<u64>) -> ReviewSelection {
        let period = indexes.start * ENTRY_INTERVAL_MS..indexes.end * ENTRY_INTERVAL_MS;
        ReviewSelection { kind: LogKind::AccessLog, tenant: Some(tenant.into()), period }
    }

    fn scan_to_end(scan: &mut ReviewScan, log: &Arc<GeneratedLog>, size: u64) -> ScanProgress {
        expect_ready(scan.seek(readers(log, size))).unwrap();
        std::iter::repeat_with(|| expect_ready(scan.step()).unwrap())
            .find(|progress| progress.read_percent.is_none())
            .unwrap()
    }

    fn total_count(progress: &ScanProgress) -> u64 {
        progress.items.iter().map(|item| item.count).sum()
    }

    /// `HOLDFAST_REVIEW_ENTRIES` sets the length of the period, for measuring the rate of a scan.
    #[test]
    fn log_review_scan_reads_only_its_period_of_huge_log() {
        let length = std::env::var_os("HOLDFAST_REVIEW_ENTRIES");
        let length: u64 = length.map_or(1_000, |length| length.to_str().unwrap().parse().unwrap());
        let log = GeneratedLog::new(|index| (index * ENTRY_INTERVAL_MS, index % 100));
        let start = (SIZE - length) / 3;
        let progress = scan_to_end(&mut ReviewScan::new(selection("acme", start..start + length)), &log, SIZE);
        assert_eq!((progress.items.len(), total_count(&progress), progress.others), (100, length, 0));
        assert!(log.take_reads() < length + 2 * MARGIN_ENTRIES + 500);
    }

    #[test]
    fn later_request_resumes_log_review_scan_without_rereading() {
        let log = GeneratedLog::new(|index| (index * ENTRY_INTERVAL_MS, index % 3));
        let scans = ScanCache::default();
        let scan = || scans.get_or_create(selection("acme", 50_000_000..50_070_000));
        expect_ready(scan().blocking_lock().seek(readers(&log, SIZE))).unwrap();
        let progress = expect_ready(scan().blocking_lock().step()).unwrap();
        assert_eq!(progress.read_percent, Some(STEP_ENTRIES * 100 / (70_000 + 2 * MARGIN_ENTRIES)));
        let progress = scan_to_end(&mut scan().blocking_lock(), &log, SIZE);
        assert_eq!(total_count(&progress), 70_000);
        assert!(log.take_reads() < 70_000 + 2 * MARGIN_ENTRIES + 1_000);
        let repeated = scan_to_end(&mut scan().blocking_lock(), &log, SIZE);
        assert_eq!(repeated.items, progress.items);
        assert!(log.take_reads() < 250, "only the end of the period is searched for");
    }

    #[test]
    fn repeated_audit_log_review_includes_entry_appended_late() {
        let log = GeneratedLog::new(|index| (if index == 205 { 7 } else { index * ENTRY_INTERVAL_MS }, 0));
        let mut scan = ReviewScan::new(selection("acme", 0..190));
        assert_eq!(total_count(&scan_to_end(&mut scan, &log, 200)), 190);
        assert_eq!(total_count(&scan_to_end(&mut scan, &log, 210)), 191);
    }

    #[test]
    fn log_review_finds_late_entries_when_last_reviewed_index_is_unknown() {
        let busy = GeneratedLog::new(|index| if index == 50_005 { (7, 1) } else { (index * ENTRY_INTERVAL_MS, 0) });
        let quiet = GeneratedLog::new(|index| (index * ENTRY_INTERVAL_MS, u64::from(index == 19_990)));
        for (log, size) in [(busy, 60_000), (quiet, 20_000)] {
            let mut scan = ReviewScan::new(selection("acme", 50_000..51_000));
            scan.set_last_review(Some(Arc::default()), u64::MAX);
            let progress = scan_to_end(&mut scan, &log, size);
            assert!(progress.overlaps && progress.items.iter().any(|item| item.user.as_deref() == Some("u1")));
            assert!(total_count(&progress) < 3 * MARGIN_ENTRIES);
        }
    }

    #[test]
    fn log_review_scan_misses_no_entries_despite_skewed_timestamps() {
        // The search for the period samples the middle of the log first.
        const SKEWED_INDEXES: Range<u64> = SIZE / 2 - 100..SIZE / 2 + 100;
        let late =
            GeneratedLog::new(|index| (if SKEWED_INDEXES.contains(&index) { 0 } else { index * ENTRY_INTERVAL_MS }, 0));
        let ahead = GeneratedLog::new(|index| {
            (if SKEWED_INDEXES.contains(&index) { u64::MAX } else { index * ENTRY_INTERVAL_MS }, 0)
        });
        for (log, start) in [(late, SIZE / 2 - 20_000), (ahead, SIZE / 2 + 20_000)] {
            let progress = scan_to_end(&mut ReviewScan::new(selection("acme", start..start + 1_000)), &log, SIZE);
            assert_eq!(total_count(&progress), 1_000);
        }
    }

    #[test]
    fn log_review_scan_stops_early_when_item_limit_is_exceeded() {
        let log = GeneratedLog::new(|index| (index * ENTRY_INTERVAL_MS, index / 2));
        let progress = scan_to_end(&mut ReviewScan::new(selection("acme", 0..SIZE)), &log, SIZE);
        assert_eq!(progress.signable_until_ms, Some(1_000 * ENTRY_INTERVAL_MS));
        assert!(progress.others > 0 && log.take_reads() < 2 * STEP_ENTRIES);
        let progress = scan_to_end(&mut ReviewScan::new(selection("acme", 0..1_000)), &log, SIZE);
        assert_eq!((progress.items.len(), progress.others, progress.signable_until_ms), (500, 0, None));
    }

    #[test]
    fn tenant_evicts_only_its_own_cached_log_review_scans() {
        let scans = ScanCache::default();
        let other_tenant_scan = scans.get_or_create(selection("bolt", 0..1));
        for end in 0..100 {
            scans.get_or_create(selection("acme", 0..end));
        }
        assert_eq!(scans.0.lock().len(), 1 + TENANT_SCANS_MAX);
        assert!(Arc::ptr_eq(&other_tenant_scan, &scans.get_or_create(selection("bolt", 0..1))));
        for number in 0..100 {
            scans.get_or_create(selection(&format!("t{number}"), 0..1));
        }
        assert_eq!(scans.0.lock().len(), SCANS_MAX);
    }
}
