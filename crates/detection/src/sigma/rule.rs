//! Rules on single events, and the filters that narrow them.

use super::budget::Budget;
use super::condition::{self, Selections};
use super::effect::{Effect, ParseContext, Taxonomy};
use super::error::RuleError;
use super::keys::{Failure, at, missing, wrong};
use super::matcher::{Node, Selection};
use super::selection::selections;
use super::view::{FieldNames, View};
use super::{Header, LogSourceFilter, scan};
use crate::id::{IdHasher, SemanticHash};
use serde_yaml_ng::Mapping;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A rule on single events, compiled.
#[derive(Clone, Debug)]
pub struct Rule {
    pub header: Header,
    /// The log source of the events that it is for.
    pub source: LogSourceFilter,
    /// The conditions, of which one must hold. If there are `extras`, each is `All([as written, extras…])`.
    pub(crate) conditions: Vec<Node>,
    /// The conditions as written by the author.
    pub(crate) texts: Vec<String>,
    /// The selections that the conditions use.
    pub(crate) selections: Selections,
    /// The additional conditions of pipeline and filters.
    pub(crate) extras: Vec<Extra>,
    /// The author's names for log source and fields.
    pub(crate) taxonomy: Taxonomy,
    /// The approximate memory use in bytes.
    pub(crate) cost_bytes: usize,
    /// The fields of matching events that are sent to correlations across regions; `None` if none uses the rule.
    pub(crate) carries: Option<Arc<BTreeSet<String>>>,
}

/// An additional condition that must hold together with a rule's own conditions.
#[derive(Clone, Debug)]
pub(crate) struct Extra {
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
    pub fn matches(&self, view: &View<'_>) -> bool {
        self.conditions.iter().any(|node| node.holds(view))
    }

    /// Returns a condition without the additions of pipeline and filters.
    pub(crate) fn own<'a>(&self, condition: &'a Node) -> &'a Node {
        match condition {
            Node::All(parts) if !self.extras.is_empty() => &parts[0],
            own => own,
        }
    }

    /// Adds a condition next to earlier additions, so that the nesting depth does not grow with their number.
    pub(super) fn add(&mut self, extra: Extra) {
        let node = Node::Selection(Arc::clone(&extra.selection));
        for condition in &mut self.conditions {
            match condition {
                Node::All(parts) if !self.extras.is_empty() => parts.push(node.clone()),
                own => {
                    let own_node = std::mem::replace(own, Node::Any(Vec::new()));
                    *own = Node::All(vec![own_node, node.clone()]);
                }
            }
        }
        self.extras.push(extra);
    }

    /// Adds a filter's condition, compiled for this rule, and includes the filter in the rule's semantic hash.
    pub(crate) fn narrow(&mut self, filter: &Filter, condition: Arc<Selection>) {
        self.add(Extra { kind: ExtraKind::Filter, selection: condition });
        let mut hash = IdHasher::new("holdfast sigma rule filtered 1");
        hash.add_part(self.header.reference.semantic_hash.as_bytes());
        hash.add_part(filter.header.reference.semantic_hash.as_bytes());
        self.header.reference.semantic_hash = SemanticHash::from_hasher(hash);
    }

    /// Returns the number of filters that narrow it.
    pub(crate) fn filters(&self) -> usize {
        self.extras.iter().filter(|extra| extra.kind == ExtraKind::Filter).count()
    }
}

/// A filter: an additional condition for the rules that it targets.
#[derive(Clone, Debug)]
pub struct Filter {
    pub header: Header,
    /// The log source of the filter. Only rules whose log source lies within it are filtered.
    pub source: LogSourceFilter,
    pub target: FilterTarget,
    pub(super) body: Arc<Body>,
}

/// The rules that a filter targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterTarget {
    /// All rules for its log source.
    Every,
    /// The rules with these ids or names.
    Rules(Vec<String>),
}

/// The text of a filter. It is compiled separately for each rule, with that rule's names.
#[derive(Debug)]
pub(super) struct Body {
    pub(super) fields: Mapping,
    pub(super) text: String,
}

impl Filter {
    /// Returns whether the filter's log source includes the rule's, as written by the author or as used for events.
    pub(crate) fn is_for(&self, rule: &Rule) -> bool {
        self.source.contains(&rule.taxonomy.source) || self.source.contains(&rule.source)
    }

    /// Compiles the condition for rules with the given names.
    ///
    /// # Errors
    /// Returns the error with file and line if the condition is invalid.
    pub(crate) fn condition(
        &self,
        taxonomy: &Taxonomy,
        names: &mut FieldNames,
        budget: &mut Budget,
    ) -> Result<Arc<Selection>, RuleError> {
        let name = self.header.reference.title.to_string();
        match self.read(&mut ParseContext { names, taxonomy: taxonomy.clone(), budget, effect: Effect::default() }) {
            Ok(node) => Ok(Arc::new(Selection { name, node })),
            Err((key, reason)) => {
                let line = self.header.line;
                let line = key.map_or(line, |key| scan::line_of(&self.body.text, line, &key));
                Err(RuleError { file: self.header.file.clone(), line, reason })
            }
        }
    }

    fn read(&self, ctx: &mut ParseContext<'_>) -> Result<Node, Failure> {
        let selections = selections("filter", &self.body.fields, &["rules"], ctx)?;
        let text = self.body.fields.get("condition").ok_or_else(|| missing("condition"))?;
        let text = text.as_str().ok_or_else(|| wrong("condition", "a string"))?;
        condition::read(text, &selections, ctx.budget).map_err(at("condition"))
    }
}
