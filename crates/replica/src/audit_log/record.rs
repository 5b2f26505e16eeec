//! Builds and writes entries of the audit log.

use super::refusals::{RefusalKey, RefusalSeries};
use crate::node::Node;
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use futures::future::try_join_all;
use identity::lockout::counting_address;
use machine::control::ControlState;
use machine::draft::AuditDraft;
use model::id::HexId;
use model::{TenantId, UserId};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The period in which refusals of a kind are counted before their number is written.
const COUNT_PERIOD: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const REASON_CHARACTERS_MAX: usize = 300;
/// The number of entries for tenants that one request writes at once.
const CONCURRENT_ENTRIES_MAX: usize = 64;

/// Returns the draft of an entry about something that the platform does by itself.
pub fn platform_draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    AuditDraft {
        tenant: Some("platform".into()),
        user: Some("detector".into()),
        resource: Some(resource),
        node: node.local.id,
        ..AuditDraft::new(action)
    }
}

impl Node {
    /// Audits a refusal that anybody can repeat without limit. Repeats are only counted: see [`super::refusals`].
    pub async fn audit_repeatable_refusal(
        &self,
        tenant: TenantId,
        address: IpAddr,
        user: Option<UserId>,
        draft: AuditDraft,
    ) -> ApiResult<()> {
        let reason = draft.refused.clone().unwrap_or_default();
        let client = Some((counting_address(address), user));
        let key = RefusalKey { tenant, action: draft.action.clone(), reason, client };
        let now = self.world.clock.monotonic();
        // Only the first of its kind is written now. If that fails, it counts as a repeat, which a later flush writes.
        let Some((key, draft)) = self.refusals.count(now, key, draft) else { return Ok(()) };
        let result = self.write_audit(tenant, draft.clone()).await;
        result.inspect_err(|_| {
            self.refusals.put_back(key, RefusalSeries { started_at: now, repeat_count: 1, first_draft: draft })
        })
    }

    /// Writes one entry with the count of repeats for each series of refusals that is at least `age_min` old.
    async fn flush_refusals(&self, age_min: Duration) {
        let Some(cutoff) = self.world.clock.monotonic().checked_sub(age_min) else { return };
        let mut is_writable = true;
        for (key, series) in
            self.refusals.take_started_by(cutoff).into_iter().filter(|(_, series)| series.repeat_count > 0)
        {
            // If the user is unknown, the login in the first refusal is only what somebody typed.
            let is_known_user = key.client.is_some_and(|(_, user)| user.is_some());
            let draft = AuditDraft {
                refused: Some(format!("{}: {} more within a minute", key.reason, series.repeat_count)),
                user: series.first_draft.user.clone().filter(|_| is_known_user),
                session: None,
                request_id: None,
                values: Some((None, Some(serde_json::json!({"more": series.repeat_count}).to_string()))),
                ..series.first_draft.clone()
            };
            // If one entry cannot be written, the others would fail too.
            is_writable = is_writable && self.write_audit(key.tenant, draft).await.is_ok();
            if !is_writable {
                self.refusals.put_back(key, series);
            }
        }
    }

    /// Audits a read of something other than records.
    pub async fn audit_view(&self, requester: &Requester, resource: &str) -> ApiResult<()> {
        let draft =
            self.resource_draft(requester, audit::Action::View, requester.session.tenant(), resource.to_owned());
        self.write_audit(requester.session.tenant(), draft).await
    }

    /// Audits that a response showed the platform's staff objects of these tenants, in addition to [`Node::audit_view`].
    /// Each tenant gets an entry about `tenants/NAME/{subresource}`, which says nothing of the others.
    pub async fn audit_tenant_views(
        &self,
        requester: &Requester,
        subresource: &str,
        tenants: BTreeSet<String>,
    ) -> ApiResult<()> {
        if requester.session.tenant() != TenantId::PLATFORM {
            return Ok(());
        }
        let control = self.control();
        let is_customer = |name: &String| control.tenant(name).is_some_and(|tenant| tenant.id != TenantId::PLATFORM);
        let customers: Vec<String> = tenants.into_iter().filter(is_customer).collect();
        for chunk in customers.chunks(CONCURRENT_ENTRIES_MAX) {
            let mut writes = Vec::with_capacity(chunk.len());
            for name in chunk {
                let tenant = Some(name.clone());
                let resource = Some(format!("tenants/{name}/{subresource}"));
                let draft = AuditDraft { tenant, resource, ..self.caller_draft(requester, audit::Action::View) };
                writes.push(self.write_audit(TenantId::PLATFORM, draft));
            }
            try_join_all(writes).await?;
        }
        Ok(())
    }

    /// Creates the draft of an action on a resource. An action of the platform's staff is attributed to the affected
    /// tenant: `target`, or else the owner of the resource. Other actions stay with the actor's tenant, so that no
    /// tenant learns the accounts of another.
    fn resource_draft(
        &self,
        requester: &Requester,
        action: audit::Action,
        target: TenantId,
        resource: String,
    ) -> AuditDraft {
        let mut draft = self.caller_draft(requester, action);
        if requester.session.tenant() == TenantId::PLATFORM {
            let control = self.control();
            let affected_tenant =
                if target == TenantId::PLATFORM { resource_tenant(&control, &resource) } else { Some(target) };
            let affected_tenant = affected_tenant.and_then(|id| control.tenants.get(&id));
            draft.tenant = affected_tenant.map(|tenant| tenant.name.clone()).or(draft.tenant);
        }
        AuditDraft { resource: Some(resource), ..draft }
    }

    /// Creates an audit draft for an authenticated caller.
    pub fn caller_draft(&self, requester: &Requester, action: audit::Action) -> AuditDraft {
        let account = requester.session.account();
        AuditDraft {
            tenant: self.tenant_name(account.tenant),
            user: (!self.home_group().machine.has_defect(crate::defects::ACTOR_UNRECORDED))
                .then(|| account.login.as_str().to_owned()),
            session: Some(requester.session.id()),
            address: Some(requester.caller.address.to_canonical().to_string()),
            request_id: Some(HexId::new(requester.caller.request_id).as_str().to_owned()),
            node: self.local.id,
            ..AuditDraft::new(action)
        }
    }

    /// Audits a denied request, and returns the problem to respond with.
    pub async fn deny(&self, requester: &Requester, resource: String, reason: &str, problem: Problem) -> Problem {
        self.deny_for_tenant(requester, requester.session.tenant(), resource, reason, problem).await
    }

    /// Like [`Node::deny`], for a request on a tenant that the resource may not name, such as the tenant of a new
    /// account.
    pub(crate) async fn deny_for_tenant(
        &self,
        requester: &Requester,
        target: TenantId,
        resource: String,
        reason: &str,
        problem: Problem,
    ) -> Problem {
        let draft = self.resource_draft(requester, audit::Action::Denied, target, resource);
        let draft = AuditDraft { refused: Some(reason.into()), ..draft };
        match self.write_audit(requester.session.tenant(), draft).await {
            Ok(()) => problem,
            // The request is denied in any case, but the response is the error of the audit log.
            Err(audit_error) => audit_error,
        }
    }

    /// Audits a refused operation on objects of the platform. Successful operations are audited when they commit.
    pub async fn audit_if_rejected<T>(
        &self,
        requester: &Requester,
        action: audit::Action,
        resource: String,
        result: ApiResult<T>,
    ) -> ApiResult<T> {
        let is_rejection = |problem: &Problem| {
            matches!(
                problem,
                Problem::Invalid { .. }
                    | Problem::Conflict { .. }
                    | Problem::NotFound { .. }
                    | Problem::PreconditionFailed { .. }
                    | Problem::PreconditionRequired
            )
        };
        let Some(problem) = result.as_ref().err().filter(|problem| is_rejection(problem)) else { return result };
        let refused = Some(problem.to_string().chars().take(REASON_CHARACTERS_MAX).collect());
        let draft = AuditDraft { resource: Some(resource), refused, ..self.caller_draft(requester, action) };
        self.write_audit(TenantId::PLATFORM, draft).await?;
        result
    }
}

/// Returns the tenant that owns a resource, if the resource names an existing tenant, account or proposal.
fn resource_tenant(control: &ControlState, resource: &str) -> Option<TenantId> {
    let mut parts = resource.split('/');
    match (parts.next()?, parts.next()?) {
        ("tenants", name) => control.tenant(name).map(|tenant| tenant.id),
        ("users" | "programs", login) => control.user(login).map(|account| account.tenant),
        ("proposals", number) => control.proposals.get(&number.parse::<u64>().ok()?).map(|proposal| proposal.tenant),
        _ => None,
    }
}

/// Writes the counts of repeated refusals until the node stops.
pub async fn run(node: Arc<Node>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        node.flush_refusals(COUNT_PERIOD).await;
    }
}

/// Writes all remaining counts of refusals before the node stops.
pub async fn flush_on_shutdown(node: &Node) {
    node.flush_refusals(Duration::ZERO).await;
}

/// Sets the resource and the new values of an audit draft.
pub fn with_resource_and_values(draft: AuditDraft, resource: String, values: &serde_json::Value) -> AuditDraft {
    AuditDraft { resource: Some(resource), values: Some((None, Some(values.to_string()))), ..draft }
}
