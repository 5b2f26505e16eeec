//! Compares a tenant's records in two regions by their hashes, a range at a time, while both take writes.
//!
//! Invariant: a record with a write that the other region had not seen is never reported as a mismatch.

use crate::command::residence::FillStage;
use crate::data::DataMachine;
use crate::keys;
use crate::view::decode_row;
use model::{Record, TableId, TenantId, VersionVector};
use replication::convergence::row_sum;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;

const RANGE_ROWS: usize = 2_000;
const RANGE_BYTES: usize = 8 << 20;

/// The records of a range that exist.
#[derive(Serialize, Deserialize)]
pub struct RecordHashes {
    pub rows: Vec<(Vec<u8>, [u8; 32])>,
    /// The key after which the next range begins; `None` after the last one.
    pub next: Option<Vec<u8>>,
    /// The changes that the records have.
    pub source_vector: VersionVector,
}

fn record_hash(row: &[u8], record: &Record) -> [u8; 32] {
    let (tenant, table, key) = keys::parse_record(row);
    row_sum(tenant, table, key, Some(record)).to_bytes()
}

impl DataMachine {
    /// Returns the hashes of a tenant's next records after a key.
    pub fn record_hashes(&self, tenant: TenantId, after: &[u8]) -> io::Result<RecordHashes> {
        let reader = self.reader(tenant.partition(self.partitions))?;
        let (_, first, end) = FillStage::Records.range(tenant);
        let from = Bound::Excluded(after.clamp(&first, &end));
        let to = Bound::Excluded(&end[..]);
        let scanned = reader.state_store.scan_bounded(keys::DATA, from, to, false, RANGE_ROWS, RANGE_BYTES)?;
        let last = scanned.last().map_or(&first, |(key, _)| key).clone();
        let has_more = !scanned.is_empty()
            && !reader.state_store.scan(keys::DATA, Bound::Excluded(&last), to, false, 1)?.is_empty();
        let next = has_more.then_some(last);
        let mut rows = Vec::new();
        for (key, row) in scanned {
            let record: Record = decode_row(&row)?;
            rows.extend(record.exists().then(|| record_hash(&key, &record)).map(|hash| (key, hash)));
        }
        Ok(RecordHashes { rows, next, source_vector: reader.vector() })
    }

    /// Returns the table of a record that is missing or different here, and has no later write that would explain it.
    /// This region must have the changes that the hashes have seen.
    pub fn find_mismatch(
        &self,
        hashes: &RecordHashes,
        is_compared: impl Fn(TableId) -> bool,
    ) -> io::Result<Option<TableId>> {
        for (key, expected) in &hashes.rows {
            let record: Record =
                self.state_store.get(keys::DATA, key)?.as_deref().map(decode_row).transpose()?.unwrap_or_default();
            let mut stamps = record.fields.values().map(|state| state.stamp()).chain(record.tombstone);
            let is_later = stamps.any(|stamp| stamp.sequence > hashes.source_vector.get(stamp.origin));
            let table = keys::parse_record(key).1;
            if !is_later && record_hash(key, &record) != *expected && is_compared(table) {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }
}
