//! Correlations across the regions of a cluster.
//!
//! Such a correlation reads match records instead of events, so events stay in their region. In every region, the rules
//! that feed it send the necessary fields of each match as an [`events::MatchRecord`]. Each such rule gets a twin: a
//! generated rule that matches its match records and feeds the correlation in its place.
//!
//! Invariant: after [`RuleSet::across_regions`], such a correlation is fed only by twins and by other such
//! correlations, so it counts a local match only through its match record.

use super::{Origin, RuleSet};
use crate::sigma::{Document, FieldNames, Rule, parse};
use events::match_record::RULE_FIELD;
use events::normalise::{MATCH_RECORDS, OWN_PRODUCT};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The suffix that a twin's id adds to the id of the original rule.
pub(super) const TWIN: &str = "@regions";

impl RuleSet {
    /// Returns the rules for a cluster of several regions. Correlations across regions then read match records.
    #[must_use]
    pub fn across_regions(mut self) -> Self {
        let mut is_global: Vec<bool> = self.correlations.iter().map(|plan| plan.header.across_regions).collect();
        // Correlations that feed such a correlation must also read all regions. They precede it in the list.
        for index in (0..is_global.len()).rev() {
            let feeds = if is_global[index] { &self.correlations[index].feeds[..] } else { &[] };
            for feed in feeds {
                if let Origin::Correlation(below) = feed.origin {
                    is_global[below] = true;
                }
            }
        }
        let mut twins: BTreeMap<usize, usize> = BTreeMap::new();
        for index in (0..is_global.len()).filter(|index| is_global[*index]) {
            let plan = Arc::make_mut(&mut self.correlations[index]);
            for feed in &mut plan.feeds {
                let Origin::Rule(rule) = feed.origin else { continue };
                let carried = feed.group_fields.iter().chain(&feed.value_fields).flatten().cloned();
                let carries = self.rules[rule].carries.get_or_insert_default();
                Arc::make_mut(carries).extend(carried);
                let next = self.rules.len();
                let twin = *twins.entry(rule).or_insert(next);
                if twin == next {
                    let twin = twin_of(&self.rules[rule], &mut self.names);
                    self.rules.push(twin);
                    self.rule_alerts.push(false);
                }
                feed.origin = Origin::Rule(twin);
            }
        }
        if !twins.is_empty() {
            self.compile();
        }
        self
    }
}

/// Returns the rule on match records for another rule.
fn twin_of(rule: &Rule, names: &mut FieldNames) -> Rule {
    let header = &rule.header;
    let id = &header.reference.id;
    // Escapes the Sigma wildcards in the id.
    let literal: String =
        id.chars().flat_map(|one| ['\\', one].into_iter().skip(usize::from(!"\\*?".contains(one)))).collect();
    let document = serde_json::json!({
        "title": &*header.reference.title,
        "id": format!("{id}{TWIN}"),
        "logsource": {"product": OWN_PRODUCT, "service": MATCH_RECORDS},
        "detection": {"tuple": {format!("{RULE_FIELD}|cased"): literal}, "condition": "tuple"},
        "level": header.severity.name(),
    });
    // JSON is valid YAML.
    let (documents, errors) = parse(&header.file, &document.to_string(), names);
    let Some(Document::Rule(mut twin)) = documents.into_iter().next() else {
        unreachable!("generated twin rule does not parse: {errors:?}")
    };
    twin.header.line = header.line;
    twin.header.shadow = header.shadow;
    twin.header.runbook.clone_from(&header.runbook);
    twin.header.description.clone_from(&header.description);
    twin
}
