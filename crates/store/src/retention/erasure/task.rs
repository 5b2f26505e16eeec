//! Erases deleted tenants, and records of persons, from everything that a region has.
//!
//! 1. Each region of the tenant raises a fence, after which it writes no more of the data, and reports to the control
//!    plane which changes came before.
//! 2. The fence itself deletes the records of a person. Those of a tenant are deleted by its home region, once that has
//!    all the reported changes.
//! 3. In each region, the leader of the tenant's group purges earlier versions, conflicts, stored responses, and the
//!    old and new values in the audit log. It waits until retention has truncated the change log past the deletions.
//! 4. It reports to the control plane, which keeps the erasure as a certificate.
//!
//! An [`Erasure`] holds the reports: `deleted` is a version vector that covers the deletions of step 2, and `regions`
//! are those that have done step 4. A restore from backups restarts an erasure; its entry in `control.cuts` then keeps
//! the first fences. `Defect` branches are bugs that tests plant.

use crate::catalog::purge;
use crate::replication::home;
use crate::retention::Retention;
use crate::retention::decide::is_destroyed;
use machine::command::{Command, Outcome};
use machine::compat::since;
use machine::control::ControlCommand;
use machine::control::destroy::Discarded;
use machine::control::erasure::{Erased, Erasure, ErasureChange, Subject};
use machine::draft::AuditDraft;
use machine::erase::EraseCommand;
use machine::fence::{ErasedRecords, Fence};
use machine::{Defect, keys};
use model::{PartitionId, Tenant, TenantId, VersionVector};
use replica::raft::batch::ProposeFailed;
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause while there is nothing to erase.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The reason why an erasure is delayed. It is retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ErasureError {
    #[error("the state cannot be read: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] ProposeFailed),
}

/// The progress of the leader of a tenant's group with one erasure. Another leader begins again.
#[derive(Default)]
struct Progress {
    /// The changes of this region before its fence, until they are reported.
    fenced: Option<VersionVector>,
    /// The changes up to the deletion of a tenant's last record, until they are reported.
    deleting: Option<VersionVector>,
    /// The value of `Erasure::deleted` for which `values` was counted. If that changes, the purge starts again.
    deleted: Option<VersionVector>,
    /// The number of removed old and new values, once all are removed.
    values: Option<u64>,
}

/// Runs until the node stops.
pub async fn run(topic: Arc<Retention>) {
    let node = &*topic.node;
    let mut changes = node.control.machine.changes();
    let mut progress: BTreeMap<u64, Progress> = BTreeMap::new();
    loop {
        let control = node.control();
        let mut due = control.erasures.clone();
        due.retain(|_, erasure| is_due(node, erasure));
        progress.retain(|id, _| due.contains_key(id));
        for (id, erasure) in &due {
            let Some(owner) = control.tenants.get(&erasure.tenant) else { continue };
            let work = Work { node, topic: &topic, id: *id, erasure, owner, data: node.data_of(owner.id) };
            if let Err(error) = work.advance(progress.entry(*id).or_default()).await {
                tracing::debug!(%error, erasure = id, "an erasure is delayed");
            }
        }
        let is_open = control.erasures.values().any(|erasure| erasure.ended_ms.is_none());
        let _ = tokio::time::timeout(if is_open { POLL_INTERVAL } else { PAUSE_MAX }, changes.changed()).await;
    }
}

/// Returns whether an erasure is unfinished and may proceed. A tenant's needs the control plane's decision to destroy
/// it, which follows the grace period. All wait for the edition that has such decisions.
fn is_due(node: &Node, erasure: &Erasure) -> bool {
    let is_decided = erasure.subject != Subject::Tenant || is_destroyed(node, Discarded::Tenant(erasure.tenant));
    erasure.ended_ms.is_none() && is_decided && node.control().edition >= since::DECIDED_DESTRUCTION
}

pub(crate) fn fence_of(node: &Node, id: u64, erasure: &Erasure) -> Fence {
    let Subject::Records(keys) = &erasure.subject else { return Fence::Tenant };
    let draft = draft(node, id, erasure.tenant, audit::Action::RecordErase);
    Fence::Records(ErasedRecords { erasure: id, at_ms: erasure.at_ms, keys: keys.clone(), earlier: None, draft })
}

/// Returns the command that raises the fence of an erasure in this region.
fn own_fence(node: &Node, id: u64, erasure: &Erasure) -> Command {
    let mut fence = fence_of(node, id, erasure);
    if let Fence::Records(records) = &mut fence {
        records.earlier = node.control().cuts.get(&id).and_then(|cut| cut.fences.get(&node.region.id)).cloned();
    }
    Command::Fence(erasure.tenant, fence)
}

/// Deletes the erased records that a restore has brought back, before anybody can read them or use their keys again.
pub async fn raise_fences(node: &Node) {
    let control = node.control();
    for (id, erasure) in control.erasures.iter().filter(|(id, _)| control.cuts.contains_key(id)) {
        let is_here = control.tenants.get(&erasure.tenant).is_some_and(|owner| owner.allows(node.region.id));
        if is_here && erasure.ended_ms.is_none() && erasure.subject != Subject::Tenant {
            let (group, command) = (node.cluster.group(erasure.tenant), own_fence(node, *id, erasure));
            while node.propose_and_apply(group, &command).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

fn draft(node: &Node, id: u64, tenant: TenantId, action: audit::Action) -> AuditDraft {
    AuditDraft {
        tenant: node.tenant_name(tenant),
        resource: Some(format!("erasures/{id}")),
        node: node.local.id,
        ..AuditDraft::new(action)
    }
}

/// An erasure on this node.
pub(super) struct Work<'a> {
    pub(super) node: &'a Node,
    topic: &'a Retention,
    pub(super) id: u64,
    pub(super) erasure: &'a Erasure,
    pub(super) owner: &'a Tenant,
    pub(super) data: &'a DataGroup,
}

impl Work<'_> {
    /// Takes the steps that are possible now, and returns early at the first one that has to wait.
    async fn advance(&self, progress: &mut Progress) -> Result<(), ErasureError> {
        // Step 1. The leader stops here until its fence is reported, and every node while a legal hold suspends the
        // erasure. The fence is raised even under a later hold, because clients may use the keys again.
        let is_leader = self.data.group.is_leader();
        if is_leader && !self.fence(progress).await? || self.node.control().is_held(self.id) {
            return Ok(());
        }
        // The control plane's own audit log is purged by its leader.
        if !self.erasure.has_all_values && self.node.control.group.is_leader() {
            self.purge_values_of_control().await?;
        }
        // The rest is for the leader of the tenant's group, in a region that has not done step 4.
        if !is_leader || self.erasure.regions.contains_key(&self.node.region.id) {
            return Ok(());
        }
        // Step 2 for a tenant. Then every region waits until the deletions are reported and have arrived here.
        if self.erasure.subject == Subject::Tenant && self.is_home() && !self.delete_tenant(progress).await? {
            return Ok(());
        }
        let Some(deleted) = self.erasure.deleted.as_ref().filter(|deleted| self.vector().covers(deleted)) else {
            return Ok(());
        };
        if progress.deleted.as_ref() != Some(deleted) {
            *progress = Progress { deleted: Some(deleted.clone()), ..Progress::default() };
        }
        // Step 3: purges rows and audit values once, and again if late changes have brought rows back.
        let values = match progress.values {
            Some(values) if self.is_empty()? => values,
            _ => {
                if !self.purge_rest(deleted).await? {
                    return Ok(());
                }
                *progress.values.insert(self.purge_values().await?)
            }
        };
        // Step 4, once retention has purged the changes up to the deletions, and a deleted tenant's events.
        if self.data.machine.has_changes_upto(self.partition(), deleted)? || self.has_events()? {
            return Ok(());
        }
        let now_ms = self.node.world.clock.wall_ms();
        let backups_until_ms = self.topic.backups_kept_ms.map(|kept_ms| now_ms + kept_ms);
        self.report(ErasureChange::Erased(
            self.id,
            self.node.region.id,
            Erased { at_ms: now_ms, values, backups_until_ms },
        ))
        .await
    }

    /// Raises this region's fence and reports it. Returns `true` once the control plane has it, or none is needed.
    async fn fence(&self, progress: &mut Progress) -> Result<bool, ErasureError> {
        let here = self.node.region.id;
        if let Subject::Records(records) = &self.erasure.subject
            && self.data.machine.has(Defect::ErasedOnce)
        {
            if self.is_home() && self.erasure.deleted.is_none() {
                for (table, keys) in records {
                    for key in keys {
                        let row = keys::record(self.owner.id, *table, key);
                        self.delete((row.clone(), [row, vec![0]].concat())).await?;
                    }
                }
                self.report(ErasureChange::Deleted(self.id, self.vector())).await?;
            }
            return Ok(true);
        }
        // Records that are deleted already need no fence. Earlier editions delete them without one.
        let is_deleted = self.erasure.subject != Subject::Tenant && self.erasure.deleted.is_some();
        if is_deleted || !self.owner.allows(here) || self.node.control().is_fenced(self.id, here) {
            return Ok(true);
        }
        if progress.fenced.is_none() {
            let command = own_fence(self.node, self.id, self.erasure);
            if let Outcome::Reached(changes) = self.node.propose(self.data.group.id(), &command).await? {
                progress.fenced = Some(changes);
            }
        }
        // All regions will wait for these changes, so another region must have them in case this one loses its disks.
        let is_safe = |changes: &VersionVector| self.node.cluster.regions.len() == 1 || self.regions_with(changes) > 0;
        if let Some(changes) = progress.fenced.clone().filter(is_safe) {
            self.report(ErasureChange::Fenced(self.id, here, changes)).await?;
        }
        Ok(false)
    }

    /// Deletes a tenant's records, once all its writes are here. Returns whether the deletions are reported.
    async fn delete_tenant(&self, progress: &mut Progress) -> Result<bool, ErasureError> {
        // `written_before` joins the fences of the tenant's regions, and is `None` until all are reported.
        if !self.node.control().written_before(self.id).is_some_and(|written| self.vector().covers(&written)) {
            return Ok(false);
        }
        if progress.deleting.is_none() {
            let id = self.owner.id.get();
            let had_any = self.delete((id.to_be_bytes().into(), (id + 1).to_be_bytes().into())).await?;
            // Done only when a pass after the report finds no record. Otherwise the deletions are reported (again).
            if !had_any && self.erasure.deleted.is_some() {
                return Ok(true);
            }
            progress.deleting = Some(self.vector());
        }
        // A snapshot from a region that lacks the deletions would bring counters back.
        let others = self.node.cluster.regions.len() - 1;
        if let Some(changes) = progress.deleting.take_if(|changes| self.regions_with(changes) == others) {
            self.report(ErasureChange::Deleted(self.id, changes)).await?;
        }
        Ok(false)
    }

    async fn delete(&self, rows: (Vec<u8>, Vec<u8>)) -> Result<bool, ErasureError> {
        let draft = draft(self.node, self.id, self.owner.id, audit::Action::RecordErase);
        purge::delete_all(self.node, self.owner.id, rows, &draft).await
    }

    /// Returns the number of other regions that have these changes.
    fn regions_with(&self, changes: &VersionVector) -> usize {
        let (progress, nothing) = (self.data.machine.progress(), VersionVector::new());
        let others = self.node.cluster.regions.iter().filter(|region| region.id != self.node.region.id);
        let known = others.map(|region| progress.get(&region.id).and_then(|all| all.get(&self.partition())));
        known.filter(|known| known.unwrap_or(&nothing).covers(changes)).count()
    }

    fn is_home(&self) -> bool {
        home::of(self.node, self.owner) == self.node.region.id
    }

    fn partition(&self) -> PartitionId {
        self.node.cluster.partition(self.owner.id)
    }

    fn vector(&self) -> VersionVector {
        self.data.machine.vector(self.partition())
    }

    /// Returns `false` if late changes have brought back rows of an erased tenant.
    fn is_empty(&self) -> io::Result<bool> {
        let is_whole = self.erasure.subject == Subject::Tenant;
        Ok(!is_whole || !self.data.machine.has_records(self.owner.id)? && !self.has_other_rows()?)
    }

    fn has_other_rows(&self) -> io::Result<bool> {
        self.data.machine.has_more_than_records(self.owner.id)
    }

    /// Purges the rows that deleted records leave. Returns whether none are left.
    async fn purge_rest(&self, deleted: &VersionVector) -> Result<bool, ErasureError> {
        match &self.erasure.subject {
            Subject::Records(records) => self.purge_traces(records, deleted).await?,
            Subject::Tenant => {
                if !self.purge_remains().await? {
                    return Ok(false);
                }
                if self.has_other_rows()? {
                    self.erase(EraseCommand::Tenant(self.owner.id)).await?;
                }
            }
        }
        Ok(true)
    }

    /// Returns whether the region still has events that the tenant may have sent.
    fn has_events(&self) -> io::Result<bool> {
        let first = self.node.home().machine.events(0, 1)?;
        let received_ms = first.first().and_then(|(_, row)| self.topic.consumers.received_ms(row));
        Ok(self.erasure.subject == Subject::Tenant
            && received_ms.is_some_and(|received_ms| received_ms <= self.erasure.at_ms))
    }

    pub(super) async fn report(&self, change: ErasureChange) -> Result<(), ErasureError> {
        let draft = draft(self.node, self.id, self.owner.id, audit::Action::DataErased);
        self.node.propose_control(&ControlCommand::Erase { change, draft }).await?;
        Ok(())
    }
}

/// Returns whether a tenant's erasure is due or finished, and not under a legal hold.
pub fn is_erased(node: &Node, tenant: TenantId) -> bool {
    let control = node.control();
    let whole = control.erasures.iter().filter(|(_, one)| one.tenant == tenant && one.subject == Subject::Tenant);
    whole.filter(|(id, _)| !control.is_held(**id)).any(|(_, one)| one.ended_ms.is_some() || is_due(node, one))
}
