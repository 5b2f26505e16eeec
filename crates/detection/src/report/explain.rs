//! Explanations why a rule matched an event or did not, for each selection and with the values of the tested fields.

use crate::rules::RuleSet;
use crate::sigma::tree::{ConditionNode, FieldTest, Selection};
use crate::sigma::view::EventView;
use crate::sigma::{ExtraKind, FieldId, FieldNames, LogSourceFilter, Rule, Taxonomy};
use events::{Event, LogSource};
use serde::Serialize;

/// The maximum number of values, and of patterns, that are listed for a field.
const LISTED_MAX: usize = 24;
/// The maximum number of characters that are shown of a value.
const CHARACTERS_MAX: usize = 200;

/// The explanation why a rule matched an event or did not.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RuleExplanation {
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
    pub conditions: Vec<ConditionExplanation>,
    /// The selections that the conditions use.
    pub selections: Vec<SelectionExplanation>,
    /// The additional conditions of pipeline and filters.
    pub added: Vec<ExtraExplanation>,
}

/// An additional condition of a rule, with its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ExtraExplanation {
    /// Whether a filter added it. Otherwise the pipeline did.
    pub is_filter: bool,
    /// The condition. A filter is named by its title.
    #[serde(flatten)]
    pub selection: SelectionExplanation,
}

/// A condition with its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ConditionExplanation {
    /// The text in the rule.
    pub condition: String,
    /// Whether it holds together with the additional conditions.
    pub holds: bool,
    /// Whether it holds alone. Different from `holds` if an additional condition prevented the match.
    pub holds_alone: bool,
}

/// A selection with its result.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SelectionExplanation {
    pub name: String,
    pub holds: bool,
    /// The explanation of the result.
    pub part: NodeExplanation,
}

/// A part of a selection.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum NodeExplanation {
    /// All parts must hold.
    All { holds: bool, parts: Vec<NodeExplanation> },
    /// One of the parts must hold.
    Any { holds: bool, parts: Vec<NodeExplanation> },
    /// The part must not hold.
    Not {
        /// Whether the negation holds.
        holds: bool,
        part: Box<NodeExplanation>,
    },
    /// A field must pass a test.
    Field(FieldExplanation),
}

/// A test on a field, with the values of the field.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FieldExplanation {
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
pub fn explain(rules: &RuleSet, rule: usize, event: &Event) -> Option<RuleExplanation> {
    let view = EventView::new(rules.field_names(), event);
    rules.rules().get(rule).map(|rule| explain_rule(rule, rules.field_names(), event, &view))
}

/// Explains every rule with the given id or name. Without one, explains every rule that matches.
pub fn explain_all(rules: &RuleSet, key: Option<&str>, event: &Event) -> Vec<RuleExplanation> {
    let view = EventView::new(rules.field_names(), event);
    let is_selected = |rule: &&Rule| match key {
        Some(key) => &*rule.header.reference.id == key || rule.header.name.as_deref() == Some(key),
        None => rule.source.matches(&event.logsource) && rule.matches(&view),
    };
    rules.rules().iter().filter(is_selected).map(|rule| explain_rule(rule, rules.field_names(), event, &view)).collect()
}

fn explain_rule(rule: &Rule, names: &FieldNames, event: &Event, view: &EventView<'_>) -> RuleExplanation {
    let source_fits = rule.source.matches(&event.logsource);
    let explainer = Explainer { names, view, taxonomy: &rule.taxonomy };
    let conditions: Vec<ConditionExplanation> = rule
        .condition_texts
        .iter()
        .zip(&rule.conditions)
        .map(|(text, node)| ConditionExplanation {
            condition: text.clone(),
            holds: node.holds(view),
            holds_alone: rule.without_extras(node).holds(view),
        })
        .collect();
    let added = rule.extras.iter().map(|extra| ExtraExplanation {
        is_filter: extra.kind == ExtraKind::Filter,
        selection: explainer.explain_selection(&extra.selection),
    });
    RuleExplanation {
        rule: rule.header.reference.id.to_string(),
        title: rule.header.reference.title.to_string(),
        matches: source_fits && conditions.iter().any(|condition| condition.holds),
        wanted_source: rule.source.clone(),
        source: event.logsource.clone(),
        source_fits,
        conditions,
        selections: rule.selections.iter().map(|selection| explainer.explain_selection(selection)).collect(),
        added: added.collect(),
    }
}

/// The context in which parts of a rule are explained.
struct Explainer<'a, 'e> {
    names: &'a FieldNames,
    view: &'a EventView<'e>,
    taxonomy: &'a Taxonomy,
}

impl Explainer<'_, '_> {
    fn explain_selection(&self, selection: &Selection) -> SelectionExplanation {
        let holds = selection.node.holds(self.view);
        SelectionExplanation { name: selection.name.clone(), holds, part: self.explain_node(&selection.node) }
    }

    fn explain_node(&self, node: &ConditionNode) -> NodeExplanation {
        let holds = node.holds(self.view);
        let parts = |nodes: &[ConditionNode]| nodes.iter().map(|node| self.explain_node(node)).collect();
        match node {
            ConditionNode::All(nodes) => NodeExplanation::All { holds, parts: parts(nodes) },
            ConditionNode::Any(nodes) => NodeExplanation::Any { holds, parts: parts(nodes) },
            ConditionNode::Not(inner) => NodeExplanation::Not { holds, part: Box::new(self.explain_node(inner)) },
            ConditionNode::Selection(selection) => self.explain_node(&selection.node),
            ConditionNode::Field(test) => NodeExplanation::Field(self.explain_field(test)),
        }
    }

    fn explain_field(&self, test: &FieldTest) -> FieldExplanation {
        let (met, unmet): (Vec<_>, Vec<_>) =
            test.matchers.iter().partition(|matcher| matcher.holds(test.field, self.view));
        let list = |matchers: &[&crate::sigma::tree::ValueMatcher]| -> Vec<String> {
            matchers.iter().take(LISTED_MAX).map(|matcher| truncate(&matcher.to_string())).collect()
        };
        let items = if test.field == FieldId::ANY { &[][..] } else { self.view.items(test.field) };
        let field = self.names.name(test.field).to_owned();
        let mut written = if test.field == FieldId::ANY { Vec::new() } else { self.taxonomy.rule_names(&field) };
        written.retain(|name| *name != field);
        FieldExplanation {
            holds: test.holds(self.view),
            field,
            written,
            all: test.requires_all,
            met: list(&met),
            unmet: list(&unmet),
            values: items
                .iter()
                .take(LISTED_MAX)
                .map(|item| if item.is_null { "null".to_owned() } else { truncate(&item.text) })
                .collect(),
            shortened: met.len().max(unmet.len()).max(items.len()) > LISTED_MAX,
        }
    }
}

fn truncate(text: &str) -> String {
    let mut truncated: String = text.chars().take(CHARACTERS_MAX).collect();
    if truncated.len() < text.len() {
        truncated.push('…');
    }
    truncated
}
