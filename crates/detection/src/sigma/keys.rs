//! The keys that all kinds of rule documents have, and errors that name a key.

use super::error::RuleErrorKind;
use super::yaml::string_list;
use super::{Audience, RuleHeader};
use crate::alert::{RuleReference, Severity};
use crate::id::SemanticHash;
use serde_yaml_ng::{Mapping, Value};
use std::sync::Arc;

/// The maximum number of characters in a title, id, name or tag. Every alert of the rule contains them.
const NAME_CHARACTERS_MAX: usize = 256;

/// The maximum number of characters of a description that are kept.
const DESCRIPTION_CHARACTERS_MAX: usize = 2_000;

fn is_too_long(text: &str) -> bool {
    text.trim().chars().nth(NAME_CHARACTERS_MAX).is_some()
}

/// An error with the key at which it occurs, if any. The caller looks the key up to find the line.
pub(super) type KeyError = (Option<String>, RuleErrorKind);

pub(super) fn at_key(key: &str) -> impl Fn(RuleErrorKind) -> KeyError + '_ {
    move |reason| (Some(key.to_owned()), reason)
}

pub(super) fn invalid_value(key: &str, expected: &'static str) -> KeyError {
    (Some(key.to_owned()), RuleErrorKind::InvalidValue { key: key.to_owned(), expected })
}

pub(super) fn missing_key(key: &str) -> KeyError {
    (None, RuleErrorKind::MissingKey { key: key.to_owned() })
}

/// Parses the common keys. The id defaults to the name, then to the title; the level defaults to medium.
pub(super) fn parse_header(
    file: &Arc<str>,
    line: u32,
    root: &Mapping,
    semantic_hash: SemanticHash,
) -> Result<RuleHeader, KeyError> {
    let text = |key: &str| match root.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if is_too_long(text) => Err(invalid_value(key, "a string of at most 256 characters")),
        Some(Value::String(text)) if !text.trim().is_empty() => Ok(Some(Arc::<str>::from(text.trim()))),
        Some(_) => Err(invalid_value(key, "a string")),
    };
    let title = text("title")?.ok_or_else(|| missing_key("title"))?;
    let name = text("name")?;
    let id = text("id")?.or_else(|| name.clone()).unwrap_or_else(|| title.clone());
    let severity = match root.get("level") {
        None | Some(Value::Null) => Severity::Medium,
        Some(level) => level
            .as_str()
            .and_then(|level| Severity::from_name(&level.to_ascii_lowercase()))
            .ok_or_else(|| invalid_value("level", "informational, low, medium, high or critical"))?,
    };
    let tags = match root.get("tags") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Sequence(tags)) if tags.iter().filter_map(Value::as_str).any(is_too_long) => {
            return Err(invalid_value("tags", "a list of strings of at most 256 characters"));
        }
        Some(Value::Sequence(tags)) => tags.iter().filter_map(Value::as_str).map(Arc::from).collect(),
        Some(_) => return Err(invalid_value("tags", "a list")),
    };
    let reference = RuleReference { id, title, semantic_hash, tags };
    let always_alerts = parse_flag(root, "alerts")?;
    let is_shadow = parse_flag(root, "shadow")?;
    let across_regions = parse_flag(root, "across_regions")?;
    let references = root.get("references").and_then(string_list).unwrap_or_default();
    let description = root.get("description").and_then(Value::as_str).map(str::trim).filter(|text| !text.is_empty());
    let description = description.map(|text| text.chars().take(DESCRIPTION_CHARACTERS_MAX).collect::<String>().into());
    let runbook = references.into_iter().find(|reference| !reference.contains("://")).map(Arc::from);
    let is_experimental = root.get("status").and_then(Value::as_str) == Some("experimental");
    let audience = Audience::Platform;
    let file = file.clone();
    Ok(RuleHeader {
        reference,
        name,
        severity,
        always_alerts,
        is_shadow,
        description,
        runbook,
        is_experimental,
        across_regions,
        audience,
        file,
        line,
    })
}

/// Returns whether a key is true. Any value other than true or false is an error.
pub(super) fn parse_flag(mapping: &Mapping, key: &str) -> Result<bool, KeyError> {
    match mapping.get(key) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(flag)) => Ok(*flag),
        Some(_) => Err(invalid_value(key, "true or false")),
    }
}
