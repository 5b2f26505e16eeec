//! Basic elements of rule documents: texts, lists of texts, log sources, durations, and a canonical form.

mod weigh;

use super::LogSourceFilter;
use super::error::RuleErrorKind;
use model::duration::{DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS};
use serde_yaml_ng::{Mapping, Value};
use std::sync::Arc;

pub(crate) use weigh::check_weight;

/// The maximum size of a document with its aliases resolved, as [`weigh`] counts it. No rule file reaches this size
/// without aliases.
pub(crate) const WEIGHT_MAX: usize = 16 * 1024 * 1024;

/// The maximum timespan. State is kept for that long.
const TIMESPAN_MAX_MS: u64 = 366 * 24 * 60 * 60 * 1_000;

/// Parses a document. Returns the line within the text, from 0, and the reason if it is invalid.
pub(super) fn parse(text: &str) -> Result<Value, (u32, RuleErrorKind)> {
    check_weight(text, WEIGHT_MAX).map_err(|reason| (0, reason))?;
    serde_yaml_ng::from_str(text).map_err(|error| {
        let line = error.location().map_or(0, |location| location.line().saturating_sub(1));
        (u32::try_from(line).unwrap_or(0), RuleErrorKind::InvalidYaml { cause: error.to_string() })
    })
}

/// Returns the texts in a value that is a text or a list of texts.
pub(super) fn string_list(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) => Some(vec![text.clone()]),
        Value::Sequence(values) => values.iter().map(|value| value.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

/// Returns product, category and service. Returns the key of the first one that is not a text as an error.
pub(super) fn parse_log_source(source: &Mapping) -> Result<LogSourceFilter, String> {
    let part = |key: &str| match source.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(Arc::<str>::from(text.as_str()))),
        Some(_) => Err(key.to_owned()),
    };
    Ok(LogSourceFilter { product: part("product")?, category: part("category")?, service: part("service")? })
}

/// Parses a `timespan` into milliseconds. Sigma's specification has its own units: `M` is months.
pub(super) fn parse_timespan_ms(text: &str) -> Option<u64> {
    let text = text.trim();
    let unit = text.chars().last()?;
    let count: u64 = text[..text.len() - unit.len_utf8()].trim().parse().ok()?;
    let unit_ms = match unit {
        's' => SECOND_MS,
        'm' => MINUTE_MS,
        'h' => HOUR_MS,
        'd' => DAY_MS,
        'w' => 7 * DAY_MS,
        // The specification defines a month as 30 days and a year as 365.
        'M' => 30 * DAY_MS,
        'y' => 365 * DAY_MS,
        _ => return None,
    };
    count.checked_mul(unit_ms).filter(|ms| (1..=TIMESPAN_MAX_MS).contains(ms))
}

/// Returns a text that is the same for all YAML notations of a value: keys are sorted and strings are quoted.
pub(super) fn canonical_text(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "null".to_owned(),
        Some(Value::Mapping(fields)) => {
            let mut fields: Vec<String> = fields
                .iter()
                .map(|(key, value)| canonical_text(Some(key)) + ":" + &canonical_text(Some(value)))
                .collect();
            fields.sort_unstable();
            format!("{{{}}}", fields.join(","))
        }
        Some(Value::Sequence(values)) => {
            let values: Vec<String> = values.iter().map(|value| canonical_text(Some(value))).collect();
            format!("[{}]", values.join(","))
        }
        Some(Value::String(text)) => format!("{text:?}"),
        Some(Value::Bool(flag)) => flag.to_string(),
        Some(Value::Number(number)) => number.to_string(),
        Some(Value::Tagged(tagged)) => format!("!{}{}", tagged.tag, canonical_text(Some(&tagged.value))),
    }
}
