//! Reads the entries, hashes and checkpoints of one audit log, whether or not this node holds its group.

use api::ApiResult;
use audit::checkpoint::NoteSigner;
use audit::proof::{self, HashSpan};
use audit::{AuditEvent, Checkpoint, Hash};
use futures::FutureExt as _;
use keyring::SigningKey;
use machine::state::log_writer::first_audit_entry;
use model::GroupId;
use replica::Node;
use replica::audit_log::holder::{Freshness, GroupLog, LogHead, read_problem, unreachable_error, wait_committed};
use replica::audit_log::scan::{AuditRowKind, LogScan, ScanPage};
use replica::problems::internal_problem;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage::StateStore;

/// The number of entries that a search reads at once.
const BATCH_ENTRIES: u64 = 512;

/// Read access to one log of this region, as it was when it was opened. It checks no permission.
pub struct AuditLogReader {
    pub(crate) name: String,
    pub(crate) origin: String,
    pub(crate) source: ReaderSource,
    /// The index of the first entry that is not purged.
    pub first_index: u64,
    pub size: u64,
    pub(crate) root: [u8; 32],
}

pub(crate) enum ReaderSource {
    /// A state that this node always has.
    Local(Arc<dyn StateStore>),
    Group(GroupLog),
}

/// The root hash that the stored hashes of a log give.
pub(crate) enum StoredRoot {
    Computed(Hash),
    /// The stored hashes are missing or malformed, for this reason.
    Damaged(String),
}

/// The stored hashes that a proof needs. A first run of the proof lists them, and a second one gets them.
#[derive(Default)]
struct ProofSpans {
    requested: Vec<HashSpan>,
    loaded: std::vec::IntoIter<Vec<Hash>>,
}

/// Returns the name under which a region signs the checkpoints of a group's log.
pub fn log_origin(cluster: &str, region: &str, group: GroupId) -> String {
    let owner = if group == GroupId::CONTROL { "control" } else { region };
    format!("holdfast/{cluster}/{owner}/{}", group.get())
}

/// Returns the name of a group's log in the API.
pub(crate) fn log_name(node: &Node, group: GroupId) -> String {
    let owner = if group == GroupId::CONTROL { "control" } else { node.region.name.as_str() };
    format!("{owner}-{}", group.get())
}

/// Finishes a read of [`AuditLogReader::open_control`] outside of a task.
pub fn expect_ready<T>(read: impl Future<Output = T>) -> T {
    read.now_or_never().expect("every node has the control plane's log, so a read of it never waits")
}

impl AuditLogReader {
    /// Opens the log of a data group of this region, or that of the control group.
    pub async fn open(node: &Arc<Node>, group: GroupId, freshness: Freshness) -> ApiResult<Self> {
        if group != GroupId::CONTROL {
            let log = GroupLog::open(node, group, freshness).await.map_err(read_problem)?;
            return Ok(Self::new(node, group, log.head, ReaderSource::Group(log)));
        }
        if freshness == Freshness::Committed && !wait_committed(&node.control.group).await {
            return Err(read_problem(unreachable_error(group)));
        }
        Ok(Self::open_control(node))
    }
    /// Opens the log of the control group.
    pub fn open_control(node: &Node) -> Self {
        let (size, root) = node.control.machine.audit_head();
        let state_store = node.control.machine.read_store();
        let head = LogHead { first_index: first_audit_entry(&*state_store).unwrap_or(0), size, root };
        Self::new(node, GroupId::CONTROL, head, ReaderSource::Local(state_store))
    }
    fn new(node: &Node, group: GroupId, LogHead { first_index, size, root }: LogHead, source: ReaderSource) -> Self {
        let origin = log_origin(&node.cluster().name, &node.region.name, group);
        Self { name: log_name(node, group), origin, source, first_index, size, root }
    }
    /// Returns the hashes that prove that an entry is in the log.
    pub async fn inclusion_proof(&self, index: u64) -> ApiResult<Vec<Hash>> {
        let mut spans = ProofSpans::default();
        let _ = proof::prove_inclusion(index, self.size, |span| spans.request(span));
        spans.load(self).await.map_err(read_problem)?;
        let path = proof::prove_inclusion(index, self.size, |_| spans.take_next());
        path.map_err(|error| internal_problem("cannot build an inclusion proof", &error))
    }
    /// Returns the hashes that prove that the log continues its first `earlier_size` entries.
    pub async fn consistency_proof(&self, earlier_size: u64) -> ApiResult<Vec<Hash>> {
        let mut spans = ProofSpans::default();
        let _ = proof::prove_consistency(earlier_size, self.size, |span| spans.request(span));
        spans.load(self).await.map_err(read_problem)?;
        let path = proof::prove_consistency(earlier_size, self.size, |_| spans.take_next());
        path.map_err(|error| internal_problem("cannot build a consistency proof", &error))
    }
    /// Returns whether the first `size` entries have this root, according to the stored hashes.
    pub async fn starts_with(&self, size: u64, root: &Hash) -> ApiResult<bool> {
        if size > self.size {
            return Ok(false);
        }
        let stored_root = self.stored_root(size).await.map_err(read_problem)?;
        Ok(matches!(stored_root, StoredRoot::Computed(stored) if stored == *root))
    }
    /// Returns the root of the first `size` entries according to the stored hashes.
    pub(crate) async fn stored_root(&self, size: u64) -> io::Result<StoredRoot> {
        let mut spans = ProofSpans::default();
        let _ = proof::compute_root(size, |span| spans.request(span));
        spans.load(self).await?;
        Ok(match proof::compute_root(size, |_| spans.take_next()) {
            Ok(root) => StoredRoot::Computed(root),
            Err(error) => StoredRoot::Damaged(format!("{error:?}")),
        })
    }
    /// Passes the entries of a range to `visit` with their indexes, until it returns a value.
    pub async fn find_map<T>(
        &self,
        indexes: Range<u64>,
        mut visit: impl FnMut(u64, &[u8]) -> Option<T>,
    ) -> ApiResult<Option<T>> {
        let end = indexes.end.min(self.size);
        for first in (indexes.start.max(self.first_index)..end).step_by(BATCH_ENTRIES as usize) {
            let leaves = self.leaves(first, BATCH_ENTRIES.min(end - first) as usize).await.map_err(read_problem)?;
            if let Some(value) = (first..).zip(&leaves).find_map(|(index, leaf)| visit(index, leaf)) {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }
    /// Returns the index of the first entry from a time on, in Unix milliseconds.
    pub async fn index_at(&self, time_ms: u64) -> ApiResult<u64> {
        let mut low = self.first_index;
        let mut high = self.size;
        while low < high {
            let middle = low + (high - low) / 2;
            if self.entry_time_ms(middle).await.map_err(read_problem)?.is_some_and(|entry_ms| entry_ms < time_ms) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
    /// Returns the checkpoint, signed with a region's audit key.
    pub fn signed_checkpoint(&self, key: &SigningKey) -> ApiResult<String> {
        self.sign_checkpoint(&self.signer(key)?)
    }
    pub(super) fn signer(&self, key: &SigningKey) -> ApiResult<NoteSigner> {
        NoteSigner::new(self.origin.as_str(), key.clone())
            .map_err(|error| internal_problem("the audit log's origin is not a valid signer name", &error))
    }
    pub(super) fn sign_checkpoint(&self, signer: &NoteSigner) -> ApiResult<String> {
        let checkpoint = Checkpoint::new(&self.origin, self.size, Hash::from_bytes(self.root));
        let note = checkpoint.with_first_index(self.first_index).sign(signer);
        Ok(note.map_err(|error| internal_problem("a checkpoint cannot be signed", &error))?.to_string())
    }
    /// Returns whether each read is a request to another node.
    pub(super) const fn is_remote(&self) -> bool {
        matches!(&self.source, ReaderSource::Group(log) if !log.is_local())
    }
    /// Returns entries. The first one must still be there.
    pub(crate) async fn leaves(&self, first: u64, count: usize) -> io::Result<Vec<Vec<u8>>> {
        let remaining = usize::try_from(self.size.saturating_sub(first)).unwrap_or(usize::MAX);
        self.read_values(LogScan::forwards(AuditRowKind::Leaves, first..u64::MAX, count.min(remaining)), self.size)
            .await
    }
    /// Like [`AuditLogReader::leaves`], for indexes that may be from a replica which was further than this one.
    pub(super) async fn leaves_in(&self, indexes: Range<u64>) -> io::Result<Vec<Vec<u8>>> {
        let count = indexes.end.saturating_sub(indexes.start) as usize;
        let size_min = indexes.end;
        self.read_values(LogScan::forwards(AuditRowKind::Leaves, indexes, count), size_min).await
    }
    /// Returns the time of an entry, or `None` if it is missing or damaged.
    pub(crate) async fn entry_time_ms(&self, index: u64) -> io::Result<Option<u64>> {
        let leaf = self.read_row(AuditRowKind::Leaves, index).await?;
        Ok(leaf.and_then(|leaf| AuditEvent::decode(&leaf).ok()).map(|event| event.time_ms))
    }
    pub(super) async fn hashes(&self, level: u8, first: u64, count: usize) -> io::Result<Vec<Hash>> {
        let rows =
            self.read_values(LogScan::forwards(AuditRowKind::Hashes(level), first..u64::MAX, count), self.size).await?;
        Ok(rows.iter().filter_map(|row| Hash::from_slice(row)).collect())
    }
    pub(super) async fn detail(&self, index: u64) -> io::Result<Option<Vec<u8>>> {
        self.read_row(AuditRowKind::Details, index).await
    }
    /// Reads rows up to the size limit of one scan. Another replica serves it only if it has `size_min` entries.
    pub(super) async fn scan(&self, scan: LogScan, size_min: u64) -> io::Result<ScanPage> {
        match &self.source {
            ReaderSource::Local(state_store) => scan.read(&**state_store),
            ReaderSource::Group(log) => log.scan(scan, size_min).await,
        }
    }
    async fn read_row(&self, row_kind: AuditRowKind, index: u64) -> io::Result<Option<Vec<u8>>> {
        let mut scanned = self.scan(LogScan::forwards(row_kind, index..index + 1, 1), index + 1).await?;
        Ok(scanned.rows.pop().map(|(_, value)| value))
    }
    /// Reads all values of a forward scan, whatever their size.
    async fn read_values(&self, mut scan: LogScan, size_min: u64) -> io::Result<Vec<Vec<u8>>> {
        let mut values = Vec::new();
        while scan.limit > 0 {
            let ScanPage { rows, may_have_more } = self.scan(scan.clone(), size_min).await?;
            scan.indexes.start = rows.last().map_or(u64::MAX, |(index, _)| index + 1);
            scan.limit = if may_have_more { scan.limit.saturating_sub(rows.len()) } else { 0 };
            values.extend(rows.into_iter().map(|(_, value)| value));
        }
        Ok(values)
    }
}

impl ProofSpans {
    /// Records a span, and returns placeholders for its hashes. The spans of a proof depend only on its sizes.
    fn request(&mut self, span: HashSpan) -> io::Result<Vec<Hash>> {
        self.requested.push(span);
        Ok(vec![Hash::from_bytes([0; 32]); span.count.into()])
    }

    async fn load(&mut self, log: &AuditLogReader) -> io::Result<()> {
        let mut loaded = Vec::with_capacity(self.requested.len());
        for span in std::mem::take(&mut self.requested) {
            loaded.push(log.hashes(span.level, span.first, span.count.into()).await?);
        }
        self.loaded = loaded.into_iter();
        Ok(())
    }

    fn take_next(&mut self) -> io::Result<Vec<Hash>> {
        self.loaded.next().ok_or_else(|| io::Error::other("the span was not read"))
    }
}
