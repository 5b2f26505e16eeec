//! The permission checks that the topics share.

use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use model::TenantId;
use replica::Node;

/// Checks and audits access to alerts. Returns the tenant whose alerts the session may see, or `None` for all.
pub(crate) async fn may_see_alerts(node: &Node, who: &Requester, resource: &str) -> ApiResult<Option<String>> {
    node.authorize(who, Action::IncidentRead, who.session.tenant(), resource).await?;
    node.audit_view(who, resource).await?;
    if who.session.tenant() == TenantId::PLATFORM {
        return Ok(None);
    }
    node.tenant_name(who.session.tenant()).map(Some).ok_or(Problem::not_found("tenant"))
}

/// Checks and audits a read. Incidents may name several tenants, so only the platform's SOC may see them.
pub(crate) async fn may_see(node: &Node, who: &Requester, resource: &str) -> ApiResult<()> {
    node.authorize(who, Action::IncidentRead, TenantId::PLATFORM, resource).await?;
    node.audit_view(who, resource).await
}

pub(crate) async fn may_manage(node: &Node, who: &Requester, resource: &str) -> ApiResult<()> {
    node.authorize(who, Action::IncidentManage, TenantId::PLATFORM, resource).await.map(|_| ())
}

/// Refuses to store a tenant's input in the platform's records, which replicate everywhere, unless the tenant allows
/// all regions. Applies only under the safeguard `baseline`, because earlier releases allowed it.
pub(crate) fn may_store_everywhere(node: &Node, tenant: TenantId, what: &str) -> ApiResult<()> {
    let control = node.control();
    let cluster = node.cluster();
    let is_bound = tenant != TenantId::PLATFORM && control.has_baseline();
    let Some(tenant) = control.tenants.get(&tenant).filter(|_| is_bound) else { return Ok(()) };
    let Some(region) = cluster.regions.iter().find(|region| !tenant.allows_region(region.id)) else { return Ok(()) };
    Err(Problem::conflict(format!("{what} are stored in all regions, and allowed_regions lacks {}", region.name)))
}
