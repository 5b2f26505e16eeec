//! Formats the API's JSON for people: times, durations, short ids and tables.

/// Escapes a value for the query of a URL.
pub use holdfast_client::encode as query;
pub use model::duration::{format as span, parse as parse_span};

use super::remote::Remote;
use anyhow::Context;
use serde_json::Value;

/// The length of a shortened id. It is long enough to tell incidents apart.
pub const ID_CHARACTERS: usize = 8;

/// Formats a value: a text as it is, null as an empty text, anything else as JSON.
pub fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Shortens an id.
pub fn short(id: &Value) -> String {
    text(id).chars().take(ID_CHARACTERS).collect()
}

/// Formats a time in milliseconds since 1970 as UTC, to the second; null as an empty text.
pub fn time(value: &Value) -> String {
    let at = value.as_i64().and_then(|ms| jiff::Timestamp::from_second(ms.div_euclid(1_000)).ok());
    at.map(|at| at.to_string()).unwrap_or_default()
}

/// Formats the time left until a deadline, or the time since it passed; null as an empty text.
pub fn left(due_ms: &Value, now_ms: u64) -> String {
    match due_ms.as_u64() {
        Some(due_ms) if due_ms >= now_ms => format!("in {}", span(due_ms - now_ms)),
        Some(due_ms) => format!("OVERDUE {}", span(now_ms - due_ms)),
        None => String::new(),
    }
}

/// Parses an RFC 3339 time such as `2026-03-02T09:00:00Z` into milliseconds since 1970.
pub fn parse_time(text: &str) -> anyhow::Result<u64> {
    let at: jiff::Timestamp =
        text.parse().with_context(|| format!("'{text}' is not a time such as 2026-03-02T09:00:00Z"))?;
    u64::try_from(at.as_millisecond()).with_context(|| format!("'{text}' is before 1970"))
}

/// Replaces control characters with spaces, so that text from outside cannot control the terminal or add lines.
pub fn plain(text: &str) -> String {
    text.chars().map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// Formats rows as a table. Control characters are removed.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::UTF8_BORDERS_ONLY).set_header(header);
    for row in rows {
        table.add_row(row.map(|cell| plain(&cell)));
    }
    table
}

/// Formats rows as a table without the columns that are empty in all rows.
pub fn sparse_table(header: &[&str], rows: Vec<Vec<String>>) -> comfy_table::Table {
    let says = |column: &usize| rows.iter().any(|row| row.get(*column).is_some_and(|cell| !cell.is_empty()));
    let columns: Vec<usize> = (0..header.len()).filter(says).collect();
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::UTF8_BORDERS_ONLY).set_header(columns.iter().map(|column| header[*column]));
    for row in &rows {
        table.add_row(columns.iter().map(|column| plain(&row[*column])));
    }
    table
}

/// Lists the entities of some kinds that an alert or incident concerns: `root, ann +12`.
pub fn about(of: &Value, kinds: &[&str]) -> String {
    let of_kinds = of["about"].as_array().into_iter().flatten();
    let mut said = Vec::new();
    for one in of_kinds.filter(|one| one["kind"].as_str().is_some_and(|kind| kinds.contains(&kind))) {
        let names = one["first"].as_array().into_iter().flatten().map(|first| text(&first["entity"]));
        let names: Vec<String> = names.filter_map(|name| Some(name.split_once(':')?.1.to_owned())).collect();
        let more = one["count"].as_u64().unwrap_or(0).saturating_sub(names.len() as u64);
        let more = match (more, one["others"] == true) {
            (0, false) => String::new(),
            (more, false) => format!(" +{more}"),
            (0, true) => " and others".to_owned(),
            (more, true) => format!(" +{more} or more"),
        };
        said.push(format!("{}{more}", names.join(", ")));
    }
    said.join("; ")
}

/// Formats an event of an incident, with the entities that its text does not mention.
pub fn event(moment: &Value) -> String {
    let said = text(&moment["text"]);
    let lower = said.to_lowercase();
    let entities = moment["entities"].as_array().into_iter().flatten().map(text);
    let is_told = |entity: &String| {
        let (kind, name) = entity.split_once(':').unwrap_or_default();
        !["user", "address", "host", "badge"].contains(&kind) || lower.contains(name)
    };
    let untold: Vec<String> = entities.filter(|entity| !is_told(entity)).collect();
    if untold.is_empty() { said } else { format!("{said} [{}]", untold.join(" ")) }
}

/// Returns the message of a stored event. If it has none, returns what was done to which resource, and the reason of a
/// refusal.
pub fn message(event: &Value) -> String {
    let said = [&event["fields"]["privileges"], &event["resource"], &event["fields"]["status_detail"]];
    let said = said.map(|part| match part {
        Value::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(", "),
        part => text(part),
    });
    let said: Vec<String> = said.into_iter().filter(|part| !part.is_empty()).collect();
    event["message"].as_str().map_or_else(|| said.join(": "), str::to_owned)
}

/// Formats the time since a moment: `3m 5s ago`; null as an empty text.
pub fn ago(at_ms: &Value, now_ms: u64) -> String {
    at_ms.as_u64().map(|at_ms| format!("{} ago", span(now_ms.saturating_sub(at_ms)))).unwrap_or_default()
}

/// Returns a row for each item of a JSON list.
pub fn rows<const N: usize>(list: &Value, row: impl Fn(&Value) -> [String; N]) -> Vec<[String; N]> {
    list.as_array().into_iter().flatten().map(row).collect()
}

/// Prints an answer for people, or as JSON if `--json` was given.
pub fn print(remote: &Remote, answer: &Value, for_people: impl Fn(&Value) -> String) -> anyhow::Result<()> {
    use std::io::Write as _;
    let text = if remote.json { format!("{answer:#}") } else { for_people(answer) };
    writeln!(std::io::stdout(), "{text}").context("the terminal is gone")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_row_says_whom_it_is_about_and_columns_without_a_word_have_no_room() {
        let first = |name: &str| serde_json::json!({"entity": name, "events": 2});
        let one = serde_json::json!({"about": [
            {"kind": "user", "count": 14, "first": [first("user:root"), first("user:ann")], "others": true},
            {"kind": "address", "count": 1, "first": [first("address:2001:db8::1")]},
        ]});
        assert_eq!(about(&one, &["user", "badge"]), "root, ann +12 or more");
        assert_eq!(about(&one, &["address"]), "2001:db8::1");
        let rows = vec![vec!["a".into(), String::new(), "b\u{1b}".into()]];
        let table = sparse_table(&["one", "none", "two"], rows).to_string();
        assert!(table.contains("two") && !table.contains("none") && !table.contains('\u{1b}'), "{table}");
    }

    #[test]
    fn an_event_without_a_message_says_what_was_done_to_what() {
        let granted = serde_json::json!({"resource": "users/sam", "fields": {"privileges": ["soc", "auditor"]}});
        assert_eq!(message(&granted), "soc, auditor: users/sam");
        assert_eq!(message(&serde_json::json!({"message": "m", "resource": "r"})), "m");
        let moment = serde_json::json!({"text": "Ann came", "entities": ["host:web-1", "user:ann", "region:eu"]});
        assert_eq!(event(&moment), "Ann came [host:web-1]");
    }

    #[test]
    fn what_is_past_is_overdue() {
        assert_eq!(left(&5_000.into(), 0), "in 5s");
        assert_eq!(left(&0.into(), 5_000), "OVERDUE 5s");
        assert_eq!(left(&Value::Null, 5_000), "");
    }

    #[test]
    fn nothing_from_outside_steers_the_terminal() {
        assert_eq!(plain("a\u{1b}[2Jb\nc"), "a [2Jb c");
        assert_eq!(query("a b&c=ü"), "a%20b%26c%3D%C3%BC");
    }

    proptest! {
        #[test]
        fn any_text_is_a_span_a_time_or_an_error(text in "\\PC{0,30}") {
            let _ = (parse_span(&text), parse_time(&text), plain(&text));
        }
    }
}
