//! Checks that incidents would be noticed, reach people, and be reported in time. Findings name nobody.

use super::Incidents;
use super::escalation::policy::{active_mutes, load_policy};
use super::escalation::reachability::{paged_addresses, unreachable_contacts};
use super::outbox::page::PAGE_KEY_PREFIX;
use crate::rules::canary::required_rules;
use api::ApiResult;
use detection::Severity;
use incidents::escalation::{Policy, Target};
use incidents::mute::MuteSubject;
use model::TenantId;
use model::duration::MINUTE_MS;
use pipeline::sink::{Notification, Topic};

/// The time for which a sink for pages may fail before that counts.
const WAITING_MS_MAX: u64 = MINUTE_MS;

/// The observation that lists the ids of the tenants for which a required rule is silent. No tenant reads it.
pub const SILENCED_OBSERVATION: &str = "silenced-tenants";
/// The number of tenant ids that fit into that observation. If more tenants are affected, the check fails for all
/// tenants.
const SILENCED_MAX: usize = 80;

/// The result of a check: the evidence if it has passed, or else the reason why it has failed.
pub type CheckResult = Result<String, String>;

impl Incidents {
    /// Checks that each required rule alerts on canary events, and is not muted. Also returns the text of [`SILENCED_OBSERVATION`].
    pub async fn check_rules(&self, is_shadowed: bool) -> ApiResult<(CheckResult, String)> {
        let rules = self.rules.borrow().rules.clone();
        let control = self.node.control();
        let mut silent =
            self.canaries.lock().await.silent_rules_by_tenant(&self.node, rules.clone(), is_shadowed).await?;
        for mute in active_mutes(&self.node)? {
            let is_muted = |name: &&str| {
                rules
                    .built_in(name)
                    .is_some_and(|header| mute.subject == MuteSubject::Rule(header.reference.id.clone()))
            };
            let tenant = mute.tenant.as_ref().and_then(|name| control.tenant_ids.get(&**name).copied());
            silent
                .entry(tenant.unwrap_or(TenantId::PLATFORM))
                .or_default()
                .extend(required_rules(&self.node).filter(is_muted));
        }
        silent.retain(|_, names| !names.is_empty());
        let finding = match silent.get(&TenantId::PLATFORM).or(silent.values().nth(SILENCED_MAX)) {
            None => Ok("each required rule alerts on canary events, and has a runbook".into()),
            Some(names) => Err(format!("these rules are missing, silenced or without a runbook: {}", names.join(", "))),
        };
        Ok((finding, Vec::from_iter(silent.keys().take(SILENCED_MAX).map(|id| id.get().to_string())).join(" ")))
    }

    /// Sends a test page through each sink that the policy needs. Returns whether all have taken it.
    async fn send_test_pages(&self) -> ApiResult<bool> {
        let config = load_policy(&self.node)?.and_then(|document| document.parse().ok()).unwrap_or_default();
        let at_ms = self.node.now_ms();
        let page = Notification {
            key: format!("test/{}/{at_ms}", self.node.region.name),
            topic: Topic::Page,
            tenant: "platform".into(),
            at_ms,
            severity: Severity::Informational,
            subject: "Test page: nothing needs to be done".into(),
            to: Vec::new(),
            body: r#"{"test":true}"#.into(),
        };
        for sink in self.sinks.current().iter() {
            let Some(to) = paged_addresses(&config, &**sink) else { continue };
            let page = Notification { to, ..page.clone() };
            // Retry once: a single failed request should not fail the measure.
            if sink.send_test_page(&page).await.is_err()
                && let Err(refused) = sink.send_test_page(&page).await
            {
                tracing::warn!(sink = sink.name(), ?refused, "a test page was not delivered");
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the policy, and that the sinks for pages take what they are sent.
    pub async fn check_paging(&self) -> ApiResult<CheckResult> {
        if self.has_rejected_pages()? {
            return Ok(Err("pages were not delivered, and nobody has replayed or deleted them".into()));
        }
        for sink in self.sinks.current().iter().filter(|sink| sink.can_page()) {
            let waiting = self.waiting_notifications(Some(sink.name()))?;
            if waiting.iter().any(|notification| {
                notification.key.starts_with(PAGE_KEY_PREFIX)
                    && notification.since_ms + WAITING_MS_MAX < self.node.now_ms()
            }) {
                return Ok(Err("pages have been waiting for their sink for more than a minute".into()));
            }
        }
        if self.node.control().has_baseline() && !self.send_test_pages().await? {
            return Ok(Err("a test page was not delivered".into()));
        }
        self.check_escalation()
    }

    /// Checks that a policy escalates the severe incidents of all tenants, and that this node can page its contacts.
    pub fn check_escalation(&self) -> ApiResult<CheckResult> {
        let Some(document) = load_policy(&self.node)? else {
            return Ok(Err("there is no escalation policy".into()));
        };
        let config = document.parse().unwrap_or_default();
        if !config.always_pages("", Severity::High) {
            return Ok(Err(
                "no policy covers the incidents of high severity of all tenants, whatever their risk".into()
            ));
        }
        // A policy for some tenants, or for critical incidents only, comes before the general one.
        let severe = Vec::from_iter(config.policies.iter().filter(|policy| {
            let mut tenants = policy.tenants.iter().map(|name| &**name).chain([""]);
            let is_first = |tenant, severity| {
                config.policy(tenant, severity).is_some_and(|candidate| candidate.name == policy.name)
            };
            tenants.any(|tenant| is_first(tenant, Severity::High) || is_first(tenant, Severity::Critical))
        }));
        let control = self.node.control();
        let now_ms = self.node.now_ms();
        let has_left = |login: &str| control.user(login).is_some_and(|account| account.disabled);
        let is_staffed = |targets: &[Target]| {
            let mut recipients = targets.iter().flat_map(|target| config.resolve(target, now_ms));
            recipients
                .any(|candidate| !candidate.channels.is_empty() && !candidate.person.as_deref().is_some_and(has_left))
        };
        let staffed_steps = |policy: &Policy| {
            let step_targets = policy.steps.iter().map(|step| &step.notify).chain([&policy.fallback]);
            step_targets.filter(|targets| is_staffed(targets)).count()
        };
        Ok(
            match (
                severe.into_iter().map(staffed_steps).min(),
                unreachable_contacts(&config, &self.sinks.current()).len(),
            ) {
                (None | Some(0), _) => {
                    Err("a policy would page nobody now: its people have left, or none is on call".into())
                }
                (Some(1), _) => Err("nobody else is paged if the first step is not acknowledged".into()),
                (_, 0) => Ok(format!("revision {} of the policy has a sink for each contact", document.revision)),
                (_, count) => Err(format!("contacts that no sink can page: {count}")),
            },
        )
    }

    /// Returns the number of reporting deadlines that have passed without a report.
    pub async fn overdue_reports(&self, now_ms: u64) -> ApiResult<usize> {
        let count = |engine: &incidents::IncidentEngine| {
            let deadlines =
                engine.iter().filter(|incident| !incident.is_settled()).flat_map(|incident| &incident.deadlines);
            deadlines.filter(|deadline| deadline.is_open() && deadline.due_ms < now_ms).count()
        };
        self.cache.read(count).await
    }
}
