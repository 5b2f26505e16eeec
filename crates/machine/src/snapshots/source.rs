//! Reading the chunks of a partition's snapshot for another region.
//!
//! A cursor is a stage (records, then results of requests, then conflicts), a key and a field. Keys begin with the
//! tenant id. Records change between two chunks, so a cursor never assumes that its record is unchanged or still there.
//!
//! Invariant: a chunk, its positions and its summary are all read from one snapshot of storage.

use super::verify::{Summary, end_of};
use crate::command::snapshot::{ALL_FIELDS, Content, Cursor, PIECE_ROWS, Piece, Scope, Stage, after};
use crate::command::{IdempotencyRow, Written};
use crate::data::DataMachine;
use crate::defects;
use crate::reads::internal::has_more;
use crate::reads::reader::Reader;
use crate::view::stored;
use model::codec::encode;
use model::{FieldId, Hlc, PartitionId, Record};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use storage::Keyspace;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

impl DataMachine {
    /// Reads the chunk at a cursor. Returns it with the next cursor, and with a summary of the records between the two
    /// cursors, by which the receiver verifies it. The last chunk is empty.
    pub fn piece(
        &self,
        partition: PartitionId,
        scope: &Scope,
        at: &Cursor,
    ) -> io::Result<(Piece, Option<Cursor>, Summary)> {
        let reader = self.reader(partition)?;
        let (piece, next) = self.piece_of(&reader, scope, at)?;
        let summary = Summary::between(&reader, scope, at, next.as_ref())?;
        Ok((piece, next, summary))
    }

    fn piece_of(&self, reader: &Reader, scope: &Scope, at: &Cursor) -> io::Result<(Piece, Option<Cursor>)> {
        let partition = reader.partition;
        let positions = reader.positions.clone();
        // A chunk covers one tenant. After the last one the next stage begins, or the empty last chunk follows.
        let Some(tenant) = scope.tenants.iter().copied().find(|tenant| end_of(*tenant) > at.key) else {
            if let Some(stage) = at.stage.next() {
                return self.piece_of(reader, scope, &Cursor { stage, ..Cursor::default() });
            }
            let content = Content::Conflicts(Vec::new());
            let (keys, minima) = Default::default();
            return Ok((Piece { partition, positions, keys, fields: ALL_FIELDS, content, minima }, None));
        };
        let from = at.key.clone().max(tenant.get().to_be_bytes().to_vec());
        let (mut rows, scanned) = self.rows_of_piece(reader, at.stage.keyspace(), &from, end_of(tenant))?;
        let mut end = scanned.clone();
        let mut fields = ALL_FIELDS;
        let content = match at.stage {
            Stage::Requests => Content::Requests(rows.into_iter().filter_map(request).collect()),
            Stage::Conflicts => Content::Conflicts(decoded(rows)?),
            Stage::Records => {
                // `fields` is the first and last field covered. The cursor's field applies only to its own record.
                fields.0 = if from == at.key { at.field } else { ALL_FIELDS.0 };
                let is_large = rows.first().is_some_and(|(_, row)| row.len() > self.sizes.piece_bytes);
                // A large record is sent alone, in several chunks that each cover a range of its fields.
                let is_part = is_large || fields.0 > ALL_FIELDS.0;
                if is_part {
                    // The record may have become small, or be gone.
                    rows.retain(|(key, _)| *key == from);
                    end = after(&from);
                }
                let mut records: BTreeMap<Vec<u8>, Record> = decoded(rows)?;
                if let Some(record) = records.values_mut().next().filter(|_| is_part) {
                    fields.1 = trim_fields(record, fields.0, self.sizes.piece_bytes);
                }
                Content::Records(records)
            }
        };
        let minima = scope.minima.get(&tenant).cloned().unwrap_or_default();
        let piece = Piece { partition, positions, keys: (from, end), fields, content, minima };
        let mut next = piece.next();
        if self.has(defects::SNAPSHOT_SKIPS) && fields.1 == ALL_FIELDS.1 {
            next = Some(Cursor { stage: at.stage, key: scanned, field: ALL_FIELDS.0 });
        }
        Ok((piece, next))
    }

    /// Returns the next rows, and the end of the range in which there are no others. A row that is larger than a chunk
    /// comes only if its key is `from`, and alone.
    pub(crate) fn rows_of_piece(
        &self,
        reader: &Reader,
        keyspace: Keyspace,
        from: &[u8],
        end: Vec<u8>,
    ) -> io::Result<(Rows, Vec<u8>)> {
        let start = Bound::Included(from);
        let stop = Bound::Excluded(&end[..]);
        let piece_bytes = self.sizes.piece_bytes;
        let mut rows = reader.space.scan_bounded(keyspace, start, stop, false, PIECE_ROWS, piece_bytes)?;
        if let Some((large, _)) = rows.pop_if(|(key, row)| row.len() > piece_bytes && key.as_slice() != from) {
            return Ok((rows, large));
        }
        let last = rows.last().filter(|_| has_more(&rows, PIECE_ROWS, piece_bytes));
        let end = last.map_or(end, |(key, _)| after(key));
        Ok((rows, end))
    }
}

fn decoded<T: DeserializeOwned, C: FromIterator<(Vec<u8>, T)>>(rows: Rows) -> io::Result<C> {
    rows.into_iter().map(|(key, row)| Ok((key, stored(&row)?))).collect()
}

/// Trims a record to the fields from `from` on that fit into a chunk, at least one. Returns the last field id covered.
pub(crate) fn trim_fields(record: &mut Record, from: FieldId, piece_bytes: usize) -> FieldId {
    record.fields = record.fields.split_off(&from);
    let mut size_bytes = 0;
    let beyond = record.fields.iter().enumerate().find(|(index, (_, state))| {
        size_bytes += encode(*state).len();
        size_bytes > piece_bytes && *index > 0
    });
    let Some(beyond) = beyond.map(|(_, (id, _))| *id) else { return ALL_FIELDS.1 };
    record.fields.split_off(&beyond);
    FieldId::new(beyond.get() - 1)
}

/// Decodes the result of a request. Skips its extra rows, whose keys have a slash after the tenant id (8 bytes).
fn request((key, row): (Vec<u8>, Vec<u8>)) -> Option<(Vec<u8>, Written, Hlc)> {
    let row: IdempotencyRow = stored(&row).ok().filter(|_| !key.get(8..).unwrap_or_default().contains(&b'/'))?;
    Some((key, row.written, row.hlc))
}
