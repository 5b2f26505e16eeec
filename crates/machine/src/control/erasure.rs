//! Erasures: the removal of a tenant or of records from all regions, and the progress that each region reports.
//!
//! A task in each region does the work, and reports with an [`ErasureChange`]: `Fenced` once it accepts no more writes
//! of the data, `Erased` once nothing is left. An ended erasure stays here as the certificate.
//!
//! Invariant: no report ends an erasure before all expected regions have reported `Erased`, and the control plane's
//! audit values are removed (`AuditValuesRemoved`).

pub use super::state::{ErasedRecordings, Erasure, ErasureScope, PreRestoreProgress, RegionErasureReport};

use super::follow_up::{ErasureFollowUp, ErasureVerification, KeysByTable, contains_key};
use super::retention::{self, RetentionChange};
use super::state::{ControlOutcome, ControlState, DiscardedData, RetentionKind, TableDetails, put_tenant};
use super::table::put_details;
use super::{access, user};
use crate::keys;
use crate::view::{StateView, decode_row};
use identity::Profile;
use model::codec::{decode, encode};
use model::{Hlc, RegionId, TableId, Tenant, TenantId, Topology, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The assumed maximum skew between the clocks of an erasure and of a backup, in milliseconds.
const CLOCK_SKEW_MS: u64 = 60_000;

/// A change of erasures. The leading `u64` is the number of the erasure. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureChange {
    /// Hides a tenant, and erases it once it can no longer be restored.
    Tenant(TenantId),
    /// Restores a deleted tenant.
    Undelete(TenantId),
    /// Erases records of a tenant.
    Records(TenantId, BTreeMap<TableId, BTreeSet<String>>),
    /// The records are deleted, by changes that this vector covers.
    Deleted(u64, VersionVector),
    /// Removes the values of these entries from the control plane's audit log. The flag is set for the last batch.
    AuditValuesRemoved(u64, Vec<u64>, bool),
    /// Nothing is left in a region.
    Erased(u64, RegionId, RegionErasureReport),
    /// A region accepts no more writes of the data; the vector covers all that it has made. Since feature version 3.
    Fenced(u64, RegionId, VersionVector),
    /// Restarts an erasure, because a region was restored from backups that have its data. Since feature version 3.
    Restart(u64),
    /// Like `Records`, after a search for recordings, whose rows are among the records. Since feature version 3.
    Recordings(TenantId, BTreeMap<TableId, BTreeSet<String>>, ErasedRecordings),
    /// Like `Records` or `Recordings`, with what verifies and repeats it. Since feature version 4.
    WithFollowUp(TenantId, KeysByTable, Option<ErasedRecordings>, Box<ErasureFollowUp>),
    /// The result of a search that began when the erasure had this `ended_ms`. Since feature version 4.
    Verified(u64, Option<u64>, ErasureVerification),
}

impl Erasure {
    /// Returns the erasure as it was before anything was erased, for a cluster that was restored.
    #[must_use]
    pub fn restarted(&self) -> Self {
        let has_all_values = self.subject != ErasureScope::Tenant;
        let deleted = None;
        let values = 0;
        let regions = BTreeMap::new();
        let ended_ms = None;
        let follow_up = self.follow_up.clone().map(|old| ErasureFollowUp { verification: None, ..old });
        Self { deleted, values, has_all_values, regions, ended_ms, follow_up, ..self.clone() }
    }

    /// Returns whether a region's backups may contain erased data, given the time of their full backup.
    pub fn is_in_backups(&self, region: RegionId, full_ms: u64) -> bool {
        self.regions.get(&region).is_some_and(|report| report.at_ms + CLOCK_SKEW_MS >= full_ms)
    }

    /// Returns the row in which the control plane keeps the erasure.
    pub fn to_row(&self, id: u64) -> (Vec<u8>, Vec<u8>) {
        let row = match (&self.recordings, &self.follow_up) {
            (recordings, Some(follow_up)) => {
                encode(&(id, self, recordings.clone().unwrap_or_default(), recordings.is_some(), follow_up))
            }
            (Some(recordings), None) => encode(&(id, self, recordings)),
            (None, None) => encode(&(id, self)),
        };
        ([b"g".as_slice(), &id.to_be_bytes()].concat(), row)
    }

    /// Decodes the value of [`Erasure::to_row`].
    pub(super) fn from_row(row: &[u8]) -> io::Result<(u64, Self)> {
        if let Ok((id, erasure, stored_recordings, has_recordings, follow_up)) = decode::<(u64, Self, _, bool, _)>(row)
        {
            return Ok((
                id,
                Self { recordings: has_recordings.then_some(stored_recordings), follow_up: Some(follow_up), ..erasure },
            ));
        }
        match decode::<(u64, Self, ErasedRecordings)>(row) {
            Ok((id, erasure, recordings)) => Ok((id, Self { recordings: Some(recordings), ..erasure })),
            Err(_) => decode_row(row),
        }
    }

    /// Returns the regions that must report `Erased`. For a tenant these are all, because every region stores the
    /// control plane with the tenant's users. Records are also in regions that copy the tenant, and their values in the
    /// audit logs of regions that have left it.
    pub fn expected_regions<'a>(
        &'a self,
        tenant: &'a Tenant,
        topology: &'a Topology,
        cluster_regions: &'a [RegionId],
    ) -> impl Iterator<Item = RegionId> + 'a {
        cluster_regions
            .iter()
            .copied()
            .filter(|region| self.subject == ErasureScope::Tenant || topology.has_hosted(tenant, *region))
    }
}

/// Makes a change at a time, in Unix milliseconds. `regions` are those of the cluster.
pub(super) fn apply_change(
    control: &mut ControlState,
    view: &mut StateView,
    change: ErasureChange,
    now_ms: u64,
    regions: &[RegionId],
) -> ControlOutcome {
    // The arms that do not return are progress reports of an erasure that has not ended.
    let (id, mut erasure) = match change {
        ErasureChange::Tenant(tenant) => {
            let begins_ms = now_ms.saturating_add(control.retention.period_ms(RetentionKind::DeletedTenants));
            return start(control, view, tenant, (ErasureScope::Tenant, None, None), (now_ms, begins_ms));
        }
        ErasureChange::Records(tenant, records) => {
            return start(control, view, tenant, (ErasureScope::Records(records), None, None), (now_ms, now_ms));
        }
        ErasureChange::Recordings(tenant, records, recordings) => {
            return start(
                control,
                view,
                tenant,
                (ErasureScope::Records(records), Some(recordings), None),
                (now_ms, now_ms),
            );
        }
        ErasureChange::WithFollowUp(tenant, records, recordings, follow_up) => {
            let scope = (ErasureScope::Records(records), recordings, Some(*follow_up));
            return start(control, view, tenant, scope, (now_ms, now_ms));
        }
        ErasureChange::Verified(id, ended_ms, result) => {
            return store_verification(control, view, (id, ended_ms), result);
        }
        ErasureChange::Restart(id) => return restart(control, view, id, regions),
        ErasureChange::Undelete(tenant) => return undelete(control, view, tenant, now_ms),
        ErasureChange::Deleted(id, _)
        | ErasureChange::AuditValuesRemoved(id, ..)
        | ErasureChange::Erased(id, ..)
        | ErasureChange::Fenced(id, ..) => {
            let Some(existing) = control.erasures.get(&id).filter(|erasure| erasure.ended_ms.is_none()) else {
                return ControlOutcome::Missing;
            };
            (id, Erasure::clone(existing))
        }
    };
    match change {
        // A repeated report means that records were left, so all regions must report `Erased` again.
        ErasureChange::Deleted(_, vector) => (erasure.deleted, erasure.regions) = (Some(vector), BTreeMap::new()),
        ErasureChange::AuditValuesRemoved(_, entries, is_last) => {
            erasure.values += entries.len() as u64;
            erasure.has_all_values |= is_last;
            entries.into_iter().for_each(|entry| view.delete(keys::AUDIT_DETAIL, keys::number(entry)));
        }
        ErasureChange::Erased(_, region, report) => drop(erasure.regions.insert(region, report)),
        ErasureChange::Fenced(_, region, vector) => {
            view.put(keys::DATA, fence_key(id, region), encode(&((id, region), &vector)));
            control.erasure_fences.insert((id, region), vector);
            // Each region deletes its part of the records when it raises the fence, so all fences cover the deletions.
            if erasure.subject != ErasureScope::Tenant && erasure.deleted.is_none() {
                erasure.deleted = control.combined_fence(id);
            }
        }
        _ => {}
    }
    end_if_complete(control, view, &mut erasure, regions, now_ms);
    put(control, view, id, erasure);
    ControlOutcome::Done
}

/// Ends an erasure that has all the reports that it needs.
fn end_if_complete(
    control: &mut ControlState,
    view: &mut StateView,
    erasure: &mut Erasure,
    regions: &[RegionId],
    now_ms: u64,
) {
    let Some(tenant) = control.tenants.get(&erasure.tenant).cloned() else { return };
    let has_reported = |region: RegionId| erasure.regions.contains_key(&region);
    if erasure.has_all_values && erasure.expected_regions(&tenant, &control.topology, regions).all(has_reported) {
        erasure.ended_ms = Some(now_ms);
        if erasure.subject == ErasureScope::Tenant {
            clear_tenant(control, view, &tenant);
        }
    }
}

/// Advances the erasures that waited only for a region which the cluster or their tenant does not have any more.
pub(super) fn end_all_complete(control: &mut ControlState, view: &mut StateView, now_ms: u64) {
    let regions: Vec<RegionId> = control.topology.cluster.regions.iter().map(|region| region.id).collect();
    let open = control.erasures.iter().filter(|(_, erasure)| erasure.ended_ms.is_none());
    let open: Vec<(u64, Arc<Erasure>)> = open.map(|(id, erasure)| (*id, Arc::clone(erasure))).collect();
    for (id, before) in open {
        let mut erasure = Erasure::clone(&before);
        if erasure.subject != ErasureScope::Tenant && erasure.deleted.is_none() {
            erasure.deleted = control.combined_fence(id);
        }
        end_if_complete(control, view, &mut erasure, &regions, now_ms);
        if (&erasure.deleted, erasure.ended_ms) != (&before.deleted, None) {
            put(control, view, id, erasure);
        }
    }
}

fn start(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    (subject, recordings, follow_up): (ErasureScope, Option<ErasedRecordings>, Option<ErasureFollowUp>),
    (at_ms, begins_ms): (u64, u64),
) -> ControlOutcome {
    if tenant == TenantId::PLATFORM || !control.tenants.contains_key(&tenant) || control.is_deleted(tenant) {
        return ControlOutcome::Missing;
    }
    if let Some(reason) = control.retention.holds.get(&tenant) {
        return ControlOutcome::Invalid(format!("the tenant is under a legal hold ({reason})"));
    }
    let id = control.erasures.last_key_value().map_or(1, |(id, _)| id + 1);
    // The control plane's audit log has no values of records, so only the erasure of a tenant must remove any.
    let has_all_values = subject != ErasureScope::Tenant;
    let deleted = None;
    let regions = BTreeMap::new();
    let ended_ms = None;
    let erasure = Erasure {
        tenant,
        subject,
        at_ms,
        begins_ms,
        deleted,
        values: 0,
        has_all_values,
        regions,
        ended_ms,
        recordings,
        follow_up,
    };
    put(control, view, id, erasure);
    ControlOutcome::Erasure(id)
}

/// Stores the result of a search, unless a restore has restarted the erasure meanwhile.
fn store_verification(
    control: &mut ControlState,
    view: &mut StateView,
    (id, ended_ms): (u64, Option<u64>),
    result: ErasureVerification,
) -> ControlOutcome {
    let Some(existing) = control.erasures.get(&id).filter(|existing| existing.ended_ms == ended_ms) else {
        return ControlOutcome::Missing;
    };
    let follow_up = existing.follow_up.clone().map(|old| ErasureFollowUp { verification: Some(result), ..old });
    let erasure = Erasure { follow_up, ..Erasure::clone(existing) };
    put(control, view, id, erasure);
    ControlOutcome::Done
}

fn fence_key(id: u64, region: RegionId) -> Vec<u8> {
    [b"f".as_slice(), &id.to_be_bytes(), &region.get().to_be_bytes()].concat()
}

/// Restarts an erasure. Its fences name changes that a restored region may never get, so they move into its
/// [`PreRestoreProgress`]. Regions use that progress to distinguish erased records from new records with the same keys.
pub(super) fn restart(
    control: &mut ControlState,
    view: &mut StateView,
    id: u64,
    regions: &[RegionId],
) -> ControlOutcome {
    let Some(erasure) = control.erasures.get(&id).cloned() else { return ControlOutcome::Missing };
    let progress = control.pre_restore_progress.entry(id).or_default();
    for region in regions {
        // Earlier feature versions have no fences.
        if let Some(fence) = control.erasure_fences.remove(&(id, *region)).or_else(|| erasure.deleted.clone()) {
            progress.fences.entry(*region).or_insert(fence);
        }
        view.delete(keys::DATA, fence_key(id, *region));
    }
    progress.ended_ms = progress.ended_ms.or(erasure.ended_ms);
    view.put(keys::DATA, [b"o".as_slice(), &id.to_be_bytes()].concat(), encode(&(id, &*progress)));
    put(control, view, id, erasure.restarted());
    ControlOutcome::Done
}

fn undelete(control: &mut ControlState, view: &mut StateView, tenant: TenantId, now_ms: u64) -> ControlOutcome {
    let id = control.deleted_tenants.get(&tenant).copied().unwrap_or_default();
    let restorable =
        control.erasures.get(&id).filter(|_| control.is_restorable(DiscardedData::Tenant(tenant), now_ms)).cloned();
    let (Some(erasure), Some(tenant_info)) = (restorable, control.tenants.get(&tenant)) else {
        return ControlOutcome::Missing;
    };
    let tenant_info = Tenant::clone(tenant_info);
    view.delete(keys::DATA, erasure.to_row(id).0);
    control.remove_erasure(id);
    // The audit log says that the deletion ended their sessions, so those must not become valid again.
    for account in control.accounts_in(tenant).cloned().collect::<Vec<_>>() {
        user::put(control, view, identity::Account { epoch: account.epoch + 1, ..Arc::unwrap_or_clone(account) });
    }
    ControlOutcome::Tenant(tenant_info)
}

/// Removes a tenant's data from the control plane. Its name and the logins of its users stay reserved, because the
/// audit log refers to them.
fn clear_tenant(control: &mut ControlState, view: &mut StateView, tenant_info: &Tenant) {
    let details =
        control.table_details.range((tenant_info.id, TableId::new(0))..=(tenant_info.id, TableId::new(u32::MAX)));
    let tables: BTreeSet<TableId> = details.map(|((_, table), _)| *table).collect();
    for table in tables {
        put_details(control, view, tenant_info.id, table, TableDetails::default());
    }
    let retention_changes = control.retention.tables.keys().filter(|(tenant, _)| *tenant == tenant_info.id);
    let retention_changes: Vec<_> =
        retention_changes.map(|(tenant, table)| RetentionChange::Table(*tenant, *table, None)).collect();
    retention::apply_changes(control, view, retention_changes);
    put_tenant(control, view, Tenant { tables: Vec::new(), ..tenant_info.clone() });
    let users = control.users.values().filter(|account| account.tenant == tenant_info.id);
    let users: Vec<_> = users.map(|account| account.to_erased()).collect();
    for account in users {
        user::put_profile(control, view, account.id, Profile::default());
        user::put(control, view, account);
    }
    access::clear_tenant(control, view, tenant_info.id);
    super::proposal::clear_tenant(control, view, tenant_info.id);
    super::register::clear_tenant(control, view, tenant_info.id);
}

pub(super) fn put(control: &mut ControlState, view: &mut StateView, id: u64, erasure: Erasure) {
    let (key, row) = erasure.to_row(id);
    view.put(keys::DATA, key, row);
    control.insert_erasure(id, erasure);
}

impl ControlState {
    /// Returns whether a tenant was deleted. It is hidden, and its data stays for as long as it can be restored.
    pub fn is_deleted(&self, tenant: TenantId) -> bool {
        self.deleted_tenants.contains_key(&tenant)
    }

    /// Returns the time up to which a record's history is being erased, if the region has not finished that erasure.
    pub fn erased_until(&self, region: RegionId, tenant: TenantId, table: TableId, key: &str) -> Option<Hlc> {
        let names_record = |erasure: &&Arc<Erasure>| match &erasure.subject {
            ErasureScope::Records(keys) => {
                erasure.tenant == tenant && keys.get(&table).is_some_and(|keys| keys.contains(key))
            }
            ErasureScope::Tenant => false,
        };
        let open = self
            .erasures
            .iter()
            .filter(|(id, erasure)| !erasure.regions.contains_key(&region) && !self.is_erasure_held(**id));
        open.map(|(_, erasure)| erasure).filter(names_record).map(|erasure| Hlc::new(erasure.at_ms, u16::MAX)).max()
    }

    /// Returns the erasures of a record that some region may not have executed yet. Erasures that a restore has
    /// restarted are left out, because they spare new records anyway.
    pub fn pending_erasures(&self, tenant: TenantId, table: TableId, key: &str) -> Vec<(u64, Arc<Erasure>)> {
        let first_runs = self.pending_deletions.iter().filter(|id| !self.pre_restore_progress.contains_key(id));
        let candidates = first_runs.filter_map(|id| Some((*id, self.erasures.get(id)?)));
        let names_record = |(_, erasure): &(u64, &Arc<Erasure>)| {
            erasure.tenant == tenant
                && matches!(&erasure.subject, ErasureScope::Records(keys) if contains_key(keys, table, key))
        };
        candidates.filter(names_record).map(|(id, erasure)| (id, Arc::clone(erasure))).collect()
    }

    /// Returns whether a legal hold suspends an erasure. It does not suspend one that had ended before a restore
    /// brought the data back.
    pub fn is_erasure_held(&self, erasure: u64) -> bool {
        let had_ended = self.pre_restore_progress.get(&erasure).is_some_and(|progress| progress.ended_ms.is_some());
        !had_ended
            && self
                .erasures
                .get(&erasure)
                .is_some_and(|stored_erasure| self.retention.holds.contains_key(&stored_erasure.tenant))
    }

    /// Returns the tenants whose erasure has ended.
    pub(super) fn erased_tenants(&self) -> impl Iterator<Item = TenantId> {
        let has_ended = |id: &u64| self.erasures.get(id).is_some_and(|erasure| erasure.ended_ms.is_some());
        self.deleted_tenants.iter().filter(move |(_, id)| has_ended(id)).map(|(tenant, _)| *tenant)
    }

    /// Returns whether a region has reported that it accepts no more writes of an erasure's data.
    pub fn is_fenced(&self, erasure: u64, region: RegionId) -> bool {
        self.erasure_fences.contains_key(&(erasure, region))
    }

    /// Returns the changes that a region had made at its fence, if it has reported one.
    pub fn reported_fence(&self, erasure: u64, region: RegionId) -> Option<&VersionVector> {
        self.erasure_fences.get(&(erasure, region))
    }

    /// Returns a vector that covers every write of an erasure's data; `None` until all the tenant's regions are fenced.
    pub fn combined_fence(&self, erasure: u64) -> Option<VersionVector> {
        let mut combined = VersionVector::new();
        for region in &self.tenants.get(&self.erasures.get(&erasure)?.tenant)?.allowed_regions {
            combined.join(self.erasure_fences.get(&(erasure, *region))?);
        }
        Some(combined)
    }

    pub(super) fn insert_erasure(&mut self, id: u64, erasure: Erasure) {
        // One entry can restore a tenant and reuse its erasure's number. Its effects then show only the new row.
        self.remove_erasure(id);
        if erasure.subject == ErasureScope::Tenant {
            self.deleted_tenants.insert(erasure.tenant, id);
        }
        if erasure.deleted.is_none() && erasure.ended_ms.is_none() {
            self.pending_deletions.insert(id);
        }
        self.erasures.insert(id, Arc::new(erasure));
    }

    fn remove_erasure(&mut self, id: u64) {
        self.erasures.remove(&id);
        self.pending_deletions.remove(&id);
        self.deleted_tenants.retain(|_, erasure_id| *erasure_id != id);
    }
}
