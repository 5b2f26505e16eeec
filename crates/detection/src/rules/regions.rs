//! Correlations across the regions of a cluster.
//!
//! Such a correlation reads match records instead of events, so events stay in their region. In every region, the rules
//! that feed it send the necessary fields of each match as an [`events::MatchRecord`]. Each such rule gets a twin: a
//! generated rule that matches its match records and feeds the correlation in its place.
//!
//! Invariant: after [`RuleSet::across_regions`], such a correlation is fed only by twins and by other such
//! correlations, so it counts a local match only through its match record.

use super::{RuleIndex, RuleSet};
use crate::sigma::{FieldNames, Rule, RuleDocument, parse};
use events::match_record::RULE_FIELD;
use events::normalise::{MATCH_RECORDS, OWN_PRODUCT};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The suffix that a twin's id adds to the id of the original rule.
pub(super) const TWIN_SUFFIX: &str = "@regions";

impl RuleSet {
    /// Returns the rules for a cluster of several regions. Correlations across regions then read match records.
    #[must_use]
    pub fn across_regions(mut self) -> Self {
        let mut is_global: Vec<bool> = self.correlations.iter().map(|plan| plan.header.across_regions).collect();
        // Correlations that feed such a correlation must also read all regions. They precede it in the list.
        for index in (0..is_global.len()).rev() {
            let feeds = if is_global[index] { &self.correlations[index].feeds[..] } else { &[] };
            for feed in feeds {
                if let RuleIndex::Correlation(input) = feed.input {
                    is_global[input] = true;
                }
            }
        }
        let mut twins: BTreeMap<usize, usize> = BTreeMap::new();
        for index in (0..is_global.len()).filter(|index| is_global[*index]) {
            let plan = Arc::make_mut(&mut self.correlations[index]);
            for feed in &mut plan.feeds {
                let RuleIndex::Rule(rule) = feed.input else { continue };
                let needed_fields = feed.group_fields.iter().chain(&feed.value_fields).flatten().cloned();
                let exported_fields = self.rules[rule].exported_fields.get_or_insert_default();
                Arc::make_mut(exported_fields).extend(needed_fields);
                let next_index = self.rules.len();
                let twin = *twins.entry(rule).or_insert(next_index);
                if twin == next_index {
                    let twin = build_twin(&self.rules[rule], &mut self.field_names);
                    self.rules.push(twin);
                    self.raises_alerts.push(false);
                }
                feed.input = RuleIndex::Rule(twin);
            }
        }
        if !twins.is_empty() {
            self.compile();
        }
        self
    }
}

/// Returns the rule on match records for another rule.
fn build_twin(rule: &Rule, names: &mut FieldNames) -> Rule {
    let header = &rule.header;
    let id = &header.reference.id;
    // Escapes the Sigma wildcards in the id.
    let literal: String = id
        .chars()
        .flat_map(|character| ['\\', character].into_iter().skip(usize::from(!"\\*?".contains(character))))
        .collect();
    let document = serde_json::json!({
        "title": &*header.reference.title,
        "id": format!("{id}{TWIN_SUFFIX}"),
        "logsource": {"product": OWN_PRODUCT, "service": MATCH_RECORDS},
        "detection": {"tuple": {format!("{RULE_FIELD}|cased"): literal}, "condition": "tuple"},
        "level": header.severity.name(),
    });
    // JSON is valid YAML.
    let (documents, errors) = parse(&header.file, &document.to_string(), names);
    let Some(RuleDocument::Rule(mut twin)) = documents.into_iter().next() else {
        unreachable!("generated twin rule does not parse: {errors:?}")
    };
    twin.header.line = header.line;
    twin.header.is_shadow = header.is_shadow;
    twin.header.runbook.clone_from(&header.runbook);
    twin.header.description.clone_from(&header.description);
    twin
}
