//! Reads and writes the rows of a bucket in this region, from any of its nodes.
//!
//! Reads are linearizable. A handler decides on what it has read, and writes with guards that fail if that has changed.

use crate::error::{Error, Result};
use crate::row::{KeySpan, Row, RowKind, index_key};
use blobs::{BlobName, Id};
use machine::command::{
    Command, Deferral, Guard, GuardedWrite, IndexRange, Outcome, ReadResult, RecordSelection, TransactionRefusal,
};
use machine::draft::AuditDraft;
use machine::retention::fence::Fence;
use model::limit::PAGE_RECORDS_MAX;
use model::{Record, Stamp, TableId, Tenant, TenantId, VersionVector, bucket};
use replica::call::{Call, CallRegistry};
use replica::problems::{internal_problem, submit_problem};
use replica::raft::batch::SubmitError;
use replica::wait::{CONSISTENCY_TIMEOUT, wait_for_index, wait_until};
use replica::{DataGroup, Node};
use replication::Op;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use store::replication::{fence, home};
use tokio::time::Instant;
use transport::Peer;

/// The number of times that a handler retries because a concurrent write failed its guard.
pub const ATTEMPTS_MAX: usize = 64;
/// The time for which a request waits until a new bucket has its index.
const INDEX_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of rows that a scan reads first. Each further read has four times as many.
const SCAN_ROWS_MIN: usize = 4;
/// The number of rows that one query reads by their ids. A response has room for so many of the largest.
const KEYS_PER_QUERY_MAX: usize = 32;

/// A row, with the stamp of its record's last write.
#[derive(Clone, Debug)]
pub struct StoredRow {
    pub row: Row,
    pub stamp: Stamp,
}

impl StoredRow {
    /// Returns the guard that the row is still as it was read.
    pub fn guard(&self) -> Guard {
        Guard::AtVersion(self.row.key(), self.stamp)
    }
}

/// Returns the guard that `first` is still the first row of a span.
pub fn first_row_guard(span: &KeySpan, first: Option<&StoredRow>) -> Guard {
    let from = index_key(&span.from);
    let to = index_key(&span.to);
    let key = first.map(|stored| stored.row.key());
    Guard::FirstInIndex { index: bucket::INDEX, from, to, key }
}

/// The error after [`ATTEMPTS_MAX`] attempts.
pub fn contention_error() -> Error {
    Error::unavailable("too many requests change this recording at once; nothing was done")
}

/// A write of rows. It takes effect as a whole.
#[derive(Default)]
pub struct RowWrite {
    pub guards: Vec<Guard>,
    pub ops: Vec<Op>,
    pub drafts: Vec<AuditDraft>,
    /// Whether only the tenant's home region may make it.
    pub is_strong: bool,
}

/// The error after which a query is retried. It is matched as text, because nodes of all releases send it as such.
const TENANT_MOVING: &str = "the tenant is moving to other nodes";
/// The time for which a request waits for a partition that moves. The API cannot repeat it, because an upload streams.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
const MOVE_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Reads rows on a node that has the tenant.
#[derive(Serialize, Deserialize)]
struct RowQuery {
    tenant: TenantId,
    table: TableId,
    selects: Vec<RecordSelection>,
    /// The changes to wait for.
    seen: VersionVector,
}

impl Call for RowQuery {
    const NAME: &'static str = "recordings.query";
    const TIMEOUT: Duration = Duration::from_secs(8);
    /// The error is the reason for clients.
    type Response = Result<Vec<ReadResult>, String>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, query: RowQuery| async move { Some(query.run(&node, false).await) });
}

/// Returns a read index, waiting for an election if necessary. Failing at once would waste the bytes of an upload.
async fn read_index(data_group: &DataGroup) -> Option<u64> {
    replica::node::retry_during_election(|| data_group.group.read_index()).await
}

impl RowQuery {
    /// With `is_current`, this node is known to have all that the region had acknowledged when the request began.
    async fn run(&self, node: &Node, is_current: bool) -> Result<Vec<ReadResult>, String> {
        let data_group = node.tenant_group(self.tenant);
        let location = node.tenant_location(self.tenant);
        if !node.serves(self.tenant) {
            return Err(TENANT_MOVING.into());
        }
        if !is_current {
            let index = read_index(data_group).await.ok_or("no majority of the group can be reached")?;
            wait_for_index(data_group, index).await.map_err(|problem| problem.to_string())?;
        }
        if !self.seen.is_empty() && !node.wait_for_version(self.tenant, &self.seen, CONSISTENCY_TIMEOUT).await {
            return Err("this region has not caught up with the tenant's other regions".into());
        }
        let read = || -> std::io::Result<Vec<ReadResult>> {
            self.selects.iter().map(|select| data_group.machine.read_local(self.tenant, self.table, select)).collect()
        };
        let is_index_missing =
            |result: &std::io::Result<_>| result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let mut result = read();
        if is_index_missing(&result) {
            wait_until(&data_group.machine, INDEX_TIMEOUT, || !is_index_missing(&read())).await;
            result = read();
        }
        match result {
            _ if node.tenant_location(self.tenant) != location => Err(TENANT_MOVING.into()),
            Ok(result) => Ok(result),
            Err(error) if error.kind() == ErrorKind::NotFound => Err("the bucket is not ready in this region".into()),
            Err(error) if error.kind() == machine::partitions::MOVED => Err(TENANT_MOVING.into()),
            Err(error) => Err(internal_problem("cannot read bucket rows", &error).to_string()),
        }
    }
}

/// The rows of one bucket, for one request or one round of a task. It checks no permission.
pub struct BucketRows<'a> {
    pub node: &'a Node,
    pub tenant: Arc<Tenant>,
    pub table: TableId,
    /// Whether an earlier read has confirmed that this node does not lag. A write resets the flag.
    is_current: AtomicBool,
}

impl<'a> BucketRows<'a> {
    pub const fn new(node: &'a Node, tenant: Arc<Tenant>, table: TableId) -> Self {
        Self { node, tenant, table, is_current: AtomicBool::new(false) }
    }

    /// Returns the rows of a bucket, also of a dropped one; `None` if this node does not know the tenant.
    pub fn for_tenant_id(node: &'a Node, tenant: TenantId, table: TableId) -> Option<Self> {
        Some(Self::new(node, Arc::clone(node.control().tenants.get(&tenant)?), table))
    }

    pub fn limits(&self) -> Arc<bucket::BucketLimits> {
        self.node
            .control()
            .details(self.tenant.id, self.table)
            .map(|details| Arc::clone(&details.limits))
            .unwrap_or_default()
    }

    pub fn blob_name(&self, id: Id) -> BlobName {
        BlobName { id, tenant: self.tenant.id, bucket: self.table }
    }

    /// Returns the name of a row in the audit log. It has the form of a record's name, so that erasures find the row's
    /// entries.
    pub fn audit_resource(&self, key: &str) -> String {
        let control = self.node.control();
        let bucket = control.all_tables(self.tenant.id).find(|table| table.id == self.table);
        let bucket = bucket.map_or_else(|| self.table.to_string(), |table| table.name.clone());
        format!("tenants/{}/tables/{bucket}/records/{key}", self.tenant.name)
    }

    /// Reads records of any table of the tenant, once this region has the changes `seen`.
    pub async fn query(
        &self,
        table: TableId,
        selects: Vec<RecordSelection>,
        seen: VersionVector,
    ) -> Result<Vec<ReadResult>> {
        let node = self.node;
        let query = RowQuery { tenant: self.tenant.id, table, selects, seen };
        let deadline = Instant::now() + MOVE_TIMEOUT;
        loop {
            let result = if node.serves(query.tenant) {
                let result = query.run(node, self.is_current.load(Ordering::Relaxed)).await;
                self.is_current.store(result.is_ok(), Ordering::Relaxed);
                result
            } else {
                let response = node.call_other_holder(node.tenant_group_id(query.tenant), &query).await;
                // A node that holds the group may be its only one, and serves once the partition is open there.
                let is_held = node.holds(node.tenant_group_id(query.tenant));
                response.unwrap_or_else(|_| {
                    Err(if is_held { TENANT_MOVING } else { "no node that has the tenant can be reached" }.into())
                })
            };
            if result.as_ref().err().is_none_or(|reason| reason != TENANT_MOVING) || Instant::now() >= deadline {
                return result.map_err(Error::unavailable);
            }
            tokio::time::sleep(MOVE_RETRY_INTERVAL).await;
        }
    }

    /// Waits until this region has the changes `seen`, and returns all that it has.
    pub async fn catch_up(&self, seen: VersionVector) -> Result<VersionVector> {
        let pages = self.query(self.table, vec![RecordSelection::Key(String::new())], seen).await?;
        Ok(pages.into_iter().next().unwrap_or_default().vector)
    }

    pub async fn get(&self, id: Id) -> Result<Option<StoredRow>> {
        Ok(self.get_all(&[id]).await?.pop().flatten())
    }

    /// Returns the rows with these ids, in order. They are not from one snapshot.
    pub async fn get_all(&self, ids: &[Id]) -> Result<Vec<Option<StoredRow>>> {
        let mut pages = Vec::<ReadResult>::with_capacity(ids.len());
        for batch in ids.chunks(KEYS_PER_QUERY_MAX) {
            let selects = batch.iter().map(|id| RecordSelection::Key(id.to_string())).collect();
            pages.extend(self.query(self.table, selects, VersionVector::new()).await?);
        }
        pages.iter().map(|pages| pages.records.first().map(|(_, record)| decode_row(record)).transpose()).collect()
    }

    /// Returns a page of rows, which needs no index, and the key after which the next one begins.
    pub async fn page_by_key(&self, after: Option<String>, limit: usize) -> Result<(Vec<Row>, Option<String>)> {
        let select = RecordSelection::Range { from: String::new(), to: None, after, limit: limit as u32 };
        let page = self.query(self.table, vec![select], VersionVector::new()).await?.pop().unwrap_or_default();
        Ok((
            page.records.iter().map(|(_, record)| Ok(decode_row(record)?.row)).collect::<Result<_>>()?,
            page.next_cursor,
        ))
    }

    /// Waits until each region has the others' earlier writes. The fence that does so forbids nothing.
    pub async fn converge(&self) -> Result<()> {
        let unreachable_regions = fence::raise(self.node, &self.tenant, Fence::Constraints(self.table, 0)).await;
        self.is_current.store(false, Ordering::Relaxed);
        let Some(region) = unreachable_regions.first().map(|region| self.node.region_name(*region)) else {
            return Ok(());
        };
        Err(Error::unavailable(format!("region {region} may have further recordings, and cannot be reached")))
    }

    pub fn scan(&self, span: KeySpan) -> RowScan<'_> {
        RowScan { rows: self, span, after: None, buffered: VecDeque::new(), is_done: false, limit: SCAN_ROWS_MIN }
    }

    pub async fn first(&self, span: &KeySpan) -> Result<Option<StoredRow>> {
        RowScan { limit: 1, ..self.scan(span.clone()) }.next().await
    }

    /// Returns all versions of a name, newest first, also those that are replaced.
    pub async fn versions(&self, name: &str) -> Result<Vec<StoredRow>> {
        self.scan(RowKind::Version.name_span(name)).collect_all().await
    }

    /// Commits a write, and returns the changes up to it. Returns `None` if a guard failed; the caller reads again.
    pub async fn write(&self, RowWrite { guards, ops, drafts, is_strong }: RowWrite) -> Result<Option<VersionVector>> {
        let moving_error =
            || Error::unavailable("the tenant is moving to other regions, or was deleted; nothing was done");
        let is_allowed = !is_strong || home::home_region(self.node, &self.tenant) == self.node.region.id;
        let residence = home::known_residence(self.node, &self.tenant, is_strong).ok().filter(|_| is_allowed);
        let tenant = self.tenant.id;
        let table = self.table;
        let residence = residence.ok_or_else(moving_error)?;
        let command = Command::Guarded(GuardedWrite { tenant, table, residence, guards, ops, drafts });
        let deadline = Instant::now() + MOVE_TIMEOUT;
        let outcome = loop {
            match self.node.propose(self.node.tenant_group_id(tenant), &command).await {
                Err(SubmitError::Moved) if Instant::now() < deadline => tokio::time::sleep(MOVE_RETRY_INTERVAL).await,
                outcome => break outcome,
            }
        };
        self.is_current.store(false, Ordering::Relaxed);
        match outcome.map_err(submit_problem)? {
            Outcome::Written(written) => Ok(Some(written.vector)),
            Outcome::Refused(TransactionRefusal::PreconditionFailed(_))
            | Outcome::Deferred(Deferral::IndexNotReady) => Ok(None),
            Outcome::Deferred(_) => Err(moving_error()),
            other => Err(internal_problem("unexpected outcome of a bucket write", &format!("{other:?}")).into()),
        }
    }
}

/// Decodes a record. A snapshot delivers a large one in ranges of its fields, so a failure may be temporary.
pub(crate) fn decode_row(record: &Record) -> Result<StoredRow> {
    let row = Row::from_record(record).map_err(|error| {
        tracing::warn!(%error, "cannot decode bucket row");
        Error::unavailable("a recording has not arrived completely in this region")
    })?;
    Ok(StoredRow { row, stamp: record.version() })
}

/// The rows of a span in order, read a page at a time. Pages are not from one snapshot.
pub struct RowScan<'a> {
    rows: &'a BucketRows<'a>,
    span: KeySpan,
    /// The position in the index after which the next page begins.
    after: Option<Vec<u8>>,
    buffered: VecDeque<StoredRow>,
    is_done: bool,
    limit: usize,
}

impl RowScan<'_> {
    pub async fn next(&mut self) -> Result<Option<StoredRow>> {
        while self.buffered.is_empty() && !self.is_done {
            if self.after.is_some() {
                // Local pages never wait, and a long scan must leave the thread to other requests.
                tokio::task::yield_now().await;
            }
            let from = index_key(&self.span.from);
            let to = Some(index_key(&self.span.to));
            let after = self.after.clone();
            let limit = self.limit as u32;
            let range = IndexRange { index: bucket::INDEX, from, to, after, limit, ..IndexRange::default() };
            let pages =
                self.rows.query(self.rows.table, vec![RecordSelection::Index(range)], VersionVector::new()).await?;
            let page = pages.into_iter().next().unwrap_or_default();
            self.buffered = page.records.iter().map(|(_, record)| decode_row(record)).collect::<Result<_>>()?;
            self.after = page.next_cursor.and_then(|position| hex::decode(position).ok());
            self.is_done = self.after.is_none();
            self.limit = PAGE_RECORDS_MAX.min(4 * self.limit);
        }
        Ok(self.buffered.pop_front())
    }

    /// Skips the rows whose sort keys are before `from`.
    pub fn seek(&mut self, from: Vec<u8>) {
        while self.buffered.pop_front_if(|next| next.row.sort_key() < from).is_some() {}
        if self.buffered.is_empty() && from > self.span.from {
            // The rest of a page would be skipped too.
            self.limit = SCAN_ROWS_MIN.max(self.limit / 4);
            self.after.take_if(|after| *after < index_key(&from));
            self.span.from = from;
        }
    }

    pub async fn collect_all(mut self) -> Result<Vec<StoredRow>> {
        let mut rows = Vec::new();
        while let Some(next) = self.next().await? {
            rows.push(next);
        }
        Ok(rows)
    }
}
