//! Conversion between the cells of a CSV or Parquet file and the values of fields.

use super::dates::{Order, to_iso};
use super::numbers::{Mark, plain as plain_number};
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use model::{FieldKind, Value};
use serde_json::Value as Json;

/// The first characters that make a spreadsheet treat a cell as a formula (CSV injection).
const FORMULAS: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];
const YES: [&str; 5] = ["true", "yes", "y", "1", "on"];
const NO: [&str; 5] = ["false", "no", "n", "0", "off"];

/// The options for parsing ambiguous cells: `--zone`, `--dates` and `--decimal`.
#[derive(Clone, Default)]
pub(super) struct Cells {
    pub(super) zone: Option<TimeZone>,
    pub(super) dates: Option<Order>,
    pub(super) decimal: Option<Mark>,
}

impl Cells {
    /// Parses a CSV cell into JSON; `None` if it is empty. The error says why the value does not fit the field.
    pub(super) fn value(&self, kind: FieldKind, cell: &str) -> Result<Option<Json>, String> {
        let plain = unescape_formula(cell.trim());
        if plain.is_empty() {
            return Ok(None);
        }
        let word = plain.to_lowercase();
        let json = match kind {
            FieldKind::Text => unescape_formula(cell).into(),
            FieldKind::Bool if YES.contains(&word.as_str()) => true.into(),
            FieldKind::Bool if NO.contains(&word.as_str()) => false.into(),
            FieldKind::Float => number(&plain_number(plain, self.decimal)?).map_or_else(|| plain.into(), Json::from),
            FieldKind::Int | FieldKind::Decimal => plain_number(plain, self.decimal)?.into(),
            FieldKind::Date => strip_midnight(&to_iso(plain, self.dates)?).into(),
            FieldKind::Time => self.with_zone(&to_iso(plain, self.dates)?)?.into(),
            FieldKind::List | FieldKind::Map => serde_json::from_str(plain).unwrap_or_else(|_| plain.into()),
            _ => plain.into(),
        };
        checked(kind, json).map(Some)
    }

    /// Like [`Self::value`], for a Parquet cell: a text is taken verbatim, even an empty one.
    pub(super) fn typed(&self, kind: FieldKind, cell: String) -> Result<Option<Json>, String> {
        if kind == FieldKind::Text { checked(kind, cell.into()).map(Some) } else { self.value(kind, &cell) }
    }

    /// Converts a local time to UTC, by `--zone`. Any other text is returned unchanged.
    fn with_zone(&self, text: &str) -> Result<String, String> {
        let Ok(local) = text.parse::<DateTime>() else { return Ok(text.to_owned()) };
        let has_zone = Pieces::parse(text).is_ok_and(|pieces| pieces.offset().is_some());
        match &self.zone {
            _ if has_zone => Ok(text.to_owned()),
            None => Err(format!("'{text}' has no zone; --zone names that of all such times, for example --zone UTC")),
            Some(zone) => match zone.to_timestamp(local) {
                Ok(moment) => Ok(moment.to_string()),
                Err(error) => Err(format!("'{text}': {error}")),
            },
        }
    }
}

/// Returns the JSON unchanged if it is a valid value of this kind.
pub(super) fn checked(kind: FieldKind, json: Json) -> Result<Json, String> {
    Value::from_json(kind, &json).map_err(|error| error.to_string())?;
    Ok(json)
}

/// Parses a value on the command line. Unlike a cell, it must have the API's syntax.
pub fn literal(kind: FieldKind, text: String) -> Result<Json, String> {
    let is_json = matches!(kind, FieldKind::Bool | FieldKind::Float | FieldKind::List | FieldKind::Map);
    checked(kind, serde_json::from_str(&text).ok().filter(|_| is_json).unwrap_or_else(|| text.into()))
}

/// Converts a field of an API response to a typed value.
pub(super) fn read(kind: FieldKind, json: Option<&Json>) -> anyhow::Result<Option<Value>> {
    Ok(json.map(|json| Value::from_json(kind, json)).transpose()?)
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Strips a time of midnight from `YYYY-MM-DD 00:00:00`, which programs without a date type write.
fn strip_midnight(text: &str) -> &str {
    let midnight = text.get(10..).filter(|rest| rest.starts_with(['T', ' ']));
    let is_midnight = midnight.is_some_and(|rest| rest[1..].bytes().all(|byte| b"0:.Z+".contains(&byte)));
    if is_midnight { &text[..10] } else { text }
}

/// Returns a cell of a CSV file for a value of this kind. A text that a spreadsheet would take for a formula gets an
/// apostrophe in front.
pub(super) fn cell(kind: FieldKind, value: &Json) -> String {
    let text = match value {
        Json::Null => return String::new(),
        Json::String(text) if kind == FieldKind::Text && is_formula(text) => format!("'{text}"),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    if text.contains(['"', ',', ';', '\n', '\r']) || text.trim() != text {
        return format!("\"{}\"", text.replace('"', "\"\""));
    }
    text
}

/// Returns whether a text begins with a formula, or with apostrophes and a formula.
fn is_formula(text: &str) -> bool {
    text.trim_start_matches('\'').starts_with(FORMULAS)
}

/// Returns a text without the apostrophe in front of a formula.
pub(super) fn unescape_formula(text: &str) -> &str {
    text.strip_prefix('\'').filter(|_| is_formula(text)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn cells_are_read_as_people_write_them() {
        let good = [
            (FieldKind::Bool, " Yes", json!(true)),
            (FieldKind::Bool, "0", json!(false)),
            (FieldKind::Float, "1,5", json!(1.5)),
            (FieldKind::Int, " 12 ", json!("12")),
            (FieldKind::Int, "'-12", json!("-12")),
            (FieldKind::Int, "1.234.567", json!("1234567")),
            (FieldKind::Time, "2026-12-18T01:00:00Z", json!("2026-12-18T01:00:00Z")),
            (FieldKind::Time, "2026-12-18 01:00:00+01:00", json!("2026-12-18 01:00:00+01:00")),
            (FieldKind::Time, "1797555600000", json!("1797555600000")),
            (FieldKind::Date, "2026-12-18 00:00:00", json!("2026-12-18")),
            (FieldKind::Date, "18.12.2026", json!("2026-12-18")),
            (FieldKind::Decimal, "12,50", json!("12.50")),
            (FieldKind::List, "[\"a\", 1]", json!(["a", 1])),
            (FieldKind::Map, "{\"a\": null}", json!({"a": null})),
            (FieldKind::Text, " a ", json!(" a ")),
        ];
        let cells = Cells::default();
        for (kind, cell, expected) in good {
            assert_eq!(cells.value(kind, cell), Ok(Some(expected)), "{cell}");
        }
        assert_eq!(cells.value(FieldKind::Text, "  "), Ok(None));
        assert_eq!(cells.typed(FieldKind::Text, "'=1".into()), Ok(Some(json!("'=1"))));
        assert!(cells.value(FieldKind::Int, "many").unwrap_err().contains("not a whole number"));
        for (kind, cell) in [
            (FieldKind::Bool, "perhaps"),
            (FieldKind::Float, "x"),
            (FieldKind::Date, "2026-12-18 01:00:00"),
            (FieldKind::List, "['a']"),
        ] {
            assert!(cells.value(kind, cell).is_err(), "{cell}");
        }
    }

    #[test]
    fn a_time_without_a_zone_needs_one() {
        let text = "2026-07-18 01:00:00";
        assert!(Cells::default().value(FieldKind::Time, text).unwrap_err().contains("--zone"));
        let cells = Cells { zone: Some(TimeZone::get("Europe/Zurich").unwrap()), ..Cells::default() };
        assert_eq!(cells.value(FieldKind::Time, text), Ok(Some(json!("2026-07-17T23:00:00Z"))));
        assert_eq!(cells.value(FieldKind::Time, "18.07.2026 01:00"), Ok(Some(json!("2026-07-17T23:00:00Z"))));
        assert_eq!(cells.value(FieldKind::Time, "2026-07-18T01:00Z"), Ok(Some(json!("2026-07-18T01:00Z"))));
    }

    proptest! {
        #[test]
        fn a_text_comes_back_and_is_never_a_formula(text in "['=+@a\",;\\n -]{1,6}") {
            prop_assume!(!text.trim().is_empty());
            let line = format!("id,t\n1,{}\n", cell(FieldKind::Text, &json!(text)));
            let Ok(pipeline::sheet::File::Sheet(mut sheet)) = pipeline::sheet::File::open(std::io::Cursor::new(line), "id")
            else { panic!("it is a sheet") };
            let row = sheet.next().unwrap().unwrap();
            prop_assert!(!row.cells[1].starts_with(FORMULAS));
            prop_assert_eq!(Cells::default().value(FieldKind::Text, &row.cells[1]), Ok(Some(json!(text))));
        }
    }
}
