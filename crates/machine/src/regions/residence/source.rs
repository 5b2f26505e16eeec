//! Reads the chunks of a tenant for a region that copies it.
//!
//! Invariant: a chunk is read from one snapshot, and only if the tenant's rows there are exactly the effects of the
//! applied changes.

use crate::command::residence::{FillChunk, FillCursor, FillStage, TenantPresence};
use crate::command::snapshot::{ALL_FIELDS, next_key};
use crate::data::DataMachine;
use crate::keys;
use crate::snapshots::trim_fields;
use crate::view::decode_row;
use model::codec::encode;
use model::{Record, TenantId, VersionVector};
use std::io;

/// The limits of the chunks in one response: their size as a multiple of the largest chunk's, and their number.
const RESPONSE_SIZE_FACTOR: usize = 4;
const RESPONSE_CHUNKS_MAX: usize = 16;

impl DataMachine {
    /// Reads consecutive chunks of one stage, so that a round trip between regions brings more than one commit takes.
    pub fn tenant_chunks(&self, tenant: TenantId, cursor: FillCursor) -> io::Result<Vec<FillChunk>> {
        let mut chunks = Vec::new();
        let mut size_bytes = 0;
        let mut next = Some(cursor);
        while let Some(cursor) = next.filter(|_| size_bytes < RESPONSE_SIZE_FACTOR * self.chunk_sizes.chunk_bytes)
            && chunks.len() < RESPONSE_CHUNKS_MAX
            && let Some(chunk) = self.tenant_chunk(tenant, &cursor)?
        {
            size_bytes += chunk.rows.iter().map(|(key, row)| key.len() + row.len()).sum::<usize>();
            next = chunk.next_in_stage(tenant);
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    /// Estimates the size of all chunks.
    pub fn estimate_copy_bytes(&self, tenant: TenantId) -> io::Result<u64> {
        let ranges =
            std::iter::successors(Some(FillStage::Records), |stage| stage.next()).map(|stage| stage.range(tenant));
        ranges.map(|(keyspace, from, to)| self.state_store.range_bytes(keyspace, &from, &to)).sum()
    }

    /// Reads the chunk at a cursor. Returns `None` if the cursor is not of this tenant, or if the rows here are not
    /// exactly the effects of the applied changes.
    pub fn tenant_chunk(&self, tenant: TenantId, cursor: &FillCursor) -> io::Result<Option<FillChunk>> {
        let reader = self.reader(tenant.partition(self.partitions))?;
        let source_vector = reader.vector();
        let (keyspace, first, last) = cursor.stage.range(tenant);
        let presence: Option<TenantPresence> =
            reader.state_store.get(keys::AUXILIARY, &keys::presence(tenant))?.as_deref().map(decode_row).transpose()?;
        let merged_vector: Option<VersionVector> = reader
            .state_store
            .get(keys::META, &keys::merged_vector(reader.partition))?
            .as_deref()
            .map(decode_row)
            .transpose()?;
        let is_exact = presence.is_none_or(|local| local.role.has_full_copy())
            && merged_vector.is_none_or(|merged| source_vector.covers(&merged));
        if !is_exact || cursor.key < first || cursor.key >= last {
            return Ok(None);
        }
        let (mut rows, mut end) = self.scan_chunk_rows(&reader, keyspace, &cursor.key, last)?;
        let chunk_bytes = self.chunk_sizes.chunk_bytes;
        let mut last_field = ALL_FIELDS.1;
        let is_large = rows.first().is_some_and(|(_, row)| row.len() > chunk_bytes);
        // A large record is sent alone, a range of its fields at a time. It may have become small since, or be gone.
        if matches!(cursor.stage, FillStage::Records | FillStage::Versions) && (is_large || cursor.field > ALL_FIELDS.0)
        {
            rows.retain(|(key, _)| *key == cursor.key);
            end = next_key(&cursor.key);
            if let Some((_, row)) = rows.first_mut() {
                let mut record: Record = decode_row(row)?;
                last_field = trim_fields(&mut record, cursor.field, chunk_bytes);
                *row = encode(&record);
            }
        }
        Ok(Some(FillChunk { start: cursor.clone(), end, last_field, rows, source_vector }))
    }
}
