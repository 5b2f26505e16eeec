//! The permission checks that the topics share.

use api::ApiResult;
use api::problem::Problem;
use api::types::Caller;
use identity::{Action, Session};
use model::TenantId;
use replica::Node;

/// Checks and audits access to alerts. Returns the tenant whose alerts the session may see, or `None` for all.
pub(crate) async fn may_see_alerts(
    node: &Node,
    caller: &Caller,
    session: &Session,
    what: &str,
) -> ApiResult<Option<String>> {
    node.permit(caller, session, Action::IncidentRead, session.tenant(), what).await?;
    node.viewed(caller, session, what).await?;
    if session.tenant() == TenantId::PLATFORM {
        return Ok(None);
    }
    node.tenant_name(session.tenant()).map(Some).ok_or(Problem::not_found("tenant"))
}

pub(crate) async fn may_see(node: &Node, caller: &Caller, session: &Session, what: &str) -> ApiResult<()> {
    // Incidents may name several tenants, so that only the platform's SOC may see them.
    node.permit(caller, session, Action::IncidentRead, TenantId::PLATFORM, what).await?;
    node.viewed(caller, session, what).await
}

pub(crate) async fn may_manage(node: &Node, caller: &Caller, session: &Session, what: &str) -> ApiResult<()> {
    node.permit(caller, session, Action::IncidentManage, TenantId::PLATFORM, what).await.map(|_| ())
}
