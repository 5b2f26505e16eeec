//! Sweeps the records of a group cyclically: deletes expired ones, and purges tombstones that no region needs any more.
//!
//! Invariant: a tombstone is purged only once every region has the deletion, and all writes that are concurrent with it
//! have arrived here.

use super::decide::is_destroyed;
use super::expiry::{self, END_OF_TIME, ExpiryRound};
use super::round::{RetentionError, cutoff_at, propose_purge};
use super::scan::{ScannedRows, TIME_BUDGET, decode_record, is_last_batch, scan_rows};
use super::settled::SettledPartitions;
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

type PartitionVectors = BTreeMap<PartitionId, VersionVector>;

/// The progress of the leader of a group.
#[derive(Default)]
pub(super) struct SweepState {
    /// The group's partitions with their generations, and the regions. The other members are valid only for these.
    scope: (Vec<(PartitionId, u64)>, Vec<RegionId>),
    /// The keys after which the scans of stored responses and of records resume.
    pub(super) request_cursor: Vec<u8>,
    record_cursor: Vec<u8>,
    pub(super) versions: versions::VersionPass,
    pub(super) values: super::audit_values::ValuePasses,
    pub(super) ages: crate::retention::changes::ChangeAges,
    pub(super) lagging: crate::retention::lagging::LagTracker,
    /// The changes that all regions have. Everything that a region wrote before it had them has arrived here.
    stable: PartitionVectors,
    /// The next value of `stable`, and the changes that any other region had at that time, which must arrive first.
    candidate: Option<(PartitionVectors, PartitionVectors)>,
}

/// Returns whether the time ran out while there was something to purge.
pub(super) async fn sweep(
    node: &Node,
    data: &DataGroup,
    state: &mut SweepState,
    now_ms: u64,
) -> Result<bool, RetentionError> {
    state.advance_stable(node, data);
    let deadline = Instant::now() + TIME_BUDGET;
    let mut expiry = ExpiryRound::new(node, data, now_ms);
    let mut has_purged = false;
    loop {
        let rows = scan_rows(data, keys::DATA, (&state.record_cursor, None))?;
        state.record_cursor =
            rows.last().filter(|_| !is_last_batch(&rows)).map(|(key, _)| key.clone()).unwrap_or_default();
        let (deletions, expired) =
            state.classify_rows(node, (&SettledPartitions::capture(node, data), &expiry), &rows, now_ms)?;
        has_purged |= !deletions.is_empty() || !expired.is_empty();
        for command in deletions {
            propose_purge(node, data, command).await?;
        }
        for ((tenant, table), keys) in expired {
            expiry.delete(tenant, table, &keys).await?;
        }
        if is_last_batch(&rows) || Instant::now() >= deadline {
            return Ok(has_purged && !is_last_batch(&rows));
        }
        tokio::task::yield_now().await;
    }
}

type TenantTableKeys = BTreeMap<(TenantId, TableId), Vec<String>>;

impl SweepState {
    /// Starts over if a partition or a region has come or gone. Otherwise `candidate` could wait for its changes
    /// forever.
    pub(super) fn reset_if_scope_changed(&mut self, node: &Node, data: &DataGroup) {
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
        let mut applied = PartitionVectors::clone(&data.machine.vectors());
        let progress = data.machine.region_progress();
        applied.retain(|partition, _| data.machine.owns(*partition));
        if data.machine.has_defect(defects::TOMBSTONE_PURGED_EARLY) {
            self.stable = applied;
            return;
        }
        // The candidate becomes stable once this region has all that any region had acknowledged at the time.
        if let Some((everywhere, anywhere)) = &self.candidate {
            let is_applied = |(partition, seen): (&PartitionId, &VersionVector)| {
                applied.get(partition).is_some_and(|applied| applied.covers(seen))
            };
            if !anywhere.iter().all(is_applied) {
                return;
            }
            self.stable.clone_from(everywhere);
        }
        // The next candidate: the minimum (`meet`) of all regions' vectors, and the maximum (`join`) of the others'.
        let mut everywhere = applied;
        let mut anywhere = PartitionVectors::new();
        for region in node.cluster().regions.iter().filter(|region| region.id != node.region.id) {
            let mut acknowledged = progress.get(&region.id).cloned().unwrap_or_default();
            acknowledged.retain(|partition, _| data.machine.owns(*partition));
            for (partition, minimum) in &mut everywhere {
                *minimum = minimum.meet(acknowledged.get(partition).unwrap_or(&VersionVector::new()));
            }
            for (partition, seen) in acknowledged {
                anywhere.entry(partition).or_default().join(&seen);
            }
        }
        self.candidate = Some((everywhere, anywhere));
    }

    /// Returns the commands that purge tombstones, and the keys of records that may have expired.
    fn classify_rows(
        &self,
        node: &Node,
        (settled, expiry): (&SettledPartitions, &ExpiryRound<'_>),
        rows: &ScannedRows,
        now_ms: u64,
    ) -> io::Result<(Vec<PurgeCommand>, TenantTableKeys)> {
        let control = node.control();
        let cutoff = cutoff_at(node, RetentionKind::Tombstones, now_ms);
        let empty = VersionVector::new();
        let bucket_cutoff = Hlc::new(now_ms.saturating_sub(ORPHAN_AGE_MS), 0);
        let open_erasures: Vec<_> = control.erasures.values().filter(|erasure| erasure.ended_ms.is_none()).collect();
        // An open erasure keeps its tombstones: each has its record's last stamp, and older changes may arrive.
        let is_erased = |tenant, table, key: &str| {
            open_erasures.iter().filter(|erasure| erasure.tenant == tenant).any(|erasure| match &erasure.subject {
                ErasureScope::Records(records) => records.get(&table).is_some_and(|keys| keys.contains(key)),
                ErasureScope::Tenant => false,
            })
        };
        let mut deletions = BTreeMap::<PartitionId, Vec<Vec<u8>>>::new();
        let mut expired = TenantTableKeys::new();
        let mut deleted_counters = BTreeMap::<PartitionId, Vec<Vec<u8>>>::new();
        let mut stray_counters = TenantTableKeys::new();
        for (row, value) in rows {
            let (tenant, table, key) = keys::parse_record(row);
            let record = decode_record(value)?;
            let partition = node.tenant_partition(tenant);
            if !settled.contains(partition) {
                continue;
            }
            let stable = self.stable.get(&partition).unwrap_or(&empty);
            let is_bucket =
                || control.table_details.get(&(tenant, table)).is_some_and(|details| details.bucket.is_some());
            let cutoff = if !record.exists() && is_bucket() { cutoff.min(bucket_cutoff) } else { cutoff };
            let is_leftover = || {
                record.fields.values().all(|state| matches!(state, FieldState::Counter { .. }))
                    && is_destroyed(node, DiscardedData::Table(tenant, table))
            };
            // A record can be purged if only a tombstone is left, which `stable` covers and which is older than
            // `cutoff`.
            if is_tombstone_purgeable(&record, stable, cutoff) && !is_erased(tenant, table, key) {
                deletions.entry(partition).or_default().push(row.clone());
            } else if record.exists()
                && expiry.cutoff(tenant, table).is_some_and(|expiry_cutoff| record.written_at() < expiry_cutoff)
            {
                expired.entry((tenant, table)).or_default().push(key.to_owned());
            } else if is_deleted_everywhere(&record, stable, cutoff) && is_leftover() && !is_erased(tenant, table, key)
            {
                // No counter of a destroyed table is incremented again, so its totals can go.
                deleted_counters.entry(partition).or_default().push(row.clone());
            } else if record.exists() && is_leftover() {
                // A restored region keeps the counters that a snapshot lacks, and the home has nothing left to delete.
                stray_counters.entry((tenant, table)).or_default().push(key.to_owned());
            }
        }
        let deletions = deletions.into_iter().map(|(partition, records)| {
            let stable = self.stable.get(&partition).cloned().unwrap_or_default();
            PurgeCommand::Tombstones { partition, stable, before: cutoff, records }
        });
        let deleted_counters =
            deleted_counters.into_values().map(|rows| PurgeCommand::Erase(EraseCommand::DeletedRecords(rows)));
        let stray_counters = stray_counters.iter().flat_map(|((tenant, table), keys)| {
            let delete =
                |keys| PurgeCommand::Records(expiry::expired_records(node, *tenant, *table, END_OF_TIME, keys));
            keys.chunks(TRANSACTION_OPERATIONS_MAX).map(delete)
        });
        Ok((deletions.chain(deleted_counters).chain(stray_counters).collect(), expired))
    }
}
