//! Lookup of a product's own fields, and their aliases: copies under the names that public rules use.

use crate::normalise::draft::EventDraft;
use serde_json::Value;

/// Returns the values of a field: none, one, or those of a list.
pub(super) fn field_values<'a>(draft: &'a EventDraft, field: &str) -> &'a [Value] {
    draft.fields.get(field).map(as_list).unwrap_or_default()
}

fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the first value of these fields as a text. Null and empty texts do not count.
pub(super) fn first_text(draft: &EventDraft, fields: &[&str]) -> Option<String> {
    fields.iter().flat_map(|field| field_values(draft, field)).find_map(|value| match value {
        Value::String(text) => (!text.is_empty()).then(|| text.clone()),
        Value::Null => None,
        other => Some(other.to_string()),
    })
}

/// Returns whether one of these fields exists.
pub(super) fn has_any(draft: &EventDraft, fields: &[&str]) -> bool {
    fields.iter().any(|field| draft.fields.contains_key(*field))
}

/// Returns the values of all fields whose names have this prefix and suffix.
pub(super) fn collect_values(draft: &EventDraft, prefix: &str, suffix: &str) -> Vec<Value> {
    let with_prefix = draft.fields.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
    with_prefix.filter(|(name, _)| name.ends_with(suffix)).flat_map(|(_, value)| as_list(value)).cloned().collect()
}

/// Returns the value for `name` in a list of name-value objects, which was flattened to `names` and `values`. If some
/// objects have no value, the positions in the two lists differ, and all values are returned.
pub(super) fn lookup_by_name(names: &[Value], values: &[Value], name: &str) -> Vec<Value> {
    match names.iter().position(|candidate| candidate.as_str() == Some(name)) {
        Some(position) if names.len() == values.len() => vec![values[position].clone()],
        Some(_) => values.to_vec(),
        None => Vec::new(),
    }
}

/// Adds a field with one value or a list, unless it exists or there are no values.
pub(super) fn add_values(draft: &mut EventDraft, field: &str, mut values: Vec<Value>) {
    match values.len() {
        0 => {}
        1 => draft.add_optional(field, values.remove(0)),
        _ => draft.add_optional(field, values),
    }
}

/// For each pair `(alias, source)`, copies the source field to the alias, unless that exists.
pub(super) fn add_aliases(draft: &mut EventDraft, pairs: &[(&str, &str)]) {
    for (name, source) in pairs {
        let copied = field_values(draft, source).to_vec();
        add_values(draft, name, copied);
    }
}

/// Returns whether a product's status word means success. Returns `None` for other words, such as those for unfinished
/// work.
pub(super) fn parse_outcome(word: &str) -> Option<bool> {
    match word.to_ascii_lowercase().as_str() {
        "success" | "succeeded" | "successful" | "partiallysucceeded" | "true" | "allow" => Some(true),
        "failure" | "failed" | "fail" | "false" | "deny" | "denied" | "timeout" | "unauthorized" => Some(false),
        _ => None,
    }
}

/// Splits a line of CSV, in which a quotation mark inside a value is doubled.
pub(super) fn split_csv(line: &str, count_max: usize) -> Option<Vec<String>> {
    let mut columns = Vec::new();
    let mut column = String::new();
    let mut is_quoted = false;
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => column.push('"'),
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted && columns.len() + 1 == count_max => return None,
            ',' if !is_quoted => columns.push(std::mem::take(&mut column)),
            other => column.push(other),
        }
    }
    columns.push(column);
    Some(columns)
}
