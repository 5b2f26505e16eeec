//! Checks that incidents would be noticed, reach people, and be reported in time. Findings name nobody.

use super::Incidents;
use super::escalation::policy::policy_document;
use super::escalation::reach::unreached;
use api::ApiResult;
use detection::Severity;

impl Incidents {
    /// Checks that this node has these rules, each out of shadow and with a runbook.
    pub fn check_rules(&self, names: &[&str]) -> Result<String, String> {
        let rules = self.rules.borrow().rules.clone();
        let is_ready = |name: &str| rules.header(name).is_some_and(|header| !header.shadow && header.runbook.is_some());
        let lacking: Vec<&str> = names.iter().copied().filter(|name| !is_ready(name)).collect();
        match lacking.is_empty() {
            true => Ok(format!("these rules are loaded, each with a runbook: {}", names.join(", "))),
            false => Err(format!("these rules are missing, in shadow or without a runbook: {}", lacking.join(", "))),
        }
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
            (Some(_), 0) => Ok(format!("revision {} of the policy reaches everybody", document.revision)),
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
