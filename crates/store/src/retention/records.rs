//! Sweeps the records of a group cyclically: deletes expired ones, and purges tombstones that no region needs any more.
//!
//! Invariant: a tombstone is purged only once every region has the deletion, and all writes that are concurrent with it
//! have arrived here.

use super::decide::is_destroyed;
use super::expiry::{self, END_OF_TIME, Expiry};
use super::round::{RetentionError, cutoff_at, purge};
use super::scan::{Rows, TIME_BUDGET, decode_record, is_end, rows};
use super::settled::Settled;
use super::versions;
use crate::defects;
use machine::control::destroy::DiscardedData;
use machine::control::erasure::ErasureScope;
use machine::control::retention::RetentionKind;
use machine::keys;
use machine::retention::cleanup::{PurgeCommand, is_deleted_everywhere, is_tombstone_purgeable};
use machine::retention::erase::EraseCommand;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{FieldState, Hlc, PartitionId, RegionId, TableId, TenantId, VersionVector};
use replica::backlog::ORPHAN_AGE_MS;
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::io;
use tokio::time::Instant;

type Vectors = BTreeMap<PartitionId, VersionVector>;

/// The progress of the leader of a group.
#[derive(Default)]
pub(super) struct Sweep {
    /// The group's partitions with their generations, and the regions. The other members are valid only for these.
    scope: (Vec<(PartitionId, u64)>, Vec<RegionId>),
    /// The keys after which the scans of stored responses and of records resume.
    pub(super) request: Vec<u8>,
    record: Vec<u8>,
    pub(super) versions: versions::Pass,
    pub(super) values: super::values::Passes,
    pub(super) ages: crate::retention::changes::Ages,
    pub(super) lagging: crate::retention::lagging::Lagging,
    /// The changes that all regions have. Everything that a region wrote before it had them has arrived here.
    stable: Vectors,
    /// The next value of `stable`, and the changes that any other region had at that time, which must arrive first.
    candidate: Option<(Vectors, Vectors)>,
}

/// Returns whether the time ran out while there was something to purge.
pub(super) async fn sweep(
    node: &Node,
    data: &DataGroup,
    sweep: &mut Sweep,
    now_ms: u64,
) -> Result<bool, RetentionError> {
    sweep.advance_stable(node, data);
    let until = Instant::now() + TIME_BUDGET;
    let mut expiry = Expiry::new(node, data, now_ms);
    let mut has_purged = false;
    loop {
        let rows = rows(data, keys::DATA, (&sweep.record, None))?;
        sweep.record = rows.last().filter(|_| !is_end(&rows)).map(|(key, _)| key.clone()).unwrap_or_default();
        let (deletions, expired) = sweep.find(node, (&Settled::of(node, data), &expiry), &rows, now_ms)?;
        has_purged |= !deletions.is_empty() || !expired.is_empty();
        for command in deletions {
            purge(node, data, command).await?;
        }
        for ((tenant, table), keys) in expired {
            expiry.delete(tenant, table, &keys).await?;
        }
        if is_end(&rows) || Instant::now() >= until {
            return Ok(has_purged && !is_end(&rows));
        }
        tokio::task::yield_now().await;
    }
}

type Keys = BTreeMap<(TenantId, TableId), Vec<String>>;

impl Sweep {
    /// Starts over if a partition or a region has come or gone. Otherwise `candidate` could wait for its changes
    /// forever.
    pub(super) fn follow(&mut self, node: &Node, data: &DataGroup) {
        let owned =
            (0..node.partitioning.partitions).map(PartitionId::new).filter(|partition| data.machine.owns(*partition));
        let partitions = owned.map(|partition| (partition, data.machine.generation(partition))).collect();
        let regions = node.cluster().regions.iter().map(|region| region.id).collect();
        let scope: (Vec<_>, Vec<_>) = (partitions, regions);
        if self.scope != scope {
            *self = Self { scope, ..Self::default() };
        }
    }

    /// Advances `stable`, up to which tombstones may be purged: each region has the deletions, and all writes that are
    /// concurrent with them are here. The latter is known a round later.
    fn advance_stable(&mut self, node: &Node, data: &DataGroup) {
        let mut here = Vectors::clone(&data.machine.vectors());
        let progress = data.machine.region_progress();
        here.retain(|partition, _| data.machine.owns(*partition));
        if data.machine.has_defect(defects::DELETION_FORGOTTEN) {
            self.stable = here;
            return;
        }
        // The candidate becomes stable once this region has all that any region had acknowledged at the time.
        if let Some((everywhere, anywhere)) = &self.candidate {
            let is_here = |(partition, seen): (&PartitionId, &VersionVector)| {
                here.get(partition).is_some_and(|here| here.covers(seen))
            };
            if !anywhere.iter().all(is_here) {
                return;
            }
            self.stable.clone_from(everywhere);
        }
        // The next candidate: the minimum (`meet`) of all regions' vectors, and the maximum (`join`) of the others'.
        let mut everywhere = here;
        let mut anywhere = Vectors::new();
        for region in node.cluster().regions.iter().filter(|region| region.id != node.region.id) {
            let mut known = progress.get(&region.id).cloned().unwrap_or_default();
            known.retain(|partition, _| data.machine.owns(*partition));
            for (partition, all) in &mut everywhere {
                *all = all.meet(known.get(partition).unwrap_or(&VersionVector::new()));
            }
            for (partition, seen) in known {
                anywhere.entry(partition).or_default().join(&seen);
            }
        }
        self.candidate = Some((everywhere, anywhere));
    }

    /// Returns the commands that purge tombstones, and the keys of records that may have expired.
    fn find(
        &self,
        node: &Node,
        (settled, expiry): (&Settled, &Expiry<'_>),
        rows: &Rows,
        now_ms: u64,
    ) -> io::Result<(Vec<PurgeCommand>, Keys)> {
        let control = node.control();
        let before = cutoff_at(node, RetentionKind::Tombstones, now_ms);
        let nothing = VersionVector::new();
        let before_in_buckets = Hlc::new(now_ms.saturating_sub(ORPHAN_AGE_MS), 0);
        let open: Vec<_> = control.erasures.values().filter(|erasure| erasure.ended_ms.is_none()).collect();
        // An open erasure keeps its tombstones: each has its record's last stamp, and older changes may arrive.
        let is_erased = |tenant, table, key: &str| {
            open.iter().filter(|erasure| erasure.tenant == tenant).any(|erasure| match &erasure.subject {
                ErasureScope::Records(records) => records.get(&table).is_some_and(|keys| keys.contains(key)),
                ErasureScope::Tenant => false,
            })
        };
        let mut deletions = BTreeMap::<PartitionId, Vec<Vec<u8>>>::new();
        let mut expired = Keys::new();
        let mut totals = BTreeMap::<PartitionId, Vec<Vec<u8>>>::new();
        let mut strays = Keys::new();
        for (row, value) in rows {
            let (tenant, table, key) = keys::parse_record(row);
            let record = decode_record(value)?;
            let partition = node.tenant_partition(tenant);
            if !settled.has(partition) {
                continue;
            }
            let stable = self.stable.get(&partition).unwrap_or(&nothing);
            let is_bucket = || control.table_details.get(&(tenant, table)).is_some_and(|of| of.bucket.is_some());
            let before = if !record.exists() && is_bucket() { before.min(before_in_buckets) } else { before };
            let is_leftover = || {
                record.fields.values().all(|state| matches!(state, FieldState::Counter { .. }))
                    && is_destroyed(node, DiscardedData::Table(tenant, table))
            };
            // Forgettable: only a tombstone is left, which `stable` covers and which is older than `cutoff`.
            if is_tombstone_purgeable(&record, stable, before) && !is_erased(tenant, table, key) {
                deletions.entry(partition).or_default().push(row.clone());
            } else if record.exists() && expiry.cutoff(tenant, table).is_some_and(|cutoff| record.written_at() < cutoff)
            {
                expired.entry((tenant, table)).or_default().push(key.to_owned());
            } else if is_deleted_everywhere(&record, stable, before) && is_leftover() && !is_erased(tenant, table, key)
            {
                // No counter of a destroyed table is incremented again, so its totals can go.
                totals.entry(partition).or_default().push(row.clone());
            } else if record.exists() && is_leftover() {
                // A restored region keeps the counters that a snapshot lacks, and the home has nothing left to delete.
                strays.entry((tenant, table)).or_default().push(key.to_owned());
            }
        }
        let deletions = deletions.into_iter().map(|(partition, records)| {
            let stable = self.stable.get(&partition).cloned().unwrap_or_default();
            PurgeCommand::Tombstones { partition, stable, before, records }
        });
        let totals = totals.into_values().map(|rows| PurgeCommand::Erase(EraseCommand::DeletedRecords(rows)));
        let strays = strays.iter().flat_map(|((tenant, table), keys)| {
            let delete = |keys| PurgeCommand::Records(expiry::expired(node, *tenant, *table, END_OF_TIME, keys));
            keys.chunks(TRANSACTION_OPERATIONS_MAX).map(delete)
        });
        Ok((deletions.chain(totals).chain(strays).collect(), expired))
    }
}
