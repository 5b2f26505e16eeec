//! Lists of rules, and of tenants with their limits.

use crate::rules::{Condition, CorrelationPlan, RuleSet, TenantRuleView, WindowMeasure};
use crate::sigma::{Audience, RuleHeader};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A rule or correlation of a set.
#[derive(Clone, Debug)]
pub struct ListedRule<'a> {
    pub header: &'a RuleHeader,
    /// `rule`, or the type of the correlation.
    pub kind: &'static str,
    /// Whether it raises alerts itself or only feeds correlations.
    pub raises_alerts: bool,
}

/// The rules and limits of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantRules {
    /// The tenant. `None` stands for all tenants that are not named.
    pub tenant: Option<Arc<str>>,
    /// The number of rules on single events that apply to its events, without those of the platform.
    pub rules: usize,
    /// The number of its own rules and correlations, including copies of rules that its filters narrow.
    pub own_rules: usize,
    /// The maximum number of its own rules.
    pub rules_max: usize,
    /// The maximum number of alerts that one rule may raise in an hour. Further ones are only counted.
    pub alerts_per_rule_hour: u32,
    /// Whether alerts contain text of its events.
    pub shows_text: bool,
    /// The ids of rules that raise no alerts for its events.
    pub disabled: Vec<Arc<str>>,
}

/// Returns the rules and correlations of a set, ordered by id. For a tenant, `rules` comes from
/// [`RuleSet::for_tenant`], and the rules that the tenant has disabled are left out.
pub fn list_rules<'a>(rules: &'a RuleSet, tenant: Option<&str>) -> Vec<ListedRule<'a>> {
    let single_event = rules.rules().iter().enumerate();
    let single_event = single_event.map(|(index, rule)| ListedRule {
        header: &rule.header,
        kind: "rule",
        raises_alerts: rules.raises_alerts(index),
    });
    let correlations = rules.correlations().iter();
    let correlations = correlations.map(|plan| ListedRule {
        header: &plan.header,
        kind: correlation_type(plan),
        raises_alerts: plan.raises_alerts(),
    });
    let disabled = tenant.and_then(|tenant| rules.tenancy.view(tenant)).map(|view| &view.disabled);
    let is_enabled = |listed_rule: &ListedRule<'_>| {
        disabled.is_none_or(|disabled| !disabled.contains(&listed_rule.header.reference.id))
    };
    let mut listed: Vec<ListedRule<'a>> = single_event.chain(correlations).filter(is_enabled).collect();
    listed.sort_by(|listed_rule, other| listed_rule.header.reference.id.cmp(&other.header.reference.id));
    listed
}

/// Returns the type as the author wrote it.
fn correlation_type(plan: &CorrelationPlan) -> &'static str {
    let distinct = if plan.counts_rules() { "temporal" } else { "value_count" };
    match &plan.condition {
        Condition::Count { .. } | Condition::Window { measure: WindowMeasure::EventCount, .. } => "event_count",
        Condition::Distinct { .. } | Condition::Window { measure: WindowMeasure::DistinctCount, .. } => distinct,
        Condition::Ordered { .. } | Condition::Window { measure: WindowMeasure::SequenceLength, .. } => {
            "temporal_ordered"
        }
        Condition::Negation { ordered: true, .. } => "temporal_ordered",
        Condition::Unordered { .. } | Condition::Negation { ordered: false, .. } => "temporal",
        Condition::Sum { .. } | Condition::Window { measure: WindowMeasure::Sum, .. } => "value_sum",
        Condition::Window { measure: WindowMeasure::Average, .. } => "value_avg",
        Condition::Window { measure: WindowMeasure::Percentile(_) | WindowMeasure::Share, .. } => "value_percentile",
        Condition::FirstSeen => "first_seen",
        Condition::Overlap { .. } => "overlap",
    }
}

/// Returns the rules and limits of each named tenant, followed by one entry for all other tenants if there are rules
/// for them.
pub fn list_tenants(rules: &RuleSet) -> Vec<TenantRules> {
    let single_event = rules.rules().iter().map(|rule| &rule.header);
    let mut own_counts: BTreeMap<&str, usize> = BTreeMap::new();
    for header in single_event.chain(rules.correlations().iter().map(|plan| &plan.header)) {
        if let Audience::Tenant(tenant) = &header.audience {
            *own_counts.entry(tenant).or_default() += 1;
        }
    }
    let view = |tenant: Option<&Arc<str>>, view: &TenantRuleView| TenantRules {
        tenant: tenant.cloned(),
        rules: view.rules.len(),
        own_rules: tenant.and_then(|tenant| own_counts.get(&**tenant)).copied().unwrap_or(0),
        rules_max: view.rules_max,
        alerts_per_rule_hour: view.alerts_max,
        shows_text: view.shows_text,
        disabled: view.disabled.iter().cloned().collect(),
    };
    let named = rules.tenancy.named.iter().map(|(name, tenant_view)| view(Some(name), tenant_view));
    named.chain(rules.tenancy.fallback.iter().map(|tenant_view| view(None, tenant_view))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_listing_shows_sigma_type_of_each_correlation() {
        let rule = "title: A\nname: a\nlogsource: {product: p}\ndetection: {s: {x: 1}, condition: s}\n";
        let cases = [
            ("event_count", "condition: {gte: 3}", "event_count"),
            ("event_count", "condition: {lt: 3}", "event_count"),
            ("value_count", "condition: {gte: 3, field: y}", "value_count"),
            ("value_count", "condition: {lte: 3, field: y}", "value_count"),
            ("temporal", "condition: {gte: 1}", "temporal"),
            ("temporal_ordered", "condition: {gte: 1}", "temporal_ordered"),
            ("value_sum", "condition: {gt: 3, field: y}", "value_sum"),
            ("value_avg", "condition: {gt: 3, field: y}", "value_avg"),
            ("value_percentile", "condition: {gt: 3, field: y, percentile: 95}", "value_percentile"),
        ];
        for (type_name, condition, expected) in cases {
            let text = format!(
                "{rule}---\ntitle: C\nname: c\ncorrelation: {{type: {type_name}, rules: [a], group-by: [z], timespan: 5m, \
                 {condition}}}\n"
            );
            let (rules, errors) = crate::rules::load_texts(vec![("a.yml".into(), text)]);
            assert!(errors.is_empty(), "{type_name}: {errors:?}");
            let listed = list_rules(&rules, None);
            assert_eq!(
                listed.iter().map(|entry| (entry.kind, entry.raises_alerts)).collect::<Vec<_>>(),
                [("rule", false), (expected, true)]
            );
        }
    }
}
