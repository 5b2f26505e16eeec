//! Compilation of the selections in the `detection` of a rule.

use super::condition::Selections;
use super::effect::ParseContext;
use super::error::Reason;
use super::keys::{Failure, at, wrong};
use super::matcher::{Node, Selection};
use super::{DEPTH_MAX, modifier};
use serde_yaml_ng::{Mapping, Value};
use std::sync::Arc;

/// Compiles each key of `body` as a selection, except `condition` and `other_keys`. `section` names `body` in errors.
pub(super) fn selections(
    section: &str,
    body: &Mapping,
    other_keys: &[&str],
    ctx: &mut ParseContext<'_>,
) -> Result<Selections, Failure> {
    let mut selections = Selections::new();
    for (name, value) in body {
        let name = name.as_str().ok_or_else(|| wrong(section, "a mapping with string keys"))?;
        match name {
            "condition" => {}
            "timeframe" => return Err(at(name)(Reason::Unsupported { what: "timeframe".to_owned() })),
            name if other_keys.contains(&name) => {}
            name => {
                let node = selection(name, value, ctx, 0)?;
                selections.push(Arc::new(Selection { name: name.to_owned(), node }));
            }
        }
    }
    Ok(selections)
}

/// Compiles a selection. A mapping is an AND of its fields, a list is an OR, and plain values are keywords.
pub(super) fn selection(name: &str, value: &Value, ctx: &mut ParseContext<'_>, depth: usize) -> Result<Node, Failure> {
    if depth > DEPTH_MAX {
        return Err((Some(name.to_owned()), Reason::TooDeep));
    }
    match value {
        Value::Mapping(fields) => mapping(name, fields, ctx),
        Value::Sequence(values) if values.iter().any(|value| value.is_mapping() || value.is_sequence()) => {
            let nodes =
                values.iter().map(|value| selection(name, value, ctx, depth + 1)).collect::<Result<Vec<_>, _>>()?;
            Ok(Node::Any(nodes))
        }
        Value::Sequence(values) if !values.is_empty() => modifier::keywords(values, ctx).map_err(at(name)),
        Value::String(_) | Value::Number(_) => modifier::keywords(std::slice::from_ref(value), ctx).map_err(at(name)),
        _ => Err(wrong(name, "a mapping or a list")),
    }
}

pub(super) fn mapping(name: &str, fields: &Mapping, ctx: &mut ParseContext<'_>) -> Result<Node, Failure> {
    if fields.is_empty() {
        return Err(wrong(name, "a mapping of at least one field"));
    }
    let mut nodes = Vec::with_capacity(fields.len());
    for (key, value) in fields {
        let key = key.as_str().ok_or_else(|| wrong(name, "a mapping with string keys"))?;
        nodes.extend(modifier::field(key, value, ctx).map_err(at(key))?);
    }
    if nodes.is_empty() {
        return Err(at(name)(Reason::Emptied { name: name.to_owned() }));
    }
    Ok(Node::All(nodes))
}
