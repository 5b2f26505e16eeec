//! Sends made-up audit events through the rules that the measures need. They run in a detector of their own, so no
//! alert is stored and no incident opens.

use api::ApiResult;
use detection::engine::{Detector, Effect, Input, Options};
use detection::normalise::normalise;
use detection::rules::RuleSet;
use detection::{RawEvent, SourceKind};
use model::duration::HOUR_MS;
use replica::Node;
use replica::wait::aside;
use serde_json::json;
use std::sync::{Arc, Weak};

/// The rule that a cluster needs only once a customer has a bucket. Rules from before recordings lack it.
pub(crate) const RULE_OF_RECORDINGS: &str = "mass_download";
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

/// The last result. It counts for an hour, since a filter can depend on the time.
#[derive(Default)]
pub(crate) struct Canaries {
    rules: Weak<RuleSet>,
    at_ms: u64,
    silent: Vec<&'static str>,
}

impl Canaries {
    /// Returns the required rules that raise no alert, or have no runbook.
    pub async fn silent(&mut self, node: &Node, rules: Arc<RuleSet>) -> ApiResult<Vec<&'static str>> {
        let (present, region, at_ms) = (Arc::downgrade(&rules), node.region.name.clone(), node.now_ms());
        if !self.rules.ptr_eq(&present) || at_ms.abs_diff(self.at_ms) > HOUR_MS {
            *self = Self { rules: present, at_ms, silent: aside(move || silent_rules(&rules, &region, at_ms)).await? };
        }
        Ok(self.silent.clone())
    }
}

fn silent_rules(rules: &Arc<RuleSet>, region: &str, now_ms: u64) -> Vec<&'static str> {
    let works = |name: &str, bursts: &[Burst]| {
        rules.header(name).filter(|header| header.runbook.is_some()).is_some_and(|header| {
            let mut effects =
                [1, TUNING_MAX].into_iter().flat_map(|factor| play(rules, bursts, factor, region, now_ms));
            effects.any(|effect| matches!(effect, Effect::Alert(alert) if alert.rule.id == header.reference.id))
        })
    };
    REQUIRED.into_iter().filter(|(name, bursts)| !works(name, bursts)).map(|(name, _)| name).collect()
}

fn play(rules: &Arc<RuleSet>, bursts: &[Burst], factor: usize, region: &str, mut now_ms: u64) -> Vec<Effect> {
    let (mut detector, mut effects) = (Detector::new(Arc::clone(rules), Options::default()), Vec::new());
    for (action, outcome, _) in bursts.iter().flat_map(|burst| std::iter::repeat_n(burst, burst.2 * factor)) {
        now_ms += 1;
        let entry = json!({
            "time_ms": now_ms, "region": region, "action": action, "outcome": outcome, "tenant": "canary",
            "user": "canary", "address": "192.0.2.1", "resource": format!("tenants/canary/tables/calls/records/{now_ms}"),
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
        silent_rules(&Arc::new(rules), "eu", 1_800_000_000_000)
    }

    #[test]
    fn an_exception_for_everybody_silences_a_rule_and_a_narrow_one_does_not() {
        assert_eq!(silent_with("record_read", "actor.user.name: ann"), [""; 0]);
        assert_eq!(silent_with("record_read", "resources.name|endswith: '0'"), [""; 0]);
        assert_eq!(silent_with("api_login_succeeded", "time|gte: 0"), ["api_brute_force_succeeded"]);
        assert_eq!(silent_with("measure_broken_event", "cloud.region: eu"), ["measure_broken"]);
        assert_eq!(silent_rules(&Arc::default(), "eu", 0).len(), REQUIRED.len());
    }
}
