//! Formats values for people (times, durations, short ids, tables), and parses values of arguments.

pub use model::duration::{format as span, parse as parse_span};

use anyhow::{Context, bail};
use model::time::Clock as _;
use replica::world::SystemClock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use siem::types::EntityKindSummary;

/// The length of a shortened id. It is long enough to tell incidents apart.
const ID_CHARACTERS: usize = 8;

/// Returns the cells of a row: each value as [`to_text`] formats it.
macro_rules! cells {
    ($($value:expr),* $(,)?) => { [$($crate::terminal::show::to_text(&$value)),*] };
}
pub(crate) use cells;

/// Returns the current time in Unix milliseconds.
pub fn now_ms() -> u64 {
    SystemClock::new().wall_ms()
}

/// Formats a value as the API spells it: a text without quotes, null as an empty text, anything else as JSON.
pub fn to_text(value: &(impl Serialize + ?Sized)) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Parses a variant of an enum of the API by its JSON name, such as the severity `high`.
pub fn parse_enum<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_value(text.into())
}

/// Parses `NAME=VALUE`.
pub fn parse_pair(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).context("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Warns of names that are given twice. Scripts may rely on the last one counting.
pub fn warn_of_repeated<'a>(names: impl IntoIterator<Item = &'a str>) {
    let mut seen = std::collections::BTreeSet::new();
    for name in names.into_iter().filter(|name| !seen.insert(*name)) {
        eprintln!("holdfast: warning: '{}' is given twice, and the last one counts", sanitise(name));
    }
}

pub fn short_id(id: &(impl Serialize + ?Sized)) -> String {
    to_text(id).chars().take(ID_CHARACTERS).collect()
}

/// Returns the only id that begins with a prefix. `kind` names the objects in errors.
pub fn complete_id(kind: &str, prefix: &str, ids: impl Iterator<Item = String>) -> anyhow::Result<String> {
    match ids.filter(|id| id.starts_with(prefix)).collect::<Vec<_>>().as_slice() {
        [id] => Ok(id.clone()),
        [] => bail!("no {kind}'s id begins with '{prefix}': give the whole id"),
        several => bail!("'{prefix}' is ambiguous: {}", several.join(", ")),
    }
}

/// Formats Unix milliseconds as UTC, to the second; `None` as an empty text.
pub fn format_time(ms: impl Into<Option<u64>>) -> String {
    let timestamp = ms.into().and_then(|ms| jiff::Timestamp::from_second((ms / 1_000).cast_signed()).ok());
    timestamp.map(|timestamp| timestamp.to_string()).unwrap_or_default()
}

/// Formats the time left until a deadline, or the time since it passed; `None` as an empty text.
pub fn time_left(due_ms: impl Into<Option<u64>>, now_ms: u64) -> String {
    match due_ms.into() {
        Some(due_ms) if due_ms >= now_ms => format!("in {}", span(due_ms - now_ms)),
        Some(due_ms) => format!("OVERDUE {}", span(now_ms - due_ms)),
        None => String::new(),
    }
}

/// Parses an RFC 3339 time such as `2026-03-02T09:00:00Z` into Unix milliseconds.
pub fn parse_time(text: &str) -> anyhow::Result<u64> {
    let timestamp: jiff::Timestamp =
        text.parse().with_context(|| format!("'{text}' is not a time such as 2026-03-02T09:00:00Z"))?;
    u64::try_from(timestamp.as_millisecond()).with_context(|| format!("'{text}' is before 1970"))
}

/// Replaces control characters with spaces, so that text from outside cannot control the terminal or add lines.
pub fn sanitise(text: &str) -> String {
    text.chars().map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// Joins lines, without control characters.
pub fn join_lines(lines: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    lines.into_iter().map(|line| sanitise(line.as_ref())).collect::<Vec<_>>().join("\n")
}

/// Joins values with commas.
pub fn comma_list(values: impl IntoIterator<Item = impl Serialize>) -> String {
    values.into_iter().map(|value| to_text(&value)).collect::<Vec<_>>().join(", ")
}

/// Returns the text if the condition holds, and else an empty one.
pub fn text_if(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

/// Creates a table without rows.
pub fn empty_table<'a>(header: impl IntoIterator<Item = &'a str>) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::UTF8_BORDERS_ONLY).set_header(header.into_iter().collect::<Vec<_>>());
    table
}

/// Formats rows as a table. Control characters are removed.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    empty_table(header).add_rows(rows.into_iter().map(|row| row.map(|cell| sanitise(&cell)))).to_string()
}

/// Like [`table`], but returns the text `empty` if there are no rows.
pub fn table_or<const N: usize>(empty: &str, header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    if rows.is_empty() { empty.to_owned() } else { table(header, rows) }
}

/// Formats a table below a title, after an empty line; an empty text if there are no rows.
pub fn section<const N: usize>(title: &str, header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let table = table_or("", header, rows);
    if table.is_empty() { table } else { format!("\n\n{title}\n{table}") }
}

/// Formats rows as a table without the columns that are empty in all rows.
pub fn sparse_table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    let columns: Vec<usize> = (0..N).filter(|column| rows.iter().any(|row| !row[*column].is_empty())).collect();
    let cells = rows.iter().map(|row| columns.iter().map(|column| sanitise(&row[*column])).collect::<Vec<_>>());
    empty_table(columns.iter().map(|column| header[*column])).add_rows(cells).to_string()
}

/// Lists the entities of some kinds that an alert or incident concerns: `root, ann +12`.
pub fn entity_names(entities: &[EntityKindSummary], kinds: &[&str]) -> String {
    let format_names = |about: &EntityKindSummary| {
        let names: Vec<&str> = about.first.iter().filter_map(|first| Some(first.entity.split_once(':')?.1)).collect();
        let more = match (about.count.saturating_sub(names.len() as u64), about.others) {
            (0, false) => String::new(),
            (more, false) => format!(" +{more}"),
            (0, true) => " and others".to_owned(),
            (more, true) => format!(" +{more} or more"),
        };
        format!("{}{more}", names.join(", "))
    };
    entities
        .iter()
        .filter(|about| kinds.contains(&about.kind.as_str()))
        .map(format_names)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Formats an event of an incident, with the entities that its text does not mention.
pub fn format_event(text: &str, entities: &[String]) -> String {
    let lower = text.to_lowercase();
    let is_missing = |entity: &&str| {
        let (kind, name) = entity.split_once(':').unwrap_or_default();
        ["user", "address", "host", "badge", "number"].contains(&kind) && !lower.contains(name)
    };
    let missing: Vec<&str> = entities.iter().map(String::as_str).filter(is_missing).collect();
    if missing.is_empty() { text.to_owned() } else { format!("{text} [{}]", missing.join(" ")) }
}

/// Returns the message of a row of a search, whose columns have no type. An event without one is described by its
/// privileges, its resource and the reason of a refusal.
pub fn event_message(event: &Value) -> String {
    let parts = [&event["fields"]["privileges"], &event["resource"], &event["fields"]["status_detail"]];
    let parts = parts.map(|part| part.as_array().map_or_else(|| to_text(part), comma_list));
    let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    event["message"].as_str().map_or_else(|| parts.join(": "), str::to_owned)
}

/// Describes data that remains after an erasure.
pub fn format_remains(remains: &store::types::RemainsView) -> String {
    let until = remains.until_ms.map(|ms| format!(", until {}", format_time(ms))).unwrap_or_default();
    let count = if remains.count == 0 { "not counted".into() } else { remains.count.to_string() };
    sanitise(&format!("{} ({count}){until}, because {}", remains.what, remains.why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn long_entity_list_is_shortened_to_first_names_and_count() {
        let first = |name: &str| json!({"entity": name, "events": 2});
        let entities = [
            json!({"kind": "user", "count": 14, "first": [first("user:root"), first("user:ann")], "others": true}),
            json!({"kind": "address", "count": 1, "first": [first("address:2001:db8::1")]}),
        ];
        let entities = entities.map(crate::sample::from_partial);
        assert_eq!(entity_names(&entities, &["user", "badge"]), "root, ann +12 or more");
        assert_eq!(entity_names(&entities, &["address"]), "2001:db8::1");
        let table = sparse_table(["one", "none", "two"], [cells!["a", "", "b\u{1b}"]]);
        assert!(table.contains("two") && !table.contains("none") && !table.contains('\u{1b}'), "{table}");
    }

    #[test]
    fn event_summary_falls_back_to_privileges_and_resource() {
        let granted = json!({"resource": "users/sam", "fields": {"privileges": ["soc", "auditor"]}});
        assert_eq!(event_message(&granted), "soc, auditor: users/sam");
        assert_eq!(event_message(&json!({"message": "m", "resource": "r"})), "m");
        assert_eq!(format_event("Ann came", &cells!["host:web-1", "user:ann", "region:eu"]), "Ann came [host:web-1]");
    }

    #[test]
    fn time_left_shows_past_deadline_as_overdue() {
        assert_eq!(time_left(5_000, 0), "in 5s");
        assert_eq!(time_left(0, 5_000), "OVERDUE 5s");
        assert_eq!(time_left(None, 5_000), "");
    }

    #[test]
    fn sanitise_replaces_control_characters() {
        assert_eq!(sanitise("a\u{1b}[2Jb\nc"), "a [2Jb c");
    }

    proptest! {
        #[test]
        fn duration_and_time_parsers_never_panic(text in "\\PC{0,30}") {
            let _ = (parse_span(&text), parse_time(&text), sanitise(&text));
        }
    }
}
