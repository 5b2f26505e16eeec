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
pub(super) struct ChainSpan {
    pub(super) full: u64,
    pub(super) last: u64,
}

impl ChainSpan {
    pub(super) const fn up_to(last: &Manifest) -> Self {
        Self { full: last.full, last: last.number }
    }
}

/// The demands by tenant; `None` while this node does not have the lease.
pub(super) type DemandTable = Mutex<Option<BTreeMap<TenantId, BackupDemand>>>;

/// The time after which a demand that nobody repeats is dropped.
const DEMAND_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct BackupDemand {
    /// The epoch of the topology in the latest request.
    epoch: u64,
    last_requested: Instant,
    /// The chain up to the first backup that began after its first request.
    backup: Option<ChainSpan>,
    state: BackupState,
}

/// Returns the state of a demand, and wakes the `task` for a new one.
pub(super) fn handle_demand(
    table: &DemandTable,
    task: &Notify,
    FinalBackupRequest { epoch, tenant }: FinalBackupRequest,
) -> Option<BackupState> {
    let mut table = table.lock();
    let now = Instant::now();
    let demands = table.as_mut()?;
    if demands.get(&tenant).is_none_or(|demand| demand.epoch < epoch) {
        demands.insert(tenant, BackupDemand { epoch, last_requested: now, backup: None, state: BackupState::Running });
        task.notify_one();
    }
    let demand = demands.get_mut(&tenant).filter(|demand| demand.epoch == epoch)?;
    demand.last_requested = now;
    let is_done = matches!(demand.state, BackupState::Done { .. });
    assert!(!is_done || demand.backup.is_some(), "a demand is done only after a backup was recorded for it");
    Some(demand.state.clone())
}

/// The backup task's handle on the demands. They are accepted only while it exists.
pub(super) struct DemandGuard<'a>(&'a DemandTable);

impl<'a> DemandGuard<'a> {
    pub(super) fn new(table: &'a DemandTable) -> Self {
        *table.lock() = Some(BTreeMap::new());
        Self(table)
    }

    /// Returns the tenant and epoch of each demand for which no backup was made yet.
    pub(super) fn pending(&self) -> Vec<(TenantId, u64)> {
        let table = self.0.lock();
        let pending = table.iter().flatten().filter(|(_, demand)| demand.backup.is_none());
        pending.map(|(tenant, demand)| (*tenant, demand.epoch)).collect()
    }

    /// Records a backup that started while these demands were pending.
    pub(super) fn record_backup(&self, pending: &[(TenantId, u64)], chain: ChainSpan) {
        for (tenant, demand) in self.0.lock().iter_mut().flatten() {
            if pending.contains(&(*tenant, demand.epoch)) {
                demand.backup = Some(chain);
            }
        }
    }

    /// Updates the states. Returns whether a demand waits only for the files of recordings.
    pub(super) fn update_states(
        &self,
        failure: Option<&String>,
        blob_state: impl Fn(ChainSpan, TenantId) -> BackupState,
    ) -> bool {
        let mut table = self.0.lock();
        let Some(demands) = table.as_mut() else { return false };
        demands.retain(|_, demand| demand.last_requested.elapsed() < DEMAND_TIMEOUT);
        for (tenant, demand) in demands.iter_mut() {
            demand.state = match demand.backup {
                Some(chain) => blob_state(chain, *tenant),
                None => failure.cloned().map_or(BackupState::Running, BackupState::Failed),
            };
        }
        demands.values().any(|demand| demand.backup.is_some() && matches!(demand.state, BackupState::Running))
    }
}

impl Drop for DemandGuard<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_request_is_satisfied_only_by_backup_started_later() {
        let table = DemandTable::default();
        let task = Notify::new();
        let demands = DemandGuard::new(&table);
        let is_done = |tenant, epoch| {
            demands.update_states(None, |_, _| BackupState::Done { missing_files: 0 });
            let state = handle_demand(&table, &task, FinalBackupRequest { epoch, tenant: TenantId::new(tenant) });
            matches!(state.unwrap(), BackupState::Done { .. })
        };
        assert!(!is_done(1, 5));
        let pending = demands.pending();
        assert!(!is_done(2, 5) && !is_done(3, 6));
        demands.record_backup(&pending, ChainSpan::default());
        assert_eq!([is_done(1, 5), is_done(2, 5), is_done(3, 6)], [true, false, false]);
        demands.record_backup(&demands.pending(), ChainSpan::default());
        assert_eq!([is_done(1, 6), is_done(2, 5), is_done(3, 6)], [false, true, true]);
    }
}
