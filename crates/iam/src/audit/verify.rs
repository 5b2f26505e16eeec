//! Verification of the region's audit logs: recomputes their hashes from the entries, whatever their length.
//!
//! A single run reads all logs in steps, on blocking threads. A request waits for its end within the time limit of
//! requests, and must be repeated if the run takes longer. A `Frontier` is the right edge of the Merkle tree over the
//! entries read so far: it gives their number and their root hash.

use super::reader::{LogReader, StoredRoot};
use crate::types::LogVerification;
use audit::event::DetailDigest;
use audit::merkle::leaf_hash;
use audit::{AuditEvent, Frontier};
use model::time::Clock;
use parking_lot::Mutex;
use replica::audit_log::holder::is_unreachable;
use replica::audit_log::scan::{AuditRowKind, LogScan, ScanPage};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

const BATCH_ENTRIES: usize = 512;
/// The pause before a log of another node is read again that could not be reached.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time without requests after which a run stops and its result is discarded.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The current or last run.
#[derive(Default)]
pub(super) struct Verifier(pub(super) Mutex<Option<Arc<Run>>>);

pub(super) struct Run {
    pub(super) progress: watch::Sender<Vec<Progress>>,
    /// The time of the last request for the result.
    pub(super) requested_at: Mutex<Duration>,
    /// Whether a request has returned the result.
    pub(super) is_reported: AtomicBool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) name: String,
    /// The number of verified entries.
    pub(super) read: u64,
    pub(super) size: u64,
    /// The result, once the log was read completely or damage was found.
    pub(super) end: Option<Result<(), String>>,
}

pub(super) fn is_over(logs: &[Progress]) -> bool {
    logs.iter().all(|log| log.end.is_some())
}

impl Run {
    pub(super) async fn run(&self, logs: &[LogReader], clock: &dyn Clock, stopping: &AtomicBool) {
        for (index, log) in logs.iter().enumerate() {
            let mut frontier = Frontier::new();
            let end = loop {
                let last_request = *self.requested_at.lock();
                if stopping.load(Ordering::Acquire) || clock.monotonic().saturating_sub(last_request) >= IDLE_TIMEOUT {
                    return;
                }
                match advance(log, &mut frontier).await {
                    Ok(true) => break Ok(()),
                    Ok(false) => self.progress.send_modify(|logs| logs[index].read = frontier.size()),
                    // An unreachable log is not damaged, so the run stays incomplete and retries.
                    Err(error) if is_unreachable(&error) => tokio::time::sleep(RETRY_PAUSE).await,
                    Err(error) => break Err(error.to_string()),
                }
            };
            if let Err(why) = &end {
                tracing::error!(log = log.name, why, "the audit log failed verification");
            }
            self.progress.send_modify(|logs| (logs[index].read, logs[index].end) = (frontier.size(), Some(end)));
        }
    }
}

/// Takes one step, and returns whether the whole log is verified. An error means damage in the log, or a failed read.
async fn advance(log: &LogReader, frontier: &mut Frontier) -> io::Result<bool> {
    if frontier.size() >= log.size {
        compare(log, frontier).await?;
        return Ok(true);
    }
    step(log, frontier).await?;
    Ok(false)
}

/// Reads the next entries. Checks that each is valid and that its stored old and new values match its digest.
async fn step(log: &LogReader, frontier: &mut Frontier) -> io::Result<()> {
    let first = frontier.size();
    if first < log.first {
        // These entries are purged, so only their stored hashes can be checked against the root.
        let count = BATCH_ENTRIES.min(usize::try_from(log.first - first).unwrap_or(BATCH_ENTRIES));
        let hashes = log.hashes(0, first, count).await?;
        if hashes.len() < count {
            return Err(io::Error::other(format!("the hash of entry {} is missing", first + hashes.len() as u64)));
        }
        for hash in hashes {
            frontier.append(hash, |_, _| {});
        }
        return Ok(());
    }
    let leaves = log.leaves(first, BATCH_ENTRIES).await?;
    if leaves.is_empty() {
        return Err(io::Error::other(format!("entry {first} is missing")));
    }
    let details = details(log, first, first + leaves.len() as u64).await?;
    for (index, leaf) in (first..).zip(leaves) {
        let event = AuditEvent::decode(&leaf).map_err(|error| io::Error::other(format!("entry {index}: {error}")))?;
        if let Some((digest, start)) = details.get(&index)
            && Some(*digest) != event.detail_digest
            && !audit::Detail::is_redacted(start, &event.action)
        {
            return Err(io::Error::other(format!("entry {index}: old and new values do not match the digest")));
        }
        frontier.append(leaf_hash(&leaf), |_, _| {});
    }
    Ok(())
}

/// Returns the digests and the first bytes of the stored old and new values of entries, by index. Reads the values a
/// few at a time, because they are large.
async fn details(log: &LogReader, mut first: u64, end: u64) -> io::Result<BTreeMap<u64, (DetailDigest, Vec<u8>)>> {
    let mut digests = BTreeMap::new();
    while first < end {
        let ScanPage { rows, may_have_more: is_full } =
            log.scan(LogScan::forwards(AuditRowKind::Details, first..end, BATCH_ENTRIES), end).await?;
        first = rows.last().filter(|_| is_full).map_or(end, |(index, _)| index + 1);
        digests.extend(rows.iter().map(|(index, detail)| {
            (*index, (DetailDigest::from_encoded(detail), detail[..detail.len().min(64)].to_vec()))
        }));
    }
    Ok(digests)
}

/// Compares the stored hashes, and the root that the audit log writer uses, with the recomputed ones.
async fn compare(log: &LogReader, frontier: &Frontier) -> io::Result<()> {
    let stored_root = match log.stored_root(log.size).await? {
        StoredRoot::Computed(root) => root,
        StoredRoot::Damaged(reason) => return Err(io::Error::other(reason)),
    };
    if stored_root != frontier.root() {
        return Err(io::Error::other("the stored hashes do not match the entries"));
    }
    if *frontier.root().as_bytes() != log.root {
        return Err(io::Error::other("the root hash does not match the entries"));
    }
    Ok(())
}

/// Returns the damage that was found in a log, or how much is still to be read. Returns `None` if the log is intact.
pub(super) fn problem(log: &Progress) -> Option<String> {
    match &log.end {
        Some(end) => end.clone().err(),
        None => Some(format!("read up to entry {} of {}: repeat the request", log.read, log.size)),
    }
}

pub(super) fn view(log: &Progress) -> LogVerification {
    let verified = log.end == Some(Ok(()));
    LogVerification { name: log.name.clone(), size: log.read, entries: log.size, verified, problem: problem(log) }
}
