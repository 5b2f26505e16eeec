//! Finds the locks that recordings got after the restored point in time. A restored region reapplies them when it
//! starts.
//!
//! Invariant: only locks that are stricter than the restored ones are returned, and `is_partial` is set if a later
//! backup's segments cannot be read.

use super::RestoreSource;
use super::control::RestoredControl;
use crate::chain::ChainError;
use crate::schedule::part::part_name;
use crate::{Chain, ManifestError};
use anyhow::Context as _;
use blobs::{BlobName, Id};
use machine::control::gaps::TableSet;
use machine::keys::{self, KEYSPACES};
use model::cluster::Region;
use model::codec::decode;
use model::{Record, TableId, TenantId};
use recordings::lifecycle::relock;
use recordings::row::{Lock, Row};
use replication::Change;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use storage::batch::Write;
use storage::{Batch, Engine, StateStore};

/// The later locks of recordings' versions, where they are stricter than the restored ones.
#[derive(Default)]
pub struct LaterLocks {
    pub versions: BTreeMap<BlobName, Lock>,
    /// Whether later backups are damaged, or not in the handover.
    pub is_partial: bool,
}

impl LaterLocks {
    pub fn note(&self) -> Option<String> {
        if self.is_partial {
            return Some(
                "Some later backups cannot be read: repeat the holds and retentions of recordings in them.".into(),
            );
        }
        (!self.versions.is_empty()).then(|| format!("Recordings that keep a later lock: {}.", self.versions.len()))
    }

    /// Stores them in the home group of a restored region.
    pub(super) fn store(&self, home: &dyn StateStore) -> io::Result<()> {
        let mut batch = Batch::default();
        for (key, value) in self.versions.iter().map(|(name, lock)| relock::lock_row(*name, *lock)) {
            batch.put(keys::AUXILIARY, key, value);
        }
        home.write(batch)
    }
}

impl RestoreSource {
    /// Finds the locks of the buckets among the restored `tables`, each in the last backup that has it.
    pub(super) fn later_locks(
        &self,
        chain: &Chain,
        restored_control: &RestoredControl,
        mut tables: TableSet,
        engine: &dyn Engine,
    ) -> anyhow::Result<LaterLocks> {
        let mut locks = LaterLocks::default();
        tables.retain(|(tenant, table)| {
            self.at_ms.is_some()
                && restored_control.control.is_bucket(*tenant, *table)
                && restored_control.control.needs_latest_changes(*tenant, *table)
        });
        let region = restored_control
            .cluster
            .region_by_name(&self.catalog.region)
            .context("the backup describes another cluster")?;
        // If the region has lost its disks since, its last backups may not have the recordings at all.
        let latest = self.catalog.last_readable(self.catalog.numbers(0)?.context("there is no backup")?)?;
        for incarnation in BTreeSet::from([chain.last.incarnation, latest.map_or(u16::MAX, |last| last.incarnation)]) {
            self.add_locks(chain, restored_control, tables.clone(), (region, incarnation), engine, &mut locks)?;
        }
        Ok(locks)
    }

    fn add_locks(
        &self,
        chain: &Chain,
        restored_control: &RestoredControl,
        mut tables: TableSet,
        (region, incarnation): (&Region, u16),
        engine: &dyn Engine,
        locks: &mut LaterLocks,
    ) -> anyhow::Result<()> {
        while let Some(first) = tables.pop_first() {
            let latest = self.latest_with_tables(&restored_control.cluster, |control| {
                (control.incarnation(region) <= incarnation).then(|| [first].into())
            })?;
            let Some(last) = latest else { continue };
            // An earlier backup need not be the last one of the other buckets.
            let others = if last.is_outdated { TableSet::new() } else { &tables & &last.control.tables_in(region.id) };
            tables = &tables - &others;
            let buckets = others.into_iter().chain([first]).collect();
            if let Err(error) =
                self.read_locks((chain, last.manifest.number), restored_control, &buckets, engine, &mut locks.versions)
            {
                let is_denied = |cause: &ManifestError| matches!(cause, ManifestError::Io(io_error) if io_error.kind() == io::ErrorKind::PermissionDenied);
                if !error
                    .downcast_ref::<ChainError>()
                    .is_some_and(|chain_error| chain_error.damaged_backup.is_some() || is_denied(&chain_error.cause))
                {
                    return Err(error);
                }
                locks.is_partial = true;
            }
        }
        Ok(())
    }

    fn read_locks(
        &self,
        (chain, last): (&Chain, u64),
        restored_control: &RestoredControl,
        buckets: &TableSet,
        engine: &dyn Engine,
        locks: &mut BTreeMap<BlobName, Lock>,
    ) -> anyhow::Result<()> {
        let last = self.catalog.chain_to(last, u64::MAX)?;
        let cluster = &restored_control.cluster;
        let part = |in_chain: &Chain, tenant| part_name(in_chain.group_of(cluster.partition(tenant), cluster.groups));
        let mut record_lock = |name: BlobName, row: Option<Row>| -> io::Result<()> {
            locks.remove(&name);
            let Some(Row::Version(later)) = row else { return Ok(()) };
            let key = keys::record(name.tenant, name.bucket, &name.id.to_string());
            let restored = engine.state_store(&part(chain, name.tenant), &KEYSPACES)?.get(keys::DATA, &key)?;
            let lock = match restored.and_then(|row| decode_row(&row)) {
                Some(Row::Version(restored)) => restored.lock,
                // Another region may have had it at that time.
                _ if Some(later.created_ms) <= self.at_ms => Lock::default(),
                _ => later.lock,
            };
            locks.extend((!relock::missing_lock_changes(lock, later.lock).is_empty()).then_some((name, later.lock)));
            Ok(())
        };
        // Only the last two links of the restored chain can have later changes.
        let is_same_chain = last.links[0].number == chain.links[0].number;
        let from = if is_same_chain { chain.links.len().saturating_sub(2).max(1) } else { 0 };
        let parts: BTreeSet<String> = buckets.iter().map(|(tenant, _)| part(&last, *tenant)).collect();
        // A handover ends in the middle of each part, so all are read in spite of an error.
        let results = parts.iter().map(|part| {
            self.for_each_step(&last, (part, from), |_, _, file| {
                let on_batch = |batch: &Batch| {
                    batch.writes().try_for_each(|row| for_each_bucket_row(buckets, row, &mut record_lock))
                };
                file.map_or(Ok(()), |file| self.read_segment(file, &|_| {}, on_batch))
            })
        });
        results.collect::<Vec<_>>().into_iter().collect()
    }
}

fn decode_row(record: &[u8]) -> Option<Row> {
    Row::from_record(&decode(record).ok().filter(Record::exists)?).ok()
}

/// Calls `visit` for each row of these buckets that a row of a segment contains; with `None` for a deletion.
fn for_each_bucket_row(
    buckets: &TableSet,
    (keyspace, key, value): Write<'_>,
    visit: &mut impl FnMut(BlobName, Option<Row>) -> io::Result<()>,
) -> io::Result<()> {
    let name = |tenant: TenantId, bucket: TableId, key: &str| {
        buckets.get(&(tenant, bucket))?;
        Some(BlobName { id: Id::parse(key)?, tenant, bucket })
    };
    match (keyspace, value.value()) {
        (keys::DATA, Some(record)) => {
            let (tenant, table, key) = keys::parse_record(key);
            name(tenant, table, key).map_or(Ok(()), |name| visit(name, decode_row(record)))
        }
        (keys::CHANGE, Some(change)) => {
            let change: Change = decode(change).map_err(crate::invalid_data)?;
            change.body().into_iter().flat_map(|body| &body.ops).try_for_each(|op| {
                name(change.header.tenant, op.table, &op.key).map_or(Ok(()), |name| visit(name, Row::from_op(op)))
            })
        }
        _ => Ok(()),
    }
}
