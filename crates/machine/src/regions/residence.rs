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

pub use crate::command::residence::{Action, Cursor, Fill, Piece, Presence, ResidenceCommand, ResidenceOutcome, Role};
pub use crate::command::write::KnownResidence;
pub use compare::Hashes;

use crate::command::remove::{Fence, PurgeCommand};
use crate::command::{Command, Deferral, Outcome};
use crate::data::{DataMachine, Step};
use crate::defects;
use crate::keys;
use crate::state::derived::WHOLE_TENANT;
use crate::view::stored;
use model::codec::encode;
use model::{PartitionId, TenantId, VersionVector};
use replication::Change;
use std::io;
use std::ops::Bound;

impl DataMachine {
    /// Returns the state of a tenant whose regions were changed, as of the last applied entry.
    pub fn presence(&self, tenant: TenantId) -> io::Result<Option<Presence>> {
        self.space.get(keys::DUTY, &keys::presence(tenant))?.as_deref().map(stored).transpose()
    }
}

impl Step<'_> {
    pub(crate) fn residence(&mut self, command: ResidenceCommand) -> io::Result<Outcome> {
        let ResidenceCommand { tenant, epoch, action } = command;
        let old = self.presence(tenant)?;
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
        action: Action,
        old: Option<Presence>,
    ) -> io::Result<Option<Presence>> {
        let is_absent = old.is_none();
        let applied = self.applied_of(tenant);
        let old = old.unwrap_or_default();
        let is_later = is_absent || epoch > old.epoch;
        let with = |role: Role| Some(Presence { epoch, role, ..old.clone() });
        Ok(match (action, &old.role) {
            // A copy that is under way keeps its progress.
            (Action::Begin, Role::Filling(_)) => None,
            (Action::Begin, _) if is_later => with(Role::Filling(Fill::begin(tenant, applied))),
            (Action::Copy(piece), Role::Filling(fill)) => self.fill(tenant, piece, fill.clone(), old.clone())?,
            (Action::Confirm(cut), Role::Filling(Fill { next: None, .. })) => {
                // The rest of a snapshot could skip changes of the tenant, whose chunks were not merged.
                let joined = self.state.values.joined.get(&tenant.partition(self.machine.partitions));
                with(Role::Serving).filter(|_| applied.covers(&cut) && joined.is_none_or(|far| applied.covers(far)))
            }
            // A repeated barrier keeps its first cut, which other regions may be waiting for.
            (Action::Bar { .. }, role) if role.is_whole() && old.barrier == epoch => Some(old.clone()),
            (Action::Bar { leaves }, role) if role.is_whole() && is_later => {
                let role = if leaves { Role::Closed } else { Role::Serving };
                Some(Presence { epoch, role, barrier: epoch, cut: applied, copied: old.copied.clone() })
            }
            (Action::Open, Role::Closed) if is_later => with(Role::Serving),
            (Action::Open, Role::Assumed | Role::Left) if is_later => with(Role::Assumed),
            (Action::Erase, role) => with(self.leave(tenant, role)?),
            _ => None,
        })
    }

    /// Returns the applied changes of a tenant's partition.
    pub(crate) fn applied_of(&self, tenant: TenantId) -> VersionVector {
        self.state.values.vector(tenant.partition(self.machine.partitions))
    }

    fn presence(&mut self, tenant: TenantId) -> io::Result<Option<Presence>> {
        if !self.fences(tenant, WHOLE_TENANT)?.has_presence {
            return Ok(None);
        }
        self.view.get(keys::DUTY, &keys::presence(tenant))?.as_deref().map(stored).transpose()
    }

    fn put_presence(&mut self, tenant: TenantId, presence: &Presence) {
        self.view.put(keys::DUTY, keys::presence(tenant), encode(presence));
        self.state.fences.remove(&(tenant, WHOLE_TENANT));
    }

    /// Returns whether a write has to be deferred. `depends_on_regions` says that it is correct only with the current
    /// home and list of regions.
    pub(crate) fn is_barred(
        &mut self,
        tenant: TenantId,
        known: Option<&KnownResidence>,
        needs_regions: bool,
    ) -> io::Result<bool> {
        let Some(presence) = self.presence(tenant)? else { return Ok(false) };
        let is_current = known.map_or(0, |known| known.epoch) >= presence.barrier;
        // A later epoch that still lists a closed region proves that the barrier was lifted.
        let is_listed = known.is_some_and(|known| known.regions.contains(&self.machine.origin.region));
        Ok(match presence.role {
            Role::Assumed | Role::Serving => needs_regions && !is_current,
            Role::Closed => !(is_current && is_listed),
            Role::Filling(_) | Role::Erasing(_) | Role::Withholding(_) | Role::Left => true,
        })
    }

    /// Returns the deferral of a command of the platform that changes a tenant's records, if this region must not.
    pub(crate) fn deferred_by_residence(&mut self, command: &Command) -> io::Result<Option<Outcome>> {
        let tenant = match command {
            Command::Copy(copy) => copy.tenant,
            Command::Purge(PurgeCommand::Records(expired) | PurgeCommand::Expire(expired)) => expired.tenant,
            Command::Purge(PurgeCommand::Due(expired, _)) => expired.tenant,
            Command::Purge(PurgeCommand::Overdrawn(stock)) => stock.tenant,
            Command::Fence(tenant, Fence::Records(_) | Fence::Restarted(..)) => *tenant,
            _ => return Ok(None),
        };
        Ok(self.is_barred(tenant, None, false)?.then_some(Outcome::Deferred(Deferral::Outdated)))
    }

    /// Returns a change of another region as this one may store it, and whether it needs its content. The flag is
    /// the opinion of the node that has pulled it, whose topology may be stale.
    pub(crate) fn as_resident(&mut self, change: Change, needs_content: bool) -> io::Result<(Change, bool)> {
        Ok(match self.presence(change.header.tenant)?.map(|presence| presence.role) {
            Some(Role::Filling(fill)) => (change, fill.needs_content),
            Some(role) if !role.is_whole() && !self.machine.has(defects::LEAVER_SUPPLIED) => {
                (change.without_content(), needs_content)
            }
            _ => (change, needs_content),
        })
    }

    /// Returns whether the chunks of a snapshot may be merged into a tenant's rows.
    pub(crate) fn takes_snapshots(&mut self, tenant: TenantId) -> io::Result<bool> {
        Ok(self.presence(tenant)?.is_none_or(|presence| presence.role.is_whole()))
    }

    /// Begins the copies in a partition again, because a snapshot has skipped changes.
    pub(crate) fn restart_fills(&mut self, partition: PartitionId) -> io::Result<()> {
        let from = keys::presence(TenantId::new(0));
        let to = keys::presence(TenantId::new(u64::MAX));
        for (key, row) in self.view.scan(keys::DUTY, Bound::Included(&from), Bound::Included(&to), usize::MAX)? {
            let tenant = TenantId::new(key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)));
            let presence: Presence = stored(&row)?;
            if tenant.partition(self.machine.partitions) == partition && matches!(presence.role, Role::Filling(_)) {
                let role = Role::Filling(Fill::begin(tenant, self.applied_of(tenant)));
                self.put_presence(tenant, &Presence { role, ..presence });
            }
        }
        Ok(())
    }
}
