//! Reads the chunks of a tenant for a region that copies it.
//!
//! Invariant: a chunk is read from one snapshot, and only if the tenant's rows there are exactly the effects of the
//! applied changes.

use crate::command::residence::{Cursor, Piece, Presence, Stage};
use crate::command::snapshot::{ALL_FIELDS, after};
use crate::data::DataMachine;
use crate::keys;
use crate::snapshots::trim_fields;
use crate::view::stored;
use model::codec::encode;
use model::{Record, TenantId, VersionVector};
use std::io;

/// The limits of the chunks in one response: their size as a multiple of the largest chunk's, and their number.
const RESPONSE_SIZE: usize = 4;
const RESPONSE_PIECES_MAX: usize = 16;

impl DataMachine {
    /// Reads consecutive chunks of one stage, so that a round trip between regions brings more than one commit takes.
    pub fn tenant_pieces(&self, tenant: TenantId, at: Cursor) -> io::Result<Vec<Piece>> {
        let mut pieces = Vec::new();
        let mut size_bytes = 0;
        let mut next = Some(at);
        while let Some(at) = next.filter(|_| size_bytes < RESPONSE_SIZE * self.sizes.piece_bytes)
            && pieces.len() < RESPONSE_PIECES_MAX
            && let Some(piece) = self.tenant_piece(tenant, &at)?
        {
            size_bytes += piece.rows.iter().map(|(key, row)| key.len() + row.len()).sum::<usize>();
            next = piece.next_in_stage(tenant);
            pieces.push(piece);
        }
        Ok(pieces)
    }

    /// Estimates the size of all chunks.
    pub fn copy_bytes(&self, tenant: TenantId) -> io::Result<u64> {
        let ranges = std::iter::successors(Some(Stage::Records), |stage| stage.next()).map(|stage| stage.range(tenant));
        ranges.map(|(keyspace, from, to)| self.space.range_bytes(keyspace, &from, &to)).sum()
    }

    /// Reads the chunk at a cursor. Returns `None` if the cursor is not of this tenant, or if the rows here are not
    /// exactly the effects of the applied changes.
    pub fn tenant_piece(&self, tenant: TenantId, at: &Cursor) -> io::Result<Option<Piece>> {
        let reader = self.reader(tenant.partition(self.partitions))?;
        let seen = reader.vector();
        let (keyspace, first, last) = at.stage.range(tenant);
        let presence: Option<Presence> =
            reader.space.get(keys::DUTY, &keys::presence(tenant))?.as_deref().map(stored).transpose()?;
        let joined: Option<VersionVector> =
            reader.space.get(keys::META, &keys::joined(reader.partition))?.as_deref().map(stored).transpose()?;
        let is_exact = presence.is_none_or(|own| own.role.is_whole()) && joined.is_none_or(|far| seen.covers(&far));
        if !is_exact || at.key < first || at.key >= last {
            return Ok(None);
        }
        let (mut rows, mut end) = self.rows_of_piece(&reader, keyspace, &at.key, last)?;
        let piece_bytes = self.sizes.piece_bytes;
        let mut last_field = ALL_FIELDS.1;
        let is_large = rows.first().is_some_and(|(_, row)| row.len() > piece_bytes);
        // A large record is sent alone, a range of its fields at a time. It may have become small since, or be gone.
        if matches!(at.stage, Stage::Records | Stage::Versions) && (is_large || at.field > ALL_FIELDS.0) {
            rows.retain(|(key, _)| *key == at.key);
            end = after(&at.key);
            if let Some((_, row)) = rows.first_mut() {
                let mut record: Record = stored(row)?;
                last_field = trim_fields(&mut record, at.field, piece_bytes);
                *row = encode(&record);
            }
        }
        Ok(Some(Piece { at: at.clone(), end, last_field, rows, seen }))
    }
}
