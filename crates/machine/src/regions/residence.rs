//! Changes of a tenant's regions, as each region enforces them in the order of its own log.
//!
//! A new region is filled with a copy (`fill`), the old regions raise a barrier, the control plane commits the new
//! list, and regions that have left erase the tenant (`leave`). A [`TenantPresence`] is the state of one region.
//!
//! Invariant: the epoch of a presence never decreases. Every command names the epoch of its topology, so one from a
//! stale node changes nothing.

mod compare;
mod fill;
mod leave;
mod source;

pub use crate::command::residence::{
    FillChunk, FillCursor, FillProgress, RegionRole, ResidenceAction, ResidenceCommand, ResidenceOutcome,
    TenantPresence,
};
pub use crate::command::write::ResidenceInfo;
pub use compare::RecordHashes;

use crate::command::remove::{Fence, PurgeCommand};
use crate::command::{Command, Deferral, Outcome};
use crate::data::{DataMachine, Executor};
use crate::defects;
use crate::keys;
use crate::state::table_state::WHOLE_TENANT;
use crate::view::decode_row;
use model::codec::encode;
use model::{PartitionId, TenantId, VersionVector};
use replication::Change;
use std::io;
use std::ops::Bound;

impl DataMachine {
    /// Returns the state of a tenant whose regions were changed, as of the last applied entry.
    pub fn presence(&self, tenant: TenantId) -> io::Result<Option<TenantPresence>> {
        self.state_store.get(keys::AUXILIARY, &keys::presence(tenant))?.as_deref().map(decode_row).transpose()
    }
}

impl Executor<'_> {
    pub(crate) fn execute_residence(&mut self, command: ResidenceCommand) -> io::Result<Outcome> {
        let ResidenceCommand { tenant, epoch, action } = command;
        let old = self.load_presence(tenant)?;
        let is_outdated = tenant == TenantId::PLATFORM || old.as_ref().is_some_and(|old| epoch < old.epoch);
        let new = if is_outdated { None } else { self.next_presence(tenant, epoch, action, old)? };
        if let Some(new) = &new {
            self.put_presence(tenant, new);
        }
        Ok(Outcome::Residence(new.map_or(ResidenceOutcome::Ignored, ResidenceOutcome::Done)))
    }

    /// Executes an action that is not outdated. Returns `None` if it is not valid for the current role.
    fn next_presence(
        &mut self,
        tenant: TenantId,
        epoch: u64,
        action: ResidenceAction,
        old: Option<TenantPresence>,
    ) -> io::Result<Option<TenantPresence>> {
        let is_absent = old.is_none();
        let applied = self.applied_vector(tenant);
        let old = old.unwrap_or_default();
        let is_later = is_absent || epoch > old.epoch;
        let with_role = |role: RegionRole| Some(TenantPresence { epoch, role, ..old.clone() });
        Ok(match (action, &old.role) {
            // A copy that is under way keeps its progress.
            (ResidenceAction::StartFill, RegionRole::Filling(_)) => None,
            (ResidenceAction::StartFill, _) if is_later => {
                with_role(RegionRole::Filling(FillProgress::new(tenant, applied)))
            }
            (ResidenceAction::Copy(chunk), RegionRole::Filling(fill)) => {
                self.apply_fill_chunk(tenant, chunk, fill.clone(), old.clone())?
            }
            (ResidenceAction::Confirm(required), RegionRole::Filling(FillProgress { next: None, .. })) => {
                // The rest of a snapshot could skip changes of the tenant, whose chunks were not merged.
                let merged_vector = self.state.values.merged_vectors.get(&tenant.partition(self.machine.partitions));
                with_role(RegionRole::Serving)
                    .filter(|_| applied.covers(&required) && merged_vector.is_none_or(|merged| applied.covers(merged)))
            }
            // A repeated barrier keeps its first `barrier_vector`, which other regions may be waiting for.
            (ResidenceAction::RaiseBarrier { .. }, role) if role.has_full_copy() && old.barrier_epoch == epoch => {
                Some(old.clone())
            }
            (ResidenceAction::RaiseBarrier { is_leaving }, role) if role.has_full_copy() && is_later => {
                let role = if is_leaving { RegionRole::Closed } else { RegionRole::Serving };
                Some(TenantPresence {
                    epoch,
                    role,
                    barrier_epoch: epoch,
                    barrier_vector: applied,
                    copied_vector: old.copied_vector.clone(),
                })
            }
            (ResidenceAction::Open, RegionRole::Closed) if is_later => with_role(RegionRole::Serving),
            (ResidenceAction::Open, RegionRole::Assumed | RegionRole::Left) if is_later => {
                with_role(RegionRole::Assumed)
            }
            (ResidenceAction::Erase, role) => with_role(self.erase_next_batch(tenant, role)?),
            _ => None,
        })
    }

    /// Returns the applied changes of a tenant's partition.
    pub(crate) fn applied_vector(&self, tenant: TenantId) -> VersionVector {
        self.state.values.vector(tenant.partition(self.machine.partitions))
    }

    fn load_presence(&mut self, tenant: TenantId) -> io::Result<Option<TenantPresence>> {
        if !self.fences(tenant, WHOLE_TENANT)?.has_presence {
            return Ok(None);
        }
        self.view.get(keys::AUXILIARY, &keys::presence(tenant))?.as_deref().map(decode_row).transpose()
    }

    fn put_presence(&mut self, tenant: TenantId, presence: &TenantPresence) {
        self.view.put(keys::AUXILIARY, keys::presence(tenant), encode(presence));
        self.state.fences.remove(&(tenant, WHOLE_TENANT));
    }

    /// Returns whether a write has to be deferred. `depends_on_regions` says that it is correct only with the current
    /// home and list of regions.
    pub(crate) fn is_barred(
        &mut self,
        tenant: TenantId,
        residence: Option<&ResidenceInfo>,
        depends_on_regions: bool,
    ) -> io::Result<bool> {
        let Some(presence) = self.load_presence(tenant)? else { return Ok(false) };
        let is_current = residence.map_or(0, |residence| residence.epoch) >= presence.barrier_epoch;
        // A later epoch that still lists a closed region proves that the barrier was lifted.
        let is_listed = residence.is_some_and(|residence| residence.regions.contains(&self.machine.origin.region));
        Ok(match presence.role {
            RegionRole::Assumed | RegionRole::Serving => depends_on_regions && !is_current,
            RegionRole::Closed => !(is_current && is_listed),
            RegionRole::Filling(_) | RegionRole::Erasing(_) | RegionRole::Withholding(_) | RegionRole::Left => true,
        })
    }

    /// Returns the deferral of a command of the platform that changes a tenant's records, if this region must not.
    pub(crate) fn residence_deferral(&mut self, command: &Command) -> io::Result<Option<Outcome>> {
        let tenant = match command {
            Command::Copy(copy) => copy.tenant,
            Command::Purge(PurgeCommand::Records(expired) | PurgeCommand::Expire(expired)) => expired.tenant,
            Command::Purge(PurgeCommand::ExpireByField(expired, _)) => expired.tenant,
            Command::Purge(PurgeCommand::WriteOffStock(stock)) => stock.tenant,
            Command::Fence(tenant, Fence::Erasure(_) | Fence::RestartedErasure(..)) => *tenant,
            _ => return Ok(None),
        };
        Ok(self.is_barred(tenant, None, false)?.then_some(Outcome::Deferred(Deferral::Outdated)))
    }

    /// Returns another region's change in the form in which this region may store it, and whether its content is
    /// required. The `needs_content` argument comes from the node that pulled the change, whose topology may be stale.
    pub(crate) fn filter_by_residence(&mut self, change: Change, needs_content: bool) -> io::Result<(Change, bool)> {
        Ok(match self.load_presence(change.header.tenant)?.map(|presence| presence.role) {
            Some(RegionRole::Filling(fill)) => (change, fill.needs_content),
            Some(role) if !role.has_full_copy() && !self.machine.has_defect(defects::CONTENT_SENT_TO_FORMER_REGION) => {
                (change.without_content(), needs_content)
            }
            _ => (change, needs_content),
        })
    }

    /// Returns whether the chunks of a snapshot may be merged into a tenant's rows.
    pub(crate) fn accepts_snapshots(&mut self, tenant: TenantId) -> io::Result<bool> {
        Ok(self.load_presence(tenant)?.is_none_or(|presence| presence.role.has_full_copy()))
    }

    /// Begins the copies in a partition again, because a snapshot has skipped changes.
    pub(crate) fn restart_fills(&mut self, partition: PartitionId) -> io::Result<()> {
        let from = keys::presence(TenantId::new(0));
        let to = keys::presence(TenantId::new(u64::MAX));
        for (key, row) in self.view.scan(keys::AUXILIARY, Bound::Included(&from), Bound::Included(&to), usize::MAX)? {
            let tenant = TenantId::new(key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)));
            let presence: TenantPresence = decode_row(&row)?;
            if tenant.partition(self.machine.partitions) == partition && matches!(presence.role, RegionRole::Filling(_))
            {
                let role = RegionRole::Filling(FillProgress::new(tenant, self.applied_vector(tenant)));
                self.put_presence(tenant, &TenantPresence { role, ..presence });
            }
        }
        Ok(())
    }
}
