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
const LISTED_TABLES_MAX: usize = 5;

/// Returns a subject and a reason for each tenant whose data is missing in one of the selected regions.
pub(crate) fn describe_missing(node: &Node, includes_region: impl Fn(RegionId) -> bool) -> Vec<(String, String)> {
    let control = node.control();
    let describe = |tenant_info: &Arc<Tenant>| {
        let mut regions = tenant_info.allowed_regions.clone();
        regions.retain(|region| {
            includes_region(*region) && control.incomplete_tables(tenant_info, &[*region]).next().is_some()
        });
        let tables: Vec<_> = control.incomplete_tables(tenant_info, &regions).collect();
        let names =
            tables.iter().take(LISTED_TABLES_MAX).map(|table| table.name.as_str()).collect::<Vec<_>>().join(", ");
        let name = &tenant_info.name;
        let suffix = if tables.len() > LISTED_TABLES_MAX { " and others" } else { "" };
        let regions = regions.iter().map(|region| node.region_name(*region)).collect::<Vec<_>>().join(" and ");
        let remedy = match tables.iter().any(|table| control.is_missing_everywhere(tenant_info, table.id)) {
            true => format!(
                "no other region has it, so run `holdfast restore region` as `holdfast backups status` says, which brings \
                 the audit log and events back too, or `holdfast restore tenant {name}`"
            ),
            false => "start all its regions".to_owned(),
        };
        let reason = format!(
            "data of {names}{suffix} is missing in {regions}: {remedy}, or `holdfast tenants accept-loss {name}`"
        );
        (!tables.is_empty()).then(|| (format!("tenant {name}"), reason))
    };
    control.tenants.values().filter(|tenant_info| !control.is_deleted(tenant_info.id)).filter_map(describe).collect()
}

/// Admits the platform's operators and the tenant's own administrators. Returns the tenant and the audited resource.
async fn authorize(node: &Node, requester: &Requester, tenant: &str) -> ApiResult<(Arc<Tenant>, String)> {
    let resource = format!("tenants/{tenant}/missing");
    if requester.session.tenant() == TenantId::PLATFORM {
        node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        return Ok((node.control().tenant(tenant).cloned().ok_or(Problem::not_found("tenant"))?, resource));
    }
    let tenant_info = node.authorize_tenant(requester, tenant).await?;
    node.authorize(requester, Action::TableManage, tenant_info.id, &resource).await?;
    Ok((tenant_info, resource))
}

async fn find_missing(node: &Node, tenant_info: &Tenant) -> MissingData {
    let control = node.control();
    let calls =
        Vec::from_iter(tenant_info.allowed_regions.iter().map(|region| find_lost_files(node, *region, tenant_info.id)));
    let mut missing = MissingData::default();
    let mut ids = BTreeSet::new();
    for (region, lost) in tenant_info.allowed_regions.iter().zip(futures::future::join_all(calls).await) {
        ids.extend(lost.ids.into_iter().filter(|id| !control.is_file_loss_accepted(tenant_info.id, *id)));
        missing.unchecked_regions.extend((!lost.is_complete).then(|| node.region_name(*region)));
    }
    missing.more_files = ids.len().saturating_sub(FILES_MAX) as u64;
    missing.files = ids.into_iter().take(FILES_MAX).map(|id| Id(id).to_string()).collect();
    for table in control.incomplete_tables(tenant_info, &tenant_info.allowed_regions) {
        if control.is_missing_everywhere(tenant_info, table.id) { &mut missing.lost } else { &mut missing.waiting }
            .push(table.name.clone());
    }
    missing
}

pub(super) async fn list(node: &Node, requester: &Requester, tenant: &str) -> ApiResult<MissingData> {
    let (tenant_info, resource) = authorize(node, requester, tenant).await?;
    node.audit_view(requester, &resource).await?;
    Ok(find_missing(node, &tenant_info).await)
}

/// Closes the gaps that the request names, and returns the data that is still missing.
pub(super) async fn resolve(
    node: &Node,
    requester: &Requester,
    tenant: &str,
    request: &NewRecovery,
) -> ApiResult<MissingData> {
    let (tenant_info, resource) = authorize(node, requester, tenant).await?;
    // Only tables and files that really are missing are resolved. So the request is safe to repeat, and reveals nothing
    // about other tables to the platform's operators.
    let control = node.control();
    let missing = find_missing(node, &tenant_info).await;
    let requested = control
        .incomplete_tables(&tenant_info, &tenant_info.allowed_regions)
        .filter(|table| request.tables.contains(&table.name));
    let (tables, names): (BTreeSet<_>, Vec<_>) = requested.map(|table| (table.id, table.name.as_str())).unzip();
    let missing_files = BTreeSet::from_iter(&missing.files);
    let files: BTreeSet<_> = request
        .files
        .iter()
        .filter(|id| missing_files.contains(id))
        .filter_map(|id| Id::parse(id))
        .map(|id| id.0)
        .collect();
    if tables.is_empty() && files.is_empty() {
        return node.audit_view(requester, &resource).await.map(|()| missing);
    }
    let resolution = if request.restored_ms.is_some() { "as restored" } else { "and accept their loss" };
    let effects = vec![format!("serve [{}] and {} files of {tenant} {resolution}", names.join(", "), files.len())];
    let values = serde_json::json!({"tables": names, "files": files.len(), "restored_ms": request.restored_ms});
    let draft = AuditDraft {
        tenant: Some(tenant_info.name.clone()),
        resource: Some(resource),
        values: Some((None, Some(values.to_string()))),
        ..node.caller_draft(requester, audit::Action::TenantRecover)
    };
    let change = GapChange::Closed { tenant: tenant_info.id, tables, files, effects };
    node.submit_control(&ControlCommand::Gaps { change, draft }).await?;
    Ok(find_missing(node, &tenant_info).await)
}
