//! Compilation of the selections in the `detection` of a rule.

use super::condition::Selections;
use super::context::ParseContext;
use super::error::RuleErrorKind;
use super::keys::{KeyError, at_key, invalid_value};
use super::tree::{ConditionNode, Selection};
use super::{DEPTH_MAX, modifier};
use serde_yaml_ng::{Mapping, Value};
use std::sync::Arc;

/// Compiles each key of `body` as a selection, except `condition` and `other_keys`. `section` names `body` in errors.
pub(super) fn compile_selections(
    section: &str,
    body: &Mapping,
    other_keys: &[&str],
    ctx: &mut ParseContext<'_>,
) -> Result<Selections, KeyError> {
    let mut selections = Selections::new();
    for (name, value) in body {
        let name = name.as_str().ok_or_else(|| invalid_value(section, "a mapping with string keys"))?;
        match name {
            "condition" => {}
            "timeframe" => return Err(at_key(name)(RuleErrorKind::Unsupported { feature: "timeframe".to_owned() })),
            name if other_keys.contains(&name) => {}
            name => {
                let node = compile_selection(name, value, ctx, 0)?;
                selections.push(Arc::new(Selection { name: name.to_owned(), node }));
            }
        }
    }
    Ok(selections)
}

/// Compiles a selection. A mapping is an AND of its fields, a list is an OR, and plain values are keywords.
pub(super) fn compile_selection(
    name: &str,
    value: &Value,
    ctx: &mut ParseContext<'_>,
    depth: usize,
) -> Result<ConditionNode, KeyError> {
    if depth > DEPTH_MAX {
        return Err((Some(name.to_owned()), RuleErrorKind::TooDeep));
    }
    match value {
        Value::Mapping(fields) => compile_mapping(name, fields, ctx),
        Value::Sequence(values) if values.iter().any(|value| value.is_mapping() || value.is_sequence()) => {
            let nodes = values
                .iter()
                .map(|value| compile_selection(name, value, ctx, depth + 1))
                .collect::<Result<Vec<_>, _>>()?;
            Ok(ConditionNode::Any(nodes))
        }
        Value::Sequence(values) if !values.is_empty() => modifier::compile_keywords(values, ctx).map_err(at_key(name)),
        Value::String(_) | Value::Number(_) => {
            modifier::compile_keywords(std::slice::from_ref(value), ctx).map_err(at_key(name))
        }
        _ => Err(invalid_value(name, "a mapping or a list")),
    }
}

pub(super) fn compile_mapping(
    name: &str,
    fields: &Mapping,
    ctx: &mut ParseContext<'_>,
) -> Result<ConditionNode, KeyError> {
    if fields.is_empty() {
        return Err(invalid_value(name, "a mapping of at least one field"));
    }
    let mut nodes = Vec::with_capacity(fields.len());
    for (key, value) in fields {
        let key = key.as_str().ok_or_else(|| invalid_value(name, "a mapping with string keys"))?;
        nodes.extend(modifier::compile_field(key, value, ctx).map_err(at_key(key))?);
    }
    if nodes.is_empty() {
        return Err(at_key(name)(RuleErrorKind::EmptySelection { name: name.to_owned() }));
    }
    Ok(ConditionNode::All(nodes))
}
