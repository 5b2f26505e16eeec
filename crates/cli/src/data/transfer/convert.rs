//! Conversion between the cells of a file and the values of fields.

use super::dates::{DateOrder, to_iso};
use super::numbers::{
    DecimalMark, DecimalOption, is_shortened, looks_like_thousands, lost_digits_message, normalise as plain_number,
};
use super::texts::{self, FloatEvidence};
use super::times::{self, DurationUnit, RepeatedTime, TimeUnit, TimeUnitEvidence};
use jiff::tz::TimeZone;
use model::value::check_float;
use model::{FieldKind, Value};
use serde_json::Value as Json;
use sheets::cell::{escape_formulas, quote_cell, text_formula_content, unescape_formulas};
use store::types::FieldSpec as Field;

/// The column with the keys in an export.
pub(super) const KEY_COLUMN: &str = "key";
/// The name of the key column if the table has a field named `key`. It cannot collide, because field names begin with a
/// letter.
pub(super) const ALT_KEY_COLUMN: &str = "_key";
/// The words with which spreadsheets begin a last row of sums.
const TOTAL_LABELS: [&str; 6] = ["total", "totals", "grand total", "sum", "summe", "gesamt"];
/// The words for booleans, with those that spreadsheets write in other languages.
const TRUE_WORDS: &str = "true t yes y 1 1.0 on ja oui wahr vrai verdadero verdadeiro vero waar sant sand sann prawda";
const FALSE_WORDS: &str = "false f no n 0 0.0 off nein non falsch faux falso onwaar falskt falsk usann fałsz";

/// A cell of a file in any format.
#[derive(Clone, Debug, Default)]
pub(super) enum Cell {
    #[default]
    Empty,
    /// A text of CSV or of a workbook. If it is blank, it is no value.
    Unquoted(String),
    /// A text in quotes, which is a value even if it is blank.
    Quoted(String),
    /// A string of JSON or Parquet.
    Verbatim(String),
    /// A number of a format that has types. A point is its decimal mark, whatever the options say.
    Number(String),
    /// A duration of Parquet: a count of 10 to the power of `-digits` seconds, or JSON with such counts.
    Duration { count: String, digits: Option<i32> },
    /// A value in the syntax of the API.
    Json(Json),
    /// A cell that cannot be read, with the reason.
    Invalid(String),
}

/// The format of a column, as set by the options or inferred from its cells.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ColumnFormat {
    pub(super) decimal_mark: Option<DecimalMark>,
    /// The order of dates with slashes or hyphens.
    pub(super) date_order: Option<DateOrder>,
    /// The order of dates with dots.
    pub(super) dotted_order: DateOrder,
    pub(super) time_units: TimeUnitEvidence,
    pub(super) floats: FloatEvidence,
    /// Whether the file has quotes that it does not need, so that `""` is an empty cell.
    pub(super) has_needless_quotes: bool,
}

// The options for parsing ambiguous cells. A doc comment would become the help of the command.
#[derive(Clone, Default, clap::Args)]
pub(super) struct ParseOptions {
    /// The time zone of times without one, such as UTC or Europe/Zurich.
    #[arg(long, value_parser = TimeZone::get)]
    pub(super) zone: Option<TimeZone>,
    /// The meaning of local times that occur twice, when the clocks go back.
    #[arg(long, value_name = "WHICH")]
    pub(super) repeated_times: Option<RepeatedTime>,
    /// The meaning of numbers in columns of times.
    #[arg(long, value_name = "UNIT")]
    pub(super) times: Option<TimeUnit>,
    /// The part that comes first in dates such as 12/18/2026.
    #[arg(long, value_name = "ORDER")]
    pub(super) dates: Option<DateOrder>,
    /// The first of the hundred years that two digits mean, such as 1950.
    #[arg(long, value_name = "YEAR", value_parser = clap::value_parser!(u16).range(1000..=9900))]
    pub(super) years_from: Option<u16>,
    /// The unit in which the durations of a Parquet file are stored.
    #[arg(long, value_name = "UNIT")]
    pub(super) durations: Option<DurationUnit>,
    /// The decimal separator, for numbers such as 1,234: comma or point, or FIELD=point for one column. Repeatable.
    #[arg(long, value_name = "MARK")]
    pub(super) decimal: Vec<DecimalOption>,
    /// Keep the apostrophe of texts such as '=1, for a file that was exported with this option.
    #[arg(long)]
    pub(super) no_formula_guard: bool,
    /// Store texts such as 4.4E+11, 1067.0 and #N/A as they are, and make no remarks on doubtful texts.
    #[arg(long)]
    pub(super) keep_texts: bool,
    /// Read cells with this text as empty, such as NULL or '\N'. Repeatable.
    #[arg(long, value_name = "TEXT")]
    pub(super) null: Vec<String>,
    /// Take rows with fewer cells than the header to lack their last cells.
    #[arg(long)]
    pub(super) short_rows: bool,
    /// Whether the file is an export of the second or third release. Default: as its form shows.
    #[arg(
        long,
        value_name = "yes|no",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "yes",
        value_parser = clap::builder::BoolishValueParser::new(),
        hide_possible_values = true
    )]
    pub(super) old_export: Option<bool>,
}

impl Cell {
    /// Returns the cell for a float from a file format that represents all integers below `exact_below` exactly.
    pub(super) fn from_float(text: String, exact_below: f64, kind: FieldKind) -> Self {
        match (text.parse::<f64>(), kind) {
            (Err(_), _) | (_, FieldKind::Float) => Self::Number(text),
            (Ok(number), _) if number.abs() >= exact_below => Self::Invalid(format!(
                "{text} is a floating-point number that may have lost digits: store the column as text in the file"
            )),
            // pandas makes floats of whole numbers if one is missing.
            (Ok(number), _) if number.fract() == 0.0 && kind != FieldKind::Decimal => {
                Self::Number((number as i64).to_string())
            }
            _ => Self::Number(text),
        }
    }

    /// Returns the trimmed text, for parsing as a number, a time or another kind than text.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Unquoted(text) | Self::Quoted(text) | Self::Verbatim(text) | Self::Number(text) => {
                let text = text_formula_content(text).unwrap_or(text).trim();
                Some(text.strip_prefix('\'').filter(|rest| rest.starts_with(['+', '-'])).unwrap_or(text))
            }
            Self::Empty | Self::Duration { .. } | Self::Json(_) | Self::Invalid(_) => None,
        }
    }
}

impl ParseOptions {
    /// Parses a cell into JSON; `None` if it is empty. The error says why the value does not fit the field.
    pub(super) fn parse_cell(&self, kind: FieldKind, cell: Cell, format: ColumnFormat) -> Result<Option<Json>, String> {
        let json: Json = match (cell, kind) {
            (Cell::Invalid(reason), _) => return Err(reason),
            (Cell::Json(json), _) => json,
            (Cell::Duration { count, digits }, _) => {
                return self.parse_cell(
                    kind,
                    Cell::Number(times::convert_duration(&count, digits, self.durations)?),
                    format,
                );
            }
            (Cell::Verbatim(text) | Cell::Number(text), FieldKind::Text) => text.into(),
            (Cell::Quoted(text), FieldKind::Text) if !format.has_needless_quotes => {
                self.strip_formula_guard(&text).into()
            }
            (Cell::Unquoted(text) | Cell::Quoted(text), FieldKind::Text) => match self.restore_text(&text, format)? {
                restored if restored.is_empty() || text.trim().is_empty() => return Ok(None),
                restored => restored.into(),
            },
            (Cell::Verbatim(text) | Cell::Quoted(text), FieldKind::Bytes) if text.is_empty() => {
                return Ok((!format.has_needless_quotes).then(|| text.into()));
            }
            (Cell::Number(text), _) => {
                self.parse_text(kind, &text, ColumnFormat { decimal_mark: Some(DecimalMark::Point), ..format })?
            }
            (cell, _) => match cell.text() {
                None | Some("") => return Ok(None),
                Some(text) if matches!(kind, FieldKind::Int | FieldKind::Decimal) && is_shortened(text) => {
                    return Err(lost_digits_message(text));
                }
                Some(text) => self.parse_text(kind, text, format)?,
            },
        };
        validate(kind, json).map(Some)
    }

    /// Whether the options say that a cell stands for no value.
    pub(super) fn is_null(&self, cell: &Cell) -> bool {
        !self.null.is_empty() && cell.text().is_some_and(|text| self.null.iter().any(|mark| mark == text))
    }

    pub(super) fn null_to_empty(&self, cell: Cell) -> Cell {
        if self.is_null(&cell) { Cell::Empty } else { cell }
    }

    /// Returns the decimal mark that the options give to a field.
    pub(super) fn decimal_mark(&self, field: &str) -> Option<DecimalMark> {
        let is_for_field =
            |choice: &&DecimalOption| choice.field.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(field));
        let general = self.decimal.iter().rfind(|choice| choice.field.is_none());
        self.decimal.iter().rfind(is_for_field).or(general).map(|choice| choice.mark)
    }

    /// Returns a text of CSV without the apostrophe that an export puts before a formula.
    pub(super) fn strip_formula_guard(&self, text: &str) -> String {
        if self.no_formula_guard { text.to_owned() } else { unescape_formulas(text).into_owned() }
    }

    /// Like [`Self::strip_formula_guard`], but first undoes the changes that a spreadsheet or pandas may have made.
    pub(super) fn restore_text(&self, text: &str, format: ColumnFormat) -> Result<String, String> {
        Ok(self.strip_formula_guard(if self.keep_texts { text } else { texts::restore_text(text, format.floats)? }))
    }

    fn parse_text(&self, kind: FieldKind, text: &str, format: ColumnFormat) -> Result<Json, String> {
        let is_among =
            |words: &str| words.split(' ').any(|word| word.chars().eq(text.chars().flat_map(char::to_lowercase)));
        Ok(match kind {
            FieldKind::Bool if is_among(TRUE_WORDS) => true.into(),
            FieldKind::Bool if is_among(FALSE_WORDS) => false.into(),
            FieldKind::Bool => return Err(format!("'{text}' is neither true nor false")),
            FieldKind::Float => {
                let plain = plain_number(text, format.decimal_mark)?;
                check_float(&plain).map_err(|error| error.to_string())?;
                parse_finite(&plain).ok_or_else(|| format!("'{text}' is not a number"))?.into()
            }
            FieldKind::Int | FieldKind::Decimal => plain_number(text, format.decimal_mark)?.into(),
            FieldKind::Date => strip_midnight(&self.normalise_timestamp(text, format)?).into(),
            FieldKind::Time => {
                times::to_utc(&self.normalise_timestamp(text, format)?, self.zone.as_ref(), self.repeated_times)?.into()
            }
            FieldKind::List | FieldKind::Map => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
            _ => text.into(),
        })
    }

    /// Rewrites a date or a time in ISO 8601, or as milliseconds.
    fn normalise_timestamp(&self, text: &str, format: ColumnFormat) -> Result<String, String> {
        match times::from_number(text, self.times, format.time_units)? {
            Some(timestamp) => Ok(timestamp),
            None => to_iso(text, format.date_order, format.dotted_order, self.years_from),
        }
    }
}

pub(super) fn is_total(key: &str) -> bool {
    TOTAL_LABELS.iter().any(|word| word.eq_ignore_ascii_case(key))
}

/// Returns the JSON unchanged if it is a valid value of this kind.
pub(super) fn validate(kind: FieldKind, json: Json) -> Result<Json, String> {
    Value::from_json(kind, &json).map_err(|error| error.to_string())?;
    Ok(json)
}

/// Parses a value on the command line. Unlike a cell, it must have the API's syntax.
pub fn parse_literal(kind: FieldKind, text: String) -> Result<Json, String> {
    if kind == FieldKind::Float {
        check_float(&text).map_err(|error| error.to_string())?;
    }
    let is_json = matches!(kind, FieldKind::Bool | FieldKind::Float | FieldKind::List | FieldKind::Map);
    validate(kind, serde_json::from_str(&text).ok().filter(|_| is_json).unwrap_or_else(|| text.into()))
}

/// Converts a field of an API response to a typed value.
pub(super) fn to_typed_value(kind: FieldKind, json: Option<&Json>) -> anyhow::Result<Option<Value>> {
    Ok(json.map(|json| Value::from_json(kind, json)).transpose()?)
}

fn parse_finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Strips a time of midnight from `YYYY-MM-DD 00:00:00`, which programs without a date type write.
fn strip_midnight(text: &str) -> &str {
    let midnight = text.get(10..).filter(|rest| rest.starts_with(['T', ' ']));
    let is_midnight = midnight.is_some_and(|rest| rest[1..].bytes().all(|byte| b"0:.Z+".contains(&byte)));
    if is_midnight { &text[..10] } else { text }
}

/// Returns a cell of a CSV file. With `is_guarded`, a spreadsheet finds no formula in a text, a list or a map.
pub(super) fn csv_cell(value: &Json, kind: FieldKind, is_guarded: bool) -> String {
    let text = match value {
        Json::Null => return String::new(),
        Json::String(text) if is_guarded && kind == FieldKind::Text => escape_formulas(text).into_owned(),
        Json::String(text) => text.clone(),
        other => match other.to_string() {
            // A JSON escape leaves the value unchanged for every JSON parser, whereas an apostrophe would change it.
            json if is_guarded && kind.is_nested() && escape_formulas(&json) != json => json.replace(';', "\\u003b"),
            json => json,
        },
    };
    if needs_quotes(&text, kind) { quote_cell(&text) } else { text }
}

/// Whether CSV needs quotes around a cell, or an import needs them to take it as it is.
pub(super) fn needs_quotes(text: &str, kind: FieldKind) -> bool {
    let is_ambiguous =
        kind == FieldKind::Text && texts::is_suspect(text) || kind == FieldKind::Decimal && looks_like_thousands(text);
    text.is_empty() || text.contains(['"', ',', ';', '\n', '\r']) || text.trim() != text || is_ambiguous
}

/// Whether the console or another writer may quote a cell that [`needs_quotes`] does not.
pub(super) fn may_have_quotes(text: &str) -> bool {
    text.contains(['\t', '|', '\u{feff}'])
        || text.contains('+') && text.contains(['E', 'e']) && parse_finite(text).is_some()
}

/// Whether an import must write the empty cells of a field as nulls, because it would get its default otherwise.
pub(super) fn keeps_nulls(field: &Field) -> bool {
    field.default.is_some() && !field.required && field.merge != model::MergeRule::Counter
}

/// Returns the flag of a Parquet file that makes the empty cells of a column nulls. In CSV, the name has quotes instead.
pub(super) fn nulls_flag(column: &str) -> String {
    format!("holdfast.nulls.{column}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(options: &ParseOptions, kind: FieldKind, text: &str) -> Result<Option<Json>, String> {
        options.parse_cell(kind, Cell::Unquoted(text.into()), ColumnFormat::default())
    }

    #[test]
    fn import_parses_common_cell_formats_for_each_field_kind() {
        let valid = [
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
        let options = ParseOptions::default();
        for (kind, cell, expected) in valid {
            assert_eq!(parse(&options, kind, cell), Ok(Some(expected)), "{cell}");
        }
        assert_eq!(parse(&options, FieldKind::Text, "  "), Ok(None));
        assert!(parse(&options, FieldKind::Int, "many").unwrap_err().contains("not a whole number"));
        for (kind, cell) in [
            (FieldKind::Bool, "perhaps"),
            (FieldKind::Float, "x"),
            (FieldKind::Date, "2026-12-18 01:00:00"),
            (FieldKind::List, "['a']"),
        ] {
            assert!(parse(&options, kind, cell).is_err(), "{cell}");
        }
    }

    #[test]
    fn importing_local_time_requires_zone_option() {
        let text = "2026-07-18 01:00:00";
        assert!(parse(&ParseOptions::default(), FieldKind::Time, text).unwrap_err().contains("--zone"));
        let options = ParseOptions { zone: Some(TimeZone::get("Europe/Zurich").unwrap()), ..ParseOptions::default() };
        assert_eq!(parse(&options, FieldKind::Time, text), Ok(Some(json!("2026-07-17T23:00:00Z"))));
        assert_eq!(parse(&options, FieldKind::Time, "18.07.2026 01:00"), Ok(Some(json!("2026-07-17T23:00:00Z"))));
        assert_eq!(parse(&options, FieldKind::Time, "2026-07-18T01:00Z"), Ok(Some(json!("2026-07-18T01:00Z"))));
    }
}
