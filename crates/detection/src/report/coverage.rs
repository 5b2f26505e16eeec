//! The ATT&CK tactics and techniques in the tags of rules, under their current names.

use crate::attack::Mapping;
use crate::rules::RuleSet;
use crate::sigma::{Header, LogSourceFilter};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CoverageReport {
    /// The number of rules and correlations.
    pub rules: usize,
    /// The number of them that have no technique.
    pub without_technique: usize,
    /// The rules for each tactic, such as `credential-access`.
    pub tactics: BTreeMap<String, Covered>,
    /// The rules for each technique, such as `T1110.003`.
    pub techniques: BTreeMap<String, Covered>,
    /// The number of rules for each log source, given as `product/category/service`.
    pub sources: BTreeMap<String, usize>,
    /// Tags with an outdated name, and the current name under which they were counted.
    pub renamed: BTreeMap<String, String>,
}

/// The rules for one tactic or technique.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Covered {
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
        let source = name_of(&rule.source);
        *report.sources.entry(source.clone()).or_default() += 1;
        count(&mut report, &rule.header, Some(source), rules.raises_alerts(index));
    }
    for correlation in rules.correlations() {
        count(&mut report, &correlation.header, None, correlation.alerts);
    }
    report
}

fn name_of(source: &LogSourceFilter) -> String {
    [&source.product, &source.category, &source.service].map(|part| part.as_deref().unwrap_or("*")).join("/")
}

fn count(report: &mut CoverageReport, header: &Header, source: Option<String>, alerts: bool) {
    report.rules += 1;
    let mapping = Mapping::of(header.reference.tags.iter().map(AsRef::as_ref));
    report.without_technique += usize::from(mapping.techniques.is_empty());
    for (old, new) in &mapping.renamed {
        report.renamed.insert(old.to_string().to_ascii_lowercase(), new.to_string());
    }
    let cover = |covered: &mut Covered| {
        covered.rules += 1;
        covered.alerting += usize::from(alerts);
        *covered.levels.entry(header.severity.name()).or_default() += 1;
        covered.sources.extend(source.clone());
    };
    for tactic in &mapping.tactics {
        cover(report.tactics.entry(tactic.name().to_owned()).or_default());
    }
    for technique in &mapping.techniques {
        cover(report.techniques.entry(technique.to_string()).or_default());
    }
}
