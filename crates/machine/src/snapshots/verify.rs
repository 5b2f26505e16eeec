//! Verification of a snapshot's chunk before it is merged. Nothing here uses the code that cuts chunks.
//!
//! Invariant: a verified chunk leaves no gap after the previous one, and has all records that its source stores in its
//! range. So consecutive verified chunks cover every tenant that they include completely.

use crate::command::snapshot::{
    ALL_FIELDS, CHUNK_ROWS_MAX, ChunkContent, SnapshotChunk, SnapshotCursor, SnapshotScope, SnapshotStage, next_key,
};
use crate::keys;
use crate::reads::reader::PartitionReader;
use crate::view::decode_row;
use model::codec::encode;
use model::{FieldId, Record, TenantId};
use replication::Digest;
use replication::convergence::DigestSum;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;

/// The size of the key with which the rows of a tenant begin, in bytes.
const TENANT_BYTES: usize = 8;

/// The number of records in a part of a snapshot, and their hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkSummary {
    records: u64,
    hash: DigestSum,
}

/// The reason why a chunk must not be merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The chunk does not begin where the one before ended, or is no range.
    #[error("the chunk does not start where the previous one ended")]
    Gap,
    /// The chunk's records differ from the source's summary.
    #[error("the chunk's {sent} records differ from the {stored} that the source has")]
    Mismatch {
        /// The number of records in the chunk.
        sent: u64,
        /// The number of records that the source has counted.
        stored: u64,
    },
}

impl ChunkSummary {
    /// Summarises the stored records from one cursor of a snapshot up to another, or to its end.
    pub(super) fn between(
        reader: &PartitionReader,
        scope: &SnapshotScope,
        start: &SnapshotCursor,
        next: Option<&SnapshotCursor>,
    ) -> io::Result<Self> {
        let mut summary = Self::default();
        let view = reader.view();
        let next = next.filter(|next| next.stage == SnapshotStage::Records);
        // The exclusive end key. A cursor inside a record (after its first field) puts that record in the range.
        let last = next.map(|next| if next.field > ALL_FIELDS.0 { next_key(&next.key) } else { next.key.clone() });
        for tenant in scope.tenants.iter().filter(|_| start.stage == SnapshotStage::Records) {
            let from = start.key.clone().max(tenant.get().to_be_bytes().to_vec());
            let end = last.iter().cloned().fold(tenant_end_key(*tenant), Ord::min);
            if from >= end {
                continue;
            }
            for row in view.rows(keys::DATA, Bound::Included(&from), Bound::Excluded(&end), CHUNK_ROWS_MAX) {
                let (key, row) = row?;
                let mut record: Record = decode_row(&row)?;
                let is_before = |cursor: &SnapshotCursor, field: FieldId| (&key, field) < (&cursor.key, cursor.field);
                record.fields.retain(|id, _| !is_before(start, *id) && next.is_none_or(|next| is_before(next, *id)));
                summary.add(&key, &record);
            }
        }
        Ok(summary)
    }

    fn add(&mut self, key: &[u8], record: &Record) {
        self.records += 1;
        self.hash = self.hash.plus(DigestSum::from_digest(Digest::hash(&[&encode(&(key, record))])));
    }
}

impl SnapshotChunk {
    /// Verifies the chunk sent for the cursor `start`, and returns the next cursor.
    pub fn verify(&self, start: &SnapshotCursor, expected: ChunkSummary) -> Result<Option<SnapshotCursor>, ChunkError> {
        if !self.starts_at(start) {
            return Err(ChunkError::Gap);
        }
        let mut actual = ChunkSummary::default();
        if let ChunkContent::Records(records) = &self.content {
            records.iter().for_each(|(key, record)| actual.add(key, record));
        }
        if expected != actual {
            return Err(ChunkError::Mismatch { sent: actual.records, stored: expected.records });
        }
        Ok(self.next_cursor())
    }

    /// Returns the cursor after the keys and fields that the chunk covers; none after the last chunk.
    pub(super) fn next_cursor(&self) -> Option<SnapshotCursor> {
        // Unless the last possible field is covered, the next chunk continues the same record.
        let (key, field) = match self.fields.1.get().checked_add(1) {
            Some(field) => (&self.keys.0, FieldId::new(field)),
            None => (&self.keys.1, ALL_FIELDS.0),
        };
        (!self.keys.1.is_empty()).then(|| SnapshotCursor { stage: self.stage(), key: key.clone(), field })
    }

    const fn stage(&self) -> SnapshotStage {
        match self.content {
            ChunkContent::Records(_) => SnapshotStage::Records,
            ChunkContent::IdempotencyRows(_) => SnapshotStage::IdempotencyRows,
            ChunkContent::Conflicts(_) => SnapshotStage::Conflicts,
        }
    }

    /// Returns whether the chunk is well-formed and begins at `start`. Only the last chunk has an empty end key.
    fn starts_at(&self, start: &SnapshotCursor) -> bool {
        let (from, end) = &self.keys;
        if end.is_empty() {
            return self.stage().next().is_none();
        }
        let actual = (self.stage(), from);
        let requested = (start.stage, &start.key);
        let is_next = match actual == requested {
            true => self.fields.0 == start.field,
            // A chunk may skip to the start of a tenant: those that only one of the regions may have are left out.
            false => actual > requested && from.len() == TENANT_BYTES && self.fields.0 == ALL_FIELDS.0,
        };
        // A chunk with only some of the fields must cover exactly one record.
        let is_partial =
            self.fields.0 <= self.fields.1 && self.stage() == SnapshotStage::Records && *end == next_key(from);
        is_next && from < end && (self.fields == ALL_FIELDS || is_partial)
    }
}

/// Returns the first key after those of a tenant.
pub(super) fn tenant_end_key(tenant: TenantId) -> Vec<u8> {
    (tenant.get() + 1).to_be_bytes().to_vec()
}
