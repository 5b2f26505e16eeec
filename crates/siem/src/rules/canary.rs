//! Sends synthetic audit events through the rules that the measures need. They run in a detector of their own, so no
//! alert is stored and no incident opens.

use api::ApiResult;
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::normalise::normalise;
use detection::rules::RuleSet;
use detection::{RawEvent, SourceKind};
use model::TenantId;
use model::duration::HOUR_MS;
use replica::Node;
use replica::wait::run_blocking;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The rule that a cluster needs only once a customer has a bucket. Rules from before recordings lack it.
const RECORDINGS_RULE: &str = "mass_download";
/// The factor by which an operator may raise a built-in threshold.
const THRESHOLD_FACTOR_MAX: usize = 10;

/// An action, its outcome, and how often the built-in rule needs it.
type Burst = (&'static str, &'static str, usize);

/// The rules for break-ins, disclosure, loss, disasters and broken measures.
const REQUIRED_RULES: [(&str, &[Burst]); 8] = [
    ("api_brute_force_succeeded", &[("login.failed", "failure", 5), ("login", "success", 1)]),
    ("cross_tenant_probe", &[("denied", "denied", 10)]),
    ("bulk_export", &[("record.read", "success", 1_000)]),
    ("tenant_deleted", &[("tenant.delete", "success", 1)]),
    ("backup_overdue", &[("backup.overdue", "failure", 1)]),
    ("replication_silence", &[("replication.silence", "failure", 1)]),
    ("measure_broken", &[("control.break", "failure", 1)]),
    (RECORDINGS_RULE, &[("recording.listen", "success", 200)]),
];

/// The number of tenants whose events are tried in one call. The others follow in the next ones.
const TENANTS_PER_CHECK_MAX: usize = 25;

/// The last result for each tenant, with its time. It is renewed after an hour, since a filter can depend on the time.
#[derive(Default)]
pub(crate) struct CanaryResults {
    rules: Weak<RuleSet>,
    results: BTreeMap<TenantId, (u64, Vec<&'static str>)>,
}

impl CanaryResults {
    /// Returns the required rules that raise no alert for a tenant, or have no runbook. While changed rules run
    /// in shadow, the earlier ones are live, so their failures still count.
    pub async fn silent_rules_by_tenant(
        &mut self,
        node: &Node,
        rules: Arc<RuleSet>,
        has_shadow_rules: bool,
    ) -> ApiResult<BTreeMap<TenantId, Vec<&'static str>>> {
        let control = node.control();
        let region = node.region.name.clone();
        let now_ms = node.now_ms();
        if !std::mem::replace(&mut self.rules, Arc::downgrade(&rules)).ptr_eq(&self.rules) {
            self.results.values_mut().for_each(|(at_ms, _)| *at_ms = 0);
        }
        let checked_ms = |id: TenantId| self.results.get(&id).map_or(0, |(at_ms, _)| *at_ms);
        let keeps_result =
            |id: TenantId| has_shadow_rules && self.results.get(&id).is_some_and(|(_, silent)| !silent.is_empty());
        let mut due: Vec<_> = control
            .tenants
            .values()
            .filter(|candidate| now_ms.abs_diff(checked_ms(candidate.id)) > HOUR_MS && !keeps_result(candidate.id))
            .cloned()
            .collect();
        due.sort_by_key(|tenant| checked_ms(tenant.id));
        due.truncate(TENANTS_PER_CHECK_MAX);
        if !due.is_empty() {
            let results = move || {
                Vec::from_iter(due.iter().map(|candidate| {
                    (candidate.id, (now_ms, silent_rules(&rules, (&region, &candidate.name), now_ms)))
                }))
            };
            self.results.extend(run_blocking(results).await?);
        }
        let needed: Vec<_> = required_rules(node).collect();
        Ok(self
            .results
            .iter()
            .map(|(id, (_, silent))| (*id, silent.iter().copied().filter(|name| needed.contains(name)).collect()))
            .collect())
    }
}

/// Returns the names of the rules that this cluster needs.
pub(crate) fn required_rules(node: &Node) -> impl Iterator<Item = &'static str> {
    let has_recordings = node.control().has_recordings();
    REQUIRED_RULES.into_iter().map(|(name, _)| name).filter(move |name| has_recordings || *name != RECORDINGS_RULE)
}

fn silent_rules(rules: &Arc<RuleSet>, region_and_tenant: (&str, &str), now_ms: u64) -> Vec<&'static str> {
    let raises_alert = |name: &str, bursts: &[Burst]| {
        rules.built_in(name).filter(|header| header.runbook.is_some()).is_some_and(|header| {
            let mut effects = [1, THRESHOLD_FACTOR_MAX]
                .into_iter()
                .flat_map(|factor| simulate(rules, bursts, factor, region_and_tenant, now_ms));
            effects.any(|effect| matches!(effect, Effect::Alert(alert) if alert.rule.id == header.reference.id))
        })
    };
    REQUIRED_RULES.into_iter().filter(|(name, bursts)| !raises_alert(name, bursts)).map(|(name, _)| name).collect()
}

fn simulate(
    rules: &Arc<RuleSet>,
    bursts: &[Burst],
    factor: usize,
    (region, tenant): (&str, &str),
    mut now_ms: u64,
) -> Vec<Effect> {
    let mut detector = Detector::new(Arc::clone(rules), DetectorOptions::default());
    let mut effects = Vec::new();
    for (action, outcome, _) in bursts.iter().flat_map(|burst| std::iter::repeat_n(burst, burst.2 * factor)) {
        now_ms += 1;
        let entry = json!({
            "time_ms": now_ms, "region": region, "action": action, "outcome": outcome, "tenant": tenant,
            "user": "canary", "address": "192.0.2.1",
            "resource": format!("tenants/{tenant}/tables/calls/records/{now_ms}"),
        });
        let bytes = entry.to_string().into();
        if let Ok(event) =
            normalise(&RawEvent { source: SourceKind::Audit, received_ms: now_ms, position: None, bytes })
        {
            detector.step(now_ms, Input::Event(event), &mut effects);
        }
    }
    detector.finish(now_ms, &mut effects);
    effects
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::source::RuleSource;

    fn silent_with_exception(rule: &str, excepted: &str) -> Vec<&'static str> {
        let filter = format!(
            "title: An exception\nlogsource: {{product: holdfast, service: audit}}\n\
             filter: {{rules: [{rule}], one: {{{excepted}}}, condition: not one}}\n"
        );
        let (rules, errors) = RuleSource::pack().with_exceptions(vec![("one.yml".into(), filter)]).load().unwrap();
        assert!(errors.is_empty(), "{errors:?}");
        silent_rules(&Arc::new(rules), ("eu", "acme"), 1_800_000_000_000)
    }

    #[test]
    fn rule_self_test_fails_only_for_overly_broad_exceptions() {
        assert_eq!(silent_with_exception("record_read", "actor.user.name: ann"), [""; 0]);
        assert_eq!(silent_with_exception("record_read", "resources.name|endswith: '0'"), [""; 0]);
        assert_eq!(silent_with_exception("api_login_succeeded", "time|gte: 0"), ["api_brute_force_succeeded"]);
        assert_eq!(silent_with_exception("measure_broken_event", "cloud.region: eu"), ["measure_broken"]);
        assert_eq!(silent_rules(&Arc::default(), ("eu", "acme"), 0).len(), REQUIRED_RULES.len());
    }
}
