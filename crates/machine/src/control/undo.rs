//! The undo log of the control plane, so that a restore finds its objects as they were between two backups.
//!
//! The rows are in the keyspace `change`. The key is the index of the change's first audit log entry, followed by the
//! object's key; the value is a [`UndoRecord`].
//!
//! Invariant: an undo row is written in the same batch as the change that it reverts.

use crate::backups::dump;
use crate::keys;
use crate::view::decode_row;
use model::codec::encode;
use std::collections::BTreeSet;
use std::io;
use std::ops::{Bound, Range};
use storage::batch::{Update, Write};
use storage::{Batch, StateStore};

/// The time for which a row waits for the backups of all regions, in milliseconds.
const RETENTION_MS: u64 = 7 * 24 * 3_600_000;
/// The number of outdated rows that one change removes.
const PURGE_BATCH_ROWS: usize = 16;
/// The size of the number with which a key begins, in bytes.
const INDEX_BYTES: usize = 8;

/// The time of a change, and the value before it.
type UndoRecord = (u64, Option<Vec<u8>>);

/// Adds an undo row for each object that the batch writes, and removes some expired rows. If the entry ends the erasure
/// of a tenant, removes the undo rows of those objects instead.
pub(super) fn record_batch(
    state_store: &dyn StateStore,
    batch: &mut Batch,
    (audit_index, now_ms): (u64, u64),
    is_erasure: bool,
) -> io::Result<()> {
    // A restore builds a new topology, but starts from the one that matches the tenants' regions at its point in time.
    let needs_undo_row = |key: &[u8]| crate::kinds::is_rolled_back(key) || key == super::topology::ROW_KEY;
    let objects = batch.writes().filter(|(keyspace, key, _)| *keyspace == keys::DATA && needs_undo_row(key));
    let objects: BTreeSet<Vec<u8>> = objects.map(|(_, key, _)| key.to_vec()).collect();
    if is_erasure {
        return dump::for_each_row(state_store, keys::CHANGE, Bound::Unbounded, Bound::Unbounded, |row, _| {
            if objects.contains(&row[INDEX_BYTES..]) {
                batch.delete(keys::CHANGE, row);
            }
            Ok(())
        });
    }
    for (row, value) in state_store.scan(keys::CHANGE, Bound::Unbounded, Bound::Unbounded, false, PURGE_BATCH_ROWS)? {
        if decode_row::<UndoRecord>(&value)?.0 + RETENTION_MS < now_ms {
            batch.delete(keys::CHANGE, row);
        }
    }
    for key in objects {
        let before: UndoRecord = (now_ms, state_store.get(keys::DATA, &key)?);
        batch.put(keys::CHANGE, [&keys::number(audit_index)[..], &key].concat(), encode(&before));
    }
    Ok(())
}

/// Passes the undo rows for this range of audit log entries to `emit`, for an incremental backup.
pub fn emit_increment(
    state_store: &dyn StateStore,
    entries: Range<u64>,
    mut emit: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let from = keys::number(entries.start);
    let to = keys::number(entries.end);
    dump::for_each_row(state_store, keys::CHANGE, Bound::Included(&from), Bound::Excluded(&to), |key, value| {
        emit((keys::CHANGE, key, Update::Put(value)))
    })
}

/// Undoes the changes after a time, and removes all rows.
pub fn roll_back_to(state_store: &dyn StateStore, target_ms: u64) -> io::Result<()> {
    let mut batch = Batch::default();
    // Newest first, so that each object ends with its value at `target_ms`. `None` means that it did not exist before.
    for (row, value) in state_store.scan(keys::CHANGE, Bound::Unbounded, Bound::Unbounded, true, usize::MAX)? {
        let key = &row[INDEX_BYTES..];
        match decode_row::<UndoRecord>(&value)? {
            (time_ms, _) if time_ms <= target_ms => break,
            (_, Some(before)) => batch.put(keys::DATA, key, before),
            // Keep a tenant created just afterwards: by its region's clock, its first change may precede its creation.
            (time_ms, None) if key.starts_with(b"t") && time_ms <= target_ms + replication::stamp::SKEW_MS_MAX => {}
            (_, None) => batch.delete(keys::DATA, key),
        }
    }
    batch.delete_range(keys::CHANGE, [0], [u8::MAX]);
    state_store.write(batch)
}
