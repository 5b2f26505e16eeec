//! Checks of rules: errors in their files, and rules that can never match.

pub use super::known::{Known, Schema};
pub use super::never::FindingKind;

use super::fed;
use super::known::{is_known, schema_of};
use super::never::{self, Verdict};
use crate::program::ProgramSize;
use crate::rules::{RuleSet, Shadowed};
use crate::sigma::matcher::{Matcher, Node};
use crate::sigma::view::FieldId;
use crate::sigma::{Header, Rule, RuleError};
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
    pub errors: Vec<Problem>,
    /// The problems of accepted documents.
    pub findings: Vec<Finding>,
    /// The rules and files that take the place of built-in ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shadowed: Vec<Shadowed>,
    /// The size of the compiled rules.
    pub program: ProgramSize,
}

impl CheckReport {
    /// Returns whether there are neither errors nor findings.
    pub fn is_clean(&self) -> bool {
        self.errors.is_empty() && self.findings.is_empty()
    }
}

/// The error of a refused document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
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
pub fn check(rules: &RuleSet, errors: &[RuleError], known: &Known) -> CheckReport {
    let mut report = CheckReport {
        rules: rules.rules().len(),
        correlations: rules.correlations().len(),
        filters: rules.filters.len(),
        shadowed: rules.shadowed().to_vec(),
        program: rules.program().size(),
        ..CheckReport::default()
    };
    report.errors = errors
        .iter()
        .map(|error| Problem { file: error.file.to_string(), line: error.line, reason: error.reason.to_string() })
        .collect();
    let mut never_matches = Vec::with_capacity(rules.rules().len());
    for rule in rules.rules() {
        let before = report.findings.len();
        let mut find = |kind| report.findings.push(finding(&rule.header, kind));
        if never::verdict(rule, &BTreeSet::new()) == Verdict::Contradiction {
            find(FindingKind::Contradiction);
        }
        if !known.sources.is_empty() && !known.sources.iter().any(|source| rule.source.admits(source)) {
            find(FindingKind::UnmatchedSource { source: rule.source.clone() });
        }
        let unknown = unknown_fields(rule, rules, known);
        let ids = unknown.iter().filter_map(|name| rules.names().id(name)).collect();
        let never = !unknown.is_empty() && never::verdict(rule, &ids) != Verdict::CanMatch;
        for field in unknown {
            find(FindingKind::UnknownField { field, never });
        }
        if crate::program::is_evaluated_always(rule) {
            find(FindingKind::EvaluatedAlways);
        }
        never_matches.push(report.findings[before..].iter().any(|finding| finding.kind.is_never()));
    }
    for (index, kind) in fed::findings(rules, known, &never_matches) {
        report.findings.push(finding(&rules.correlations()[index].header, kind));
    }
    let idle = rules.filters.iter().filter(|(_, narrowed)| *narrowed == 0);
    report.findings.extend(idle.map(|(filter, _)| finding(&filter.header, FindingKind::NarrowsNothing)));
    report
}

impl FindingKind {
    /// Returns whether the affected rule can never fire.
    pub fn is_never(&self) -> bool {
        match self {
            Self::Contradiction | Self::UnmatchedSource { .. } | Self::NeverFed | Self::EmptyBounds => true,
            Self::UnknownField { never, .. } => *never,
            Self::OddAlias { .. } | Self::NarrowsNothing | Self::EvaluatedAlways => false,
        }
    }
}

fn finding(header: &Header, kind: FindingKind) -> Finding {
    Finding { rule: header.reference.id.to_string(), file: header.file.to_string(), line: header.line, kind }
}

pub(super) fn unknown_fields(rule: &Rule, rules: &RuleSet, known: &Known) -> Vec<String> {
    let Some(schema) = schema_of(rule, known) else { return Vec::new() };
    let mut fields = BTreeSet::new();
    rule.conditions.iter().for_each(|node| fields_of(node, &mut fields));
    fields.remove(&FieldId::ANY);
    let names = fields.into_iter().map(|field| rules.names().name(field));
    names.filter(|name| !is_known(&schema, name)).map(str::to_owned).collect()
}

fn fields_of(node: &Node, fields: &mut BTreeSet<FieldId>) {
    match node {
        Node::All(nodes) | Node::Any(nodes) => nodes.iter().for_each(|node| fields_of(node, fields)),
        Node::Not(inner) => fields_of(inner, fields),
        Node::Selection(selection) => fields_of(&selection.node, fields),
        Node::Field(test) => {
            fields.insert(test.field);
            fields.extend(test.matchers.iter().filter_map(|matcher| {
                if let Matcher::FieldReference { other, .. } = matcher { Some(*other) } else { None }
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::report::known::OWN_FIELDS;
    use events::normalise::normalise;
    use events::{RawEvent, SourceKind};
    use serde_json::json;

    #[test]
    fn every_field_of_the_platform_s_own_events_is_known() {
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
                let unknown: Vec<_> = event.fields.keys().filter(|name| !OWN_FIELDS.contains(&name.as_str())).collect();
                assert!(unknown.iter().all(|name| name.starts_with("unmapped.")), "{action}: {unknown:?}");
            }
        }
    }
}
