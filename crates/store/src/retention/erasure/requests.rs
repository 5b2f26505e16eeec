//! Handlers for deleting and restoring tenants, and for erasing records. [`super::task`] does the erasing.
//!
//! Invariant: legal holds and restrictions are checked on an up-to-date control plane before any recording is hidden.
//! The audit entry of an erasure request has counts, never keys.

use super::parse::{Order, parse};
use super::task::delete_at_once;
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

const ELECTION_WAIT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Retention {
    /// Deletes a tenant: nobody sees it any more, and later its data is erased.
    pub async fn delete_tenant(&self, who: &Requester, name: &str) -> ApiResult<ErasureView> {
        let resource = format!("tenants/{name}");
        self.node.authorize(who, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let found =
            self.node.control().tenant(name).filter(|tenant| tenant.id != TenantId::PLATFORM).map(|tenant| tenant.id);
        let tenant = found.ok_or(Problem::not_found("tenant"))?;
        let draft = self.node.caller_draft(who, audit::Action::TenantDelete);
        let draft = AuditDraft { resource: Some(resource), ..draft };
        let control = self.node.control();
        if let Some(bucket) = buckets::find_locked(&*self.buckets, &control, DiscardedData::Tenant(tenant)).await? {
            let reason = format!("the bucket {bucket} has a recording under a retention or a legal hold");
            return Err(self.refuse(draft, reason).await);
        }
        self.begin_erasure(ErasureChange::Tenant(tenant), draft).await
    }

    /// Restores a deleted tenant during its grace period.
    pub async fn restore_tenant(&self, who: &Requester, name: &str) -> ApiResult<TenantView> {
        let resource = format!("tenants/{name}");
        self.node.authorize(who, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let control = self.node.control();
        let found = control.tenant_ids.get(name).filter(|tenant| control.is_deleted(**tenant));
        let tenant = *found.ok_or(Problem::not_found("deleted tenant"))?;
        let draft = self.node.caller_draft(who, audit::Action::TenantRestore);
        let draft = AuditDraft { resource: Some(resource), ..draft };
        let command = ControlCommand::Erase { change: ErasureChange::Undelete(tenant), draft };
        match self.node.propose_control(&command).await.map_err(control_submit_problem)? {
            ControlOutcome::Tenant(tenant) => Ok(tenant_view(&self.node, &tenant)),
            _ => Err(Problem::conflict("the grace period has expired: its data is being erased")),
        }
    }

    pub async fn erase(&self, who: &Requester, name: &str, request: NewErasure) -> ApiResult<ErasureView> {
        let owner = self.node.authorize_tenant(who, name).await?;
        let resource = format!("tenants/{name}/erasures");
        self.node.authorize(who, Action::TableManage, owner.id, &resource).await?;
        let mut order = parse(&self.node, &owner, request)?;
        order.follow_up.absent = self.absent(&owner, &order.records).await;
        order.add_copies(&self.node.control(), owner.id);
        self.carry_out(&owner, order, self.node.caller_draft(who, audit::Action::RecordErase)).await
    }

    /// Returns the keys under which this region has neither a record nor its deletion, as far as it can tell.
    pub async fn absent(&self, owner: &Tenant, records: &KeysByTable) -> KeysByTable {
        let node = &self.node;
        let data = self.node.tenant_group(owner.id);
        let mut absent = KeysByTable::new();
        if node.serves(owner.id)
            && node.check_residency(owner).is_ok()
            && let Some(index) = data.group.read_index().await
            && replica::wait::wait_for_index(data, index).await.is_ok()
        {
            for (table, key) in iter_keys(records) {
                let row =
                    data.machine.read_store().get(machine::keys::DATA, &machine::keys::record(owner.id, table, key));
                if row.is_ok_and(|row| row.is_none()) {
                    insert_key(&mut absent, table, key);
                }
            }
        }
        absent
    }

    /// Waits until this node has all earlier decisions of the control plane, and returns the confirmed time. Like a
    /// proposal, it waits for an election.
    pub async fn catch_up(&self) -> ApiResult<u64> {
        let until = Instant::now() + ELECTION_WAIT;
        while Instant::now() < until {
            if let Some(now_ms) = self.node.confirmed_now_ms().await {
                return Ok(now_ms);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(control_submit_problem(SubmitError::NoLeader))
    }

    /// Starts an erasure. The caller has checked the permission of the actor that `draft` names.
    pub async fn carry_out(&self, owner: &Arc<Tenant>, order: Order, draft: AuditDraft) -> ApiResult<ErasureView> {
        // A node that lags would miss a restriction.
        let now_ms = self.catch_up().await?;
        let control = self.node.control();
        let resource = format!("tenants/{}/erasures", owner.name);
        // The entry has only counts: the audit log would keep the keys longer than anything else.
        let counts = order.records.iter().map(|(table, keys)| (table_name(&control, owner.id, *table), keys.len()));
        let mut values = serde_json::json!(counts.collect::<BTreeMap<_, _>>());
        if let Some(reason) = obstacle(&control, owner, &order) {
            return Err(self.refuse(with_resource_and_values(draft, resource, &values), reason).await);
        }
        let Order { mut records, recordings, mut follow_up } = order;
        let mut found = None;
        // The clock of the node that has searched may be ahead.
        follow_up.searched_ms = follow_up.searched_ms.min(now_ms);
        if let Some(wanted) = recordings {
            let found = found.insert(self.withdraw(&draft, owner, wanted, &mut records).await?);
            values["recordings.erased"] = found.versions.into();
            values["recordings.retained"] = found.retained_count.into();
        }
        if follow_up.continues.is_some() && records.is_empty() {
            return Err(Problem::conflict("none of the remaining recordings can be erased yet"));
        }
        let change = ErasureChange::WithFollowUp(owner.id, records, found, follow_up.into());
        self.begin_erasure(change, with_resource_and_values(draft, resource, &values)).await
    }

    /// Audits a refusal where the control plane audits its own, and returns the problem to respond with.
    async fn refuse(&self, draft: AuditDraft, reason: String) -> Problem {
        let command = ControlCommand::Audit(AuditDraft { refused: Some(reason.clone()), ..draft });
        self.node.propose_control(&command).await.map_or_else(control_submit_problem, |_| Problem::conflict(reason))
    }

    /// Lists the erasures that the session may see, newest first.
    pub async fn erasures(&self, who: &Requester) -> ApiResult<ErasureList> {
        let is_of_platform = who.session.tenant() == TenantId::PLATFORM;
        let action = if is_of_platform { Action::TenantManage } else { Action::TableManage };
        self.node.authorize(who, action, who.session.tenant(), "erasures").await?;
        self.node.audit_view(who, "erasures").await?;
        let control = self.node.control();
        // After a restore, erasures may refer to tenants that were created after the restore point and do not exist.
        let seen = control.erasures.iter().rev().filter(|(_, erasure)| control.tenants.contains_key(&erasure.tenant));
        let seen = seen.filter(|(_, erasure)| is_of_platform || erasure.tenant == who.session.tenant());
        let erasures: Vec<_> = seen.map(|(id, erasure)| self.erasure_view(*id, erasure, !is_of_platform)).collect();
        let tenants: BTreeSet<String> = erasures.iter().map(|erasure| erasure.tenant.clone()).collect();
        self.node.audit_tenant_views(who, "erasures", tenants).await?;
        Ok(ErasureList { erasures, places: Place::ALL.iter().copied().map(Into::into).collect() })
    }

    async fn begin_erasure(&self, change: ErasureChange, draft: AuditDraft) -> ApiResult<ErasureView> {
        match self
            .node
            .propose_control(&ControlCommand::Erase { change, draft })
            .await
            .map_err(control_submit_problem)?
        {
            ControlOutcome::Erasure(id) => {
                let begun = self.node.control().erasures.get(&id).cloned();
                let begun = begun.ok_or_else(|| control_submit_problem(SubmitError::OutcomeUnknown))?;
                let pending_regions = delete_at_once(&self.node, id, &begun).await;
                Ok(ErasureView { pending_regions, keys: BTreeMap::new(), ..self.erasure_view(id, &begun, true) })
            }
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::not_found("tenant")),
        }
    }

    fn erasure_view(&self, id: u64, erasure: &Erasure, with_keys: bool) -> ErasureView {
        let control = self.node.control();
        let owner = control.tenants.get(&erasure.tenant);
        let all: Vec<RegionId> = self.node.cluster().regions.iter().map(|region| region.id).collect();
        // Regions may have come and gone since the end.
        let mut regions: Vec<RegionId> = match erasure.ended_ms.is_some() && control.topology.is_adopted() {
            true => erasure.regions.keys().copied().collect(),
            false => owner.iter().flat_map(|owner| erasure.expected_regions(owner, &control.topology, &all)).collect(),
        };
        let removed = removed_meanwhile(&control, erasure);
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
        let nothing = BTreeMap::new();
        let records = if let ErasureScope::Records(records) = &erasure.subject { records } else { &nothing };
        let mut keys = BTreeMap::<_, Vec<String>>::new();
        let mut tables = Vec::new();
        for table in control.all_tables(erasure.tenant).filter(|table| with_keys && records.contains_key(&table.id)) {
            keys.entry(table.name.clone()).or_default().extend(records[&table.id].iter().cloned());
            let ids = control.restore_lineage(erasure.tenant, table.id).map(TableId::get).collect();
            tables.push(ErasedTable { name: table.name.clone(), ids, copies: copies(&control, erasure, table.id) });
        }
        let absent = erasure.follow_up.iter().filter(|_| with_keys).flat_map(|follow_up| iter_keys(&follow_up.absent));
        let until = erasure.regions.values().filter_map(|erased| erased.backups_until_ms).max();
        let of_tables =
            records.iter().filter(|(table, _)| **table != UNDONE_TABLE && !control.is_bucket(erasure.tenant, **table));
        ErasureView {
            id,
            tenant: owner.map(|owner| owner.name.clone()).unwrap_or_default(),
            whole: erasure.subject == ErasureScope::Tenant,
            records: of_tables.map(|(_, keys)| keys.len() as u64).sum(),
            recordings: self.recordings_view(&control, erasure, with_keys),
            keys,
            tables,
            requested_ms: erasure.at_ms,
            begins_ms: erasure.begins_ms,
            deleted: erasure.deleted.is_some(),
            ended_ms: erasure.ended_ms,
            backups_until_ms: until.filter(|_| erasure.ended_ms.is_some()),
            regions: regions.into_iter().map(region).collect(),
            undestroyed_nodes: undestroyed_nodes(&control, id, erasure),
            pending_regions: Vec::new(),
            absent: absent
                .map(|(table, key)| format!("{}/{key}", table_name(&control, erasure.tenant, table)))
                .collect(),
            continues: erasure.follow_up.as_ref().and_then(|follow_up| follow_up.continues),
            verification: verification(erasure).or_else(|| unverifiable(&control, id, erasure)),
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
pub(super) fn restricted_by<'a>(
    control: &'a ControlState,
    tenant: TenantId,
    (table, key): (TableId, &str),
    own: Option<&str>,
) -> Option<&'a str> {
    let of = |table| control.register(tenant).get(kind::RESTRICTION, &restriction_id(table, key));
    let open = control.related_tables(tenant, table).into_iter().filter_map(of).filter(|entry| entry.is_open());
    open.flat_map(|entry| entry.list("request")).find(|request| Some(*request) != own)
}

/// Returns the reason to refuse an erasure before any recording is hidden.
fn obstacle(control: &ControlState, owner: &Tenant, order: &Order) -> Option<String> {
    if let Some(reason) = control.retention.holds.get(&owner.id) {
        return Some(format!("the tenant is under a legal hold ({reason})"));
    }
    let versions = order.recordings.iter().flatten().flat_map(|(id, one)| one.versions.iter().map(|key| (*id, &**key)));
    iter_keys(&order.records).chain(versions).find_map(|record| {
        let request = restricted_by(control, owner.id, record, order.follow_up.request.as_deref())?;
        let table = table_name(control, owner.id, record.0);
        Some(format!("the request {request} restricts one of these records of {table}: `holdfast subjects lift {request}` ends that"))
    })
}

/// Returns whether a search verifies an erasure: it has values to search for, or is about recordings.
pub(super) fn is_followed(erasure: &Erasure) -> bool {
    let own = erasure.follow_up.as_ref().filter(|follow_up| follow_up.continues.is_none());
    own.is_some_and(|follow_up| follow_up.person.has_values || erasure.recordings.is_some())
}

fn verification(erasure: &Erasure) -> Option<VerificationView> {
    let last = erasure.follow_up.as_ref().filter(|_| is_followed(erasure))?.verification.clone().unwrap_or_default();
    Some(VerificationView {
        verified_ms: (last.is_final && last.unsearched.is_empty()).then_some(last.at_ms),
        remains: last.remains.into_iter().map(Into::into).collect(),
        unsearched: last.unsearched.into_iter().collect(),
    })
}

/// Returns an unfinished verification for an erasure from before the fourth release, if it would need another search.
/// Such an erasure has no values to search for.
fn unverifiable(control: &ControlState, id: u64, erasure: &Erasure) -> Option<VerificationView> {
    let is_erased = |(table, key, _): &(TableId, String, String)| {
        let mut own = control.erasures.values().filter(|one| one.tenant == erasure.tenant);
        own.any(|one| matches!(&one.subject, ErasureScope::Records(keys) if contains_key(keys, *table, key)))
    };
    let has_retained = |found: &ErasedRecordings| {
        found.retained_count > found.retained.len() as u64 || !found.retained.iter().all(is_erased)
    };
    let what = match erasure.subject {
        ErasureScope::Records(_) if erasure.follow_up.is_some() => return None,
        ErasureScope::Records(_) if control.pre_restore_progress.contains_key(&id) => "the restored data",
        ErasureScope::Records(_) if erasure.recordings.as_ref().is_some_and(has_retained) => "the retained recordings",
        _ => return None,
    };
    let why = format!("{what}, because an earlier release kept no values to search for: erase again");
    Some(VerificationView { unsearched: vec![why], ..VerificationView::default() })
}

/// Returns the names of tables that are related to `table` by a copy or restore, and may still have the erased records.
fn copies(control: &ControlState, erasure: &Erasure, table: TableId) -> Vec<String> {
    // A request covers all relatives, except for the matches that its verification lists.
    if erasure.follow_up.as_ref().is_some_and(|follow_up| follow_up.request.is_some() && follow_up.person.has_values) {
        return Vec::new();
    }
    let tenant = erasure.tenant;
    let relatives = control.related_tables(erasure.tenant, table);
    let keys_in = |of: &Erasure, table| match &of.subject {
        ErasureScope::Records(records) if of.tenant == tenant => records.get(&table).cloned().unwrap_or_default(),
        _ => BTreeSet::new(),
    };
    // A relative is clean if it was made from a state after the request, is destroyed, or has all these keys erased.
    let has_records = |other: &&Table| {
        let is_later = other.id > table
            && control.table_sources.get(&(tenant, other.id)).is_some_and(|of| of.point_in_time_ms > erasure.at_ms);
        let erased = || control.erasures.values().flat_map(|one| keys_in(one, other.id)).collect::<BTreeSet<_>>();
        !is_later
            && !control.is_destroyed(DiscardedData::Table(tenant, other.id))
            && !erased().is_superset(&keys_in(erasure, table))
    };
    let others = control.all_tables(tenant).filter(|other| other.id != table && relatives.contains(&other.id));
    others.filter(has_records).map(|other| other.name.clone()).collect()
}

/// Returns the regions that had to take part in an erasure, and have left the cluster while it was open.
fn removed_meanwhile(control: &ControlState, erasure: &Erasure) -> Vec<RegionId> {
    let Some(owner) = control.tenants.get(&erasure.tenant) else { return Vec::new() };
    let open = erasure.at_ms..=erasure.ended_ms.unwrap_or(u64::MAX);
    let former = control.topology.former_regions.iter().filter(|(_, former)| open.contains(&former.removed_ms));
    let former: Vec<RegionId> = former.map(|(region, _)| *region).collect();
    erasure.expected_regions(owner, &control.topology, &former).collect()
}

/// Returns the time from which the disk of a removed node is on record as unreadable.
fn unreadable_since_ms(former: &FormerNode) -> Option<u64> {
    match former.destruction.as_ref().filter(|_| former.is_unreadable())? {
        KeyDestruction::Reported { at_ms, .. } | KeyDestruction::Attested { at_ms, .. } => {
            Some(former.removed_ms.max(*at_ms))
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
    let present = topology.nodes_in(region).into_iter().map(rotated_ms);
    let former = topology
        .former_nodes
        .iter()
        .filter(|(_, former)| former.region == name)
        .map(|(node, former)| rotated_ms(*node).or(unreadable_since_ms(former)));
    present.chain(former).try_fold(0, |last_ms: u64, at_ms| Some(last_ms.max(at_ms?))).filter(|last_ms| *last_ms > 0)
}

/// Returns the names of the removed nodes whose disks may still have the data of an erasure, with a key that opens it.
fn undestroyed_nodes(control: &ControlState, id: u64, erasure: &Erasure) -> Vec<String> {
    let topology = &control.topology;
    let rotation = control.destroying_rotation(id);
    let allowed = control.tenants.get(&erasure.tenant).into_iter().flat_map(|owner| &owner.allowed_regions);
    let earlier = topology.residences.get(&erasure.tenant).into_iter().flat_map(|residence| &residence.former);
    let regions: Vec<String> = allowed.chain(earlier).map(|region| topology.region_name(*region)).collect();
    // All regions store the users of a tenant, and a forgotten one is in no tenant's list any more.
    let is_concerned = |region: &String| {
        erasure.subject == ErasureScope::Tenant
            || regions.contains(region)
            || topology.cluster.region_by_name(region).is_none()
    };
    let left = topology.former_nodes.iter().filter(|(node, former)| {
        let is_done = rotation.is_some_and(|rotation| rotation.destroyed_ms(**node).is_some());
        !is_done && !former.is_unreadable() && is_concerned(&former.region)
    });
    left.map(|(_, former)| former.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_erasure_is_open_while_it_retains_recordings_and_after_a_restore() {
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
        let open =
            |control: &ControlState, erasure| unverifiable(control, 1, erasure).map(|view| view.unsearched.concat());
        assert!(open(&control, &earlier).unwrap().starts_with("the retained recordings"));
        let subject = ErasureScope::Records([(bucket, ["v1".to_owned()].into())].into());
        let later = Erasure { subject, recordings: None, follow_up: Some(Default::default()), ..earlier.clone() };
        control.erasures.insert(2, Arc::new(later.clone()));
        assert_eq!(open(&control, &earlier), None);
        control.pre_restore_progress.insert(1, Default::default());
        assert!(open(&control, &earlier).unwrap().starts_with("the restored data"));
        assert_eq!(open(&control, &later), None);
    }
}
