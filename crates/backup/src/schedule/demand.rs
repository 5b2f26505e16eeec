//! The backup that a change of the topology waits for before it deletes another copy.
//!
//! The demand is in the memory of the node with the lease. The change keeps asking, so the next such node learns of it.

use crate::manifest::Manifest;
use model::TenantId;
use parking_lot::Mutex;
use replica::holdings::{BackUp, BackupState};
use tokio::sync::Notify;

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

/// `None` while this node does not have the lease.
pub(super) type Slot = Mutex<Option<Demand>>;

#[derive(Default)]
pub(super) struct Demand {
    /// The epoch of the topology that has asked last; 0 if none has.
    epoch: u64,
    tenant: TenantId,
    /// The chain up to the first backup that began after that.
    backup: Option<Span>,
    outcome: Option<BackupState>,
}

/// Returns the state of a demand, and wakes the `task` for a new one.
pub(super) fn answer(slot: &Slot, task: &Notify, BackUp { epoch, tenant }: BackUp) -> Option<BackupState> {
    let mut slot = slot.lock();
    let demand = slot.as_mut().filter(|demand| demand.epoch <= epoch)?;
    if (demand.epoch, demand.tenant) != (epoch, tenant) {
        *demand = Demand { epoch, tenant, ..Demand::default() };
        task.notify_one();
    }
    Some(demand.outcome.clone().unwrap_or(BackupState::Running))
}

/// The backup task's side. Demands are taken while it exists.
pub(super) struct Demands<'a>(&'a Slot);

impl<'a> Demands<'a> {
    pub(super) fn accept(slot: &'a Slot) -> Self {
        *slot.lock() = Some(Demand::default());
        Self(slot)
    }

    /// Returns the epoch of the demand for which no backup was made yet.
    pub(super) fn open(&self) -> Option<u64> {
        self.0.lock().as_ref().filter(|demand| demand.epoch > 0 && demand.backup.is_none()).map(|demand| demand.epoch)
    }

    /// Notes a backup that began when [`Self::open`] returned `epoch`.
    pub(super) fn note_backup(&self, epoch: Option<u64>, chain: Span) {
        if let Some(demand) = self.0.lock().as_mut().filter(|demand| Some(demand.epoch) == epoch) {
            demand.backup = Some(chain);
        }
    }

    /// Updates the outcome. Returns whether it waits only for the files of recordings.
    pub(super) fn update(&self, failure: Option<&String>, files: impl FnOnce(Span, TenantId) -> BackupState) -> bool {
        let mut slot = self.0.lock();
        let Some(demand) = slot.as_mut() else { return false };
        demand.outcome = match demand.backup {
            Some(chain) => Some(files(chain, demand.tenant)),
            None => failure.cloned().map(BackupState::Failed),
        };
        matches!(demand.outcome, Some(BackupState::Running))
    }
}

impl Drop for Demands<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}
