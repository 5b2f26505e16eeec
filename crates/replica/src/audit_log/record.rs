//! Builds and writes entries of the audit log.

use super::refusals::{Kind, Series};
use crate::node::Node;
use api::ApiResult;
use api::problem::Problem;
use api::types::Caller;
use identity::Session;
use identity::lockout::subscriber;
use machine::draft::AuditDraft;
use model::id::Hex;
use model::{TenantId, UserId};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The period in which refusals of a kind are counted before their number is written.
const COUNTED_FOR: Duration = Duration::from_secs(60);
/// The interval at which finished periods are looked for.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The highest number of characters of a reason in the audit log.
const WHY_CHARACTERS_MAX: usize = 300;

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
    /// Records a refusal that anybody can repeat without limit.
    pub async fn record_refusal(
        &self,
        tenant: TenantId,
        address: IpAddr,
        user: Option<UserId>,
        draft: AuditDraft,
    ) -> ApiResult<()> {
        let (why, who) = (draft.refused.clone().unwrap_or_default(), Some((subscriber(address), user)));
        let (kind, now) = (Kind { tenant, action: draft.action.clone(), why, who }, self.world.clock.monotonic());
        let Some((kind, draft)) = self.refusals.count(now, kind, draft) else { return Ok(()) };
        let written = self.record(tenant, draft.clone()).await;
        written.inspect_err(|_| self.refusals.put_back(kind, Series { began: now, more: 1, first: draft }))
    }

    /// Writes the numbers of further refusals for the series that have been counted for this long.
    async fn tell_refusals(&self, counted_for: Duration) {
        let Some(since) = self.world.clock.monotonic().checked_sub(counted_for) else { return };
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
    pub async fn viewed(&self, caller: &Caller, session: &Session, resource: &str) -> ApiResult<()> {
        let draft =
            AuditDraft { resource: Some(resource.to_owned()), ..self.draft(caller, session, audit::Action::View) };
        self.record(session.tenant(), draft).await
    }

    /// Creates an audit draft for an authenticated caller.
    pub fn draft(&self, caller: &Caller, session: &Session, action: audit::Action) -> AuditDraft {
        let account = session.account();
        AuditDraft {
            tenant: self.tenant_name(account.tenant),
            user: Some(account.login.as_str().to_owned()),
            session: Some(session.id()),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(Hex::of(caller.request).as_str().to_owned()),
            node: self.local.id,
            ..AuditDraft::new(action)
        }
    }

    /// Audits a denied request, and returns the problem to answer with.
    pub async fn deny(
        &self,
        caller: &Caller,
        session: &Session,
        resource: String,
        why: &str,
        problem: Problem,
    ) -> Problem {
        let draft = AuditDraft {
            resource: Some(resource),
            refused: Some(why.into()),
            ..self.draft(caller, session, audit::Action::Denied)
        };
        match self.record(session.tenant(), draft).await {
            Ok(()) => problem,
            // If the denial cannot be recorded, the request is still denied, but the response is the error of the audit
            // log.
            Err(unrecorded) => unrecorded,
        }
    }

    /// Audits a refused operation on objects of the platform. Successful operations are audited when they commit.
    pub async fn audit_refusal<T>(
        &self,
        caller: &Caller,
        session: &Session,
        action: audit::Action,
        resource: String,
        done: ApiResult<T>,
    ) -> ApiResult<T> {
        let is_judged = |problem: &Problem| {
            matches!(
                problem,
                Problem::Invalid { .. }
                    | Problem::Conflict { .. }
                    | Problem::NotFound { .. }
                    | Problem::PreconditionFailed { .. }
                    | Problem::PreconditionRequired
            )
        };
        let Some(problem) = done.as_ref().err().filter(|problem| is_judged(problem)) else { return done };
        let refused = Some(problem.to_string().chars().take(WHY_CHARACTERS_MAX).collect());
        let draft = AuditDraft { resource: Some(resource), refused, ..self.draft(caller, session, action) };
        self.record(TenantId::PLATFORM, draft).await?;
        done
    }
}

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        node.tell_refusals(COUNTED_FOR).await;
    }
}

/// Writes all numbers before a node stops.
pub async fn close(node: &Node) {
    node.tell_refusals(Duration::ZERO).await;
}

/// Adds to an audit draft what was requested.
pub fn described(draft: AuditDraft, resource: String, values: &serde_json::Value) -> AuditDraft {
    AuditDraft { resource: Some(resource), values: Some((None, Some(values.to_string()))), ..draft }
}
