//! The permissions on registers and measures. They follow from existing actions, so no role needs a new one.

use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use model::{Tenant, TenantId};
use replica::Node;
use std::sync::Arc;

/// The actions of administrators, auditors and the SOC. The first names the role in a refusal.
pub(crate) const READER_ACTIONS: [Action; 3] = [Action::AuditRead, Action::UserManage, Action::IncidentRead];

/// Checks that a session has one of the actions in its own tenant, and audits a refusal.
pub(crate) async fn permit_any(
    node: &Node,
    requester: &Requester,
    actions: &[Action],
    resource: &str,
) -> ApiResult<()> {
    let capability = node.capability(&requester.session);
    let session_tenant = requester.session.tenant();
    let permitted = actions.iter().find(|action| capability.check_tenant(**action, session_tenant).is_ok());
    let action = permitted.or(actions.first()).ok_or(Problem::Internal)?;
    node.authorize(requester, *action, session_tenant, resource).await.map(drop)
}

/// Checks that a session may read the registers and measures of its own tenant.
pub(crate) async fn permit_reading(node: &Node, requester: &Requester, resource: &str) -> ApiResult<()> {
    permit_any(node, requester, &READER_ACTIONS, resource).await
}

/// Checks a read about a tenant, by default the session's own, and audits it. The platform's staff may name any tenant;
/// `None` is returned if they name none or their own, which stands for the whole cluster.
pub(crate) async fn authorize_scope(
    node: &Node,
    requester: &Requester,
    tenant_name: Option<&str>,
    resource: &str,
) -> ApiResult<Option<Arc<Tenant>>> {
    permit_reading(node, requester, resource).await?;
    let control = node.control();
    let session_tenant = requester.session.tenant();
    let tenant = match tenant_name {
        None => control.tenants.get(&session_tenant).cloned().ok_or(Problem::not_found("tenant"))?,
        Some(name) if session_tenant == TenantId::PLATFORM => {
            control.tenant(name).cloned().ok_or(Problem::not_found("tenant"))?
        }
        Some(name) => node.authorize_tenant(requester, name).await?,
    };
    let resource =
        if tenant.id == session_tenant { resource.to_owned() } else { format!("tenants/{}/{resource}", tenant.name) };
    node.audit_view(requester, &resource).await?;
    Ok((tenant.id != TenantId::PLATFORM).then_some(tenant))
}
