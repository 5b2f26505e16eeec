//! Explanations why a rule matched an event or did not, for each selection and with the values of the tested fields.

use crate::rules::RuleSet;
use crate::sigma::matcher::{Node, Selection, Test};
use crate::sigma::view::View;
use crate::sigma::{ExtraKind, FieldId, FieldNames, LogSourceFilter, Rule, Taxonomy};
use events::{Event, LogSource};
use serde::Serialize;

/// The maximum number of values, and of patterns, that are listed for a field.
const LISTED_MAX: usize = 24;
/// The maximum number of characters that are shown of a value.
const CHARACTERS_MAX: usize = 200;

/// The explanation why a rule matched an event or did not.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Explanation {
    /// The rule's id.
    pub rule: String,
    pub title: String,
    /// Whether it matches: its log source and one of its conditions.
    pub matches: bool,
    /// The log source that the rule is for.
    pub wanted_source: LogSourceFilter,
    /// The log source of the event.
    pub source: LogSource,
    /// Whether the rule is for the event's log source.
    pub source_fits: bool,
    /// The conditions, of which one must hold.
    pub conditions: Vec<ConditionExplained>,
    /// The selections that the conditions use.
    pub selections: Vec<SelectionExplained>,
    /// The additional conditions of pipeline and filters.
    pub added: Vec<AddedExplained>,
}

/// An additional condition of a rule, with its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct AddedExplained {
    /// Whether a filter added it. Otherwise the pipeline did.
    pub is_filter: bool,
    /// The condition. A filter is named by its title.
    #[serde(flatten)]
    pub selection: SelectionExplained,
}

/// A condition with its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ConditionExplained {
    /// The text in the rule.
    pub condition: String,
    /// Whether it holds together with the additional conditions.
    pub holds: bool,
    /// Whether it holds alone. Different from `holds` if an additional condition prevented the match.
    pub holds_alone: bool,
}

/// A selection with its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SelectionExplained {
    pub name: String,
    pub holds: bool,
    /// The explanation of the result.
    pub part: Part,
}

/// A part of a selection.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Part {
    /// All parts must hold.
    All { holds: bool, parts: Vec<Part> },
    /// One of the parts must hold.
    Any { holds: bool, parts: Vec<Part> },
    /// The part must not hold.
    Not {
        /// Whether the negation holds.
        holds: bool,
        part: Box<Part>,
    },
    /// A field must pass a test.
    Field(FieldExplained),
}

/// A test on a field, with the values of the field.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FieldExplained {
    pub holds: bool,
    /// The field's name in events; `any field` for keywords.
    pub field: String,
    /// The field's names in the rule, if a pipeline changed them. There are several if it maps them to the same field.
    pub written: Vec<String>,
    /// Whether all requirements must hold instead of only one.
    pub all: bool,
    /// The requirements that hold.
    pub met: Vec<String>,
    /// The requirements that do not hold.
    pub unmet: Vec<String>,
    /// The values in the event. Empty for keywords.
    pub values: Vec<String>,
    /// Whether these lists are incomplete.
    pub shortened: bool,
}

/// Explains one rule of a set for an event. `rule` is its position in [`RuleSet::rules`].
pub fn explain(rules: &RuleSet, rule: usize, event: &Event) -> Option<Explanation> {
    let view = View::new(rules.names(), event);
    rules.rules().get(rule).map(|rule| explain_rule(rule, rules.names(), event, &view))
}

/// Explains every rule with the given id or name. Without one, explains every rule that matches.
pub fn explain_all(rules: &RuleSet, key: Option<&str>, event: &Event) -> Vec<Explanation> {
    let view = View::new(rules.names(), event);
    let wanted = |rule: &&Rule| match key {
        Some(key) => &*rule.header.reference.id == key || rule.header.name.as_deref() == Some(key),
        None => rule.source.admits(&event.logsource) && rule.matches(&view),
    };
    rules.rules().iter().filter(wanted).map(|rule| explain_rule(rule, rules.names(), event, &view)).collect()
}

fn explain_rule(rule: &Rule, names: &FieldNames, event: &Event, view: &View<'_>) -> Explanation {
    let source_fits = rule.source.admits(&event.logsource);
    let explainer = Explainer { names, view, taxonomy: &rule.taxonomy };
    let conditions: Vec<ConditionExplained> = rule
        .texts
        .iter()
        .zip(&rule.conditions)
        .map(|(text, node)| ConditionExplained {
            condition: text.clone(),
            holds: node.holds(view),
            holds_alone: rule.own(node).holds(view),
        })
        .collect();
    let added = rule.extras.iter().map(|extra| AddedExplained {
        is_filter: extra.kind == ExtraKind::Filter,
        selection: explainer.selection(&extra.selection),
    });
    Explanation {
        rule: rule.header.reference.id.to_string(),
        title: rule.header.reference.title.to_string(),
        matches: source_fits && conditions.iter().any(|condition| condition.holds),
        wanted_source: rule.source.clone(),
        source: event.logsource.clone(),
        source_fits,
        conditions,
        selections: rule.selections.iter().map(|selection| explainer.selection(selection)).collect(),
        added: added.collect(),
    }
}

/// The context in which parts of a rule are explained.
struct Explainer<'a, 'e> {
    names: &'a FieldNames,
    view: &'a View<'e>,
    taxonomy: &'a Taxonomy,
}

impl Explainer<'_, '_> {
    fn selection(&self, selection: &Selection) -> SelectionExplained {
        let holds = selection.node.holds(self.view);
        SelectionExplained { name: selection.name.clone(), holds, part: self.part(&selection.node) }
    }

    fn part(&self, node: &Node) -> Part {
        let holds = node.holds(self.view);
        let parts = |nodes: &[Node]| nodes.iter().map(|node| self.part(node)).collect();
        match node {
            Node::All(nodes) => Part::All { holds, parts: parts(nodes) },
            Node::Any(nodes) => Part::Any { holds, parts: parts(nodes) },
            Node::Not(inner) => Part::Not { holds, part: Box::new(self.part(inner)) },
            Node::Selection(selection) => self.part(&selection.node),
            Node::Field(test) => Part::Field(self.field(test)),
        }
    }

    fn field(&self, test: &Test) -> FieldExplained {
        let (met, unmet): (Vec<_>, Vec<_>) =
            test.matchers.iter().partition(|matcher| matcher.holds(test.field, self.view));
        let list = |matchers: &[&crate::sigma::matcher::Matcher]| -> Vec<String> {
            matchers.iter().take(LISTED_MAX).map(|matcher| short(&matcher.to_string())).collect()
        };
        let items = if test.field == FieldId::ANY { &[][..] } else { self.view.items(test.field) };
        let field = self.names.name(test.field).to_owned();
        let mut written = if test.field == FieldId::ANY { Vec::new() } else { self.taxonomy.rule_names(&field) };
        written.retain(|name| *name != field);
        FieldExplained {
            holds: test.holds(self.view),
            field,
            written,
            all: test.all,
            met: list(&met),
            unmet: list(&unmet),
            values: items
                .iter()
                .take(LISTED_MAX)
                .map(|item| if item.is_null { "null".to_owned() } else { short(&item.text) })
                .collect(),
            shortened: met.len().max(unmet.len()).max(items.len()) > LISTED_MAX,
        }
    }
}

fn short(text: &str) -> String {
    let mut short: String = text.chars().take(CHARACTERS_MAX).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    short
}
