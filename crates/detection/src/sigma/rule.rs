//! Rules on single events, and the filters that narrow them.

use super::budget::MemoryBudget;
use super::condition::{self, Selections};
use super::context::{ParseContext, PipelineChanges, Taxonomy};
use super::error::RuleError;
use super::keys::{KeyError, at_key, invalid_value, missing_key};
use super::selection::compile_selections;
use super::tree::{ConditionNode, Selection};
use super::view::{EventView, FieldNames};
use super::{LogSourceFilter, RuleHeader, lines};
use crate::id::{IdHasher, SemanticHash};
use serde_yaml_ng::Mapping;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A rule on single events, compiled.
#[derive(Clone, Debug)]
pub struct Rule {
    pub header: RuleHeader,
    /// The log source of the events that it is for.
    pub source: LogSourceFilter,
    /// The conditions, of which one must hold. If there are `extras`, each is `All([as written, extras…])`.
    pub(crate) conditions: Vec<ConditionNode>,
    /// The conditions as written by the author.
    pub(crate) condition_texts: Vec<String>,
    /// The selections that the conditions use.
    pub(crate) selections: Selections,
    /// The additional conditions of pipeline and filters.
    pub(crate) extras: Vec<ExtraCondition>,
    /// The author's names for log source and fields.
    pub(crate) taxonomy: Taxonomy,
    /// The approximate memory use in bytes.
    pub(crate) cost_bytes: usize,
    /// The fields of matching events that are sent to correlations across regions; `None` if none uses the rule.
    pub(crate) exported_fields: Option<Arc<BTreeSet<String>>>,
}

/// An additional condition that must hold together with a rule's own conditions.
#[derive(Clone, Debug)]
pub(crate) struct ExtraCondition {
    pub(crate) kind: ExtraKind,
    pub(crate) selection: Arc<Selection>,
}

/// The origin of an additional condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExtraKind {
    Pipeline,
    Filter,
}

impl Rule {
    /// Returns whether a condition of the rule holds for an event. The caller checks the log source.
    pub fn matches(&self, view: &EventView<'_>) -> bool {
        self.conditions.iter().any(|node| node.holds(view))
    }

    /// Returns a condition without the additions of pipeline and filters.
    pub(crate) fn without_extras<'a>(&self, condition: &'a ConditionNode) -> &'a ConditionNode {
        match condition {
            ConditionNode::All(parts) if !self.extras.is_empty() => &parts[0],
            original => original,
        }
    }

    /// Adds a condition next to earlier additions, so that the nesting depth does not grow with their number.
    pub(super) fn add_extra(&mut self, extra: ExtraCondition) {
        let node = ConditionNode::Selection(Arc::clone(&extra.selection));
        for condition in &mut self.conditions {
            match condition {
                ConditionNode::All(parts) if !self.extras.is_empty() => parts.push(node.clone()),
                original => {
                    let original_node = std::mem::replace(original, ConditionNode::Any(Vec::new()));
                    *original = ConditionNode::All(vec![original_node, node.clone()]);
                }
            }
        }
        self.extras.push(extra);
    }

    /// Adds a filter's condition, compiled for this rule, and includes the filter in the rule's semantic hash.
    pub(crate) fn apply_filter(&mut self, filter: &SigmaFilter, condition: Arc<Selection>) {
        self.add_extra(ExtraCondition { kind: ExtraKind::Filter, selection: condition });
        let mut hash = IdHasher::new("holdfast sigma rule filtered 1");
        hash.add_part(self.header.reference.semantic_hash.as_bytes());
        hash.add_part(filter.header.reference.semantic_hash.as_bytes());
        self.header.reference.semantic_hash = SemanticHash::from_hasher(hash);
    }

    /// Returns the number of filters that narrow it.
    pub(crate) fn filter_count(&self) -> usize {
        self.extras.iter().filter(|extra| extra.kind == ExtraKind::Filter).count()
    }
}

/// A filter: an additional condition for the rules that it targets.
#[derive(Clone, Debug)]
pub struct SigmaFilter {
    pub header: RuleHeader,
    /// The log source of the filter. Only rules whose log source lies within it are filtered.
    pub source: LogSourceFilter,
    pub target: FilterTarget,
    pub(super) body: Arc<FilterBody>,
}

/// The rules that a filter targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterTarget {
    /// All rules for its log source.
    All,
    /// The rules with these ids or names.
    Rules(Vec<String>),
}

/// The text of a filter. It is compiled separately for each rule, with that rule's names.
#[derive(Debug)]
pub(super) struct FilterBody {
    pub(super) fields: Mapping,
    pub(super) text: String,
}

impl SigmaFilter {
    /// Returns whether the filter's log source includes the rule's, as written by the author or as used for events.
    pub(crate) fn applies_to(&self, rule: &Rule) -> bool {
        self.source.contains(&rule.taxonomy.source) || self.source.contains(&rule.source)
    }

    /// Compiles the condition for rules with the given names.
    ///
    /// # Errors
    /// Returns the error with file and line if the condition is invalid.
    pub(crate) fn compile(
        &self,
        taxonomy: &Taxonomy,
        names: &mut FieldNames,
        budget: &mut MemoryBudget,
    ) -> Result<Arc<Selection>, RuleError> {
        let name = self.header.reference.title.to_string();
        match self.parse_body(&mut ParseContext {
            names,
            taxonomy: taxonomy.clone(),
            budget,
            changes: PipelineChanges::default(),
        }) {
            Ok(node) => Ok(Arc::new(Selection { name, node })),
            Err((key, reason)) => {
                let line = self.header.line;
                let line = key.map_or(line, |key| lines::find_line(&self.body.text, line, &key));
                Err(RuleError { file: self.header.file.clone(), line, reason })
            }
        }
    }

    fn parse_body(&self, ctx: &mut ParseContext<'_>) -> Result<ConditionNode, KeyError> {
        let selections = compile_selections("filter", &self.body.fields, &["rules"], ctx)?;
        let text = self.body.fields.get("condition").ok_or_else(|| missing_key("condition"))?;
        let text = text.as_str().ok_or_else(|| invalid_value("condition", "a string"))?;
        condition::parse(text, &selections, ctx.budget).map_err(at_key("condition"))
    }
}
