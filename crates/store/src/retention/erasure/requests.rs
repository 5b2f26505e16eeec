//! Handlers for deleting and restoring tenants, and for erasing records. [`super::task`] does the erasing.
//!
//! Invariant: legal holds and restrictions are checked on an up-to-date control plane before any recording is hidden.
//! The audit entry of an erasure request has counts, never keys.

use super::parse::{ErasurePlan, parse};
use super::task::raise_fence_everywhere;
use crate::catalog::tenants::tenant_view;
use crate::retention::{Retention, buckets};
use crate::types::{ErasedRegion, ErasedTable, ErasureList, ErasureView, NewErasure, TenantView, VerificationView};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use machine::control::destroy::DiscardedData;
use machine::control::erasure::{ErasedRecordings, Erasure, ErasureChange, ErasureScope};
use machine::control::follow_up::{KeysByTable, UNDONE_TABLE, contains_key, insert_key, iter_keys};
use machine::control::register::restriction_id;
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use machine::draft::AuditDraft;
use machine::inventory::Place;
use model::Tenant;
use model::register::kind;
use model::topology::{FormerNode, KeyDestruction};
use model::{NodeId, RegionId, Table, TableId, TenantId};
use replica::audit_log::record::with_resource_and_values;
use replica::problems::control_submit_problem;
use replica::raft::batch::SubmitError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Retention {
    /// Deletes a tenant: nobody sees it any more, and later its data is erased.
    pub async fn delete_tenant(&self, requester: &Requester, name: &str) -> ApiResult<ErasureView> {
        let resource = format!("tenants/{name}");
        self.node.authorize(requester, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let tenant_id =
            self.node.control().tenant(name).filter(|tenant| tenant.id != TenantId::PLATFORM).map(|tenant| tenant.id);
        let tenant = tenant_id.ok_or(Problem::not_found("tenant"))?;
        let draft = self.node.caller_draft(requester, audit::Action::TenantDelete);
        let draft = AuditDraft { resource: Some(resource), ..draft };
        let control = self.node.control();
        if let Some(bucket) = buckets::find_locked(&*self.buckets, &control, DiscardedData::Tenant(tenant)).await? {
            let reason = format!("the bucket {bucket} has a recording under a retention or a legal hold");
            return Err(self.audit_refusal(draft, reason).await);
        }
        self.commit_erasure(ErasureChange::Tenant(tenant), draft).await
    }

    /// Restores a deleted tenant during its grace period.
    pub async fn restore_tenant(&self, requester: &Requester, name: &str) -> ApiResult<TenantView> {
        let resource = format!("tenants/{name}");
        self.node.authorize(requester, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let control = self.node.control();
        let tenant_id = control.tenant_ids.get(name).filter(|tenant| control.is_deleted(**tenant));
        let tenant = *tenant_id.ok_or(Problem::not_found("deleted tenant"))?;
        let draft = self.node.caller_draft(requester, audit::Action::TenantRestore);
        let draft = AuditDraft { resource: Some(resource), ..draft };
        let command = ControlCommand::Erase { change: ErasureChange::Undelete(tenant), draft };
        match self.node.propose_control(&command).await.map_err(control_submit_problem)? {
            ControlOutcome::Tenant(tenant) => Ok(tenant_view(&self.node, &tenant)),
            _ => Err(Problem::conflict("the grace period has expired: its data is being erased")),
        }
    }

    pub async fn request_erasure(
        &self,
        requester: &Requester,
        name: &str,
        request: NewErasure,
    ) -> ApiResult<ErasureView> {
        let tenant = self.node.authorize_tenant(requester, name).await?;
        let resource = format!("tenants/{name}/erasures");
        self.node.authorize(requester, Action::TableManage, tenant.id, &resource).await?;
        let mut plan = parse(&self.node, &tenant, request)?;
        plan.follow_up.absent = self.absent_keys(&tenant, &plan.records).await;
        plan.add_copies(&self.node.control(), tenant.id);
        self.start_erasure(&tenant, plan, self.node.caller_draft(requester, audit::Action::RecordErase)).await
    }

    /// Returns the keys under which this region has neither a record nor its deletion, as far as it can tell.
    pub async fn absent_keys(&self, tenant: &Tenant, records: &KeysByTable) -> KeysByTable {
        let node = &self.node;
        let data = self.node.tenant_group(tenant.id);
        let mut absent = KeysByTable::new();
        if node.serves(tenant.id)
            && node.check_residency(tenant).is_ok()
            && let Some(index) = data.group.read_index().await
            && replica::wait::wait_for_index(data, index).await.is_ok()
        {
            for (table, key) in iter_keys(records) {
                let row =
                    data.machine.read_store().get(machine::keys::DATA, &machine::keys::record(tenant.id, table, key));
                if row.is_ok_and(|row| row.is_none()) {
                    insert_key(&mut absent, table, key);
                }
            }
        }
        absent
    }

    /// Waits until this node has all earlier decisions of the control plane, and returns the confirmed time. Like a
    /// proposal, it waits for an election.
    pub async fn sync_control_plane(&self) -> ApiResult<u64> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(now_ms) = self.node.confirmed_now_ms().await {
                return Ok(now_ms);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(control_submit_problem(SubmitError::NoLeader))
    }

    /// Starts an erasure. The caller has checked the permission of the actor that `draft` names.
    pub async fn start_erasure(
        &self,
        tenant: &Arc<Tenant>,
        plan: ErasurePlan,
        draft: AuditDraft,
    ) -> ApiResult<ErasureView> {
        // A node that lags would miss a restriction.
        let now_ms = self.sync_control_plane().await?;
        let control = self.node.control();
        let resource = format!("tenants/{}/erasures", tenant.name);
        // The entry has only counts: the audit log would keep the keys longer than anything else.
        let counts = plan.records.iter().map(|(table, keys)| (table_name(&control, tenant.id, *table), keys.len()));
        let mut values = serde_json::json!(counts.collect::<BTreeMap<_, _>>());
        if let Some(reason) = refusal_reason(&control, tenant, &plan) {
            return Err(self.audit_refusal(with_resource_and_values(draft, resource, &values), reason).await);
        }
        let ErasurePlan { mut records, recordings, mut follow_up } = plan;
        let mut withdrawn = None;
        // The clock of the node that has searched may be ahead.
        follow_up.searched_ms = follow_up.searched_ms.min(now_ms);
        if let Some(selectors) = recordings {
            let withdrawn = withdrawn.insert(self.withdraw_recordings(&draft, tenant, selectors, &mut records).await?);
            values["recordings.erased"] = withdrawn.versions.into();
            values["recordings.retained"] = withdrawn.retained_count.into();
        }
        if follow_up.continues.is_some() && records.is_empty() {
            return Err(Problem::conflict("none of the remaining recordings can be erased yet"));
        }
        let change = ErasureChange::WithFollowUp(tenant.id, records, withdrawn, follow_up.into());
        self.commit_erasure(change, with_resource_and_values(draft, resource, &values)).await
    }

    /// Audits a refusal where the control plane audits its own, and returns the problem to respond with.
    async fn audit_refusal(&self, draft: AuditDraft, reason: String) -> Problem {
        let command = ControlCommand::Audit(AuditDraft { refused: Some(reason.clone()), ..draft });
        self.node.propose_control(&command).await.map_or_else(control_submit_problem, |_| Problem::conflict(reason))
    }

    /// Lists the erasures that the session may see, newest first.
    pub async fn list_erasures(&self, requester: &Requester) -> ApiResult<ErasureList> {
        let is_platform_session = requester.session.tenant() == TenantId::PLATFORM;
        let action = if is_platform_session { Action::TenantManage } else { Action::TableManage };
        self.node.authorize(requester, action, requester.session.tenant(), "erasures").await?;
        self.node.audit_view(requester, "erasures").await?;
        let control = self.node.control();
        // After a restore, erasures may refer to tenants that were created after the restore point and do not exist.
        let visible =
            control.erasures.iter().rev().filter(|(_, erasure)| control.tenants.contains_key(&erasure.tenant));
        let visible =
            visible.filter(|(_, erasure)| is_platform_session || erasure.tenant == requester.session.tenant());
        let erasures: Vec<_> =
            visible.map(|(id, erasure)| self.erasure_view(*id, erasure, !is_platform_session)).collect();
        let tenants: BTreeSet<String> = erasures.iter().map(|erasure| erasure.tenant.clone()).collect();
        self.node.audit_tenant_views(requester, "erasures", tenants).await?;
        Ok(ErasureList { erasures, places: Place::ALL.iter().copied().map(Into::into).collect() })
    }

    async fn commit_erasure(&self, change: ErasureChange, draft: AuditDraft) -> ApiResult<ErasureView> {
        match self
            .node
            .propose_control(&ControlCommand::Erase { change, draft })
            .await
            .map_err(control_submit_problem)?
        {
            ControlOutcome::Erasure(id) => {
                let erasure = self.node.control().erasures.get(&id).cloned();
                let erasure = erasure.ok_or_else(|| control_submit_problem(SubmitError::OutcomeUnknown))?;
                let pending_regions = raise_fence_everywhere(&self.node, id, &erasure).await;
                Ok(ErasureView { pending_regions, keys: BTreeMap::new(), ..self.erasure_view(id, &erasure, true) })
            }
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::not_found("tenant")),
        }
    }

    fn erasure_view(&self, id: u64, erasure: &Erasure, with_keys: bool) -> ErasureView {
        let control = self.node.control();
        let tenant = control.tenants.get(&erasure.tenant);
        let all_regions: Vec<RegionId> = self.node.cluster().regions.iter().map(|region| region.id).collect();
        // Regions may have come and gone since the end.
        let mut regions: Vec<RegionId> = match erasure.ended_ms.is_some() && control.topology.is_adopted() {
            true => erasure.regions.keys().copied().collect(),
            false => tenant
                .iter()
                .flat_map(|tenant| erasure.expected_regions(tenant, &control.topology, &all_regions))
                .collect(),
        };
        let removed = regions_removed_during(&control, erasure);
        regions.retain(|region| !removed.contains(region));
        regions.extend(&removed);
        let region = |region: RegionId| {
            let erased = erasure.regions.get(&region);
            let keys_destroyed_ms = keys_destroyed_ms(&control, id, region);
            // Nothing is readable in a removed region whose keys are destroyed.
            let unreadable_ms = keys_destroyed_ms.filter(|_| removed.contains(&region));
            ErasedRegion {
                region: self.node.region_name(region),
                erased_ms: erased.map(|erased| erased.at_ms).or(unreadable_ms),
                audit_values: erased.map(|erased| erased.values),
                keys_destroyed_ms,
                backups_until_ms: erased.and_then(|erased| erased.backups_until_ms),
            }
        };
        let empty = BTreeMap::new();
        let records = if let ErasureScope::Records(records) = &erasure.subject { records } else { &empty };
        let mut keys = BTreeMap::<_, Vec<String>>::new();
        let mut tables = Vec::new();
        for table in control.all_tables(erasure.tenant).filter(|table| with_keys && records.contains_key(&table.id)) {
            keys.entry(table.name.clone()).or_default().extend(records[&table.id].iter().cloned());
            let ids = control.restore_lineage(erasure.tenant, table.id).map(TableId::get).collect();
            tables.push(ErasedTable {
                name: table.name.clone(),
                ids,
                copies: unerased_copies(&control, erasure, table.id),
            });
        }
        let absent = erasure.follow_up.iter().filter(|_| with_keys).flat_map(|follow_up| iter_keys(&follow_up.absent));
        let backups_until_ms = erasure.regions.values().filter_map(|erased| erased.backups_until_ms).max();
        let table_records =
            records.iter().filter(|(table, _)| **table != UNDONE_TABLE && !control.is_bucket(erasure.tenant, **table));
        ErasureView {
            id,
            tenant: tenant.map(|tenant| tenant.name.clone()).unwrap_or_default(),
            whole: erasure.subject == ErasureScope::Tenant,
            records: table_records.map(|(_, keys)| keys.len() as u64).sum(),
            recordings: self.recordings_view(&control, erasure, with_keys),
            keys,
            tables,
            requested_ms: erasure.at_ms,
            begins_ms: erasure.begins_ms,
            deleted: erasure.deleted.is_some(),
            ended_ms: erasure.ended_ms,
            backups_until_ms: backups_until_ms.filter(|_| erasure.ended_ms.is_some()),
            regions: regions.into_iter().map(region).collect(),
            undestroyed_nodes: undestroyed_nodes(&control, id, erasure),
            pending_regions: Vec::new(),
            absent: absent
                .map(|(table, key)| format!("{}/{key}", table_name(&control, erasure.tenant, table)))
                .collect(),
            continues: erasure.follow_up.as_ref().and_then(|follow_up| follow_up.continues),
            verification: verification_view(erasure).or_else(|| legacy_verification_view(&control, id, erasure)),
            request: erasure.follow_up.as_ref().filter(|_| with_keys).and_then(|follow_up| follow_up.request.clone()),
        }
    }
}

pub(super) fn table_name(control: &ControlState, tenant: TenantId, id: TableId) -> String {
    control
        .all_tables(tenant)
        .find(|table| table.id == id)
        .map_or_else(|| "a table that a restore has undone".into(), |table| table.name.clone())
}

/// Returns a data subject's request that restricts a record, other than `own_request`.
pub(super) fn restricting_request<'a>(
    control: &'a ControlState,
    tenant: TenantId,
    (table, key): (TableId, &str),
    own_request: Option<&str>,
) -> Option<&'a str> {
    let restriction = |table| control.register(tenant).get(kind::RESTRICTION, &restriction_id(table, key));
    let open =
        control.related_tables(tenant, table).into_iter().filter_map(restriction).filter(|entry| entry.is_open());
    open.flat_map(|entry| entry.list("request")).find(|request| Some(*request) != own_request)
}

/// Returns the reason to refuse an erasure before any recording is hidden.
fn refusal_reason(control: &ControlState, tenant: &Tenant, plan: &ErasurePlan) -> Option<String> {
    if let Some(reason) = control.retention.holds.get(&tenant.id) {
        return Some(format!("the tenant is under a legal hold ({reason})"));
    }
    let versions =
        plan.recordings.iter().flatten().flat_map(|(id, selector)| selector.versions.iter().map(|key| (*id, &**key)));
    iter_keys(&plan.records).chain(versions).find_map(|record| {
        let request = restricting_request(control, tenant.id, record, plan.follow_up.request.as_deref())?;
        let table = table_name(control, tenant.id, record.0);
        Some(format!("the request {request} restricts one of these records of {table}: `holdfast subjects lift {request}` ends that"))
    })
}

/// Returns whether a search verifies an erasure: it has values to search for, or is about recordings.
pub(super) fn needs_verification(erasure: &Erasure) -> bool {
    let original = erasure.follow_up.as_ref().filter(|follow_up| follow_up.continues.is_none());
    original.is_some_and(|follow_up| follow_up.person.has_values || erasure.recordings.is_some())
}

fn verification_view(erasure: &Erasure) -> Option<VerificationView> {
    let last =
        erasure.follow_up.as_ref().filter(|_| needs_verification(erasure))?.verification.clone().unwrap_or_default();
    Some(VerificationView {
        verified_ms: (last.is_final && last.unsearched.is_empty()).then_some(last.at_ms),
        remains: last.remains.into_iter().map(Into::into).collect(),
        unsearched: last.unsearched.into_iter().collect(),
    })
}

/// Returns an unfinished verification for an erasure from before the fourth release, if it would need another search.
/// Such an erasure has no values to search for.
fn legacy_verification_view(control: &ControlState, id: u64, erasure: &Erasure) -> Option<VerificationView> {
    let is_erased = |(table, key, _): &(TableId, String, String)| {
        let mut tenant_erasures = control.erasures.values().filter(|candidate| candidate.tenant == erasure.tenant);
        tenant_erasures.any(
            |candidate| matches!(&candidate.subject, ErasureScope::Records(keys) if contains_key(keys, *table, key)),
        )
    };
    let has_retained = |recordings: &ErasedRecordings| {
        recordings.retained_count > recordings.retained.len() as u64 || !recordings.retained.iter().all(is_erased)
    };
    let scope = match erasure.subject {
        ErasureScope::Records(_) if erasure.follow_up.is_some() => return None,
        ErasureScope::Records(_) if control.pre_restore_progress.contains_key(&id) => "the restored data",
        ErasureScope::Records(_) if erasure.recordings.as_ref().is_some_and(has_retained) => "the retained recordings",
        _ => return None,
    };
    let reason = format!("{scope}, because an earlier release kept no values to search for: erase again");
    Some(VerificationView { unsearched: vec![reason], ..VerificationView::default() })
}

/// Returns the names of tables that are related to `table` by a copy or restore, and may still have the erased records.
fn unerased_copies(control: &ControlState, erasure: &Erasure, table: TableId) -> Vec<String> {
    // A request covers all relatives, except for the matches that its verification lists.
    if erasure.follow_up.as_ref().is_some_and(|follow_up| follow_up.request.is_some() && follow_up.person.has_values) {
        return Vec::new();
    }
    let tenant = erasure.tenant;
    let relatives = control.related_tables(erasure.tenant, table);
    let keys_in = |item: &Erasure, table| match &item.subject {
        ErasureScope::Records(records) if item.tenant == tenant => records.get(&table).cloned().unwrap_or_default(),
        _ => BTreeSet::new(),
    };
    // A relative is clean if it was made from a state after the request, is destroyed, or has all these keys erased.
    let has_records = |other: &&Table| {
        let is_later = other.id > table
            && control.table_sources.get(&(tenant, other.id)).is_some_and(|item| item.point_in_time_ms > erasure.at_ms);
        let erased =
            || control.erasures.values().flat_map(|candidate| keys_in(candidate, other.id)).collect::<BTreeSet<_>>();
        !is_later
            && !control.is_destroyed(DiscardedData::Table(tenant, other.id))
            && !erased().is_superset(&keys_in(erasure, table))
    };
    let related = control.all_tables(tenant).filter(|other| other.id != table && relatives.contains(&other.id));
    related.filter(has_records).map(|other| other.name.clone()).collect()
}

/// Returns the regions that had to take part in an erasure, and have left the cluster while it was open.
fn regions_removed_during(control: &ControlState, erasure: &Erasure) -> Vec<RegionId> {
    let Some(tenant) = control.tenants.get(&erasure.tenant) else { return Vec::new() };
    let open_period = erasure.at_ms..=erasure.ended_ms.unwrap_or(u64::MAX);
    let former = control.topology.former_regions.iter().filter(|(_, former)| open_period.contains(&former.removed_ms));
    let former: Vec<RegionId> = former.map(|(region, _)| *region).collect();
    erasure.expected_regions(tenant, &control.topology, &former).collect()
}

/// Returns the time from which the disk of a removed node is on record as unreadable.
fn unreadable_since_ms(former: &FormerNode) -> Option<u64> {
    match former.destruction.as_ref().filter(|_| former.is_unreadable())? {
        KeyDestruction::Reported { at_ms: time_ms, .. } | KeyDestruction::Attested { at_ms: time_ms, .. } => {
            Some(former.removed_ms.max(*time_ms))
        }
    }
}

/// Returns the time at which all nodes of a region had destroyed their old keys, in the key rotation for an erasure or
/// at their removal.
fn keys_destroyed_ms(control: &ControlState, erasure: u64, region: RegionId) -> Option<u64> {
    let topology = &control.topology;
    let rotation = control.destroying_rotation(erasure);
    let rotated_ms = |node: NodeId| rotation.and_then(|rotation| rotation.destroyed_ms(node));
    let name = topology.region_name(region);
    let current = topology.nodes_in(region).into_iter().map(rotated_ms);
    let former = topology
        .former_nodes
        .iter()
        .filter(|(_, former)| former.region == name)
        .map(|(node, former)| rotated_ms(*node).or(unreadable_since_ms(former)));
    current
        .chain(former)
        .try_fold(0, |last_ms: u64, time_ms| Some(last_ms.max(time_ms?)))
        .filter(|last_ms| *last_ms > 0)
}

/// Returns the names of the removed nodes whose disks may still have the data of an erasure, with a key that opens it.
fn undestroyed_nodes(control: &ControlState, id: u64, erasure: &Erasure) -> Vec<String> {
    let topology = &control.topology;
    let rotation = control.destroying_rotation(id);
    let allowed = control.tenants.get(&erasure.tenant).into_iter().flat_map(|tenant| &tenant.allowed_regions);
    let earlier = topology.residences.get(&erasure.tenant).into_iter().flat_map(|residence| &residence.former);
    let regions: Vec<String> = allowed.chain(earlier).map(|region| topology.region_name(*region)).collect();
    // All regions store the users of a tenant, and a forgotten one is in no tenant's list any more.
    let is_affected = |region: &String| {
        erasure.subject == ErasureScope::Tenant
            || regions.contains(region)
            || topology.cluster.region_by_name(region).is_none()
    };
    let undestroyed = topology.former_nodes.iter().filter(|(node, former)| {
        let is_done = rotation.is_some_and(|rotation| rotation.destroyed_ms(**node).is_some());
        !is_done && !former.is_unreadable() && is_affected(&former.region)
    });
    undestroyed.map(|(_, former)| former.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_erasure_is_unverified_if_data_was_retained_or_restored() {
        let bucket = TableId::new(1);
        let mut control = ControlState::default();
        let retained = vec![(bucket, "v1".to_owned(), "a lock".to_owned())];
        let earlier = Erasure {
            tenant: TenantId::new(1),
            subject: ErasureScope::Records(KeysByTable::new()),
            at_ms: 1,
            begins_ms: 1,
            deleted: None,
            values: 0,
            has_all_values: true,
            regions: BTreeMap::new(),
            ended_ms: Some(2),
            recordings: Some(ErasedRecordings { retained_count: 1, retained, ..Default::default() }),
            follow_up: None,
        };
        let unsearched = |control: &ControlState, erasure| {
            legacy_verification_view(control, 1, erasure).map(|view| view.unsearched.concat())
        };
        assert!(unsearched(&control, &earlier).unwrap().starts_with("the retained recordings"));
        let subject = ErasureScope::Records([(bucket, ["v1".to_owned()].into())].into());
        let later = Erasure { subject, recordings: None, follow_up: Some(Default::default()), ..earlier.clone() };
        control.erasures.insert(2, Arc::new(later.clone()));
        assert_eq!(unsearched(&control, &earlier), None);
        control.pre_restore_progress.insert(1, Default::default());
        assert!(unsearched(&control, &earlier).unwrap().starts_with("the restored data"));
        assert_eq!(unsearched(&control, &later), None);
    }
}
