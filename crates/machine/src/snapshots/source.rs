//! Reading the chunks of a partition's snapshot for another region.
//!
//! A cursor is a stage (records, then results of requests, then conflicts), a key and a field. Keys begin with the
//! tenant id. Records change between two chunks, so a cursor never assumes that its record is unchanged or still there.
//!
//! Invariant: a chunk, its positions and its summary are all read from one snapshot of storage.

use super::verify::{ChunkSummary, tenant_end_key};
use crate::command::snapshot::{
    ALL_FIELDS, CHUNK_ROWS_MAX, ChunkContent, SnapshotChunk, SnapshotCursor, SnapshotScope, SnapshotStage, next_key,
};
use crate::command::{IdempotencyRow, WriteResult};
use crate::data::DataMachine;
use crate::defects;
use crate::reads::internal::hit_scan_limit;
use crate::reads::reader::PartitionReader;
use crate::view::decode_row;
use model::codec::encode;
use model::{FieldId, Hlc, PartitionId, Record};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use storage::Keyspace;

type ChunkRows = Vec<(Vec<u8>, Vec<u8>)>;

impl DataMachine {
    /// Reads the chunk at a cursor. Returns it with the next cursor, and with a summary of the records between the two
    /// cursors, by which the receiver verifies it. The last chunk is empty.
    pub fn snapshot_chunk(
        &self,
        partition: PartitionId,
        scope: &SnapshotScope,
        cursor: &SnapshotCursor,
    ) -> io::Result<(SnapshotChunk, Option<SnapshotCursor>, ChunkSummary)> {
        let reader = self.reader(partition)?;
        let (chunk, next) = self.read_chunk(&reader, scope, cursor)?;
        let summary = ChunkSummary::between(&reader, scope, cursor, next.as_ref())?;
        Ok((chunk, next, summary))
    }

    fn read_chunk(
        &self,
        reader: &PartitionReader,
        scope: &SnapshotScope,
        cursor: &SnapshotCursor,
    ) -> io::Result<(SnapshotChunk, Option<SnapshotCursor>)> {
        let partition = reader.partition;
        let positions = reader.positions.clone();
        // A chunk covers one tenant. After the last one the next stage begins, or the empty last chunk follows.
        let Some(tenant) = scope.tenants.iter().copied().find(|tenant| tenant_end_key(*tenant) > cursor.key) else {
            if let Some(stage) = cursor.stage.next() {
                return self.read_chunk(reader, scope, &SnapshotCursor { stage, ..SnapshotCursor::default() });
            }
            let content = ChunkContent::Conflicts(Vec::new());
            let (keys, min_fields) = Default::default();
            return Ok((SnapshotChunk { partition, positions, keys, fields: ALL_FIELDS, content, min_fields }, None));
        };
        let from = cursor.key.clone().max(tenant.get().to_be_bytes().to_vec());
        let (mut rows, scan_end) =
            self.scan_chunk_rows(reader, cursor.stage.keyspace(), &from, tenant_end_key(tenant))?;
        let mut end = scan_end.clone();
        let mut fields = ALL_FIELDS;
        let content = match cursor.stage {
            SnapshotStage::IdempotencyRows => {
                ChunkContent::IdempotencyRows(rows.into_iter().filter_map(decode_idempotency_row).collect())
            }
            SnapshotStage::Conflicts => ChunkContent::Conflicts(decode_rows(rows)?),
            SnapshotStage::Records => {
                // `fields` is the first and last field covered. The cursor's field applies only to its own record.
                fields.0 = if from == cursor.key { cursor.field } else { ALL_FIELDS.0 };
                let is_large = rows.first().is_some_and(|(_, row)| row.len() > self.chunk_sizes.chunk_bytes);
                // A large record is sent alone, in several chunks that each cover a range of its fields.
                let is_partial = is_large || fields.0 > ALL_FIELDS.0;
                if is_partial {
                    // The record may have become small, or be gone.
                    rows.retain(|(key, _)| *key == from);
                    end = next_key(&from);
                }
                let mut records: BTreeMap<Vec<u8>, Record> = decode_rows(rows)?;
                if let Some(record) = records.values_mut().next().filter(|_| is_partial) {
                    fields.1 = trim_fields(record, fields.0, self.chunk_sizes.chunk_bytes);
                }
                ChunkContent::Records(records)
            }
        };
        let min_fields = scope.min_fields.get(&tenant).cloned().unwrap_or_default();
        let chunk = SnapshotChunk { partition, positions, keys: (from, end), fields, content, min_fields };
        let mut next = chunk.next_cursor();
        if self.has_defect(defects::SNAPSHOT_SKIPS) && fields.1 == ALL_FIELDS.1 {
            next = Some(SnapshotCursor { stage: cursor.stage, key: scan_end, field: ALL_FIELDS.0 });
        }
        Ok((chunk, next))
    }

    /// Returns the next rows, and the end of the range in which there are no others. A row that is larger than a chunk
    /// comes only if its key is `from`, and alone.
    pub(crate) fn scan_chunk_rows(
        &self,
        reader: &PartitionReader,
        keyspace: Keyspace,
        from: &[u8],
        end: Vec<u8>,
    ) -> io::Result<(ChunkRows, Vec<u8>)> {
        let start = Bound::Included(from);
        let stop = Bound::Excluded(&end[..]);
        let chunk_bytes = self.chunk_sizes.chunk_bytes;
        let mut rows = reader.state_store.scan_bounded(keyspace, start, stop, false, CHUNK_ROWS_MAX, chunk_bytes)?;
        if let Some((large, _)) = rows.pop_if(|(key, row)| row.len() > chunk_bytes && key.as_slice() != from) {
            return Ok((rows, large));
        }
        let last = rows.last().filter(|_| hit_scan_limit(&rows, CHUNK_ROWS_MAX, chunk_bytes));
        let end = last.map_or(end, |(key, _)| next_key(key));
        Ok((rows, end))
    }
}

fn decode_rows<T: DeserializeOwned, C: FromIterator<(Vec<u8>, T)>>(rows: ChunkRows) -> io::Result<C> {
    rows.into_iter().map(|(key, row)| Ok((key, decode_row(&row)?))).collect()
}

/// Trims a record to the fields from `from` on that fit into a chunk, at least one. Returns the last field id covered.
pub(crate) fn trim_fields(record: &mut Record, from: FieldId, chunk_bytes: usize) -> FieldId {
    record.fields = record.fields.split_off(&from);
    let mut size_bytes = 0;
    let first_excluded = record.fields.iter().enumerate().find(|(index, (_, state))| {
        size_bytes += encode(*state).len();
        size_bytes > chunk_bytes && *index > 0
    });
    let Some(first_excluded) = first_excluded.map(|(_, (id, _))| *id) else { return ALL_FIELDS.1 };
    record.fields.split_off(&first_excluded);
    FieldId::new(first_excluded.get() - 1)
}

/// Decodes the result of a request. Skips its extra rows, whose keys have a slash after the tenant id (8 bytes).
fn decode_idempotency_row((key, row): (Vec<u8>, Vec<u8>)) -> Option<(Vec<u8>, WriteResult, Hlc)> {
    let row: IdempotencyRow = decode_row(&row).ok().filter(|_| !key.get(8..).unwrap_or_default().contains(&b'/'))?;
    Some((key, row.result, row.hlc))
}
