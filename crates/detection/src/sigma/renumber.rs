//! Translates the [`FieldId`]s in rules when they move from one rule set to another, which numbers its fields itself.

use super::tree::{ConditionNode, Selection, ValueMatcher};
use super::{FieldId, FieldNames, Rule};
use std::collections::HashMap;
use std::sync::Arc;

/// A map from the field numbers of one set to those of another.
pub(crate) struct Renumbering {
    fields: Vec<FieldId>,
    /// Converted selections, which conditions continue to share.
    converted: HashMap<*const Selection, Arc<Selection>>,
}

impl Renumbering {
    /// Adds the names of one set to another and maps their numbers.
    pub(crate) fn new(from: &FieldNames, to: &mut FieldNames) -> Self {
        Self { fields: from.names().iter().map(|name| to.intern(name)).collect(), converted: HashMap::new() }
    }

    /// Returns the rule with the new numbers. The rule must use the set of names that this map was made from.
    pub(crate) fn renumber_rule(&mut self, rule: &Rule) -> Rule {
        let mut rule = rule.clone();
        if self.fields.iter().zip(0..).any(|(field, old)| field.0 != old) {
            rule.conditions.iter_mut().for_each(|node| self.renumber_node(node));
            rule.selections.iter_mut().for_each(|selection| *selection = self.renumber_selection(selection));
            rule.extras.iter_mut().for_each(|extra| extra.selection = self.renumber_selection(&extra.selection));
        }
        rule
    }

    fn renumber_selection(&mut self, selection: &Arc<Selection>) -> Arc<Selection> {
        if let Some(converted) = self.converted.get(&Arc::as_ptr(selection)) {
            return Arc::clone(converted);
        }
        let mut node = selection.node.clone();
        self.renumber_node(&mut node);
        let converted = Arc::new(Selection { name: selection.name.clone(), node });
        self.converted.insert(Arc::as_ptr(selection), Arc::clone(&converted));
        converted
    }

    fn renumber_node(&mut self, node: &mut ConditionNode) {
        match node {
            ConditionNode::All(nodes) | ConditionNode::Any(nodes) => {
                nodes.iter_mut().for_each(|node| self.renumber_node(node))
            }
            ConditionNode::Not(inner) => self.renumber_node(inner),
            ConditionNode::Selection(selection) => *selection = self.renumber_selection(selection),
            ConditionNode::Field(test) => {
                test.field = self.renumber_field(test.field);
                for matcher in &mut test.matchers {
                    if let ValueMatcher::FieldReference { other, .. } = matcher {
                        *other = self.renumber_field(*other);
                    }
                }
            }
        }
    }

    /// Returns the new number of a field. Keywords, which apply to every field, keep theirs.
    fn renumber_field(&self, field: FieldId) -> FieldId {
        self.fields.get(field.0 as usize).copied().unwrap_or(field)
    }
}
