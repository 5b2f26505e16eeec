//! Compares a tenant's records in two regions by their hashes, a range at a time, while both take writes.
//!
//! Invariant: a record with a write that the other region had not seen is never reported as a mismatch.

use crate::command::residence::Stage;
use crate::data::DataMachine;
use crate::keys;
use crate::view::stored;
use model::{Record, TableId, TenantId, VersionVector};
use replication::convergence::row_sum;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;

const RANGE_ROWS: usize = 2_000;
const RANGE_BYTES: usize = 8 << 20;

/// The records of a range that exist.
#[derive(Serialize, Deserialize)]
pub struct Hashes {
    pub rows: Vec<(Vec<u8>, [u8; 32])>,
    /// The key after which the next range begins; `None` after the last one.
    pub next: Option<Vec<u8>>,
    /// The changes that the records have.
    pub seen: VersionVector,
}

fn hash(row: &[u8], record: &Record) -> [u8; 32] {
    let (tenant, table, key) = keys::parse_record(row);
    row_sum(tenant, table, key, Some(record)).to_bytes()
}

impl DataMachine {
    /// Returns the hashes of a tenant's next records after a key.
    pub fn hashes(&self, tenant: TenantId, after: &[u8]) -> io::Result<Hashes> {
        let reader = self.reader(tenant.partition(self.partitions))?;
        let (_, first, end) = Stage::Records.range(tenant);
        let from = Bound::Excluded(after.clamp(&first, &end));
        let to = Bound::Excluded(&end[..]);
        let found = reader.space.scan_bounded(keys::DATA, from, to, false, RANGE_ROWS, RANGE_BYTES)?;
        let last = found.last().map_or(&first, |(key, _)| key).clone();
        let has_more =
            !found.is_empty() && !reader.space.scan(keys::DATA, Bound::Excluded(&last), to, false, 1)?.is_empty();
        let next = has_more.then_some(last);
        let mut rows = Vec::new();
        for (key, row) in found {
            let record: Record = stored(&row)?;
            rows.extend(record.exists().then(|| hash(&key, &record)).map(|hash| (key, hash)));
        }
        Ok(Hashes { rows, next, seen: reader.vector() })
    }

    /// Returns the table of a record that is missing or different here, and has no later write that would explain it.
    /// This region must have the changes that the hashes have seen.
    pub fn differs(&self, hashes: &Hashes, counts: impl Fn(TableId) -> bool) -> io::Result<Option<TableId>> {
        for (key, expected) in &hashes.rows {
            let record: Record =
                self.space.get(keys::DATA, key)?.as_deref().map(stored).transpose()?.unwrap_or_default();
            let mut stamps = record.fields.values().map(|state| state.stamp()).chain(record.tombstone);
            let is_later = stamps.any(|one| one.sequence > hashes.seen.get(one.origin));
            let table = keys::parse_record(key).1;
            if !is_later && hash(key, &record) != *expected && counts(table) {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }
}
