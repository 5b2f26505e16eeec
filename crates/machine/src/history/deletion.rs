//! Notes of the fields that each deletion removed, so that a change feed can leave out the deletion of a record that
//! its consumer never saw. A change log entry names only the key.
//!
//! Each region writes its own notes, and purges them with the change log. A deletion without a note is delivered.

use crate::compat::replay;
use crate::data::Step;
use crate::keys;
use crate::reads::reader::Reader;
use crate::view::stored;
use model::codec::encode;
use model::{FieldId, Origin, PartitionId, Stamp, TenantId, VersionVector};
use replication::{FieldChange, Op, OpKind, WriteContext};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The effect of a deletion in this region.
#[derive(Serialize, Deserialize)]
struct Note {
    /// The fields whose values it removed.
    fields: BTreeSet<FieldId>,
    /// The changes that were applied before it.
    applied: VersionVector,
}

pub(crate) fn key_of(partition: PartitionId, change: Stamp, op: &Op) -> Vec<u8> {
    let record = blake3::hash(&encode(&(op.table, &op.key)));
    [keys::deletions(partition, change.origin, change.sequence).as_slice(), &record.as_bytes()[..16]].concat()
}

impl Step<'_> {
    /// Writes the note of an operation that has deleted values.
    pub(crate) fn note_deletion(&mut self, writer: WriteContext<'_>, op: &Op, touched: &[FieldChange]) {
        let is_upsert = matches!(op.kind, OpKind::Upsert { .. });
        if is_upsert || self.edition < replay::THIRD || writer.tenant == TenantId::PLATFORM {
            return;
        }
        let removed = touched.iter().filter(|change| change.before != change.after);
        let fields: BTreeSet<FieldId> = removed.map(|change| change.field).collect();
        // Nothing was removed if a snapshot has brought the deletion earlier, and then its effect is not known.
        if !fields.is_empty() {
            let partition = writer.tenant.partition(self.machine.partitions);
            let note = Note { fields, applied: self.state.values.vector(partition) };
            self.view.put(keys::DUTY, key_of(partition, writer.stamp, op), encode(&note));
        }
    }

    /// Purges the notes, also those of images, of an origin's changes up to the sequence number `last`.
    pub(crate) fn purge_deletions(&mut self, partition: PartitionId, origin: Origin, last: u64) -> io::Result<()> {
        let from = keys::deletions(partition, origin, 0);
        let to = keys::deletions(partition, origin, last + 1);
        // Deleting an empty range would still slow down scans of the indexes, which share the keyspace.
        if !self.view.scan(keys::DUTY, Bound::Included(&from), Bound::Excluded(&to), 1)?.is_empty() {
            self.view.delete_range(keys::DUTY, from, to);
        }
        Ok(())
    }
}

impl Reader {
    /// Returns whether an operation of a change deleted only fields outside `mask`, for a consumer that has `seen`
    /// these changes. If one of them arrived here after the deletion, the consumer may know a value that it wrote.
    pub fn is_hidden_deletion(
        &self,
        change: Stamp,
        op: &Op,
        mask: &BTreeSet<FieldId>,
        seen: &VersionVector,
    ) -> io::Result<bool> {
        if matches!(op.kind, OpKind::Upsert { .. }) {
            return Ok(false);
        }
        let row = self.space.get(keys::DUTY, &key_of(self.partition, change, op))?;
        let note: Option<Note> = row.as_deref().map(stored).transpose()?;
        Ok(note.is_some_and(|note| note.fields.is_disjoint(mask) && note.applied.covers(seen)))
    }
}
