//! Every kind of stored row, with its backup policy and its place in the inventory. Backups and erasures follow this
//! table.
//!
//! Invariant: every stored key has a kind here. A test fails for a key prefix that is missing, and the simulator for
//! such a row.

use crate::inventory::Place;
use crate::keys::{
    AUDIT_DETAIL, AUDIT_LEAF, AUDIT_NODE, BUCKET, CHANGE, CONFLICT, DATA, DUTY, EVENT, IDEMPOTENCY, META,
};
use storage::Keyspace;

/// The treatment of a row in backups and restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backup {
    /// Full backups have it, and increments the new rows.
    Rows,
    /// Full backups have it, and a restore brings it up to date from the changes in increments.
    Replayed,
    /// Only full backups have it, since an older one does no harm.
    Full,
    /// A restore computes it from other rows.
    Computed,
    /// Not backed up: it is runtime state of nodes, tasks or other regions, and would be wrong after a restore.
    Never,
    /// An object of the control plane. It is restored as it was at the point in time.
    Object,
    /// An object of the control plane that a restore takes from the last backup, or regenerates.
    Latest,
}

/// A kind of row: its keyspace, its key prefix (explained in `docs/data-on-disk.md`), its treatment in backups, and its
/// place, unless it has no data of tenants.
pub type Kind = (Keyspace, &'static [u8], Backup, Option<Place>);

/// The rows that all groups have.
const COMMON: &[Kind] = &[
    (META, b"position", Backup::Never, None),
    (META, b"begun", Backup::Never, None),
    (META, b"restoring", Backup::Never, None),
    (META, b"description", Backup::Never, None),
    (META, b"scalars", Backup::Replayed, None),
    (META, b"edition", Backup::Full, None),
    (META, b"frontier", Backup::Full, None),
    (META, b"first", Backup::Full, None),
    (AUDIT_LEAF, b"", Backup::Rows, Some(Place::AuditEntries)),
    (AUDIT_DETAIL, b"", Backup::Rows, Some(Place::AuditValues)),
    (AUDIT_NODE, b"", Backup::Computed, None),
];

/// The other rows of data groups.
pub const OF_DATA: &[Kind] = &[
    (META, b"c", Backup::Replayed, None),
    (META, b"filling", Backup::Never, None),
    (META, b"j", Backup::Full, None),
    (META, b"m", Backup::Full, None),
    (META, b"n", Backup::Never, None),
    (META, b"o", Backup::Full, None),
    (META, b"p", Backup::Never, None),
    (META, b"t", Backup::Full, None),
    (META, b"v", Backup::Never, None),
    (DATA, b"", Backup::Replayed, Some(Place::Records)),
    (CHANGE, b"", Backup::Rows, Some(Place::Changes)),
    (IDEMPOTENCY, b"", Backup::Replayed, Some(Place::Responses)),
    (CONFLICT, b"", Backup::Replayed, Some(Place::Conflicts)),
    (EVENT, b"", Backup::Rows, Some(Place::Events)),
    (BUCKET, b"", Backup::Computed, None),
    (DUTY, b"a", Backup::Never, None),
    (DUTY, b"d", Backup::Full, None),
    (DUTY, b"f", Backup::Never, Some(Place::Changes)),
    (DUTY, b"h", Backup::Full, None),
    (DUTY, b"i", Backup::Full, None),
    (DUTY, b"k", Backup::Never, Some(Place::AuditEntries)),
    (DUTY, b"l", Backup::Never, None),
    (DUTY, b"p", Backup::Never, Some(Place::Events)),
    // The files of the archive. A restore archives the events since the full backup again.
    (DUTY, b"rarchive\0", Backup::Full, Some(Place::Events)),
    (DUTY, b"r", Backup::Never, Some(Place::Events)),
    (DUTY, b"s", Backup::Never, Some(Place::Copies)),
    (DUTY, b"u", Backup::Never, Some(Place::Changes)),
    (DUTY, b"v", Backup::Replayed, Some(Place::Versions)),
    (DUTY, b"w", Backup::Never, None),
    (DUTY, b"x", Backup::Replayed, Some(Place::Indexes)),
    (DUTY, b"y", Backup::Replayed, Some(Place::Indexes)),
    (DUTY, b"z", Backup::Rows, None),
    (DUTY, b"Z", Backup::Full, None),
];

/// The other rows of the control group.
const OF_CONTROL: &[Kind] = &[
    (CHANGE, b"", Backup::Rows, Some(Place::Accounts)),
    (DATA, b"a", Backup::Object, Some(Place::Accounts)),
    (DATA, b"b", Backup::Object, None),
    (DATA, b"c", Backup::Object, Some(Place::Accounts)),
    (DATA, b"d", Backup::Object, Some(Place::Accounts)),
    (DATA, b"e", Backup::Object, None),
    (DATA, b"f", Backup::Latest, None),
    (DATA, b"g", Backup::Latest, None),
    (DATA, b"h", Backup::Object, None),
    (DATA, b"i", Backup::Object, None),
    (DATA, b"k", Backup::Latest, None),
    (DATA, b"l", Backup::Object, None),
    (DATA, b"m", Backup::Object, None),
    (DATA, b"n", Backup::Latest, None),
    (DATA, b"o", Backup::Latest, None),
    (DATA, b"p", Backup::Object, Some(Place::Accounts)),
    (DATA, b"q", Backup::Object, None),
    (DATA, b"r", Backup::Latest, None),
    (DATA, b"s", Backup::Object, None),
    (DATA, b"t", Backup::Object, Some(Place::Accounts)),
    (DATA, b"u", Backup::Object, Some(Place::Accounts)),
    (DATA, b"v", Backup::Object, Some(Place::Accounts)),
    (DATA, b"w", Backup::Object, None),
    (DATA, b"x", Backup::Object, Some(Place::Accounts)),
    (DATA, b"y", Backup::Object, Some(Place::Accounts)),
    (DATA, b"z", Backup::Latest, None),
    (DATA, b"V", Backup::Latest, None),
    (DATA, b"A", Backup::Object, None),
    (DATA, b"B", Backup::Object, None),
    (DATA, b"C", Backup::Object, Some(Place::Accounts)),
    (DATA, b"D", Backup::Object, None),
    (DATA, b"E", Backup::Latest, None),
    (DATA, b"G", Backup::Object, None),
    (DATA, b"H", Backup::Object, None),
    (DATA, b"J", Backup::Object, None),
    (DATA, b"K", Backup::Object, None),
    (DATA, b"L", Backup::Object, None),
    (DATA, b"O", Backup::Latest, None),
    (DATA, b"R", Backup::Object, Some(Place::Accounts)),
    (DATA, b"S", Backup::Latest, None),
    (DATA, b"T", Backup::Latest, None),
];

/// Returns the kind of a row of the control group or of a data group.
pub fn of(is_control: bool, keyspace: Keyspace, key: &[u8]) -> Option<&'static Kind> {
    let mut kinds = COMMON.iter().chain(if is_control { OF_CONTROL } else { OF_DATA });
    kinds.find(|kind| kind.0 == keyspace && key.starts_with(kind.1))
}

/// Returns whether a restore rolls this object of the control plane back to the restored point in time.
pub(crate) fn is_undone(key: &[u8]) -> bool {
    of(true, DATA, key).is_some_and(|kind| kind.2 == Backup::Object)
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
    fn every_key_has_a_decision() {
        let is_known = |key: &[u8]| COMMON.iter().chain(OF_DATA).any(|kind| kind.1 == key);
        let unknown: Vec<_> = literals(include_str!("keys.rs"), "b\"", '"').filter(|key| !is_known(key)).collect();
        let objects = literals(include_str!("control/load.rs"), "Some(b'", '\'');
        let undecided: Vec<_> = objects.filter(|key| of(true, DATA, key).is_none()).collect();
        assert!(unknown.is_empty() && undecided.is_empty(), "{unknown:?} {undecided:?}");
        assert!(of(false, DUTY, b"q").is_none() && of(true, DATA, b"j").is_none());
    }
}
