//! The context in which a rule is parsed, and the changes that a pipeline makes to it. These are part of
//! the rule's meaning, like its own text.

use super::LogSourceFilter;
use super::budget::Budget;
use super::pipeline::{Filling, Pipeline};
use super::view::FieldNames;
use crate::id::{Digest, SemanticHash};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Hashes of all changes that a pipeline made while a rule was read. Empty if it changed nothing.
#[derive(Debug, Default)]
pub(super) struct Effect(BTreeSet<SemanticHash>);

impl Effect {
    fn note<'a>(&mut self, kind: &str, of: &str, parts: impl IntoIterator<Item = &'a str>) {
        let mut hash = Digest::new("holdfast sigma pipeline effect 1");
        hash.part(kind.as_bytes()).part(of.as_bytes());
        for part in parts {
            hash.part(part.as_bytes());
        }
        self.0.insert(SemanticHash::of(hash));
    }

    /// Records an added condition.
    pub(super) fn added(&mut self, condition: &str) {
        self.note("added", condition, []);
    }

    /// Records the values of a placeholder.
    pub(super) fn filled(&mut self, placeholder: &str, by: &Filling<'_>) {
        match by {
            Filling::Values(values) => self.note("filled", placeholder, values.iter().map(String::as_str)),
            Filling::Anything => self.note("anything", placeholder, []),
            Filling::Nothing => {}
        }
    }

    /// Adds the changes to the hash of a rule's meaning.
    pub(super) fn mix(&self, hash: &mut Digest) {
        for part in &self.0 {
            hash.part(part.as_bytes());
        }
    }
}

impl Reading<'_> {
    /// Returns the names that events use for a field of the rule.
    pub(super) fn forth(&mut self, field: &str) -> Vec<String> {
        let names = self.taxonomy.forth(field);
        if names != [field] {
            self.effect.note("named", field, names.iter().map(String::as_str));
        }
        names
    }

    /// Returns the values that events use for a value of the rule.
    pub(super) fn values(&mut self, field: &str, text: String) -> Vec<String> {
        let Some(values) = self.taxonomy.pipeline.values(&self.taxonomy.source, field, &text) else {
            return vec![text];
        };
        self.effect.note("replaced", &text, values.iter().map(String::as_str));
        values
    }

    /// Returns whether the pipeline drops a field.
    pub(super) fn drops(&mut self, field: &str) -> bool {
        let drops = self.taxonomy.pipeline.drops(&self.taxonomy.source, field);
        if drops {
            self.effect.note("dropped", field, []);
        }
        drops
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
    pub(crate) fn forth(&self, field: &str) -> Vec<String> {
        self.pipeline.forth(&self.source, field)
    }

    /// Returns the names that the rule uses for a field of events.
    pub(crate) fn back(&self, field: &str) -> Vec<String> {
        self.pipeline.back(&self.source, field)
    }

    /// Returns whether rules are read in the same way under both.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pipeline, &other.pipeline) && self.source == other.source
    }
}

/// The context in which a rule is read.
pub(super) struct Reading<'a> {
    pub(super) names: &'a mut FieldNames,
    pub(super) taxonomy: Taxonomy,
    pub(super) budget: &'a mut Budget,
    /// The changes made by the pipeline.
    pub(super) effect: Effect,
}
