//! Every kind of stored row, with its backup policy and its place in the inventory. Backups and erasures follow this
//! table.
//!
//! Invariant: every stored key has a kind here. A test fails for a key prefix that is missing, and the simulator for
//! such a row.

use crate::inventory::Place;
use crate::keys::{
    AUDIT_DETAIL, AUDIT_LEAF, AUDIT_NODE, AUXILIARY, BUCKET, CHANGE, CONFLICT, DATA, EVENT, IDEMPOTENCY, META,
};
use storage::Keyspace;

/// The treatment of a row in backups and restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupPolicy {
    /// Full backups have it, and increments the new rows.
    Incremental,
    /// Full backups have it, and a restore brings it up to date from the changes in increments.
    Replayed,
    /// Only full backups have it, since an older one does no harm.
    FullOnly,
    /// A restore computes it from other rows.
    Computed,
    /// Not backed up: it is runtime state of nodes, tasks or other regions, and would be wrong after a restore.
    Never,
    /// An object of the control plane. It is restored as it was at the point in time.
    PointInTime,
    /// An object of the control plane that a restore takes from the last backup, or regenerates.
    Latest,
}

/// A kind of row: its keyspace, its key prefix (explained in `docs/data-on-disk.md`), its treatment in backups, and its
/// place, unless it has no data of tenants.
pub type StoredRowKind = (Keyspace, &'static [u8], BackupPolicy, Option<Place>);

/// The rows that all groups have.
const COMMON_ROWS: &[StoredRowKind] = &[
    (META, b"position", BackupPolicy::Never, None),
    (META, b"begun", BackupPolicy::Never, None),
    (META, b"restoring", BackupPolicy::Never, None),
    (META, b"description", BackupPolicy::Never, None),
    (META, b"scalars", BackupPolicy::Replayed, None),
    (META, b"edition", BackupPolicy::FullOnly, None),
    (META, b"frontier", BackupPolicy::FullOnly, None),
    (META, b"first", BackupPolicy::FullOnly, None),
    (AUDIT_LEAF, b"", BackupPolicy::Incremental, Some(Place::AuditEntries)),
    (AUDIT_DETAIL, b"", BackupPolicy::Incremental, Some(Place::AuditValues)),
    (AUDIT_NODE, b"", BackupPolicy::Computed, None),
];

/// The other rows of data groups.
pub const DATA_GROUP_ROWS: &[StoredRowKind] = &[
    (META, b"c", BackupPolicy::Replayed, None),
    (META, b"filling", BackupPolicy::Never, None),
    (META, b"j", BackupPolicy::FullOnly, None),
    (META, b"m", BackupPolicy::FullOnly, None),
    (META, b"n", BackupPolicy::Never, None),
    (META, b"o", BackupPolicy::FullOnly, None),
    (META, b"p", BackupPolicy::Never, None),
    (META, b"t", BackupPolicy::FullOnly, None),
    (META, b"v", BackupPolicy::Never, None),
    (DATA, b"", BackupPolicy::Replayed, Some(Place::Records)),
    (CHANGE, b"", BackupPolicy::Incremental, Some(Place::Changes)),
    (IDEMPOTENCY, b"", BackupPolicy::Replayed, Some(Place::Responses)),
    (CONFLICT, b"", BackupPolicy::Replayed, Some(Place::Conflicts)),
    (EVENT, b"", BackupPolicy::Incremental, Some(Place::Events)),
    (BUCKET, b"", BackupPolicy::Computed, None),
    (AUXILIARY, b"a", BackupPolicy::Never, None),
    (AUXILIARY, b"d", BackupPolicy::FullOnly, None),
    (AUXILIARY, b"f", BackupPolicy::Never, Some(Place::Changes)),
    (AUXILIARY, b"h", BackupPolicy::FullOnly, None),
    (AUXILIARY, b"i", BackupPolicy::FullOnly, None),
    (AUXILIARY, b"k", BackupPolicy::Never, Some(Place::AuditEntries)),
    (AUXILIARY, b"l", BackupPolicy::Never, None),
    (AUXILIARY, b"p", BackupPolicy::Never, Some(Place::Events)),
    // The files of the archive. A restore archives the events since the full backup again.
    (AUXILIARY, b"rarchive\0", BackupPolicy::FullOnly, Some(Place::Events)),
    (AUXILIARY, b"r", BackupPolicy::Never, Some(Place::Events)),
    (AUXILIARY, b"s", BackupPolicy::Never, Some(Place::Copies)),
    (AUXILIARY, b"u", BackupPolicy::Never, Some(Place::Changes)),
    (AUXILIARY, b"v", BackupPolicy::Replayed, Some(Place::Versions)),
    (AUXILIARY, b"w", BackupPolicy::Never, None),
    (AUXILIARY, b"x", BackupPolicy::Replayed, Some(Place::Indexes)),
    (AUXILIARY, b"y", BackupPolicy::Replayed, Some(Place::Indexes)),
    (AUXILIARY, b"z", BackupPolicy::Incremental, None),
    (AUXILIARY, b"Z", BackupPolicy::FullOnly, None),
];

/// The other rows of the control group.
const CONTROL_GROUP_ROWS: &[StoredRowKind] = &[
    (CHANGE, b"", BackupPolicy::Incremental, Some(Place::Accounts)),
    (DATA, b"a", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"b", BackupPolicy::PointInTime, None),
    (DATA, b"c", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"d", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"e", BackupPolicy::PointInTime, None),
    (DATA, b"f", BackupPolicy::Latest, None),
    (DATA, b"g", BackupPolicy::Latest, None),
    (DATA, b"h", BackupPolicy::PointInTime, None),
    (DATA, b"i", BackupPolicy::PointInTime, None),
    (DATA, b"k", BackupPolicy::Latest, None),
    (DATA, b"l", BackupPolicy::PointInTime, None),
    (DATA, b"m", BackupPolicy::PointInTime, None),
    (DATA, b"n", BackupPolicy::Latest, None),
    (DATA, b"o", BackupPolicy::Latest, None),
    (DATA, b"p", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"q", BackupPolicy::PointInTime, None),
    (DATA, b"r", BackupPolicy::Latest, None),
    (DATA, b"s", BackupPolicy::PointInTime, None),
    (DATA, b"t", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"u", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"v", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"w", BackupPolicy::PointInTime, None),
    (DATA, b"x", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"y", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"z", BackupPolicy::Latest, None),
    (DATA, b"V", BackupPolicy::Latest, None),
    (DATA, b"A", BackupPolicy::PointInTime, None),
    (DATA, b"B", BackupPolicy::PointInTime, None),
    (DATA, b"C", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"D", BackupPolicy::PointInTime, None),
    (DATA, b"E", BackupPolicy::Latest, None),
    (DATA, b"G", BackupPolicy::PointInTime, None),
    (DATA, b"H", BackupPolicy::PointInTime, None),
    (DATA, b"J", BackupPolicy::PointInTime, None),
    (DATA, b"K", BackupPolicy::PointInTime, None),
    (DATA, b"L", BackupPolicy::PointInTime, None),
    (DATA, b"O", BackupPolicy::Latest, None),
    (DATA, b"R", BackupPolicy::PointInTime, Some(Place::Accounts)),
    (DATA, b"S", BackupPolicy::Latest, None),
    (DATA, b"T", BackupPolicy::Latest, None),
];

/// Returns the kind of a row of the control group or of a data group.
pub fn lookup(is_control: bool, keyspace: Keyspace, key: &[u8]) -> Option<&'static StoredRowKind> {
    let mut kinds = COMMON_ROWS.iter().chain(if is_control { CONTROL_GROUP_ROWS } else { DATA_GROUP_ROWS });
    kinds.find(|kind| kind.0 == keyspace && key.starts_with(kind.1))
}

/// Returns whether a restore rolls this object of the control plane back to the restored point in time.
pub(crate) fn is_rolled_back(key: &[u8]) -> bool {
    lookup(true, DATA, key).is_some_and(|kind| kind.2 == BackupPolicy::PointInTime)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the texts in a source between `open` and `close`.
    fn literals<'a>(source: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a [u8]> {
        source
            .split(open)
            .skip(1)
            .filter_map(move |rest| Some(rest.split_once(close)?.0.as_bytes()))
            .filter(|text| *text != b"\\0")
    }

    // Invariant (backups): Every kind of row has a decision about backups, and a place in the inventory.
    #[test]
    fn every_key_prefix_has_backup_policy() {
        let is_known = |key: &[u8]| COMMON_ROWS.iter().chain(DATA_GROUP_ROWS).any(|kind| kind.1 == key);
        let unknown: Vec<_> = literals(include_str!("keys.rs"), "b\"", '"').filter(|key| !is_known(key)).collect();
        let objects = literals(include_str!("control/load.rs"), "Some(b'", '\'');
        let undecided: Vec<_> = objects.filter(|key| lookup(true, DATA, key).is_none()).collect();
        assert!(unknown.is_empty() && undecided.is_empty(), "{unknown:?} {undecided:?}");
        assert!(lookup(false, AUXILIARY, b"q").is_none() && lookup(true, DATA, b"j").is_none());
    }
}
