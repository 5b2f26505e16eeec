//! Conditions over selections: `and`, `or`, `not`, parentheses, `1 of name*`, `all of them`.

use super::budget::{MemoryBudget, PART_COST_BYTES};
use super::error::RuleErrorKind;
use super::grammar::{self, Formula, WordCursor};
use super::pipeline::name_pattern;
use super::tree::{ConditionNode, Selection};
use events::source::text::fold_case;
use std::sync::Arc;

/// The selections of a rule, in the order in which they are written.
pub(super) type Selections = Vec<Arc<Selection>>;

/// Parses a condition over selections.
pub(super) fn parse(
    text: &str,
    selections: &Selections,
    budget: &mut MemoryBudget,
) -> Result<ConditionNode, RuleErrorKind> {
    if text.contains('|') {
        return Err(RuleErrorKind::Unsupported {
            feature: "aggregation in a condition (use a correlation)".to_owned(),
        });
    }
    grammar::parse(text, |words| parse_operand(words, selections, budget))
}

impl Formula for ConditionNode {
    fn all(parts: Vec<Self>) -> Self {
        Self::All(parts)
    }
    fn any(parts: Vec<Self>) -> Self {
        Self::Any(parts)
    }
    fn not(part: Self) -> Self {
        Self::Not(Box::new(part))
    }
}

/// Parses the name of a selection, or a quantifier and a pattern for names.
fn parse_operand(
    words: &mut WordCursor<'_>,
    selections: &Selections,
    budget: &mut MemoryBudget,
) -> Result<ConditionNode, RuleErrorKind> {
    let Some(word) = words.peek() else { return Err(words.unexpected()) };
    if words.peek_at(1).is_some_and(|next| next.eq_ignore_ascii_case("of")) {
        let Some(name) = words.peek_at(2) else {
            words.advance(2);
            return Err(words.unexpected());
        };
        let nodes = matching_selections(name, selections)?;
        budget.spend(nodes.len() * PART_COST_BYTES)?;
        let node = match word.to_ascii_lowercase().as_str() {
            "all" => ConditionNode::All(nodes),
            "1" | "any" => ConditionNode::Any(nodes),
            other => match other.parse::<usize>() {
                Ok(count) => return Err(RuleErrorKind::Unsupported { feature: format!("{count} of") }),
                Err(_) => return Err(words.unexpected()),
            },
        };
        words.advance(3);
        return Ok(node);
    }
    let name = words.peek_name()?;
    let selection = selections.iter().find(|selection| selection.name == name);
    let selection = selection.ok_or_else(|| RuleErrorKind::UnknownSelection { name: name.to_owned() })?;
    budget.spend(PART_COST_BYTES)?;
    words.advance(1);
    Ok(ConditionNode::Selection(Arc::clone(selection)))
}

/// Returns the selections that a pattern names. The word `them` means all selections whose names do not begin with `_`.
fn matching_selections(name: &str, selections: &Selections) -> Result<Vec<ConditionNode>, RuleErrorKind> {
    let is_them = name.eq_ignore_ascii_case("them");
    let pattern = name_pattern(name);
    let nodes: Vec<ConditionNode> = selections
        .iter()
        .filter(|selection| {
            let name = &selection.name;
            if is_them { !name.starts_with('_') } else { pattern.matches(&fold_case(name)) }
        })
        .map(|selection| ConditionNode::Selection(Arc::clone(selection)))
        .collect();
    if nodes.is_empty() { Err(RuleErrorKind::UnknownSelection { name: name.to_owned() }) } else { Ok(nodes) }
}
