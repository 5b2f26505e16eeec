//! The ATT&CK tactics and techniques in the tags of rules, under their current names.

use crate::attack::AttackMapping;
use crate::rules::RuleSet;
use crate::sigma::{LogSourceFilter, RuleHeader};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CoverageReport {
    /// The number of rules and correlations.
    pub rules: usize,
    /// The number of them that have no technique.
    pub without_technique: usize,
    /// The rules for each tactic, such as `credential-access`.
    pub tactics: BTreeMap<String, CoverageEntry>,
    /// The rules for each technique, such as `T1110.003`.
    pub techniques: BTreeMap<String, CoverageEntry>,
    /// The number of rules for each log source, given as `product/category/service`.
    pub sources: BTreeMap<String, usize>,
    /// Tags with an outdated name, and the current name under which they were counted.
    pub renamed: BTreeMap<String, String>,
}

/// The rules for one tactic or technique.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CoverageEntry {
    pub rules: usize,
    /// The number of them that raise alerts themselves.
    pub alerting: usize,
    /// The number of rules for each level.
    pub levels: BTreeMap<&'static str, usize>,
    /// The log sources of the rules on single events among them.
    pub sources: BTreeSet<String>,
}

/// Returns the coverage of rules and correlations according to their tags.
pub fn coverage(rules: &RuleSet) -> CoverageReport {
    let mut report = CoverageReport::default();
    for (index, rule) in rules.rules().iter().enumerate() {
        let source = source_label(&rule.source);
        *report.sources.entry(source.clone()).or_default() += 1;
        count_rule(&mut report, &rule.header, Some(source), rules.raises_alerts(index));
    }
    for correlation in rules.correlations() {
        count_rule(&mut report, &correlation.header, None, correlation.raises_alerts);
    }
    report
}

fn source_label(source: &LogSourceFilter) -> String {
    [&source.product, &source.category, &source.service].map(|part| part.as_deref().unwrap_or("*")).join("/")
}

fn count_rule(report: &mut CoverageReport, header: &RuleHeader, source: Option<String>, raises_alerts: bool) {
    report.rules += 1;
    let mapping = AttackMapping::from_tags(header.reference.tags.iter().map(AsRef::as_ref));
    report.without_technique += usize::from(mapping.techniques.is_empty());
    for (old, new) in &mapping.renamed {
        report.renamed.insert(old.to_string().to_ascii_lowercase(), new.to_string());
    }
    let add_rule = |entry: &mut CoverageEntry| {
        entry.rules += 1;
        entry.alerting += usize::from(raises_alerts);
        *entry.levels.entry(header.severity.name()).or_default() += 1;
        entry.sources.extend(source.clone());
    };
    for tactic in &mapping.tactics {
        add_rule(report.tactics.entry(tactic.name().to_owned()).or_default());
    }
    for technique in &mapping.techniques {
        add_rule(report.techniques.entry(technique.to_string()).or_default());
    }
}
