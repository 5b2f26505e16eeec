//! Verification of the region's audit logs: recomputes their hashes from the entries, whatever their length.
//!
//! A single run reads all logs in steps, on a thread of its own. A request waits for its end within the time limit of
//! requests, and must be repeated if the run takes longer. A `Frontier` is the right edge of the Merkle tree over the
//! entries read so far: it gives their number and their root hash.

use super::reader::LogReader;
use api::types::LogVerification;
use audit::event::DetailDigest;
use audit::merkle::leaf_hash;
use audit::proof::Span;
use audit::{AuditEvent, Frontier};
use machine::keys;
use machine::view::View;
use model::time::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

const BATCH_ENTRIES: usize = 512;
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
    /// The result, once the log was read completely or a fault was found.
    pub(super) end: Option<Result<(), String>>,
}

pub(super) fn is_over(logs: &[Progress]) -> bool {
    logs.iter().all(|log| log.end.is_some())
}

impl Run {
    pub(super) fn run(&self, logs: &[LogReader], clock: &dyn Clock, stopping: &AtomicBool) {
        let is_wanted = || {
            let last_request = *self.requested_at.lock();
            !stopping.load(Ordering::Acquire) && clock.monotonic().saturating_sub(last_request) < IDLE_TIMEOUT
        };
        for (index, log) in logs.iter().enumerate() {
            let mut frontier = Frontier::new();
            let end = loop {
                if !is_wanted() {
                    return;
                }
                match step(log, &mut frontier) {
                    Ok(()) if frontier.size() < log.size => {
                        self.progress.send_modify(|logs| logs[index].read = frontier.size());
                    }
                    end => break end.and_then(|()| compare(log, &frontier)),
                }
            };
            if let Err(why) = &end {
                tracing::error!(log = log.name, why, "the audit log failed verification");
            }
            self.progress.send_modify(|logs| (logs[index].read, logs[index].end) = (frontier.size(), Some(end)));
        }
    }
}

/// Reads the next entries. Checks that each is valid and that its stored old and new values match its digest.
fn step(log: &LogReader, frontier: &mut Frontier) -> Result<(), String> {
    let first = frontier.size();
    if first < log.first {
        // These entries are purged, so only their stored hashes can be checked against the root.
        let count = BATCH_ENTRIES.min(usize::try_from(log.first - first).unwrap_or(BATCH_ENTRIES));
        let hashes = log.hashes(0, first, count).map_err(|error| error.to_string())?;
        if hashes.len() < count {
            return Err(format!("the hash of entry {} is missing", first + hashes.len() as u64));
        }
        for hash in hashes {
            frontier.append(hash, |_, _| {});
        }
        return Ok(());
    }
    let leaves = log.leaves(first, BATCH_ENTRIES).map_err(|error| error.to_string())?;
    if leaves.is_empty() && first < log.size {
        return Err(format!("entry {first} is missing"));
    }
    let details = details(log, first, leaves.len() as u64)?;
    for (index, leaf) in (first..).zip(leaves) {
        let event = AuditEvent::decode(&leaf).map_err(|error| format!("entry {index}: {error}"))?;
        let digest = details.get(&keys::number(index)[..]);
        if digest.is_some() && digest != event.detail_digest.as_ref() {
            return Err(format!("entry {index}: old and new values do not fit the digest"));
        }
        frontier.append(leaf_hash(&leaf), |_, _| {});
    }
    Ok(())
}

/// Returns the digests of the stored old and new values of entries, by key. Reads the values one at a time, because
/// they are large.
fn details(log: &LogReader, first: u64, count: u64) -> Result<BTreeMap<Vec<u8>, DetailDigest>, String> {
    let (from, to) = (keys::number(first), keys::number(first + count));
    let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
    let view = View::new(Arc::clone(&log.space));
    let rows = view.rows(keys::AUDIT_DETAIL, from, to, BATCH_ENTRIES);
    let digest = |row: io::Result<_>| row.map(|(key, detail): (_, Vec<u8>)| (key, DetailDigest::of(&detail)));
    rows.map(digest).collect::<io::Result<_>>().map_err(|error| error.to_string())
}

/// Compares the stored hashes, and the root that the audit log writer uses, with the recomputed ones.
fn compare(log: &LogReader, frontier: &Frontier) -> Result<(), String> {
    let read =
        |span: Span| log.hashes(span.level, span.first, usize::from(span.count)).map_err(|error| error.to_string());
    let stored = audit::proof::root(log.size, read).map_err(|error| format!("{error:?}"))?;
    if stored != frontier.root() {
        return Err("the stored hashes do not fit the entries".into());
    }
    if *frontier.root().as_bytes() == log.root { Ok(()) } else { Err("the root does not fit the entries".into()) }
}

/// Returns the fault of a log, or how much is still to be read.
pub(super) fn problem(log: &Progress) -> Option<String> {
    match &log.end {
        Some(end) => end.clone().err(),
        None => Some(format!("read up to entry {} of {}: ask again", log.read, log.size)),
    }
}

pub(super) fn view(log: &Progress) -> LogVerification {
    let verified = log.end == Some(Ok(()));
    LogVerification { name: log.name.clone(), size: log.read, entries: log.size, verified, problem: problem(log) }
}
