//! Requests for escalation: the policy, the people on call and the running escalations.

use super::policy::{PolicyDocument, VERSION, load_policy};
use super::reachability::unreachable_contacts;
use crate::incidents::Incidents;
use crate::permission::{authorise_manage, authorise_read};
use crate::types::{ApplyPolicy, EscalationList, EscalationView, OnCallList, OnCallView, PolicyView};
use api::ApiResult;
use api::problem::{Problem, Violation};
use api::types::{Etag, Precondition, Requester};
use incidents::escalation::{EscalationConfig, EscalationRun, RunStatus, StopReason};
use machine::command::WriteCondition;
use machine::control::platform;
use machine::draft::AuditDraft;

const WARNINGS_MAX: usize = 100;
/// The highest number of escalations in a response.
const LISTED_MAX: usize = 500;

impl PolicyDocument {
    fn into_view(self, topic: &Incidents) -> ApiResult<PolicyView> {
        let etag = Etag::new(self.revision.to_string()).ok_or(Problem::Internal)?;
        let config = self.parse().unwrap_or_default();
        let unreachable = unreachable_contacts(&config, &topic.sinks.current()).into_iter();
        let unreachable = unreachable.map(|(policy, contact)| format!("policy {policy}: no sink can page {contact}"));
        let unknown = config.policies.iter().flat_map(|policy| &policy.tenants).chain(&config.join_by_tenant);
        let unknown = unknown.filter(|tenant| topic.node.control().tenant(tenant).is_none());
        let unknown = unknown.map(|tenant| format!("there is no tenant {tenant}"));
        let warnings = config.warnings().into_iter().chain(unreachable).chain(unknown).take(WARNINGS_MAX).collect();
        let Self { revision, text, by, at_ms, why, .. } = self;
        Ok(PolicyView { revision, text, by, applied_ms: at_ms, why, warnings, etag })
    }
}

impl Incidents {
    pub async fn escalation_policy(&self, requester: &Requester) -> ApiResult<PolicyView> {
        authorise_read(&self.node, requester, "escalation/policy").await?;
        load_policy(&self.node)?.ok_or(Problem::not_found("policy"))?.into_view(self)
    }

    /// Replaces the escalation policy if the new one is valid and the precondition holds. As with records, replacing an
    /// existing policy needs a precondition.
    pub async fn apply_escalation_policy(
        &self,
        requester: &Requester,
        request: ApplyPolicy,
        precondition: Precondition,
    ) -> ApiResult<PolicyView> {
        let resource = "escalation/policy";
        authorise_manage(&self.node, requester, resource).await?;
        let result = self.replace_policy(requester, request, precondition).await;
        self.node.audit_if_rejected(requester, audit::Action::EscalationPolicy, resource.to_owned(), result).await
    }

    /// Lists who is on call at a time; now if `at_ms` is `None`.
    pub async fn on_call(&self, requester: &Requester, at_ms: Option<u64>) -> ApiResult<OnCallList> {
        authorise_read(&self.node, requester, "escalation/on-call").await?;
        let at_ms = at_ms.unwrap_or_else(|| self.node.world.clock.wall_ms());
        let config = match load_policy(&self.node)? {
            Some(document) => document.parse().unwrap_or_default(),
            None => EscalationConfig::default(),
        };
        let schedules = config.schedules.values().map(|schedule| {
            let next = schedule.next_hand_over(at_ms);
            OnCallView {
                schedule: schedule.name.to_string(),
                login: schedule.on_call(at_ms).map(str::to_owned),
                until_ms: next.map(|(until_ms, _)| until_ms),
                next: next.and_then(|(_, login)| login).map(str::to_owned),
            }
        });
        Ok(OnCallList { at_ms, schedules: schedules.collect() })
    }

    pub async fn list_escalations(&self, requester: &Requester) -> ApiResult<EscalationList> {
        authorise_read(&self.node, requester, "escalations").await?;
        let runs = self.node.json_records::<EscalationRun>(platform::ESCALATIONS, "")?;
        let mut runs: Vec<EscalationRun> = runs.into_iter().map(|(_, _, run)| run).collect();
        runs.sort_by_key(|run| {
            let is_over = matches!(run.status, RunStatus::Stopped(_));
            (is_over, std::cmp::Reverse(run.started_ms), run.incident)
        });
        Ok(EscalationList { escalations: runs.into_iter().take(LISTED_MAX).map(escalation_view).collect() })
    }

    async fn replace_policy(
        &self,
        requester: &Requester,
        request: ApplyPolicy,
        precondition: Precondition,
    ) -> ApiResult<PolicyView> {
        // Revisions count from 1, so 0 means that there is no policy yet.
        let current = load_policy(&self.node)?.map_or(0, |document| document.revision);
        let is_current = |tags: &[Etag]| tags.iter().any(|tag| tag.as_str() == current.to_string());
        let is_satisfied = match &precondition {
            Precondition::Unstated if current > 0 => return Err(Problem::PreconditionRequired),
            Precondition::Unstated => true,
            Precondition::Exists => current > 0,
            Precondition::Absent => current == 0,
            Precondition::Matches(tags) => current > 0 && is_current(tags),
            Precondition::Differs(tags) => !is_current(tags),
            Precondition::ExistsOtherwise(tags) => current > 0 && !is_current(tags),
            // No header gives a filter.
            Precondition::If(..) => false,
        };
        if !is_satisfied {
            return Err(Problem::PreconditionFailed { operation: None });
        }
        let document = PolicyDocument {
            version: VERSION,
            revision: current + 1,
            text: request.text,
            by: requester.session.account().login.as_str().to_owned(),
            at_ms: self.node.now_ms(),
            why: request.why,
        };
        document.parse().map_err(|errors| {
            let violation = |error: &incidents::escalation::PolicyError| Violation {
                at: format!("line {}", error.line),
                message: error.reason.to_string(),
            };
            Problem::Invalid { violations: errors.iter().map(violation).collect() }
        })?;
        let resource = Some(format!("escalation/policy/{}", document.revision));
        let draft = AuditDraft { resource, ..self.node.caller_draft(requester, audit::Action::EscalationPolicy) };
        let key = PolicyDocument::key(document.revision);
        // A concurrent change uses the same key, so that only one of them succeeds.
        match self.node.store_json(platform::POLICIES, key, WriteCondition::Absent, &document, draft).await {
            Err(Problem::Conflict { .. }) => Err(Problem::PreconditionFailed { operation: None }),
            other => other.and_then(|()| document.into_view(self)),
        }
    }
}

fn escalation_view(run: EscalationRun) -> EscalationView {
    let (status, stopped_by) = match run.status {
        RunStatus::Running => ("running", None),
        RunStatus::Muted => ("quiet", None),
        RunStatus::NoPolicy => ("no_policy", None),
        RunStatus::Exhausted => ("exhausted", None),
        RunStatus::Stopped(StopReason::Acknowledged) => ("stopped", Some("acknowledged")),
        RunStatus::Stopped(StopReason::Ended) => ("stopped", Some("ended")),
        RunStatus::Stopped(StopReason::Merged) => ("stopped", Some("merged")),
    };
    EscalationView {
        incident: run.incident.to_string(),
        policy: run.policy.map(|name| name.to_string()),
        standing: status.to_owned(),
        stopped_by: stopped_by.map(str::to_owned),
        begun_ms: run.started_ms,
        round: run.reached.map(|reached| reached.round + 1),
        step: run.reached.map(|reached| reached.step + 1),
        told: run.notified,
        acknowledge_by_ms: run.reached.map(|reached| reached.acknowledge_by_ms),
        sent: run.sent.len() as u64,
    }
}
