//! Erases deleted tenants, and records of persons, from everything that a region has.
//!
//! Each region of the tenant first raises a fence, after which it writes no more of the data, and tells the control
//! plane which changes came before. The records of a person go with that fence; those of a tenant are deleted by its
//! home region once it has all these changes. Then the leader of the tenant's group removes in each region what the
//! deletions leave: earlier versions, conflicts, responses to requests, and the old and new values in the audit log.
//! Changes leave in their time. At last the leader tells the control plane, where the erasure is kept as a certificate.

use crate::catalog::purge;
use crate::replication::home;
use crate::retention::Retention;
use crate::retention::decide::is_destroyed;
use machine::command::{Command, Outcome};
use machine::control::ControlCommand;
use machine::control::destroy::Discarded;
use machine::control::erasure::{Erased, Erasure, ErasureChange, Subject};
use machine::draft::AuditDraft;
use machine::entry::Edition;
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

/// The interval at which erasures go on.
const TICK: Duration = Duration::from_secs(1);
/// The pause while there is nothing to erase.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The reason why an erasure does not go on. It is tried again.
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
    /// The changes of this region before its fence, until they are told.
    fenced: Option<VersionVector>,
    /// The changes up to the deletion of a tenant's last record, until they are told.
    deleting: Option<VersionVector>,
    /// The deletions that `values` is about.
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
            if let Err(error) = work.go_on(progress.entry(*id).or_default()).await {
                tracing::debug!(%error, erasure = id, "an erasure is delayed");
            }
        }
        let is_open = control.erasures.values().any(|erasure| erasure.ended_ms.is_none());
        let _ = tokio::time::timeout(if is_open { TICK } else { PAUSE_MAX }, changes.changed()).await;
    }
}

/// Returns whether data has to leave now.
fn is_due(node: &Node, erasure: &Erasure) -> bool {
    let is_decided = erasure.subject != Subject::Tenant || is_destroyed(node, Discarded::Tenant(erasure.tenant));
    erasure.ended_ms.is_none() && is_decided && node.control().edition >= Edition::Third
}

/// Returns the fence of an erasure.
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
            while node.propose_and_see(group, &command).await.is_err() {
                tokio::time::sleep(TICK).await;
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
    async fn go_on(&self, progress: &mut Progress) -> Result<(), ErasureError> {
        // The fence of an erasure that came before a hold stands nevertheless: clients may use the keys again.
        let is_leader = self.data.group.is_leader();
        if is_leader && !self.fence(progress).await? || self.node.control().is_held(self.id) {
            return Ok(());
        }
        if !self.erasure.has_all_values && self.node.control.group.is_leader() {
            self.forget_values_of_control().await?;
        }
        if !is_leader || self.erasure.regions.contains_key(&self.node.region.id) {
            return Ok(());
        }
        if self.erasure.subject == Subject::Tenant && self.is_home() && !self.delete_tenant(progress).await? {
            return Ok(());
        }
        let Some(deleted) = self.erasure.deleted.as_ref().filter(|deleted| self.vector().covers(deleted)) else {
            return Ok(());
        };
        if progress.deleted.as_ref() != Some(deleted) {
            *progress = Progress { deleted: Some(deleted.clone()), ..Progress::default() };
        }
        let values = match progress.values {
            Some(values) if self.is_empty()? => values,
            _ => {
                if !self.purge_rest(deleted).await? {
                    return Ok(());
                }
                *progress.values.insert(self.purge_values().await?)
            }
        };
        if self.data.machine.has_changes_upto(self.partition(), deleted)? || self.has_events()? {
            return Ok(());
        }
        let now_ms = self.node.world.clock.wall_ms();
        let backups_until_ms = self.topic.backups_kept_ms.map(|kept_ms| now_ms + kept_ms);
        self.tell(ErasureChange::Erased(
            self.id,
            self.node.region.id,
            Erased { at_ms: now_ms, values, backups_until_ms },
        ))
        .await
    }

    /// Raises this region's fence and tells the control plane. Returns whether that is done.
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
                self.tell(ErasureChange::Deleted(self.id, self.vector())).await?;
            }
            return Ok(true);
        }
        // An earlier edition has deleted the records if they are deleted without this fence.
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
        // All regions will wait for these changes, so they must outlive this one's disks.
        let is_safe = |changes: &VersionVector| self.node.cluster.regions.len() == 1 || self.having(changes) > 0;
        if let Some(changes) = progress.fenced.clone().filter(is_safe) {
            self.tell(ErasureChange::Fenced(self.id, here, changes)).await?;
        }
        Ok(false)
    }

    /// Deletes a tenant's records, once all its writes are here. Returns whether the control plane knows of the
    /// deletions.
    async fn delete_tenant(&self, progress: &mut Progress) -> Result<bool, ErasureError> {
        if !self.node.control().written_before(self.id).is_some_and(|written| self.vector().covers(&written)) {
            return Ok(false);
        }
        if progress.deleting.is_none() {
            let id = self.owner.id.get();
            let had_any = self.delete((id.to_be_bytes().into(), (id + 1).to_be_bytes().into())).await?;
            if !had_any && self.erasure.deleted.is_some() {
                return Ok(true);
            }
            progress.deleting = Some(self.vector());
        }
        // A snapshot from a region that lacks the deletions would bring counters back.
        let others = self.node.cluster.regions.len() - 1;
        if let Some(changes) = progress.deleting.take_if(|changes| self.having(changes) == others) {
            self.tell(ErasureChange::Deleted(self.id, changes)).await?;
        }
        Ok(false)
    }

    async fn delete(&self, rows: (Vec<u8>, Vec<u8>)) -> Result<bool, ErasureError> {
        let draft = draft(self.node, self.id, self.owner.id, audit::Action::RecordErase);
        purge::delete_all(self.node, self.owner.id, rows, &draft).await
    }

    /// Returns the number of other regions that have these changes.
    fn having(&self, changes: &VersionVector) -> usize {
        let (progress, nothing) = (self.data.machine.progress(), VersionVector::new());
        let others = self.node.cluster.regions.iter().filter(|region| region.id != self.node.region.id);
        let known = others.map(|region| progress.get(&region.id).and_then(|all| all.get(&self.partition())));
        known.filter(|known| known.unwrap_or(&nothing).covers(changes)).count()
    }

    /// Returns whether this region deletes the records for all.
    fn is_home(&self) -> bool {
        home::of(self.node, self.owner) == self.node.region.id
    }

    fn partition(&self) -> PartitionId {
        self.node.cluster.partition(self.owner.id)
    }

    fn vector(&self) -> VersionVector {
        self.data.machine.vector(self.partition())
    }

    /// Returns whether nothing of a tenant has come since it was removed, with late changes.
    fn is_empty(&self) -> io::Result<bool> {
        let is_whole = self.erasure.subject == Subject::Tenant;
        Ok(!is_whole || !self.data.machine.has_records(self.owner.id)? && !self.has_more()?)
    }

    fn has_more(&self) -> io::Result<bool> {
        self.data.machine.has_more_than_records(self.owner.id)
    }

    /// Removes what deleted records leave. Returns whether nothing of it is there any more.
    async fn purge_rest(&self, deleted: &VersionVector) -> Result<bool, ErasureError> {
        match &self.erasure.subject {
            Subject::Records(records) => self.purge_traces(records, deleted).await?,
            Subject::Tenant => {
                if !self.purge_remains().await? {
                    return Ok(false);
                }
                if self.has_more()? {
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

    pub(super) async fn tell(&self, change: ErasureChange) -> Result<(), ErasureError> {
        let draft = draft(self.node, self.id, self.owner.id, audit::Action::DataErased);
        self.node.propose_control(&ControlCommand::Erase { change, draft }).await?;
        Ok(())
    }
}

/// Returns whether a tenant's data has to leave, or has left.
pub fn is_erased(node: &Node, tenant: TenantId) -> bool {
    let control = node.control();
    let whole = control.erasures.iter().filter(|(_, one)| one.tenant == tenant && one.subject == Subject::Tenant);
    whole.filter(|(id, _)| !control.is_held(**id)).any(|(_, one)| one.ended_ms.is_some() || is_due(node, one))
}
