//! Erases a tenant in a region that has left it.
//!
//! Invariant: this erasure appends no change, so nothing of it replicates, and the other regions keep the tenant. The
//! headers of the tenant's changes stay, so the hash chains remain intact.

use crate::command::remove::EraseCommand;
use crate::command::residence::{FillStage, RegionRole};
use crate::command::snapshot::{CHUNK_ROWS_MAX, next_key};
use crate::data::{DataMachine, Executor};
use crate::defects;
use crate::keys;
use crate::view::decode_row;
use model::codec::{decode, encode};
use model::{Origin, Record, RegionId, TenantId, VersionVector};
use replication::Change;
use std::io;
use std::ops::Bound;
use std::sync::atomic::Ordering::Relaxed;
use storage::Keyspace;

/// The size that one step reads, in chunks. It writes only keys and headers, and each step waits for a commit.
const CHUNKS_PER_STEP: usize = 4;

type RawRows = Vec<(Vec<u8>, Vec<u8>)>;

impl DataMachine {
    /// Returns how much this node has read to erase the tenant that left last.
    pub fn erased_bytes(&self) -> u64 {
        self.erased_bytes.load(Relaxed)
    }
}

impl Executor<'_> {
    /// Erases the next rows, and returns the role after that.
    pub(super) fn erase_next_batch(&mut self, tenant: TenantId, role: &RegionRole) -> io::Result<RegionRole> {
        match role {
            _ if self.machine.has_defect(defects::CONTENT_SENT_TO_FORMER_REGION) => Ok(RegionRole::Left),
            RegionRole::Erasing(from) => self.remove_records(tenant, from),
            RegionRole::Withholding(from) => self.withhold_changes(tenant, from),
            // The new role keeps content out, so the rows behind a cursor stay gone.
            _ => {
                self.machine.erased_bytes.store(0, Relaxed);
                Ok(RegionRole::Erasing(FillStage::Records.range(tenant).1))
            }
        }
    }

    fn remove_records(&mut self, tenant: TenantId, from: &[u8]) -> io::Result<RegionRole> {
        let (rows, next) = self.next_rows(keys::DATA, from, &FillStage::Records.range(tenant).2)?;
        for (row, record) in rows {
            let (_, table, key) = keys::parse_record(&row);
            let old: Record = decode_row(&record)?;
            self.replace_record(tenant, table, key, Some(&old), None)?;
        }
        if let Some(next) = next {
            return Ok(RegionRole::Erasing(next));
        }
        self.erase(EraseCommand::Tenant(tenant))?;
        let first = Origin::new(RegionId::new(0), 0);
        Ok(RegionRole::Withholding(keys::change(tenant.partition(self.machine.partitions), first, 0)))
    }

    fn withhold_changes(&mut self, tenant: TenantId, from: &[u8]) -> io::Result<RegionRole> {
        let partition = tenant.partition(self.machine.partitions);
        let end = keys::change(partition, Origin::new(RegionId::new(u16::MAX), u16::MAX), u64::MAX);
        // Later changes have nothing of the tenant, and other tenants may add them faster than they are read here.
        let until: VersionVector =
            decode(from.get(end.len()..).unwrap_or_default()).unwrap_or_else(|_| self.applied_vector(tenant));
        let (rows, mut next) = self.next_rows(keys::CHANGE, from, &end)?;
        if let Some((_, row)) = rows.last().filter(|_| next.is_some()) {
            let last = decode_row::<Change>(row)?.header;
            let sequence = if last.sequence < until.get(last.origin) { last.sequence } else { u64::MAX };
            next = Some([keys::change(partition, last.origin, sequence), encode(&until)].concat());
        }
        for (key, row) in rows {
            let change: Change = decode_row(&row)?;
            if change.header.tenant == tenant && change.body().is_some() {
                self.view.put(keys::CHANGE, key, change.without_content().encode());
            }
        }
        Ok(next.map_or(RegionRole::Left, RegionRole::Withholding))
    }

    /// Returns the rows of a range for one step, and the key at which to go on if there may be more.
    fn next_rows(&self, keyspace: Keyspace, from: &[u8], end: &[u8]) -> io::Result<(RawRows, Option<Vec<u8>>)> {
        let mut rows = RawRows::new();
        let mut size_bytes = 0;
        for row in self.view.rows(keyspace, Bound::Included(from), Bound::Excluded(end), CHUNK_ROWS_MAX) {
            let (key, row) = row?;
            size_bytes += row.len();
            self.machine.erased_bytes.fetch_add(row.len() as u64, Relaxed);
            let next = (rows.len() + 1 >= CHUNK_ROWS_MAX
                || size_bytes >= CHUNKS_PER_STEP * self.machine.chunk_sizes.chunk_bytes)
                .then(|| next_key(&key));
            rows.push((key, row));
            if next.is_some() {
                return Ok((rows, next));
            }
        }
        Ok((rows, None))
    }
}
