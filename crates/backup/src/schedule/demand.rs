//! Demands for a backup: a change of the topology waits for one before it deletes another copy of a tenant's data.
//!
//! Demands are only in the memory of the node with the lease. The change keeps polling, so the next such node learns of
//! them.
//!
//! Invariant: only a backup that started after a demand was received satisfies it.

use crate::manifest::Manifest;
use model::TenantId;
use parking_lot::Mutex;
use replica::holdings::{BackupState, FinalBackupRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The numbers of a full backup and of the last one that continues it; 0 before the first.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) full: u64,
    pub(super) last: u64,
}

impl Span {
    pub(super) const fn up_to(last: &Manifest) -> Self {
        Self { full: last.full, last: last.number }
    }
}

/// The demands by tenant; `None` while this node does not have the lease.
pub(super) type Slot = Mutex<Option<BTreeMap<TenantId, Demand>>>;

/// The time after which a demand that nobody repeats is dropped.
const EXPIRES_AFTER: Duration = Duration::from_secs(600);

pub(super) struct Demand {
    /// The epoch of the topology in the latest request.
    epoch: u64,
    asked: Instant,
    /// The chain up to the first backup that began after its first request.
    backup: Option<Span>,
    state: BackupState,
}

/// Returns the state of a demand, and wakes the `task` for a new one.
pub(super) fn answer(
    slot: &Slot,
    task: &Notify,
    FinalBackupRequest { epoch, tenant }: FinalBackupRequest,
) -> Option<BackupState> {
    let mut slot = slot.lock();
    let asked = Instant::now();
    let demands = slot.as_mut()?;
    if demands.get(&tenant).is_none_or(|demand| demand.epoch < epoch) {
        demands.insert(tenant, Demand { epoch, asked, backup: None, state: BackupState::Running });
        task.notify_one();
    }
    let demand = demands.get_mut(&tenant).filter(|demand| demand.epoch == epoch)?;
    demand.asked = asked;
    Some(demand.state.clone())
}

/// The backup task's handle on the demands. They are accepted only while it exists.
pub(super) struct Demands<'a>(&'a Slot);

impl<'a> Demands<'a> {
    pub(super) fn accept(slot: &'a Slot) -> Self {
        *slot.lock() = Some(BTreeMap::new());
        Self(slot)
    }

    /// Returns the tenant and epoch of each demand for which no backup was made yet.
    pub(super) fn open(&self) -> Vec<(TenantId, u64)> {
        let slot = self.0.lock();
        let open = slot.iter().flatten().filter(|(_, demand)| demand.backup.is_none());
        open.map(|(tenant, demand)| (*tenant, demand.epoch)).collect()
    }

    /// Records a backup that started while these demands were pending.
    pub(super) fn note_backup(&self, open: &[(TenantId, u64)], chain: Span) {
        for (tenant, demand) in self.0.lock().iter_mut().flatten() {
            if open.contains(&(*tenant, demand.epoch)) {
                demand.backup = Some(chain);
            }
        }
    }

    /// Updates the states. Returns whether a demand waits only for the files of recordings.
    pub(super) fn update(&self, failure: Option<&String>, files: impl Fn(Span, TenantId) -> BackupState) -> bool {
        let mut slot = self.0.lock();
        let Some(demands) = slot.as_mut() else { return false };
        demands.retain(|_, demand| demand.asked.elapsed() < EXPIRES_AFTER);
        for (tenant, demand) in demands.iter_mut() {
            demand.state = match demand.backup {
                Some(chain) => files(chain, *tenant),
                None => failure.cloned().map_or(BackupState::Running, BackupState::Failed),
            };
        }
        demands.values().any(|demand| demand.backup.is_some() && matches!(demand.state, BackupState::Running))
    }
}

impl Drop for Demands<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_waits_for_a_backup_that_began_after_its_own_demand() {
        let slot = Slot::default();
        let task = Notify::new();
        let demands = Demands::accept(&slot);
        let is_done = |tenant, epoch| {
            demands.update(None, |_, _| BackupState::Done { missing_files: 0 });
            let state = answer(&slot, &task, FinalBackupRequest { epoch, tenant: TenantId::new(tenant) });
            matches!(state.unwrap(), BackupState::Done { .. })
        };
        assert!(!is_done(1, 5));
        let open = demands.open();
        assert!(!is_done(2, 5) && !is_done(3, 6));
        demands.note_backup(&open, Span::default());
        assert_eq!([is_done(1, 5), is_done(2, 5), is_done(3, 6)], [true, false, false]);
        demands.note_backup(&demands.open(), Span::default());
        assert_eq!([is_done(1, 6), is_done(2, 5), is_done(3, 6)], [false, true, true]);
    }
}
