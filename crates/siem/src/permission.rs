//! The permission checks that the topics share.

use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use model::TenantId;
use replica::Node;

/// Checks and audits access to alerts. Returns the tenant whose alerts the session may see, or `None` for all.
pub(crate) async fn authorise_alert_read(
    node: &Node,
    requester: &Requester,
    resource: &str,
) -> ApiResult<Option<String>> {
    node.authorize(requester, Action::IncidentRead, requester.session.tenant(), resource).await?;
    node.audit_view(requester, resource).await?;
    if requester.session.tenant() == TenantId::PLATFORM {
        return Ok(None);
    }
    node.tenant_name(requester.session.tenant()).map(Some).ok_or(Problem::not_found("tenant"))
}

/// Checks and audits a read. Incidents may name several tenants, so only the platform's SOC may see them.
pub(crate) async fn authorise_read(node: &Node, requester: &Requester, resource: &str) -> ApiResult<()> {
    node.authorize(requester, Action::IncidentRead, TenantId::PLATFORM, resource).await?;
    node.audit_view(requester, resource).await
}

pub(crate) async fn authorise_manage(node: &Node, requester: &Requester, resource: &str) -> ApiResult<()> {
    node.authorize(requester, Action::IncidentManage, TenantId::PLATFORM, resource).await.map(|_| ())
}

/// Refuses to store a tenant's input in the platform's records, which replicate everywhere, unless the tenant allows
/// all regions. Applies only under the safeguard `baseline`, because earlier releases allowed it.
pub(crate) fn check_all_regions_allowed(node: &Node, tenant: TenantId, record_kind: &str) -> ApiResult<()> {
    let control = node.control();
    let cluster = node.cluster();
    let is_restricted = tenant != TenantId::PLATFORM && control.has_baseline();
    let Some(tenant) = control.tenants.get(&tenant).filter(|_| is_restricted) else { return Ok(()) };
    let Some(region) = cluster.regions.iter().find(|region| !tenant.allows_region(region.id)) else { return Ok(()) };
    Err(Problem::conflict(format!(
        "{record_kind} are stored in all regions, and allowed_regions lacks {}",
        region.name
    )))
}
