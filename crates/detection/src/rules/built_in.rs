//! The built-in rules beside the user's. If names clash, the user's rule gets the name, so that a release may add any
//! name.
//!
//! Built-in rules refer only to rules in their own file. One that loses its name keeps running as `builtin.NAME`, so a
//! user's rule never changes or disables a built-in detection unless it replaces the whole file.

use super::build::{FileGroup, NameTable, RuleSetBuilder, load_texts};
use super::{RULES_MAX, RuleIndex, RuleSet, id_and_name, link_correlations};
use crate::sigma::{Correlation, CorrelationKind, Pipeline, RuleHeader};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The prefix with which a name always means the built-in rule.
pub const BUILT_IN_PREFIX: &str = "builtin.";
/// Pairs of a built-in rule and one that was split off from it. A user's filter or count of the first covers both.
const SPLITS: [(&str, &str); 1] = [("ssh_connection_failed", "ssh_key_refused")];

/// A rule or file of the user that has the name of a built-in one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BuiltInOverride {
    pub file: Arc<str>,
    pub line: u32,
    /// The consequence, in words.
    pub effect: String,
}

impl std::fmt::Display for BuiltInOverride {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.effect)
    }
}

impl RuleSet {
    /// Returns the user's rules and files that take the place of built-in ones.
    pub fn built_in_overrides(&self) -> &[BuiltInOverride] {
        &self.built_in_overrides
    }

    /// Returns the built-in rule of this name, or the one in the file that replaces it.
    pub fn built_in(&self, name: &str) -> Option<&RuleHeader> {
        self.header(&qualified_name(name)).or_else(|| self.header(name))
    }
}

impl RuleSetBuilder {
    /// Adds the built-in files and the user's, as the first group. A file of the user replaces the built-in one of its
    /// name. The user's filters and correlations may name built-in rules.
    pub(crate) fn add_with_built_in(&mut self, built_in: Vec<(String, String)>, user_files: Vec<(String, String)>) {
        let (replaced, retained): (Vec<_>, Vec<_>) =
            built_in.into_iter().partition(|(name, _)| user_files.iter().any(|(file, _)| file == name));
        let changed = Vec::from_iter(replaced.into_iter().filter(|file| !user_files.contains(file)));
        let pipeline = Arc::new(Pipeline::default());
        let mut built_in_names = NameTable::new();
        let mut user_names = NameTable::new();
        let built_in_documents = self.parse_files(retained, &pipeline, &mut built_in_names, RULES_MAX);
        let built_in_rule_count = self.set.rules.len();
        let mut user_documents = self.parse_files(user_files, &pipeline, &mut user_names, RULES_MAX);
        let rule_count = self.set.rules.len();
        for filter in &built_in_documents.filters {
            let indexes = self.filter_targets(filter, &built_in_names, 0..built_in_rule_count);
            self.apply_filter(filter, &pipeline, indexes);
        }
        let filter_names = visible_names(&built_in_names, &user_names);
        for filter in &user_documents.filters {
            let indexes = self.filter_targets(filter, &filter_names, 0..rule_count);
            self.apply_filter(filter, &pipeline, with_split_rules(indexes, &built_in_names));
        }
        self.set.raises_alerts.resize(rule_count, true);
        link_correlations(&mut self.set, built_in_documents.correlations, &mut built_in_names, &mut self.errors);
        let built_in_correlation_count = self.set.correlations.len();
        let mut names = visible_names(&built_in_names, &user_names);
        user_documents.correlations.iter_mut().for_each(|correlation| add_split_rules(correlation, &names));
        link_correlations(&mut self.set, user_documents.correlations, &mut names, &mut self.errors);
        changed.into_iter().for_each(|file| self.record_replaced_file(file, &names));
        self.built_in = built_in_names.into_iter().filter_map(|(name, rule_index)| Some((name, rule_index?))).collect();
        let rules = built_in_rule_count..rule_count;
        let correlations = built_in_correlation_count..self.set.correlations.len();
        self.rename_clashing_built_ins(&FileGroup { names, rules, correlations }, |_, _| false);
    }

    /// Renames the built-in rules whose names clash with those of a platform group, unless `is_same` holds for the two.
    pub(crate) fn rename_clashing_built_ins(
        &mut self,
        group: &FileGroup,
        is_same: fn(&RuleHeader, &RuleHeader) -> bool,
    ) {
        let rule_indexes =
            group.rules.clone().map(RuleIndex::Rule).chain(group.correlations.clone().map(RuleIndex::Correlation));
        for rule_index in rule_indexes {
            let user_header = self.set.header_at(rule_index).clone();
            for name in id_and_name(&user_header) {
                let Some(rule_index) = self.built_in.get(&name).copied() else { continue };
                let header = match rule_index {
                    RuleIndex::Rule(index) => &mut self.set.rules[index].header,
                    RuleIndex::Correlation(index) => &mut Arc::make_mut(&mut self.set.correlations[index]).header,
                };
                if !is_same(header, &user_header) {
                    let new_name = qualified_name(&name);
                    let effect = format!("{name} is your rule, so the built-in one of that name runs as {new_name}");
                    header.reference.id = Arc::clone(&new_name);
                    header.name = Some(new_name);
                    self.set.built_in_overrides.push(BuiltInOverride {
                        file: Arc::clone(&user_header.file),
                        line: user_header.line,
                        effect,
                    });
                }
            }
        }
    }

    /// Records which alerting rules no longer run because the user replaced their file.
    fn record_replaced_file(&mut self, (file, text): (String, String), names: &NameTable) {
        let alerting = load_texts(vec![(file.clone(), text)]).0.alerting_ids();
        let lost = Vec::from_iter(alerting.iter().filter(|name| !names.contains_key(*name)).map(|name| &**name));
        if !lost.is_empty() {
            let effect =
                format!("it replaces the built-in file of that name, so these do not run: {}", lost.join(", "));
            self.set.built_in_overrides.push(BuiltInOverride { file: file.into(), line: 1, effect });
        }
    }
}

fn qualified_name(name: &str) -> Arc<str> {
    format!("{BUILT_IN_PREFIX}{name}").into()
}

/// Returns the names as the user's files see them.
fn visible_names(built_in_names: &NameTable, user_names: &NameTable) -> NameTable {
    let mut names: BTreeMap<_, _> =
        built_in_names.iter().map(|(name, rule_index)| (qualified_name(name), *rule_index)).collect();
    names.extend(built_in_names.iter().chain(user_names).map(|(name, rule_index)| (Arc::clone(name), *rule_index)));
    names
}

fn with_split_rules(mut indexes: Vec<usize>, built_in_names: &NameTable) -> Vec<usize> {
    for (original, split) in SPLITS {
        if let [Some(Some(RuleIndex::Rule(original))), Some(Some(RuleIndex::Rule(split)))] =
            [original, split].map(|name| built_in_names.get(name))
            && indexes.contains(original)
            && !indexes.contains(split)
        {
            indexes.push(*split);
        }
    }
    indexes
}

/// Adds the split-off rules to a correlation that counts their originals, unless it distinguishes its rules.
fn add_split_rules(correlation: &mut Correlation, names: &NameTable) {
    use CorrelationKind::{Aggregation, BoundedCount, EventCount, FirstSeen, ValueCount};
    let pools_matches = matches!(
        correlation.kind,
        EventCount { .. } | ValueCount { .. } | BoundedCount { .. } | Aggregation { .. } | FirstSeen
    );
    for (original, split) in SPLITS.into_iter().filter(|_| pools_matches && correlation.aliases.is_empty()) {
        let uses = |name| {
            let built_in = names.get(&qualified_name(name));
            built_in.is_some() && correlation.rules.iter().any(|rule| names.get(rule.as_str()) == built_in)
        };
        if uses(original) && !uses(split) {
            correlation.rules.push(qualified_name(split).to_string());
        }
    }
}
