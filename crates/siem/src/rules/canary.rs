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
const RULE_OF_RECORDINGS: &str = "mass_download";
/// The factor by which an operator may raise a built-in threshold.
const TUNING_MAX: usize = 10;

/// An action, its outcome, and how often the built-in rule needs it.
type Burst = (&'static str, &'static str, usize);

/// The rules for break-ins, disclosure, loss, disasters and broken measures.
const REQUIRED: [(&str, &[Burst]); 8] = [
    ("api_brute_force_succeeded", &[("login.failed", "failure", 5), ("login", "success", 1)]),
    ("cross_tenant_probe", &[("denied", "denied", 10)]),
    ("bulk_export", &[("record.read", "success", 1_000)]),
    ("tenant_deleted", &[("tenant.delete", "success", 1)]),
    ("backup_overdue", &[("backup.overdue", "failure", 1)]),
    ("replication_silence", &[("replication.silence", "failure", 1)]),
    ("measure_broken", &[("control.break", "failure", 1)]),
    (RULE_OF_RECORDINGS, &[("recording.listen", "success", 200)]),
];

/// The number of tenants whose events are tried in one call. The others follow in the next ones.
const TENANTS_AT_ONCE: usize = 25;

/// The last result for each tenant, with its time. It is renewed after an hour, since a filter can depend on the time.
#[derive(Default)]
pub(crate) struct Canaries {
    rules: Weak<RuleSet>,
    results: BTreeMap<TenantId, (u64, Vec<&'static str>)>,
}

impl Canaries {
    /// Returns the required rules that raise no alert for a tenant, or have no runbook. While changed rules run
    /// in shadow, the earlier ones are live, so their failures still count.
    pub async fn silent(
        &mut self,
        node: &Node,
        rules: Arc<RuleSet>,
        is_shadowed: bool,
    ) -> ApiResult<BTreeMap<TenantId, Vec<&'static str>>> {
        let control = node.control();
        let region = node.region.name.clone();
        let now_ms = node.now_ms();
        if !std::mem::replace(&mut self.rules, Arc::downgrade(&rules)).ptr_eq(&self.rules) {
            self.results.values_mut().for_each(|(at_ms, _)| *at_ms = 0);
        }
        let tried_ms = |id: TenantId| self.results.get(&id).map_or(0, |(at_ms, _)| *at_ms);
        let is_held = |id: TenantId| is_shadowed && self.results.get(&id).is_some_and(|(_, silent)| !silent.is_empty());
        let mut due: Vec<_> = control
            .tenants
            .values()
            .filter(|one| now_ms.abs_diff(tried_ms(one.id)) > HOUR_MS && !is_held(one.id))
            .cloned()
            .collect();
        due.sort_by_key(|tenant| tried_ms(tenant.id));
        due.truncate(TENANTS_AT_ONCE);
        if !due.is_empty() {
            let results = move || {
                Vec::from_iter(
                    due.iter().map(|one| (one.id, (now_ms, silent_rules(&rules, (&region, &one.name), now_ms)))),
                )
            };
            self.results.extend(run_blocking(results).await?);
        }
        let needed: Vec<_> = required(node).collect();
        Ok(self
            .results
            .iter()
            .map(|(id, (_, silent))| (*id, silent.iter().copied().filter(|name| needed.contains(name)).collect()))
            .collect())
    }
}

/// Returns the names of the rules that this cluster needs.
pub(crate) fn required(node: &Node) -> impl Iterator<Item = &'static str> {
    let has_recordings = node.control().has_recordings();
    REQUIRED.into_iter().map(|(name, _)| name).filter(move |name| has_recordings || *name != RULE_OF_RECORDINGS)
}

fn silent_rules(rules: &Arc<RuleSet>, place: (&str, &str), now_ms: u64) -> Vec<&'static str> {
    let works = |name: &str, bursts: &[Burst]| {
        rules.built_in(name).filter(|header| header.runbook.is_some()).is_some_and(|header| {
            let mut effects = [1, TUNING_MAX].into_iter().flat_map(|factor| play(rules, bursts, factor, place, now_ms));
            effects.any(|effect| matches!(effect, Effect::Alert(alert) if alert.rule.id == header.reference.id))
        })
    };
    REQUIRED.into_iter().filter(|(name, bursts)| !works(name, bursts)).map(|(name, _)| name).collect()
}

fn play(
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

    fn silent_with(rule: &str, excepted: &str) -> Vec<&'static str> {
        let filter = format!(
            "title: An exception\nlogsource: {{product: holdfast, service: audit}}\n\
             filter: {{rules: [{rule}], one: {{{excepted}}}, condition: not one}}\n"
        );
        let (rules, refused) = RuleSource::pack().with_exceptions(vec![("one.yml".into(), filter)]).load().unwrap();
        assert!(refused.is_empty(), "{refused:?}");
        silent_rules(&Arc::new(rules), ("eu", "acme"), 1_800_000_000_000)
    }

    #[test]
    fn an_exception_for_everybody_silences_a_rule_and_a_narrow_one_does_not() {
        assert_eq!(silent_with("record_read", "actor.user.name: ann"), [""; 0]);
        assert_eq!(silent_with("record_read", "resources.name|endswith: '0'"), [""; 0]);
        assert_eq!(silent_with("api_login_succeeded", "time|gte: 0"), ["api_brute_force_succeeded"]);
        assert_eq!(silent_with("measure_broken_event", "cloud.region: eu"), ["measure_broken"]);
        assert_eq!(silent_rules(&Arc::default(), ("eu", "acme"), 0).len(), REQUIRED.len());
    }
}
