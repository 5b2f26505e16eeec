//! Verification of the region's audit logs: recomputes their hashes from the entries, whatever their length.
//!
//! A single run reads all logs in steps, on blocking threads. A request waits for its end within the time limit of
//! requests, and must be repeated if the run takes longer. A `Frontier` is the right edge of the Merkle tree over the
//! entries read so far: it gives their number and their root hash.

use super::reader::{AuditLogReader, StoredRoot};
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
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time without requests after which a run stops and its result is discarded.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The current or last run.
#[derive(Default)]
pub(super) struct LogVerifier(pub(super) Mutex<Option<Arc<VerificationRun>>>);

pub(super) struct VerificationRun {
    pub(super) progress: watch::Sender<Vec<LogProgress>>,
    /// The time of the last request for the result.
    pub(super) requested_at: Mutex<Duration>,
    /// Whether a request has returned the result.
    pub(super) is_reported: AtomicBool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogProgress {
    pub(super) name: String,
    /// The number of verified entries.
    pub(super) verified_count: u64,
    pub(super) size: u64,
    /// The result, once the log was read completely or damage was found.
    pub(super) result: Option<Result<(), String>>,
}

pub(super) fn is_finished(logs: &[LogProgress]) -> bool {
    logs.iter().all(|log| log.result.is_some())
}

impl VerificationRun {
    pub(super) async fn run(&self, logs: &[AuditLogReader], clock: &dyn Clock, stopping: &AtomicBool) {
        for (index, log) in logs.iter().enumerate() {
            let mut frontier = Frontier::new();
            let result = loop {
                let last_request = *self.requested_at.lock();
                if stopping.load(Ordering::Acquire) || clock.monotonic().saturating_sub(last_request) >= IDLE_TIMEOUT {
                    return;
                }
                match advance(log, &mut frontier).await {
                    Ok(true) => break Ok(()),
                    Ok(false) => self.progress.send_modify(|logs| logs[index].verified_count = frontier.size()),
                    // An unreachable log is not damaged, so the run stays incomplete and retries.
                    Err(error) if is_unreachable(&error) => tokio::time::sleep(RETRY_INTERVAL).await,
                    Err(error) => break Err(error.to_string()),
                }
            };
            if let Err(reason) = &result {
                tracing::error!(log = log.name, reason, "the audit log failed verification");
            }
            self.progress
                .send_modify(|logs| (logs[index].verified_count, logs[index].result) = (frontier.size(), Some(result)));
        }
    }
}

/// Takes one step, and returns whether the whole log is verified. An error means damage in the log, or a failed read.
async fn advance(log: &AuditLogReader, frontier: &mut Frontier) -> io::Result<bool> {
    if frontier.size() >= log.size {
        compare_roots(log, frontier).await?;
        return Ok(true);
    }
    verify_next_batch(log, frontier).await?;
    Ok(false)
}

/// Reads the next entries. Checks that each is valid and that its stored old and new values match its digest.
async fn verify_next_batch(log: &AuditLogReader, frontier: &mut Frontier) -> io::Result<()> {
    let first = frontier.size();
    if first < log.first_index {
        // These entries are purged, so only their stored hashes can be checked against the root.
        let count = BATCH_ENTRIES.min(usize::try_from(log.first_index - first).unwrap_or(BATCH_ENTRIES));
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
    let details = detail_digests(log, first, first + leaves.len() as u64).await?;
    for (index, leaf) in (first..).zip(leaves) {
        let event = AuditEvent::decode(&leaf).map_err(|error| io::Error::other(format!("entry {index}: {error}")))?;
        if let Some((digest, prefix)) = details.get(&index)
            && Some(*digest) != event.detail_digest
            && !audit::Detail::is_redacted(prefix, &event.action)
        {
            return Err(io::Error::other(format!("entry {index}: old and new values do not match the digest")));
        }
        frontier.append(leaf_hash(&leaf), |_, _| {});
    }
    Ok(())
}

/// Returns the digests and the first bytes of the stored old and new values of entries, by index. Reads the values a
/// few at a time, because they are large.
async fn detail_digests(
    log: &AuditLogReader,
    mut first: u64,
    end: u64,
) -> io::Result<BTreeMap<u64, (DetailDigest, Vec<u8>)>> {
    let mut digests = BTreeMap::new();
    while first < end {
        let ScanPage { rows, may_have_more } =
            log.scan(LogScan::forwards(AuditRowKind::Details, first..end, BATCH_ENTRIES), end).await?;
        first = rows.last().filter(|_| may_have_more).map_or(end, |(index, _)| index + 1);
        digests.extend(rows.iter().map(|(index, detail)| {
            (*index, (DetailDigest::from_encoded(detail), detail[..detail.len().min(64)].to_vec()))
        }));
    }
    Ok(digests)
}

/// Compares the stored hashes, and the root that the audit log writer uses, with the recomputed ones.
async fn compare_roots(log: &AuditLogReader, frontier: &Frontier) -> io::Result<()> {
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
pub(super) fn status_message(log: &LogProgress) -> Option<String> {
    match &log.result {
        Some(result) => result.clone().err(),
        None => Some(format!("read up to entry {} of {}: repeat the request", log.verified_count, log.size)),
    }
}

pub(super) fn verification_view(log: &LogProgress) -> LogVerification {
    let verified = log.result == Some(Ok(()));
    LogVerification {
        name: log.name.clone(),
        size: log.verified_count,
        entries: log.size,
        verified,
        problem: status_message(log),
    }
}
