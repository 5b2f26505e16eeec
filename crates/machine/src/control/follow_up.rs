//! The follow-up of an erasure: the search that verifies it, and that repeats it after a lock has ended or after a
//! restore.

use model::TableId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The keys of records by table, and the ids of recordings by bucket.
pub type KeysByTable = BTreeMap<TableId, BTreeSet<String>>;

/// A placeholder for the tables and names that a restore has undone, of which the audit log still has values. Its keys
/// are `TABLE/KEY`.
pub const UNDONE_TABLE: TableId = TableId::new(0);

/// The values that identify a person, as keyed hashes. No route returns them, since the key would allow guessing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprints {
    pub key: [u8; 32],
    pub hashes: BTreeSet<u128>,
    /// Whether any field can match. Otherwise only the exact names and subjects of recordings do.
    pub has_values: bool,
}

/// The data by which an erasure is verified and repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureFollowUp {
    pub person: Fingerprints,
    /// The time at which the search began, in Unix milliseconds. Nobody has reviewed later data, so it stays.
    pub searched_ms: u64,
    /// The matches that are not the person's.
    pub spared: KeysByTable,
    /// The named keys that had no record.
    pub absent: KeysByTable,
    /// The data subject's request, whose own restrictions give way to the erasure.
    pub request: Option<String>,
    /// The earlier erasure whose follow-up started this erasure.
    pub continues: Option<u64>,
    pub verification: Option<ErasureVerification>,
}

/// The result of the latest search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureVerification {
    pub at_ms: u64,
    /// Whether the erasure, and all erasures that continue it, had ended before the search.
    pub is_final: bool,
    pub remains: Vec<ResidualData>,
    /// The matches that a lock or a restriction keeps for now.
    pub waiting: KeysByTable,
    /// The places that could not be searched, each with the reason.
    pub unsearched: BTreeSet<String>,
}

/// Data of the person that an erasure does not remove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResidualData {
    pub what: String,
    pub count: u64,
    pub why: String,
    /// The time at which the last of this data is deleted, in Unix milliseconds, if that is known.
    pub until_ms: Option<u64>,
}

impl ResidualData {
    pub fn new(what: impl Into<String>, reason: impl Into<String>, until_ms: Option<u64>) -> Self {
        Self { what: what.into(), count: 1, why: reason.into(), until_ms }
    }

    /// Adds this to a list, which has one item for each place and reason.
    pub fn merge_into(self, list: &mut Vec<Self>) {
        match list.iter_mut().find(|existing| existing.what == self.what && existing.why == self.why) {
            Some(existing) => {
                (existing.count, existing.until_ms) =
                    (existing.count + self.count, existing.until_ms.max(self.until_ms))
            }
            None => list.push(self),
        }
    }
}

pub fn contains_key(keys: &KeysByTable, table: TableId, key: &str) -> bool {
    keys.get(&table).is_some_and(|keys| keys.contains(key))
}

pub fn insert_key(keys: &mut KeysByTable, table: TableId, key: &str) -> bool {
    keys.entry(table).or_default().insert(key.to_owned())
}

pub fn iter_keys(keys: &KeysByTable) -> impl Iterator<Item = (TableId, &str)> {
    keys.iter().flat_map(|(table, keys)| keys.iter().map(|key| (*table, key.as_str())))
}
