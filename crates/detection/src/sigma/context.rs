//! The context in which a rule is parsed, and the changes that a pipeline makes to the rule. The changes are part of
//! the rule's semantic hash, like its own text.

use super::LogSourceFilter;
use super::budget::MemoryBudget;
use super::pipeline::{Pipeline, PlaceholderValues};
use super::view::FieldNames;
use crate::id::{IdHasher, SemanticHash};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Hashes of all changes that a pipeline made while a rule was read. Empty if it changed nothing.
#[derive(Debug, Default)]
pub(super) struct PipelineChanges(BTreeSet<SemanticHash>);

impl PipelineChanges {
    fn record<'a>(&mut self, kind: &str, subject: &str, parts: impl IntoIterator<Item = &'a str>) {
        let mut hash = IdHasher::new("holdfast sigma pipeline effect 1");
        hash.add_part(kind.as_bytes()).add_part(subject.as_bytes());
        for part in parts {
            hash.add_part(part.as_bytes());
        }
        self.0.insert(SemanticHash::from_hasher(hash));
    }

    /// Records an added condition.
    pub(super) fn record_condition(&mut self, condition: &str) {
        self.record("added", condition, []);
    }

    /// Records the values of a placeholder.
    pub(super) fn record_placeholder(&mut self, placeholder: &str, placeholder_values: &PlaceholderValues<'_>) {
        match placeholder_values {
            PlaceholderValues::Values(values) => self.record("filled", placeholder, values.iter().map(String::as_str)),
            PlaceholderValues::Wildcard => self.record("anything", placeholder, []),
            PlaceholderValues::Undefined => {}
        }
    }

    /// Adds the changes to a rule's semantic hash.
    pub(super) fn add_to_hash(&self, hash: &mut IdHasher) {
        for part in &self.0 {
            hash.add_part(part.as_bytes());
        }
    }
}

impl ParseContext<'_> {
    /// Returns the names that events use for a field of the rule.
    pub(super) fn event_names(&mut self, field: &str) -> Vec<String> {
        let names = self.taxonomy.event_names(field);
        if names != [field] {
            self.changes.record("named", field, names.iter().map(String::as_str));
        }
        names
    }

    /// Returns the values that events use for a value of the rule.
    pub(super) fn event_values(&mut self, field: &str, text: String) -> Vec<String> {
        let Some(values) = self.taxonomy.pipeline.event_values(&self.taxonomy.source, field, &text) else {
            return vec![text];
        };
        self.changes.record("replaced", &text, values.iter().map(String::as_str));
        values
    }

    /// Returns whether the pipeline drops a field.
    pub(super) fn drops_field(&mut self, field: &str) -> bool {
        let is_dropped = self.taxonomy.pipeline.drops_field(&self.taxonomy.source, field);
        if is_dropped {
            self.changes.record("dropped", field, []);
        }
        is_dropped
    }
}

/// The names that a rule's author uses: the log source as written, and the pipeline that translates fields.
#[derive(Clone, Debug, Default)]
pub(crate) struct Taxonomy {
    pub(crate) source: LogSourceFilter,
    pub(crate) pipeline: Arc<Pipeline>,
}

impl Taxonomy {
    /// Returns the names that events use for a field of the rule. If there are several, any of them may hold the value.
    pub(crate) fn event_names(&self, field: &str) -> Vec<String> {
        self.pipeline.event_names(&self.source, field)
    }

    /// Returns the names that the rule uses for a field of events.
    pub(crate) fn rule_names(&self, field: &str) -> Vec<String> {
        self.pipeline.rule_names(&self.source, field)
    }

    /// Returns whether both have the same pipeline and log source, and so translate rules in the same way.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pipeline, &other.pipeline) && self.source == other.source
    }
}

/// The state that all steps of parsing one rule share.
pub(super) struct ParseContext<'a> {
    pub(super) names: &'a mut FieldNames,
    pub(super) taxonomy: Taxonomy,
    pub(super) budget: &'a mut MemoryBudget,
    pub(super) changes: PipelineChanges,
}
