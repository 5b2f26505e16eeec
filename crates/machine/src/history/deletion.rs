//! Notes of the fields that each deletion removed, so that a change feed can leave out the deletion of a record that
//! its consumer never saw. A change log entry names only the key.
//!
//! Each region writes its own notes, and purges them with the change log. A deletion without a note is delivered.

use crate::compat::replay;
use crate::data::Executor;
use crate::keys;
use crate::reads::reader::PartitionReader;
use crate::view::decode_row;
use model::codec::encode;
use model::{FieldId, Origin, PartitionId, Stamp, TenantId, VersionVector};
use replication::{FieldChange, Op, OpKind, WriteContext};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The effect of a deletion in this region.
#[derive(Serialize, Deserialize)]
struct DeletionNote {
    /// The fields whose values it removed.
    fields: BTreeSet<FieldId>,
    /// The changes that were applied before it.
    applied: VersionVector,
}

pub(crate) fn deletion_note_key(partition: PartitionId, stamp: Stamp, op: &Op) -> Vec<u8> {
    let record_hash = blake3::hash(&encode(&(op.table, &op.key)));
    [keys::deletion_notes_prefix(partition, stamp.origin, stamp.sequence).as_slice(), &record_hash.as_bytes()[..16]]
        .concat()
}

impl Executor<'_> {
    /// Writes the note of an operation that has deleted values.
    pub(crate) fn put_deletion_note(&mut self, writer: WriteContext<'_>, op: &Op, touched: &[FieldChange]) {
        let is_upsert = matches!(op.kind, OpKind::Upsert { .. });
        if is_upsert || self.feature_version < replay::THIRD || writer.tenant == TenantId::PLATFORM {
            return;
        }
        let removed = touched.iter().filter(|field_change| field_change.before != field_change.after);
        let fields: BTreeSet<FieldId> = removed.map(|field_change| field_change.field).collect();
        // Nothing was removed if a snapshot has brought the deletion earlier, and then its effect is not known.
        if !fields.is_empty() {
            let partition = writer.tenant.partition(self.machine.partitions);
            let note = DeletionNote { fields, applied: self.state.values.vector(partition) };
            self.view.put(keys::AUXILIARY, deletion_note_key(partition, writer.stamp, op), encode(&note));
        }
    }

    /// Purges the deletion notes and image notes of an origin's changes up to the sequence number `last`.
    pub(crate) fn purge_notes(&mut self, partition: PartitionId, origin: Origin, last: u64) -> io::Result<()> {
        let from = keys::deletion_notes_prefix(partition, origin, 0);
        let to = keys::deletion_notes_prefix(partition, origin, last + 1);
        // Deleting an empty range would still slow down scans of the indexes, which share the keyspace.
        if !self.view.scan(keys::AUXILIARY, Bound::Included(&from), Bound::Excluded(&to), 1)?.is_empty() {
            self.view.delete_range(keys::AUXILIARY, from, to);
        }
        Ok(())
    }
}

impl PartitionReader {
    /// Returns whether an operation deleted only fields outside `mask`, so that the consumer never saw the record.
    /// Returns false if a change in `consumer_vector` arrived here after the deletion, because the consumer may know a
    /// value that this change wrote.
    pub fn is_hidden_deletion(
        &self,
        stamp: Stamp,
        op: &Op,
        mask: &BTreeSet<FieldId>,
        consumer_vector: &VersionVector,
    ) -> io::Result<bool> {
        if matches!(op.kind, OpKind::Upsert { .. }) {
            return Ok(false);
        }
        let row = self.state_store.get(keys::AUXILIARY, &deletion_note_key(self.partition, stamp, op))?;
        let note: Option<DeletionNote> = row.as_deref().map(decode_row).transpose()?;
        Ok(note.is_some_and(|note| note.fields.is_disjoint(mask) && note.applied.covers(consumer_vector)))
    }
}
