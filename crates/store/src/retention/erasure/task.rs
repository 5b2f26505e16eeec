//! Erases deleted tenants, and records of persons, from everything that a region has.
//!
//! 1. Each region of the tenant raises a fence, after which it writes no more of the data, and reports to the control
//!    plane which changes came before.
//! 2. The fence itself deletes the records of a person. Those of a tenant are deleted by its home region, once that has
//!    all the reported changes.
//! 3. In each region, the leader of the tenant's group purges earlier versions, conflicts, stored responses, and the
//!    old and new values in the audit log. It waits until retention has truncated the change log past the deletions.
//! 4. Once a backup knows the erasure, it reports to the control plane, which keeps the erasure as a certificate.
//!
//! Every node runs this task, which polls the unfinished erasures; `ErasureJob::advance` has the steps. An [`Erasure`]
//! holds the reports: `deleted` covers the deletions of step 2, and `regions` lists the regions that have done step 4.
//! Changes are named by version vectors: a vector *covers* the changes up to its position in each region's sequence.
//!
//! For example, a tenant in `eu` (its home) and `us` is erased. `eu` reports its fence at its change 40, `us` at its
//! change 7. Once `eu` has both, it deletes the records in changes 41 and 42, and reports `deleted = {eu: 42, us: 7}`.
//! Each region purges once its own vector covers that, and reports when its change log has none of those changes.
//!
//! Steps 2 to 4 wait while the partition or one of its tenants is being copied. A region that gets or loses the tenant
//! raises no fence, since it writes nothing.
//!
//! A restore from backups brings erased data back, and so restarts the erasure. `control.pre_restore_progress` then
//! keeps the fences of the first run, which tell erased records from new ones with the same keys.
//!
//! Invariant: a region reports an erasure as done only after it has purged the rows and audit values, and its change
//! log has none of the erased changes.

use super::departed;
use super::watch::StockWatch;
use crate::catalog::purge;
use crate::defects;
use crate::replication::{fence, home};
use crate::retention::Retention;
use crate::retention::decide::is_destroyed;
use crate::retention::settled::SettledPartitions;
use machine::command::{Command, Outcome};
use machine::control::ControlCommand;
use machine::control::destroy::DiscardedData;
use machine::control::erasure::{Erasure, ErasureChange, ErasureScope, RegionErasureReport};
use machine::draft::AuditDraft;
use machine::keys;
use machine::retention::erase::EraseCommand;
use machine::retention::fence::{Fence, RecordErasure};
use model::topology::{RegionState, Residence};
use model::{GroupId, PartitionId, RegionId, TableId, Tenant, TenantId, VersionVector};
use replica::raft::batch::SubmitError;
use replica::{DataGroup, Node};
use replication::stamp::SKEW_MS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The polling interval while an erasure is unfinished, and the backoff before a fence is proposed again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval while there is nothing to erase, and for checks of the stock of ended erasures.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why an erasure is delayed. It is retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ErasureError {
    #[error("cannot read the group's state: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Propose(#[from] SubmitError),
    #[error("group {0}, which had the tenant before, has not erased its audit values")]
    FormerGroupPending(GroupId),
}

/// A tenant's group, the generation of its partition there, and the last change of its regions.
type DataLocation = (GroupId, u64, Option<Residence>);

/// The progress of the leader of a tenant's group with one erasure. Another leader begins again.
#[derive(Default)]
struct ErasureProgress {
    /// The location of the data to which the other fields refer.
    location: DataLocation,
    /// The changes of this region before its fence, until they are reported.
    unreported_fence: Option<VersionVector>,
    /// The changes up to the deletion of a tenant's last record, until they are reported.
    unreported_deletions: Option<VersionVector>,
    /// The erased changes for which `purged_value_count` was counted. If they change, the purge starts again.
    purged_changes: Option<VersionVector>,
    /// The number of removed old and new values, once all are removed.
    purged_value_count: Option<u64>,
}

/// Advances each due erasure, then waits for a change of the control plane or a pause. Runs until the node stops.
pub async fn run(topic: Arc<Retention>) {
    let node = &*topic.node;
    let mut changes = node.control.machine.subscribe();
    let mut progress: BTreeMap<u64, ErasureProgress> = BTreeMap::new();
    // By erasure and time of its end, because a restore restarts erasures.
    let mut watches: BTreeMap<(u64, u64), StockWatch> = BTreeMap::new();
    let mut last_stock_check = Instant::now();
    loop {
        let control = node.control();
        let should_check_stock = last_stock_check.elapsed() >= IDLE_INTERVAL;
        if should_check_stock {
            last_stock_check = Instant::now();
        }
        let mut due = control.erasures.clone();
        due.retain(|id, erasure| match erasure.ended_ms {
            Some(ended_ms) => should_check_stock && watches.get(&(*id, ended_ms)) != Some(&StockWatch::Done),
            None => is_due(node, erasure),
        });
        progress.retain(|id, _| due.contains_key(id));
        for (id, erasure) in &due {
            let Some(tenant) = control.tenants.get(&erasure.tenant) else { continue };
            let job = ErasureJob { node, topic: &topic, id: *id, erasure, tenant, data: node.tenant_group(tenant.id) };
            let result = match erasure.ended_ms {
                None => job.advance(progress.entry(*id).or_default()).await,
                Some(ended_ms) if job.is_leader() => job.watch_stock(watches.entry((*id, ended_ms)).or_default()).await,
                Some(_) => Ok(()),
            };
            if let Err(error) = result {
                tracing::debug!(%error, erasure = id, "an erasure is delayed");
            }
        }
        let is_open = control.erasures.values().any(|erasure| erasure.ended_ms.is_none());
        let interval = if is_open { POLL_INTERVAL } else { IDLE_INTERVAL };
        let _ = tokio::time::timeout(interval, changes.changed()).await;
    }
}

/// Returns whether an erasure is unfinished and may proceed. A tenant's needs the control plane's decision to destroy
/// it, which follows the grace period.
fn is_due(node: &Node, erasure: &Erasure) -> bool {
    let is_decided =
        erasure.subject != ErasureScope::Tenant || is_destroyed(node, DiscardedData::Tenant(erasure.tenant));
    erasure.ended_ms.is_none() && is_decided
}

/// Returns the fence of an erasure: it closes a whole tenant to writes, or deletes the named records.
fn erasure_fence(node: &Node, id: u64, erasure: &Erasure) -> Fence {
    let ErasureScope::Records(keys) = &erasure.subject else { return Fence::Tenant };
    let draft = erasure_draft(node, id, erasure.tenant, audit::Action::RecordErase);
    Fence::Erasure(RecordErasure {
        erasure: id,
        requested_ms: erasure.at_ms,
        keys: keys.clone(),
        first_fence: None,
        draft,
    })
}

/// Raises an erasure's fence, which deletes its records, in all regions. Returns those that have not confirmed it.
pub(crate) async fn raise_fence_everywhere(node: &Node, id: u64, erasure: &Erasure) -> Vec<String> {
    let needs_fence =
        erasure.subject != ErasureScope::Tenant && !node.home_group().machine.has_defect(defects::ERASED_ONCE);
    let tenant = node.control().tenants.get(&erasure.tenant).cloned();
    let Some(tenant) = tenant.filter(|_| needs_fence) else { return Vec::new() };
    let pending = fence::raise(node, &tenant, erasure_fence(node, id, erasure)).await;
    pending.into_iter().map(|region| node.region_name(region)).collect()
}

/// Returns the command that raises the fence of an erasure in this region.
fn local_fence_command(node: &Node, id: u64, erasure: &Erasure) -> Command {
    let control = node.control();
    let fence = match (erasure_fence(node, id, erasure), control.pre_restore_progress.get(&id)) {
        // Only a restarted erasure has earlier fences. Records that a region wrote after its own are new, and stay.
        (Fence::Erasure(records), Some(cut)) => {
            let records = RecordErasure { first_fence: cut.fences.get(&node.region.id).cloned(), ..records };
            let mut first_fences = cut.fences.clone();
            // For a region that raised none, the cut has the deletions of all, which may lack its earlier writes.
            first_fences.retain(|region, changes| changes.iter().all(|(origin, _)| origin.region == *region));
            Fence::RestartedErasure(records, first_fences)
        }
        (fence, _) => fence,
    };
    Command::Fence(erasure.tenant, fence)
}

/// Deletes the erased records that a restore has brought back, before anybody can read them or use their keys again.
pub async fn raise_fences_after_restore(node: &Node) {
    let control = node.control();
    let restarted = control.erasures.iter().filter(|(id, _)| control.pre_restore_progress.contains_key(id));
    for (id, erasure) in restarted {
        let is_hosted_here =
            control.tenants.get(&erasure.tenant).is_some_and(|tenant| tenant.allows_region(node.region.id));
        let is_open = erasure.ended_ms.is_none();
        let is_record_erasure = erasure.subject != ErasureScope::Tenant;
        if is_hosted_here && is_open && is_record_erasure {
            let command = local_fence_command(node, *id, erasure);
            while node.propose_and_apply(node.tenant_group_id(erasure.tenant), &command).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

pub(super) fn erasure_draft(node: &Node, id: u64, tenant: TenantId, action: audit::Action) -> AuditDraft {
    AuditDraft {
        tenant: node.tenant_name(tenant),
        resource: Some(format!("erasures/{id}")),
        node: node.local.id,
        ..AuditDraft::new(action)
    }
}

/// An erasure on this node.
pub(super) struct ErasureJob<'a> {
    pub(super) node: &'a Node,
    topic: &'a Retention,
    pub(super) id: u64,
    pub(super) erasure: &'a Erasure,
    /// The tenant whose data is erased.
    pub(super) tenant: &'a Tenant,
    /// The tenant's data group in this region.
    pub(super) data: &'a DataGroup,
}

impl ErasureJob<'_> {
    /// Takes the steps that are possible now, and returns early at the first one that has to wait.
    async fn advance(&self, progress: &mut ErasureProgress) -> Result<(), ErasureError> {
        let is_leader = self.is_leader();
        let location = self.location();
        if progress.location != location {
            *progress = ErasureProgress { location, ..ErasureProgress::default() };
        }
        // Step 1. It comes before the check for a legal hold, because clients may use the erased keys again.
        if is_leader && !self.raise_local_fence(progress).await? {
            return Ok(());
        }
        if is_leader {
            self.write_off_stock().await?;
        }
        if self.node.control().is_erasure_held(self.id) {
            return Ok(());
        }
        // The control group has an audit log too, whose old and new values its own leader purges.
        let has_control_values = !self.erasure.has_all_values;
        if has_control_values && self.node.control.group.is_leader() {
            self.purge_control_values().await?;
        }
        let is_region_done = self.erasure.regions.contains_key(&self.node.region.id);
        if is_leader && !is_region_done && self.is_data_at_rest()? {
            self.erase_in_region(progress).await?;
        }
        Ok(())
    }

    /// Takes steps 2 to 4, as the leader of the tenant's group.
    async fn erase_in_region(&self, progress: &mut ErasureProgress) -> Result<(), ErasureError> {
        // Step 2. The records of a person were deleted by the fence.
        let must_delete_tenant = self.is_tenant_erasure() && self.is_home();
        if must_delete_tenant && !self.delete_tenant(progress).await? {
            return Ok(());
        }
        // Every region waits until the deletions are reported and have arrived here.
        let Some(deleted) = &self.erasure.deleted else { return Ok(()) };
        if !self.applied_vector().covers(deleted) && !self.never_hosted_tenant() {
            return Ok(());
        }
        if self.delete_unfenced().await? {
            return self.report_progress(ErasureChange::Deleted(self.id, self.applied_vector())).await;
        }
        // Step 3. Retention, not this task, removes the changes and the events.
        let erased = self.with_former_regions(deleted);
        let Some(values) = self.purge_if_needed(progress, &erased).await? else { return Ok(()) };
        let is_in_change_log = self.data.machine.has_changes_up_to(self.partition(), &erased)?;
        if is_in_change_log || self.has_events()? || !self.is_backed_up() {
            return Ok(());
        }
        // Step 4. A copy that has begun meanwhile may have rows from before the purge.
        if !self.is_data_at_rest()? || self.location() != progress.location {
            return Ok(());
        }
        self.report_erased(values).await
    }

    /// Deletes the named records that a forgotten region has written to, in place of the fence that it never raised.
    /// Returns whether there were any.
    async fn delete_unfenced(&self) -> Result<bool, ErasureError> {
        let control = self.node.control();
        let mut had_any = false;
        let ErasureScope::Records(records) = &self.erasure.subject else { return Ok(false) };
        let first_run = control.pre_restore_progress.get(&self.id);
        let is_unfenced = |region: RegionId| {
            control.topology.former_regions.contains_key(&region)
                && !control.is_fenced(self.id, region)
                && first_run.is_none_or(|cut| cut.ended_ms.is_none() && !cut.fences.contains_key(&region))
        };
        if !self.is_home() || !control.topology.former_regions.keys().copied().any(is_unfenced) {
            return Ok(false);
        }
        for (table, key) in machine::control::follow_up::iter_keys(records) {
            let page = self.data.machine.read_local(
                self.tenant.id,
                table,
                &machine::command::RecordSelection::Key(key.into()),
            )?;
            if page
                .records
                .iter()
                .flat_map(|(_, record)| record.visible_fields())
                .any(|(_, state)| is_unfenced(state.stamp().origin.region))
            {
                let row = keys::record(self.tenant.id, table, key);
                had_any |= self.delete_range((row.clone(), [row, vec![0]].concat())).await?;
            }
        }
        Ok(had_any)
    }

    /// Adds the changes of regions that have left the tenant to the reported deletions.
    fn with_former_regions(&self, deleted: &VersionVector) -> VersionVector {
        let control = self.node.control();
        let topology = self.node.topology();
        let mut erased = deleted.clone();
        if let Some(residence) = topology.residences.get(&self.tenant.id) {
            let region_fence = |region: RegionId| control.reported_fence(self.id, region);
            let has_left_cluster = |region: RegionId| topology.former_regions.contains_key(&region);
            erased.join(&departed::erased_changes(residence, &self.applied_vector(), region_fence, has_left_cluster));
        }
        erased
    }

    fn location(&self) -> DataLocation {
        (self.data.group.id(), self.data.machine.generation(self.partition()), self.residence())
    }

    fn residence(&self) -> Option<Residence> {
        self.node.known_topology.with(|topology| topology.residences.get(&self.tenant.id).cloned())
    }

    /// Returns whether no copy of the partition is being made, and no records are left of a tenant that leaves this
    /// region. Their deletions do not reach it any more.
    fn is_data_at_rest(&self) -> io::Result<bool> {
        let local_region = self.node.region.id;
        let is_leaving = self.residence().is_some_and(|residence| residence.former.contains(&local_region))
            && !self.tenant.allows_region(local_region);
        let has_leftovers = is_leaving && self.data.machine.has_records(self.tenant.id)?;
        Ok(!has_leftovers
            && !crate::residence::is_filling(self.node, self.tenant.id)
            && SettledPartitions::capture(self.node, self.data).contains(self.partition()))
    }

    /// Returns whether this region has never had records of an erased tenant. It may have joined after their deletion.
    fn never_hosted_tenant(&self) -> bool {
        self.is_tenant_erasure() && !self.node.topology().has_hosted(self.tenant, self.node.region.id)
    }

    /// Returns the other regions, except those that are still joining, and so have only the platform's data.
    fn other_regions(&self) -> Vec<RegionId> {
        let topology = self.node.topology();
        let is_joining = |region: &RegionId| matches!(topology.regions.get(region), Some(RegionState::Joining { .. }));
        let regions = topology.cluster.regions.iter().map(|region| region.id);
        regions.filter(|region| *region != self.node.region.id && !is_joining(region)).collect()
    }

    /// Raises this region's fence and reports it. Returns `true` once the control plane has it, or none is needed.
    async fn raise_local_fence(&self, progress: &mut ErasureProgress) -> Result<bool, ErasureError> {
        if let ErasureScope::Records(records) = &self.erasure.subject
            && self.data.machine.has_defect(defects::ERASED_ONCE)
        {
            self.delete_without_fence(records).await?;
            return Ok(true);
        }
        if !self.needs_fence() {
            return Ok(true);
        }
        if progress.unreported_fence.is_none() {
            let command = local_fence_command(self.node, self.id, self.erasure);
            if let Outcome::FenceRaised(changes) = self.node.propose(self.data.group.id(), &command).await? {
                progress.unreported_fence = Some(changes);
            }
        }
        // All regions will wait for these changes, so another region must have them in case this one loses its disks.
        let is_only_region = self.other_regions().is_empty();
        let is_safe = |changes: &VersionVector| is_only_region || self.count_regions_with(changes) > 0;
        if let Some(changes) = progress.unreported_fence.clone().filter(is_safe) {
            self.report_progress(ErasureChange::Fenced(self.id, self.node.region.id, changes)).await?;
        }
        Ok(false)
    }

    /// Returns whether this region may store the tenant's data, and has yet to report its fence.
    fn needs_fence(&self) -> bool {
        let local_region = self.node.region.id;
        // Records that are deleted already need no fence. Earlier feature versions delete them without one.
        let are_records_deleted = !self.is_tenant_erasure() && self.erasure.deleted.is_some();
        !are_records_deleted
            && self.tenant.allows_region(local_region)
            && !self.node.control().is_fenced(self.id, local_region)
    }

    /// Runs `defects::ERASED_ONCE`: the home region deletes the records that it has, and no region is fenced.
    async fn delete_without_fence(&self, records: &BTreeMap<TableId, BTreeSet<String>>) -> Result<(), ErasureError> {
        if self.is_home() && self.erasure.deleted.is_none() {
            for (table, keys) in records {
                for key in keys {
                    let row = keys::record(self.tenant.id, *table, key);
                    self.delete_range((row.clone(), [row, vec![0]].concat())).await?;
                }
            }
            self.report_progress(ErasureChange::Deleted(self.id, self.applied_vector())).await?;
        }
        Ok(())
    }

    /// Deletes a tenant's records, once all its writes are here. Returns whether the deletions are reported.
    async fn delete_tenant(&self, progress: &mut ErasureProgress) -> Result<bool, ErasureError> {
        // `combined_fence` joins the fences of the tenant's regions, and is `None` until all are reported.
        let written = self.node.control().combined_fence(self.id);
        let has_all_writes = written.is_some_and(|written| self.applied_vector().covers(&written));
        if !has_all_writes {
            return Ok(false);
        }
        if progress.unreported_deletions.is_none() {
            // The storage key of a record begins with the id of its tenant.
            let id = self.tenant.id.get();
            let had_any = self.delete_range((id.to_be_bytes().into(), (id + 1).to_be_bytes().into())).await?;
            // Done only when a pass after the report finds no record. Otherwise the deletions are reported (again).
            if !had_any && self.erasure.deleted.is_some() {
                return Ok(true);
            }
            progress.unreported_deletions = Some(self.applied_vector());
        }
        // The report waits until all other regions have the deletions: a snapshot from one that lacks them would bring
        // counters back.
        let other_region_count = self.other_regions().len();
        if let Some(changes) =
            progress.unreported_deletions.take_if(|changes| self.count_regions_with(changes) == other_region_count)
        {
            self.report_progress(ErasureChange::Deleted(self.id, changes)).await?;
        }
        Ok(false)
    }

    /// Deletes the records in a range of storage keys, without its end. Returns whether there were any.
    async fn delete_range(&self, rows: (Vec<u8>, Vec<u8>)) -> Result<bool, ErasureError> {
        let draft = erasure_draft(self.node, self.id, self.tenant.id, audit::Action::RecordErase);
        purge::delete_all(self.node, self.tenant.id, rows, &draft).await
    }

    /// Returns the number of other regions that have these changes.
    fn count_regions_with(&self, changes: &VersionVector) -> usize {
        self.remote_vectors().iter().filter(|remote_vector| remote_vector.covers(changes)).count()
    }

    /// Returns the changes that each other region has reported to have.
    pub(super) fn remote_vectors(&self) -> Vec<VersionVector> {
        let confirmed = self.data.machine.region_progress();
        let remote_vector = |region| confirmed.get(&region).and_then(|vectors| vectors.get(&self.partition())).cloned();
        self.other_regions().into_iter().map(|region| remote_vector(region).unwrap_or_default()).collect()
    }

    fn is_leader(&self) -> bool {
        self.data.group.is_leader() && self.data.machine.owns(self.partition())
    }

    /// Returns whether the whole tenant is erased, rather than some of its records.
    fn is_tenant_erasure(&self) -> bool {
        self.erasure.subject == ErasureScope::Tenant
    }

    fn is_home(&self) -> bool {
        home::home_region(self.node, self.tenant) == self.node.region.id
    }

    fn partition(&self) -> PartitionId {
        self.node.tenant_partition(self.tenant.id)
    }

    /// Returns the changes of the tenant's partition that this node has applied.
    pub(super) fn applied_vector(&self) -> VersionVector {
        self.data.machine.vector(self.partition())
    }

    /// Purges rows and audit values, unless an earlier call has done so and no rows have come back. Returns the number
    /// of removed audit values, or `None` if the rows need another pass.
    async fn purge_if_needed(
        &self,
        progress: &mut ErasureProgress,
        deleted: &VersionVector,
    ) -> Result<Option<u64>, ErasureError> {
        let has_new_deletions = progress.purged_changes.as_ref() != Some(deleted);
        if has_new_deletions {
            let location = std::mem::take(&mut progress.location);
            *progress =
                ErasureProgress { location, purged_changes: Some(deleted.clone()), ..ErasureProgress::default() };
        }
        let was_purged = progress.purged_value_count.is_some();
        if !was_purged || self.has_rows_again()? {
            if !self.purge_leftover_rows(deleted).await? {
                return Ok(None);
            }
            let local_count = self.purge_values().await?;
            progress.purged_value_count = Some(local_count + self.purge_former_values().await?);
        }
        Ok(progress.purged_value_count)
    }

    /// Returns whether late changes have brought back rows of an erased tenant.
    fn has_rows_again(&self) -> io::Result<bool> {
        if !self.is_tenant_erasure() {
            return Ok(false);
        }
        Ok(self.data.machine.has_records(self.tenant.id)? || self.has_non_record_rows()?)
    }

    /// Returns whether the tenant has rows that are not records.
    fn has_non_record_rows(&self) -> io::Result<bool> {
        self.data.machine.has_non_record_rows(self.tenant.id)
    }

    /// Purges the rows that deleted records leave. Returns whether none are left.
    async fn purge_leftover_rows(&self, deleted: &VersionVector) -> Result<bool, ErasureError> {
        match &self.erasure.subject {
            ErasureScope::Records(records) => self.purge_traces(records, deleted).await?,
            ErasureScope::Tenant => {
                if !self.purge_tombstones().await? {
                    return Ok(false);
                }
                if self.has_non_record_rows()? {
                    self.commit_erase(EraseCommand::Tenant(self.tenant.id)).await?;
                }
            }
        }
        Ok(true)
    }

    /// Returns whether the region still has events that an erased tenant may have sent: any that were received up to
    /// the request for the erasure. Events are stored in order of receipt, so the oldest one decides.
    fn has_events(&self) -> io::Result<bool> {
        let oldest = self.node.home_group().machine.events(0, 1)?;
        let received_ms = oldest.first().and_then(|(_, row)| self.topic.consumers.received_ms(row));
        let precedes_request = received_ms.is_some_and(|received_ms| received_ms <= self.erasure.at_ms);
        Ok(self.is_tenant_erasure() && precedes_request)
    }

    /// Returns whether a restore from the region's last backup would repeat the erasure, or the region has no backups.
    fn is_backed_up(&self) -> bool {
        // If the request was stamped by a clock that was far ahead, no backup would ever be later.
        let is_misdated = self.erasure.at_ms > self.node.world.clock.wall_ms() + SKEW_MS_MAX;
        let has_backups = self.topic.backup_retention_ms.lock().is_some();
        !has_backups || is_misdated || (self.topic.last_backup_ms)(self.node) >= self.erasure.at_ms
    }

    /// Reports that this region is done, with the number of removed audit values and the time until which its backups
    /// may still have the data.
    async fn report_erased(&self, values: u64) -> Result<(), ErasureError> {
        let now_ms = self.node.world.clock.wall_ms();
        let backups_until_ms = self.topic.backup_retention_ms.lock().map(|retention_ms| now_ms + retention_ms);
        let erased = RegionErasureReport { at_ms: now_ms, values, backups_until_ms };
        self.report_progress(ErasureChange::Erased(self.id, self.node.region.id, erased)).await
    }

    /// Stores progress in the control plane.
    pub(super) async fn report_progress(&self, change: ErasureChange) -> Result<(), ErasureError> {
        let draft = erasure_draft(self.node, self.id, self.tenant.id, audit::Action::DataErased);
        self.node.propose_control(&ControlCommand::Erase { change, draft }).await?;
        Ok(())
    }
}

/// Returns whether a tenant's erasure is due or finished, and not under a legal hold.
pub fn is_erased(node: &Node, tenant: TenantId) -> bool {
    let control = node.control();
    control.erasures.iter().any(|(id, erasure)| {
        let is_tenant_erasure = erasure.tenant == tenant && erasure.subject == ErasureScope::Tenant;
        is_tenant_erasure && !control.is_erasure_held(*id) && (erasure.ended_ms.is_some() || is_due(node, erasure))
    })
}
