//! Every kind of stored row, with the decision how it is backed up and how it is erased.
//!
//! Backups and erasures go by this table. A test fails for a key that is not in it, and the simulator for such a row.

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
    /// An object of the control plane that a restore takes from the last backup, or makes anew.
    Latest,
}

/// The treatment of a row when a tenant or records are erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erasure {
    /// It stays: it has no data of records or persons that the audit log does not keep anyway.
    Nothing,
    /// The tenant id follows the prefix, so a tenant's rows are deleted as a range. Those of records are searched for.
    Range,
    /// The erasure looks for it and removes it.
    Found,
    /// The erasure waits until the row expires.
    Awaited,
}

/// A kind of row: its keyspace, its key prefix (explained in `docs/data-on-disk.md`), and its treatment.
pub type Kind = (Keyspace, &'static [u8], Backup, Erasure);

/// The rows that all groups have.
const COMMON: &[Kind] = &[
    (META, b"position", Backup::Never, Erasure::Nothing),
    (META, b"begun", Backup::Never, Erasure::Nothing),
    (META, b"restoring", Backup::Never, Erasure::Nothing),
    (META, b"description", Backup::Never, Erasure::Nothing),
    (META, b"scalars", Backup::Replayed, Erasure::Nothing),
    (META, b"edition", Backup::Full, Erasure::Nothing),
    (META, b"frontier", Backup::Full, Erasure::Nothing),
    (META, b"first", Backup::Full, Erasure::Nothing),
    (AUDIT_LEAF, b"", Backup::Rows, Erasure::Nothing),
    (AUDIT_DETAIL, b"", Backup::Rows, Erasure::Found),
    (AUDIT_NODE, b"", Backup::Computed, Erasure::Nothing),
];

/// The other rows of data groups.
pub const OF_DATA: &[Kind] = &[
    (META, b"c", Backup::Replayed, Erasure::Nothing),
    (META, b"filling", Backup::Never, Erasure::Nothing),
    (META, b"j", Backup::Full, Erasure::Nothing),
    (META, b"m", Backup::Full, Erasure::Nothing),
    (META, b"n", Backup::Never, Erasure::Nothing),
    (META, b"o", Backup::Full, Erasure::Nothing),
    (META, b"p", Backup::Never, Erasure::Nothing),
    (META, b"t", Backup::Full, Erasure::Nothing),
    (META, b"v", Backup::Never, Erasure::Nothing),
    (DATA, b"", Backup::Replayed, Erasure::Found),
    (CHANGE, b"", Backup::Rows, Erasure::Awaited),
    (IDEMPOTENCY, b"", Backup::Replayed, Erasure::Range),
    (CONFLICT, b"", Backup::Replayed, Erasure::Range),
    (EVENT, b"", Backup::Rows, Erasure::Awaited),
    (BUCKET, b"", Backup::Computed, Erasure::Nothing),
    (DUTY, b"a", Backup::Never, Erasure::Nothing),
    (DUTY, b"d", Backup::Full, Erasure::Nothing),
    (DUTY, b"f", Backup::Never, Erasure::Awaited),
    (DUTY, b"h", Backup::Full, Erasure::Nothing),
    (DUTY, b"i", Backup::Full, Erasure::Nothing),
    (DUTY, b"k", Backup::Never, Erasure::Nothing),
    (DUTY, b"l", Backup::Never, Erasure::Nothing),
    (DUTY, b"p", Backup::Never, Erasure::Awaited),
    (DUTY, b"r", Backup::Never, Erasure::Awaited),
    (DUTY, b"s", Backup::Never, Erasure::Range),
    (DUTY, b"u", Backup::Never, Erasure::Awaited),
    (DUTY, b"v", Backup::Replayed, Erasure::Range),
    (DUTY, b"w", Backup::Never, Erasure::Nothing),
    (DUTY, b"x", Backup::Replayed, Erasure::Range),
    (DUTY, b"y", Backup::Replayed, Erasure::Range),
    (DUTY, b"z", Backup::Rows, Erasure::Nothing),
    (DUTY, b"Z", Backup::Full, Erasure::Nothing),
];

/// The other rows of the control group.
const OF_CONTROL: &[Kind] = &[
    (CHANGE, b"", Backup::Rows, Erasure::Found),
    (DATA, b"a", Backup::Object, Erasure::Found),
    (DATA, b"b", Backup::Object, Erasure::Nothing),
    (DATA, b"c", Backup::Object, Erasure::Found),
    (DATA, b"d", Backup::Object, Erasure::Found),
    (DATA, b"e", Backup::Object, Erasure::Nothing),
    (DATA, b"f", Backup::Latest, Erasure::Nothing),
    (DATA, b"g", Backup::Latest, Erasure::Nothing),
    (DATA, b"h", Backup::Object, Erasure::Nothing),
    (DATA, b"i", Backup::Object, Erasure::Nothing),
    (DATA, b"k", Backup::Latest, Erasure::Nothing),
    (DATA, b"l", Backup::Object, Erasure::Nothing),
    (DATA, b"m", Backup::Object, Erasure::Nothing),
    (DATA, b"n", Backup::Latest, Erasure::Nothing),
    (DATA, b"o", Backup::Latest, Erasure::Nothing),
    (DATA, b"p", Backup::Object, Erasure::Found),
    (DATA, b"q", Backup::Object, Erasure::Nothing),
    (DATA, b"r", Backup::Latest, Erasure::Nothing),
    (DATA, b"s", Backup::Object, Erasure::Nothing),
    (DATA, b"t", Backup::Object, Erasure::Found),
    (DATA, b"u", Backup::Object, Erasure::Found),
    (DATA, b"v", Backup::Object, Erasure::Found),
    (DATA, b"w", Backup::Object, Erasure::Nothing),
    (DATA, b"x", Backup::Object, Erasure::Found),
    (DATA, b"y", Backup::Object, Erasure::Found),
    (DATA, b"z", Backup::Latest, Erasure::Nothing),
    (DATA, b"V", Backup::Latest, Erasure::Nothing),
    (DATA, b"A", Backup::Object, Erasure::Nothing),
    (DATA, b"B", Backup::Object, Erasure::Nothing),
    (DATA, b"C", Backup::Object, Erasure::Found),
    (DATA, b"D", Backup::Object, Erasure::Nothing),
    (DATA, b"E", Backup::Latest, Erasure::Nothing),
    (DATA, b"G", Backup::Object, Erasure::Nothing),
    (DATA, b"H", Backup::Object, Erasure::Nothing),
    (DATA, b"L", Backup::Object, Erasure::Nothing),
    (DATA, b"O", Backup::Latest, Erasure::Nothing),
    (DATA, b"R", Backup::Object, Erasure::Found),
    (DATA, b"S", Backup::Latest, Erasure::Nothing),
    (DATA, b"T", Backup::Latest, Erasure::Nothing),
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

    // Invariant (backups): Every kind of row has a decision about backups and erasures.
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
