//! Tenant data that regions are missing after a loss: its lines in the status, and the requests that list and resolve
//! it.

use crate::types::{MissingData, NewRecovery};
use api::types::Requester;
use api::{ApiResult, Problem};
use identity::Action;
use machine::control::ControlCommand;
use machine::control::gaps::GapChange;
use machine::draft::AuditDraft;
use model::{RegionId, Tenant, TenantId};
use recordings::Id;
use replica::Node;
use replica::backlog::find_lost_files;
use std::collections::BTreeSet;
use std::sync::Arc;

const FILES_MAX: usize = 10_000;
/// The maximum number of tables that a line of the status lists.
const NAMED_MAX: usize = 5;

/// Returns a subject and a reason for each tenant whose data is missing in one of the selected regions.
pub(crate) fn reasons(node: &Node, counts: impl Fn(RegionId) -> bool) -> Vec<(String, String)> {
    let control = node.control();
    let reason = |owner: &Arc<Tenant>| {
        let mut regions = owner.allowed_regions.clone();
        regions.retain(|region| counts(*region) && control.incomplete_tables(owner, &[*region]).next().is_some());
        let tables: Vec<_> = control.incomplete_tables(owner, &regions).collect();
        let names = tables.iter().take(NAMED_MAX).map(|table| table.name.as_str()).collect::<Vec<_>>().join(", ");
        let name = &owner.name;
        let more = if tables.len() > NAMED_MAX { " and others" } else { "" };
        let regions = regions.iter().map(|region| node.region_name(*region)).collect::<Vec<_>>().join(" and ");
        let remedy = match tables.iter().any(|table| control.is_missing_everywhere(owner, table.id)) {
            true => format!(
                "no other region has it, so run `holdfast restore region` as `holdfast backups status` says, which brings \
                 the audit log and events back too, or `holdfast restore tenant {name}`"
            ),
            false => "start all its regions".to_owned(),
        };
        let why = format!(
            "data of {names}{more} is missing in {regions}: {remedy}, or `holdfast tenants accept-loss {name}`"
        );
        (!tables.is_empty()).then(|| (format!("tenant {name}"), why))
    };
    control.tenants.values().filter(|owner| !control.is_deleted(owner.id)).filter_map(reason).collect()
}

/// Admits the platform's operators and the tenant's own administrators. Returns the tenant and the audited resource.
async fn permitted(node: &Node, who: &Requester, tenant: &str) -> ApiResult<(Arc<Tenant>, String)> {
    let resource = format!("tenants/{tenant}/missing");
    if who.session.tenant() == TenantId::PLATFORM {
        node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        return Ok((node.control().tenant(tenant).cloned().ok_or(Problem::not_found("tenant"))?, resource));
    }
    let owner = node.authorize_tenant(who, tenant).await?;
    node.authorize(who, Action::TableManage, owner.id, &resource).await?;
    Ok((owner, resource))
}

async fn find(node: &Node, owner: &Tenant) -> MissingData {
    let control = node.control();
    let calls = Vec::from_iter(owner.allowed_regions.iter().map(|region| find_lost_files(node, *region, owner.id)));
    let mut found = MissingData::default();
    let mut ids = BTreeSet::new();
    for (region, lost) in owner.allowed_regions.iter().zip(futures::future::join_all(calls).await) {
        ids.extend(lost.ids.into_iter().filter(|id| !control.is_file_abandoned(owner.id, *id)));
        found.unchecked_regions.extend((!lost.is_complete).then(|| node.region_name(*region)));
    }
    found.more_files = ids.len().saturating_sub(FILES_MAX) as u64;
    found.files = ids.into_iter().take(FILES_MAX).map(|id| Id(id).to_string()).collect();
    for table in control.incomplete_tables(owner, &owner.allowed_regions) {
        if control.is_missing_everywhere(owner, table.id) { &mut found.lost } else { &mut found.waiting }
            .push(table.name.clone());
    }
    found
}

pub(super) async fn list(node: &Node, who: &Requester, tenant: &str) -> ApiResult<MissingData> {
    let (owner, resource) = permitted(node, who, tenant).await?;
    node.audit_view(who, &resource).await?;
    Ok(find(node, &owner).await)
}

/// Closes the gaps that the request names, and returns the data that is still missing.
pub(super) async fn settle(
    node: &Node,
    who: &Requester,
    tenant: &str,
    request: &NewRecovery,
) -> ApiResult<MissingData> {
    let (owner, resource) = permitted(node, who, tenant).await?;
    // Only what is missing counts: the request is safe to repeat, and tells the platform nothing of other tables.
    let control = node.control();
    let found = find(node, &owner).await;
    let named =
        control.incomplete_tables(&owner, &owner.allowed_regions).filter(|table| request.tables.contains(&table.name));
    let (tables, names): (BTreeSet<_>, Vec<_>) = named.map(|table| (table.id, table.name.as_str())).unzip();
    let absent = BTreeSet::from_iter(&found.files);
    let files: BTreeSet<_> =
        request.files.iter().filter(|id| absent.contains(id)).filter_map(|id| Id::parse(id)).map(|id| id.0).collect();
    if tables.is_empty() && files.is_empty() {
        return node.audit_view(who, &resource).await.map(|()| found);
    }
    let how = if request.restored_ms.is_some() { "as restored" } else { "and accept their loss" };
    let effects = vec![format!("serve [{}] and {} files of {tenant} {how}", names.join(", "), files.len())];
    let values = serde_json::json!({"tables": names, "files": files.len(), "restored_ms": request.restored_ms});
    let draft = AuditDraft {
        tenant: Some(owner.name.clone()),
        resource: Some(resource),
        values: Some((None, Some(values.to_string()))),
        ..node.caller_draft(who, audit::Action::TenantRecover)
    };
    let change = GapChange::Closed { tenant: owner.id, tables, files, effects };
    node.submit_control(&ControlCommand::Gaps { change, draft }).await?;
    Ok(find(node, &owner).await)
}
