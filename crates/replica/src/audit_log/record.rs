//! Builds and writes entries of the audit log.

use super::refusals::{Kind, Series};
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
const ENTRIES_AT_ONCE: usize = 64;

/// Returns the draft of an entry about something that the platform does by itself.
pub fn draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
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
    pub async fn record_refusal(
        &self,
        tenant: TenantId,
        address: IpAddr,
        user: Option<UserId>,
        draft: AuditDraft,
    ) -> ApiResult<()> {
        let why = draft.refused.clone().unwrap_or_default();
        let who = Some((counting_address(address), user));
        let kind = Kind { tenant, action: draft.action.clone(), why, who };
        let now = self.world.clock.monotonic();
        // Only the first of its kind is written now. If that fails, it counts as a repeat, which a later flush writes.
        let Some((kind, draft)) = self.refusals.count(now, kind, draft) else { return Ok(()) };
        let written = self.record(tenant, draft.clone()).await;
        written.inspect_err(|_| self.refusals.put_back(kind, Series { began: now, more: 1, first: draft }))
    }

    /// Writes one entry with the count of repeats for each series of refusals that is at least `age_min` old.
    async fn flush_refusals(&self, age_min: Duration) {
        let Some(since) = self.world.clock.monotonic().checked_sub(age_min) else { return };
        let mut is_writable = true;
        for (kind, series) in self.refusals.take(since).into_iter().filter(|(_, series)| series.more > 0) {
            // If the user is unknown, the login in the first refusal is only what somebody typed.
            let is_user = kind.who.is_some_and(|(_, user)| user.is_some());
            let draft = AuditDraft {
                refused: Some(format!("{}: {} more within a minute", kind.why, series.more)),
                user: series.first.user.clone().filter(|_| is_user),
                session: None,
                request_id: None,
                values: Some((None, Some(serde_json::json!({"more": series.more}).to_string()))),
                ..series.first.clone()
            };
            // If one entry cannot be written, the others would fail too.
            is_writable = is_writable && self.record(kind.tenant, draft).await.is_ok();
            if !is_writable {
                self.refusals.put_back(kind, series);
            }
        }
    }

    /// Audits a read of something other than records.
    pub async fn viewed(&self, who: &Requester, resource: &str) -> ApiResult<()> {
        let draft = self.draft_about(who, audit::Action::View, who.session.tenant(), resource.to_owned());
        self.record(who.session.tenant(), draft).await
    }

    /// Audits that a response showed the platform's staff objects of these tenants, in addition to [`Node::viewed`].
    /// Each tenant gets an entry about `tenants/NAME/{subresource}`, which says nothing of the others.
    pub async fn viewed_tenants(&self, who: &Requester, what: &str, tenants: BTreeSet<String>) -> ApiResult<()> {
        if who.session.tenant() != TenantId::PLATFORM {
            return Ok(());
        }
        let control = self.control();
        let is_other = |name: &String| control.tenant(name).is_some_and(|tenant| tenant.id != TenantId::PLATFORM);
        let others: Vec<String> = tenants.into_iter().filter(is_other).collect();
        for some in others.chunks(ENTRIES_AT_ONCE) {
            let mut writes = Vec::with_capacity(some.len());
            for name in some {
                let tenant = Some(name.clone());
                let resource = Some(format!("tenants/{name}/{what}"));
                let draft = AuditDraft { tenant, resource, ..self.draft(who, audit::Action::View) };
                writes.push(self.record(TenantId::PLATFORM, draft));
            }
            try_join_all(writes).await?;
        }
        Ok(())
    }

    /// Creates the draft of an action on a resource. An action of the platform's staff is attributed to the affected
    /// tenant: `target`, or else the owner of the resource. Other actions stay with the actor's tenant, so that no
    /// tenant learns the accounts of another.
    fn draft_about(&self, who: &Requester, action: audit::Action, target: TenantId, resource: String) -> AuditDraft {
        let mut draft = self.draft(who, action);
        if who.session.tenant() == TenantId::PLATFORM {
            let control = self.control();
            let concerned = if target == TenantId::PLATFORM { tenant_of(&control, &resource) } else { Some(target) };
            let concerned = concerned.and_then(|id| control.tenants.get(&id));
            draft.tenant = concerned.map(|tenant| tenant.name.clone()).or(draft.tenant);
        }
        AuditDraft { resource: Some(resource), ..draft }
    }

    /// Creates an audit draft for an authenticated caller.
    pub fn draft(&self, who: &Requester, action: audit::Action) -> AuditDraft {
        let account = who.session.account();
        AuditDraft {
            tenant: self.tenant_name(account.tenant),
            user: (!self.home().machine.has_defect(crate::defects::ACTOR_UNRECORDED))
                .then(|| account.login.as_str().to_owned()),
            session: Some(who.session.id()),
            address: Some(who.caller.address.to_canonical().to_string()),
            request_id: Some(HexId::new(who.caller.request_id).as_str().to_owned()),
            node: self.local.id,
            ..AuditDraft::new(action)
        }
    }

    /// Audits a denied request, and returns the problem to respond with.
    pub async fn deny(&self, who: &Requester, resource: String, why: &str, problem: Problem) -> Problem {
        self.deny_in(who, who.session.tenant(), resource, why, problem).await
    }

    /// Like [`Node::deny`], for a request on a tenant that the resource need not name, such as that of a new account.
    pub(crate) async fn deny_in(
        &self,
        who: &Requester,
        target: TenantId,
        resource: String,
        why: &str,
        problem: Problem,
    ) -> Problem {
        let draft = self.draft_about(who, audit::Action::Denied, target, resource);
        let draft = AuditDraft { refused: Some(why.into()), ..draft };
        match self.record(who.session.tenant(), draft).await {
            Ok(()) => problem,
            // The request is denied in any case, but the response is the error of the audit log.
            Err(unrecorded) => unrecorded,
        }
    }

    /// Audits a refused operation on objects of the platform. Successful operations are audited when they commit.
    pub async fn audit_refusal<T>(
        &self,
        who: &Requester,
        action: audit::Action,
        resource: String,
        done: ApiResult<T>,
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
        let Some(problem) = done.as_ref().err().filter(|problem| is_rejection(problem)) else { return done };
        let refused = Some(problem.to_string().chars().take(REASON_CHARACTERS_MAX).collect());
        let draft = AuditDraft { resource: Some(resource), refused, ..self.draft(who, action) };
        self.record(TenantId::PLATFORM, draft).await?;
        done
    }
}

/// Returns the tenant that owns a resource, if the resource names an existing tenant, account or proposal.
fn tenant_of(control: &ControlState, resource: &str) -> Option<TenantId> {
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
pub async fn close(node: &Node) {
    node.flush_refusals(Duration::ZERO).await;
}

/// Sets the resource and the new values of an audit draft.
pub fn described(draft: AuditDraft, resource: String, values: &serde_json::Value) -> AuditDraft {
    AuditDraft { resource: Some(resource), values: Some((None, Some(values.to_string()))), ..draft }
}
