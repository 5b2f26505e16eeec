//! Correlation documents: types, thresholds, and conditions over rules.

use super::error::RuleErrorKind;
use super::grammar::{self, Formula};
use super::keys::{KeyError, at_key, invalid_value, missing_key, parse_flag, parse_header};
use super::yaml::{canonical_text, parse_timespan_ms, string_list};
use super::{Aggregate, Bound, Comparison, Correlation, CorrelationKind, INTERVALS_MAX, RuleExpression, THRESHOLD_MAX};
use crate::id::{IdHasher, SemanticHash};
use serde_yaml_ng::{Mapping, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of rules in one correlation.
pub(super) const RULES_MAX: usize = 256;

/// Parses a correlation. `root` is the whole document, and `value` is the value of its key `correlation`.
pub(super) fn parse_correlation(
    file: &Arc<str>,
    line: u32,
    root: &Mapping,
    value: &Value,
) -> Result<Correlation, KeyError> {
    let body = value.as_mapping().ok_or_else(|| invalid_value("correlation", "a mapping"))?;
    let list = |key: &str| match body.get(key) {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(value) => string_list(value).ok_or_else(|| invalid_value(key, "a string or a list of strings")),
    };
    let mut rules = list("rules")?;
    if rules.is_empty() {
        // An extended condition may name its rules itself.
        rules = body.get("condition").and_then(expression_text).map(grammar::operand_names).unwrap_or_default();
    }
    if rules.is_empty() {
        return Err(missing_key("rules"));
    }
    if rules.len() > RULES_MAX {
        return Err(invalid_value("rules", "a list of at most 256"));
    }
    let timespan = body.get("timespan").or_else(|| body.get("timeframe")).ok_or_else(|| missing_key("timespan"))?;
    let timespan_ms = timespan
        .as_str()
        .and_then(parse_timespan_ms)
        .ok_or_else(|| invalid_value("timespan", "a number and s, m, h, d, w, M or y, at most 366d"))?;
    let kind = body.get("type").and_then(Value::as_str).ok_or_else(|| missing_key("type"))?;
    let kind = parse_kind(kind, body.get("condition"), &rules)?;
    let aliases = match body.get("aliases") {
        None | Some(Value::Null) => BTreeMap::new(),
        Some(aliases) => self::parse_aliases(aliases)
            .ok_or_else(|| invalid_value("aliases", "a mapping of alias, rule and field"))?,
    };
    let defaults = match body.get("defaults") {
        None | Some(Value::Null) => BTreeMap::new(),
        Some(defaults) => {
            parse_string_map(defaults).ok_or_else(|| invalid_value("defaults", "a mapping from field to string"))?
        }
    };
    // The specification's schema has this key at the top level; some rules have it inside `correlation`.
    let generate = parse_flag(root, "generate")? || parse_flag(body, "generate")?;
    let mut hash = IdHasher::new("holdfast sigma correlation 1");
    hash.add_part(canonical_text(Some(value)).as_bytes());
    let header = parse_header(file, line, root, SemanticHash::from_hasher(hash))?;
    Ok(Correlation { header, kind, rules, group_by: list("group-by")?, aliases, defaults, timespan_ms, generate })
}

fn parse_kind(kind: &str, condition: Option<&Value>, rules: &[String]) -> Result<CorrelationKind, KeyError> {
    let bounds = condition.and_then(Value::as_mapping).map(parse_bounds).transpose()?;
    if bounds.iter().flatten().any(|bound| {
        bound.comparison == Comparison::TimesUsual
            && (bound.value < 1.0 || !matches!(kind, "event_count" | "value_count" | "value_sum"))
    }) {
        return Err(invalid_value("times_usual", "at least 1, in event_count, value_count or value_sum"));
    }
    let required_bounds = || bounds.clone().filter(|bounds| !bounds.is_empty()).ok_or_else(|| missing_key("condition"));
    let fields = || {
        let fields = condition.and_then(|condition| condition.get("field")).and_then(string_list);
        fields.filter(|fields| !fields.is_empty()).ok_or_else(|| missing_key("condition.field"))
    };
    let field = || match fields()?.as_slice() {
        [field] => Ok(field.clone()),
        _ => Err(invalid_value("field", "one field")),
    };
    let aggregation =
        |aggregate| Ok(CorrelationKind::Aggregation { aggregate, field: field()?, bounds: required_bounds()? });
    match kind {
        "event_count" => {
            let bounds = required_bounds()?;
            Ok(match single_threshold(&bounds)? {
                Some(at_least) => CorrelationKind::EventCount { at_least },
                None => CorrelationKind::BoundedCount { fields: Vec::new(), bounds },
            })
        }
        "value_count" => {
            let fields = fields()?;
            let bounds = required_bounds()?;
            Ok(match single_threshold(&bounds)? {
                Some(at_least) => CorrelationKind::ValueCount { fields, at_least },
                None => CorrelationKind::BoundedCount { fields, bounds },
            })
        }
        "temporal" | "temporal_ordered" => parse_temporal(kind == "temporal_ordered", condition, bounds.clone(), rules),
        "value_sum" => aggregation(Aggregate::Sum),
        "value_avg" => aggregation(Aggregate::Average),
        "value_median" => aggregation(Aggregate::Percentile(50.0)),
        "value_percentile" => {
            // As in the specification's example, the bounds apply to each value's share unless a percentile is given.
            let aggregate = match condition.and_then(|condition| condition.get("percentile")) {
                None => Aggregate::Share,
                Some(value) => value
                    .as_f64()
                    .filter(|percentile| (0.0..=100.0).contains(percentile))
                    .map(Aggregate::Percentile)
                    .ok_or_else(|| invalid_value("percentile", "a number from 0 to 100"))?,
            };
            aggregation(aggregate)
        }
        "first_seen" if condition.is_some() => Err(invalid_value("condition", "omitted for first_seen")),
        "first_seen" => Ok(CorrelationKind::FirstSeen),
        "overlap" => match single_threshold(&required_bounds()?)? {
            Some(at_least) if at_least as usize <= INTERVALS_MAX => {
                Ok(CorrelationKind::Overlap { field: field()?, at_least })
            }
            _ => Err(invalid_value("condition", "a field and gte with a number from 1 to 256")),
        },
        _ => Err(invalid_value("type", "a known correlation type")),
    }
}

fn parse_temporal(
    ordered: bool,
    condition: Option<&Value>,
    bounds: Option<Vec<Bound>>,
    rules: &[String],
) -> Result<CorrelationKind, KeyError> {
    let rule_count = u32::try_from(rules.len()).unwrap_or(THRESHOLD_MAX);
    if let Some(text) = condition.and_then(expression_text) {
        let condition = parse_expression(text, rules).map_err(at_key("condition"))?;
        let used = grammar::operand_names(text);
        if let Some(unused) = rules.iter().find(|rule| !used.contains(rule)) {
            return Err(at_key(unused)(RuleErrorKind::UnusedRule { name: unused.clone() }));
        }
        return Ok(CorrelationKind::Expression { condition, ordered });
    }
    if condition.is_some_and(|condition| !condition.is_mapping()) {
        return Err(invalid_value("condition", "bounds, or an expression over rules"));
    }
    // Without bounds all rules must match. Bounds other than one minimum are evaluated at the window's end.
    let at_least = match bounds.filter(|bounds| !bounds.is_empty()) {
        None => rule_count,
        Some(bounds) => match single_threshold(&bounds)? {
            Some(at_least) => at_least,
            None => return Ok(CorrelationKind::BoundedRuleCount { ordered, bounds }),
        },
    };
    match ordered {
        _ if at_least > rule_count => Err(invalid_value("condition", "at most the number of rules")),
        false => Ok(CorrelationKind::Temporal { at_least }),
        true => Ok(CorrelationKind::TemporalOrdered { at_least }),
    }
}

fn parse_bounds(condition: &Mapping) -> Result<Vec<Bound>, KeyError> {
    let mut bounds = Vec::new();
    for (key, value) in condition {
        let key = key.as_str().unwrap_or_default();
        let comparison = match key {
            "gt" => Comparison::Greater,
            "gte" => Comparison::GreaterOrEqual,
            "lt" => Comparison::Less,
            "lte" => Comparison::LessOrEqual,
            "eq" => Comparison::Equal,
            "neq" => Comparison::NotEqual,
            "times_usual" => Comparison::TimesUsual,
            "field" | "percentile" | "expression" => continue,
            _ => {
                return Err(invalid_value(
                    key,
                    "one of gt, gte, lt, lte, eq, neq, times_usual, field, percentile and expression",
                ));
            }
        };
        let value = value.as_f64().filter(|value| value.is_finite()).ok_or_else(|| invalid_value(key, "a number"))?;
        bounds.push(Bound { comparison, value });
    }
    Ok(bounds)
}

/// Returns the threshold if the bounds are a single minimum, which more events cannot violate again.
fn single_threshold(bounds: &[Bound]) -> Result<Option<u32>, KeyError> {
    let (key, value) = match bounds {
        [Bound { comparison: Comparison::GreaterOrEqual, value }] => ("gte", *value),
        [Bound { comparison: Comparison::Greater, value }] => ("gt", value.floor() + 1.0),
        _ => return Ok(None),
    };
    let threshold = (1.0..=f64::from(THRESHOLD_MAX)).contains(&value).then_some(value.ceil() as u32);
    threshold.map(Some).ok_or_else(|| invalid_value(key, "a whole number from 1 to 100000"))
}

/// Returns the text of an extended condition, if the condition is one.
fn expression_text(condition: &Value) -> Option<&str> {
    match condition {
        Value::Mapping(parts) => parts.get("expression").and_then(Value::as_str),
        other => other.as_str(),
    }
}

/// Parses an extended condition: `and`, `or`, `not` and parentheses over the correlation's rules.
fn parse_expression(text: &str, rules: &[String]) -> Result<RuleExpression, RuleErrorKind> {
    grammar::parse(text, |words| {
        let name = words.peek_name()?;
        let rule = rules.iter().position(|rule| rule == name);
        let rule = rule.ok_or_else(|| RuleErrorKind::UnknownSelection { name: name.to_owned() })?;
        words.advance(1);
        Ok(RuleExpression::Rule(rule))
    })
}

impl Formula for RuleExpression {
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

fn parse_aliases(value: &Value) -> Option<BTreeMap<String, BTreeMap<String, String>>> {
    value
        .as_mapping()?
        .iter()
        .map(|(alias, fields)| Some((alias.as_str()?.to_owned(), parse_string_map(fields)?)))
        .collect()
}

/// Reads a mapping from texts to texts.
fn parse_string_map(value: &Value) -> Option<BTreeMap<String, String>> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    value.as_mapping()?.iter().map(|(key, value)| Some((text(key)?, text(value)?))).collect()
}
