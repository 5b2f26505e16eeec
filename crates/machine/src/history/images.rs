//! Images of changes: the record just before and just after each change in this region, for tables that keep versions.
//!
//! Each operation leaves a note that points to two versions. The stamps in the versions are not enough: a change of
//! another region takes effect long after its stamp, one that loses a conflict leaves no stamp, and erasures leave gaps
//! between versions. Notes have no values, so erasure and retention can ignore them. They are purged with the change
//! log.

use crate::compat::replay;
use crate::data::{Executor, VersionTimes};
use crate::history::RecordVersion;
use crate::history::deletion::deletion_note_key;
use crate::keys;
use crate::reads::page::PAGE_BYTES;
use crate::reads::reader::PartitionReader;
use crate::view::decode_row;
use model::codec::encode;
use model::{FieldState, Hlc, Origin, PartitionId, Record, Stamp, TenantId, VersionVector};
use replication::{Change, ChangeHeader, Op, WriteContext};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;

/// The size at which [`PartitionReader::changes_between`] gives up, in bytes.
const CHANGE_RANGE_BYTES_MAX: usize = 4 * PAGE_BYTES;

/// The record before and after an operation, each `None` if it did not exist.
#[derive(Debug)]
pub struct ChangeImages {
    pub old: Option<RecordVersion>,
    pub new: Option<RecordVersion>,
    /// The changes that had taken effect in this region before it.
    pub applied: VersionVector,
    /// The stored size of both, in bytes.
    pub size_bytes: usize,
}

#[derive(Serialize, Deserialize)]
struct ImageNote {
    old: Option<VersionPointer>,
    new: Option<VersionPointer>,
    applied: VersionVector,
}

/// A reference to a version. The digest detects a row with another state: after a time without history, or a tenant's
/// move.
#[derive(Serialize, Deserialize)]
struct VersionPointer {
    start_hlc: Hlc,
    digest: [u8; 8],
}

impl VersionPointer {
    fn new(start_hlc: Hlc, record: &Record) -> Option<Self> {
        record.exists().then(|| Self { start_hlc, digest: state_digest(record) })
    }
}

/// Identifies the state that readers see. A register's stamp identifies its value, which is left out.
fn state_digest(record: &Record) -> [u8; 8] {
    let merged = |state: &FieldState| (!matches!(state, FieldState::Register { .. })).then(|| state.value());
    let fields: Vec<_> = record.visible_fields().map(|(id, state)| (id, state.stamp(), merged(state))).collect();
    *blake3::hash(&encode(&fields)).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

fn image_note_key(partition: PartitionId, stamp: Stamp, op: &Op) -> Vec<u8> {
    [deletion_note_key(partition, stamp, op).as_slice(), b"v"].concat()
}

impl Executor<'_> {
    /// Writes the note of an operation that has turned `old` into `new`.
    pub(crate) fn put_image_note(
        &mut self,
        writer: WriteContext<'_>,
        op: &Op,
        old: Option<&Record>,
        new: &Record,
        version_times: VersionTimes,
    ) {
        let stamp = writer.stamp;
        let partition = writer.tenant.partition(self.machine.partitions);
        // A snapshot may have brought the effects of this change and of later ones already.
        let is_from_snapshot = self
            .state
            .values
            .merged_vectors
            .get(&partition)
            .is_some_and(|merged_vector| stamp.sequence <= merged_vector.get(stamp.origin));
        if self.feature_version < replay::THIRD || is_from_snapshot || op.is_handover() {
            return;
        }
        let note = ImageNote {
            old: old.and_then(|old| VersionPointer::new(version_times.old, old)),
            new: VersionPointer::new(version_times.new, new),
            applied: self.state.values.vector(partition),
        };
        self.view.put(keys::AUXILIARY, image_note_key(partition, stamp, op), encode(&note));
    }
}

impl PartitionReader {
    /// Returns the images of an operation of a change, or `None` if this region lacks one of them.
    pub fn images(&self, header: &ChangeHeader, op: &Op) -> io::Result<Option<ChangeImages>> {
        let Some(row) = self.state_store.get(keys::AUXILIARY, &image_note_key(self.partition, header.stamp(), op))?
        else {
            return Ok(None);
        };
        let ImageNote { old, new, applied } = decode_row(&row)?;
        let mut images = ChangeImages { old: None, new: None, applied, size_bytes: 0 };
        for (pointer, image) in [(old, &mut images.old), (new, &mut images.new)] {
            let Some(pointer) = pointer else { continue };
            let Some((record, size_bytes)) = self.load_version(header.tenant, op, &pointer)? else { return Ok(None) };
            *image = Some((pointer.start_hlc, record));
            images.size_bytes += size_bytes;
        }
        Ok(Some(images))
    }

    /// Returns an origin's changes after `after` up to `last`, or `None` if some are not here or they are too large.
    pub fn changes_between(&self, origin: Origin, after: u64, last: u64) -> io::Result<Option<Vec<Change>>> {
        let from = keys::change(self.partition, origin, after);
        let to = keys::change(self.partition, origin, last);
        let from = Bound::Excluded(from.as_slice());
        let to = Bound::Included(to.as_slice());
        let count = usize::try_from(last.saturating_sub(after)).unwrap_or(usize::MAX);
        let rows = self.state_store.scan_bounded(keys::CHANGE, from, to, false, count, CHANGE_RANGE_BYTES_MAX)?;
        if rows.len() < count {
            return Ok(None);
        }
        rows.iter().map(|(_, row)| decode_row(row)).collect::<io::Result<Vec<Change>>>().map(Some)
    }

    /// Returns a version with its stored size. A record that has not changed since history began is its own version.
    fn load_version(&self, tenant: TenantId, op: &Op, pointer: &VersionPointer) -> io::Result<Option<(Record, usize)>> {
        let version = keys::version(&keys::versions_prefix(tenant, op.table, &op.key), pointer.start_hlc);
        for (keyspace, key) in [(keys::HISTORY, version), (keys::DATA, keys::record(tenant, op.table, &op.key))] {
            let Some(row) = self.state_store.get(keyspace, &key)? else { continue };
            let record: Record = decode_row(&row)?;
            if state_digest(&record) == pointer.digest {
                return Ok(Some((record, row.len())));
            }
        }
        Ok(None)
    }
}
