//! The guard's view of a real node.

use crate::guard::GuardHost;
use api::types::Caller;
use api::{ApiResult, Gateway, Problem, UnavailableReason};
use http::Extensions;
use machine::draft::AuditDraft;
use model::TenantId;
use replica::Node;
use replica::problems::RETRY_AFTER;
use std::sync::Arc;
use std::time::Duration;

pub struct NodeHost {
    pub node: Arc<Node>,
    pub gateway: Arc<dyn Gateway>,
}

#[async_trait::async_trait]
impl GuardHost for NodeHost {
    fn wall_ms(&self) -> u64 {
        self.node.world.clock.wall_ms()
    }

    fn request_id(&self) -> u128 {
        self.gateway.request_id()
    }

    fn has_bucket(&self, tenant: TenantId, name: &str) -> bool {
        self.node.control().tenants.get(&tenant).is_some_and(|owner| owner.bucket(name).is_some())
    }

    fn has_legacy_defaults(&self) -> bool {
        self.node.control().has_legacy_defaults()
    }

    fn secret(&self, access_key: &str) -> ApiResult<Option<String>> {
        // A node that is starting must not tell clients that their keys are wrong.
        self.node.session_keys().ok_or_else(replica::problems::starting_problem)?;
        Ok(self.node.s3_secret(access_key))
    }

    async fn authenticate(&self, caller: Caller, is_write: bool, extensions: &mut Extensions) -> ApiResult<TenantId> {
        if is_write && self.gateway.is_region_closing() {
            let detail = "this region is being removed: use another; nothing was done";
            return Err(Problem::unavailable(UnavailableReason::ShuttingDown, detail, RETRY_AFTER));
        }
        let requester = self.gateway.authenticate(caller).await?;
        let tenant = requester.session.tenant();
        extensions.insert(requester);
        Ok(tenant)
    }

    async fn audit_refusal(&self, caller: Caller, reason: &'static str) -> ApiResult<()> {
        // Anybody can name any key, so the entry blames no account.
        let draft = AuditDraft {
            refused: Some(reason.into()),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(format!("{:032x}", caller.request_id)),
            node: self.node.local.id,
            ..AuditDraft::new(audit::Action::SessionRefused)
        };
        self.node.audit_repeatable_refusal(TenantId::PLATFORM, caller.address, None, draft).await
    }

    fn record_request(&self, method: &'static str, operation: &str, status: u16, elapsed: Duration) {
        self.gateway.record_metrics(method, operation, status, elapsed);
    }

    fn count_transfer(&self, tenant: TenantId, bytes: u64) {
        self.gateway.record_traffic(tenant, bytes);
    }
}
