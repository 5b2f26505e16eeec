//! Checks that incidents would be noticed, reach people, and be reported in time. Findings name nobody.

use super::Incidents;
use super::escalation::policy::policy_document;
use super::escalation::reach::unreached;
use super::outbox::page::PAGE;
use crate::rules::canary::RULE_OF_RECORDINGS;
use api::ApiResult;
use detection::Severity;
use model::duration::MINUTE_MS;

/// The time for which a sink for pages may fail before that counts.
const WAITING_MS_MAX: u64 = MINUTE_MS;

impl Incidents {
    /// Checks that each required rule of this node alerts on canary events.
    pub async fn check_rules(&self, has_recordings: bool) -> ApiResult<Result<String, String>> {
        let rules = self.rules.borrow().rules.clone();
        let mut silent = self.canaries.lock().await.silent(&self.node, rules).await?;
        silent.retain(|name| has_recordings || *name != RULE_OF_RECORDINGS);
        Ok(match silent.is_empty() {
            true => Ok("each required rule alerts on canary events, and has a runbook".into()),
            false => Err(format!("these rules are missing, silenced or without a runbook: {}", silent.join(", "))),
        })
    }

    /// Checks the policy, and that the sinks for pages take what they are sent.
    pub fn check_paging(&self) -> ApiResult<Result<String, String>> {
        if self.has_rejected_pages()? {
            return Ok(Err("pages were not delivered, and nobody has replayed or deleted them".into()));
        }
        for sink in self.sinks.current().iter().filter(|sink| sink.can_page()) {
            let waiting = self.waiting_notices(Some(sink.name()))?;
            if waiting.iter().any(|one| one.key.starts_with(PAGE) && one.since_ms + WAITING_MS_MAX < self.node.now_ms())
            {
                return Ok(Err("pages have been waiting for their sink for more than a minute".into()));
            }
        }
        self.check_escalation()
    }

    /// Checks that a policy escalates the severe incidents of all tenants, and that this node can page its contacts.
    pub fn check_escalation(&self) -> ApiResult<Result<String, String>> {
        let Some(document) = policy_document(&self.node)? else {
            return Ok(Err("there is no escalation policy".into()));
        };
        let config = document.config().unwrap_or_default();
        let general = config.policies.iter().find(|one| one.tenants.is_empty() && one.severity_min <= Severity::High);
        Ok(match (general, unreached(&config, &self.sinks.current()).len()) {
            (None, _) => Err("no policy covers the incidents of high severity of all tenants".into()),
            (Some(policy), _) if policy.steps.len() < 2 && policy.fallback.is_empty() => {
                Err("nobody else is paged if the first step is not acknowledged".into())
            }
            (Some(_), 0) => Ok(format!("revision {} of the policy has a sink for each contact", document.revision)),
            (Some(_), count) => Err(format!("contacts that no sink can page: {count}")),
        })
    }

    /// Returns the number of reporting deadlines that have passed without a report.
    pub async fn overdue_reports(&self, now_ms: u64) -> ApiResult<usize> {
        let count = |engine: &incidents::IncidentEngine| {
            let clocks = engine.iter().filter(|incident| !incident.is_settled()).flat_map(|incident| &incident.clocks);
            clocks.filter(|clock| clock.is_open() && clock.due_ms < now_ms).count()
        };
        self.cache.look(count).await
    }
}
