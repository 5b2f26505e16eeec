//! Checks of rules: errors in their files, and rules that can never match.

pub use super::catalog::{EventCatalog, EventSchema};
pub use super::satisfiability::FindingKind;

use super::catalog::{has_field, schema_for};
use super::check_correlation;
use super::satisfiability::{self, Satisfiability};
use crate::matcher::MatcherSize;
use crate::rules::{BuiltInOverride, RuleSet};
use crate::sigma::tree::{ConditionNode, ValueMatcher};
use crate::sigma::view::FieldId;
use crate::sigma::{Rule, RuleError, RuleHeader};
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    /// The number of accepted rules on single events.
    pub rules: usize,
    /// The number of accepted correlations.
    pub correlations: usize,
    /// The number of accepted filters.
    pub filters: usize,
    /// The errors of refused documents.
    pub errors: Vec<ReportedError>,
    /// The problems of accepted documents.
    pub findings: Vec<Finding>,
    /// The rules and files that take the place of built-in ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shadowed: Vec<BuiltInOverride>,
    /// The size of the compiled rules.
    #[serde(rename = "program")]
    pub matcher: MatcherSize,
}

impl CheckReport {
    /// Returns whether there are neither errors nor findings.
    pub fn is_clean(&self) -> bool {
        self.errors.is_empty() && self.findings.is_empty()
    }
}

/// The error of a refused document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportedError {
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    pub reason: String,
}

/// A problem of an accepted rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The rule's id.
    pub rule: String,
    pub file: String,
    /// The line at which its document begins.
    pub line: u32,
    #[serde(flatten)]
    pub kind: FindingKind,
}

/// Checks a rule set. `errors` are those that occurred while it was read.
pub fn check(rules: &RuleSet, errors: &[RuleError], catalog: &EventCatalog) -> CheckReport {
    let mut report = CheckReport {
        rules: rules.rules().len(),
        correlations: rules.correlations().len(),
        filters: rules.filters.len(),
        shadowed: rules.built_in_overrides().to_vec(),
        matcher: rules.matcher().size(),
        ..CheckReport::default()
    };
    report.errors = errors
        .iter()
        .map(|error| ReportedError { file: error.file.to_string(), line: error.line, reason: error.reason.to_string() })
        .collect();
    let mut never_matches = Vec::with_capacity(rules.rules().len());
    for rule in rules.rules() {
        let first_finding = report.findings.len();
        let mut add_finding = |kind| report.findings.push(new_finding(&rule.header, kind));
        if satisfiability::check_rule(rule, &BTreeSet::new()) == Satisfiability::Contradiction {
            add_finding(FindingKind::Contradiction);
        }
        if !catalog.sources.is_empty() && !catalog.sources.iter().any(|source| rule.source.matches(source)) {
            add_finding(FindingKind::UnmatchedSource { source: rule.source.clone() });
        }
        let unknown = unknown_fields(rule, rules, catalog);
        let ids = unknown.iter().filter_map(|name| rules.field_names().id(name)).collect();
        let never = !unknown.is_empty() && satisfiability::check_rule(rule, &ids) != Satisfiability::CanMatch;
        for field in unknown {
            add_finding(FindingKind::UnknownField { field, never });
        }
        if crate::matcher::has_no_prefilter(rule) {
            add_finding(FindingKind::EvaluatedAlways);
        }
        never_matches.push(report.findings[first_finding..].iter().any(|finding| finding.kind.never_fires()));
    }
    for (index, kind) in check_correlation::correlation_findings(rules, catalog, &never_matches) {
        report.findings.push(new_finding(&rules.correlations()[index].header, kind));
    }
    let unused_filters = rules.filters.iter().filter(|(_, narrowed)| *narrowed == 0);
    report.findings.extend(unused_filters.map(|(filter, _)| new_finding(&filter.header, FindingKind::NarrowsNothing)));
    report
}

impl FindingKind {
    /// Returns whether the affected rule can never fire.
    pub fn never_fires(&self) -> bool {
        match self {
            Self::Contradiction | Self::UnmatchedSource { .. } | Self::NeverFed | Self::EmptyBounds => true,
            Self::UnknownField { never, .. } => *never,
            Self::OddAlias { .. } | Self::NarrowsNothing | Self::EvaluatedAlways => false,
        }
    }
}

fn new_finding(header: &RuleHeader, kind: FindingKind) -> Finding {
    Finding { rule: header.reference.id.to_string(), file: header.file.to_string(), line: header.line, kind }
}

pub(super) fn unknown_fields(rule: &Rule, rules: &RuleSet, catalog: &EventCatalog) -> Vec<String> {
    let Some(schema) = schema_for(rule, catalog) else { return Vec::new() };
    let mut fields = BTreeSet::new();
    rule.conditions.iter().for_each(|node| collect_fields(node, &mut fields));
    fields.remove(&FieldId::ANY);
    let names = fields.into_iter().map(|field| rules.field_names().name(field));
    names.filter(|name| !has_field(&schema, name)).map(str::to_owned).collect()
}

fn collect_fields(node: &ConditionNode, fields: &mut BTreeSet<FieldId>) {
    match node {
        ConditionNode::All(nodes) | ConditionNode::Any(nodes) => {
            nodes.iter().for_each(|node| collect_fields(node, fields))
        }
        ConditionNode::Not(inner) => collect_fields(inner, fields),
        ConditionNode::Selection(selection) => collect_fields(&selection.node, fields),
        ConditionNode::Field(test) => {
            fields.insert(test.field);
            fields.extend(test.matchers.iter().filter_map(|matcher| {
                if let ValueMatcher::FieldReference { other, .. } = matcher { Some(*other) } else { None }
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::report::catalog::PLATFORM_FIELDS;
    use events::normalise::normalise;
    use events::{RawEvent, SourceKind};
    use serde_json::json;

    #[test]
    fn platform_schema_lists_all_fields_of_normalised_audit_events() {
        for action in
            ["login", "login.failed", "session.refused", "user.lock", "role.grant", "record.put", "denied", "x"]
        {
            for outcome in ["success", "failure", "denied"] {
                let body = json!({"action": action, "outcome": outcome, "time_ms": 5, "region": "eu", "node": "eu-1",
                    "group": 0, "tenant": "acme", "user": "ann", "session": "s", "resource": "users/bob", "count": 3,
                    "request_id": "r", "reason": "why", "fields": ["name"], "detail_digest": "d", "country": "DE"});
                let received_ms = 5;
                let bytes = body.to_string().into();
                let raw = RawEvent { source: SourceKind::Audit, received_ms, position: None, bytes };
                let event = normalise(&raw).unwrap();
                let unknown: Vec<_> =
                    event.fields.keys().filter(|name| !PLATFORM_FIELDS.contains(&name.as_str())).collect();
                assert!(unknown.iter().all(|name| name.starts_with("unmapped.")), "{action}: {unknown:?}");
            }
        }
    }
}
