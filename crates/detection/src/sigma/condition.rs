//! Conditions over selections: `and`, `or`, `not`, parentheses, `1 of name*`, `all of them`.

use super::budget::{Budget, PART_COST_BYTES};
use super::error::Reason;
use super::grammar::{self, Formula, Words};
use super::matcher::{Node, Selection};
use super::pipeline::name_pattern;
use events::source::text::fold_case;
use std::sync::Arc;

/// The selections of a rule, in the order in which they are written.
pub(super) type Selections = Vec<Arc<Selection>>;

/// Parses a condition over selections.
pub(super) fn read(text: &str, selections: &Selections, budget: &mut Budget) -> Result<Node, Reason> {
    if text.contains('|') {
        return Err(Reason::Unsupported { what: "aggregation in a condition (use a correlation)".to_owned() });
    }
    grammar::read(text, |words| operand(words, selections, budget))
}

impl Formula for Node {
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
fn operand(words: &mut Words<'_>, selections: &Selections, budget: &mut Budget) -> Result<Node, Reason> {
    let Some(word) = words.peek() else { return Err(words.unexpected()) };
    if words.ahead(1).is_some_and(|next| next.eq_ignore_ascii_case("of")) {
        let Some(name) = words.ahead(2) else {
            words.advance(2);
            return Err(words.unexpected());
        };
        let nodes = selected(name, selections)?;
        budget.spend(nodes.len() * PART_COST_BYTES)?;
        let node = match word.to_ascii_lowercase().as_str() {
            "all" => Node::All(nodes),
            "1" | "any" => Node::Any(nodes),
            other => match other.parse::<usize>() {
                Ok(count) => return Err(Reason::Unsupported { what: format!("{count} of") }),
                Err(_) => return Err(words.unexpected()),
            },
        };
        words.advance(3);
        return Ok(node);
    }
    let name = words.name()?;
    let selection = selections.iter().find(|selection| selection.name == name);
    let selection = selection.ok_or_else(|| Reason::UnknownSelection { name: name.to_owned() })?;
    budget.spend(PART_COST_BYTES)?;
    words.advance(1);
    Ok(Node::Selection(Arc::clone(selection)))
}

/// Returns the selections that a pattern names. `them` means all whose names do not begin with `_`.
fn selected(name: &str, selections: &Selections) -> Result<Vec<Node>, Reason> {
    let them = name.eq_ignore_ascii_case("them");
    let pattern = name_pattern(name);
    let nodes: Vec<Node> = selections
        .iter()
        .filter(|selection| {
            let name = &selection.name;
            if them { !name.starts_with('_') } else { pattern.matches(&fold_case(name)) }
        })
        .map(|selection| Node::Selection(Arc::clone(selection)))
        .collect();
    if nodes.is_empty() { Err(Reason::UnknownSelection { name: name.to_owned() }) } else { Ok(nodes) }
}
