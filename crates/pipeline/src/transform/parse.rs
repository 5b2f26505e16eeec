//! The transform `parse`: extracts fields from a line, or from the text of a field.
//!
//! Supports JSON, syslog, CEF, LEEF, key-value pairs, CSV, and regular expressions with named groups.

mod cef;
mod leef;
mod pairs;

use super::reason::DeadLetterReason;
use super::{Transform, TransformOpenError, TransformOutput, compile_regex};
use crate::record::Record;
use events::RejectReason;
use events::event::{FIELDS_MAX, Fields, RAW_SIZE_BYTES_MAX};
use events::source::text;
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;
use sheets::header;
use std::borrow::Cow;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ParseConfig {
    format: ParseFormat,
    /// The field whose text is parsed; the whole line by default.
    field: Option<String>,
    /// The prefix of the new fields.
    into: Option<String>,
    /// For `regex`: the expression, whose named groups become fields.
    pattern: Option<String>,
    /// For `csv`: the names of the columns. Columns with an empty name are left out.
    columns: Option<Vec<String>>,
    /// For `csv`: the delimiter between columns; a comma by default.
    delimiter: Option<char>,
    /// For `key_value`: the delimiter between pairs; white space by default.
    between_pairs: Option<char>,
    /// For `key_value`: the delimiter between a key and its value; an equals sign by default.
    between_key_and_value: Option<char>,
    /// The treatment of records that cannot be parsed.
    #[serde(default)]
    on_error: ParseErrorPolicy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ParseFormat {
    Json,
    Syslog,
    Cef,
    Leef,
    KeyValue,
    Csv,
    Regex,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ParseErrorPolicy {
    /// The record becomes a dead letter.
    #[default]
    DeadLetter,
    /// The record is passed on unchanged.
    Pass,
}

impl ParseConfig {
    pub(super) fn open(&self) -> Result<ParseTransform, TransformOpenError> {
        let only_for = |key, is_set: bool, format| {
            let reason = "is for another format only";
            if is_set && self.format != format { Err(TransformOpenError::Setting { key, reason }) } else { Ok(()) }
        };
        only_for("pattern", self.pattern.is_some(), ParseFormat::Regex)?;
        only_for("between_pairs", self.between_pairs.is_some(), ParseFormat::KeyValue)?;
        only_for("between_key_and_value", self.between_key_and_value.is_some(), ParseFormat::KeyValue)?;
        only_for("columns", self.columns.is_some(), ParseFormat::Csv)?;
        only_for("delimiter", self.delimiter.is_some(), ParseFormat::Csv)?;
        let parser = match self.format {
            ParseFormat::Json => FormatParser::Json,
            ParseFormat::Syslog => FormatParser::Syslog,
            ParseFormat::Cef => FormatParser::Cef,
            ParseFormat::Leef => FormatParser::Leef,
            ParseFormat::KeyValue => {
                let pair_separator = self.between_pairs.unwrap_or(' ');
                let key_separator = self.between_key_and_value.unwrap_or('=');
                if pair_separator == key_separator
                    || [pair_separator, key_separator].contains(&'"')
                    || key_separator.is_whitespace()
                {
                    let reason = "must be a character that is neither a quote, white space, nor between_pairs";
                    return Err(TransformOpenError::Setting { key: "between_key_and_value", reason });
                }
                FormatParser::Pairs { pair_separator, key_separator }
            }
            ParseFormat::Csv => {
                let reason = "is needed for format = 'csv': the names of the columns, \"\" for those that are left out";
                let columns = self.columns.clone().filter(|columns| columns.iter().any(|name| !name.is_empty()));
                let columns = columns.ok_or(TransformOpenError::Setting { key: "columns", reason })?;
                let delimiter = self.delimiter.unwrap_or(',');
                if !delimiter.is_ascii() || matches!(delimiter, '"' | '\n' | '\r') {
                    return Err(TransformOpenError::Setting {
                        key: "delimiter",
                        reason: "must be one ASCII character, such as \";\"",
                    });
                }
                FormatParser::Csv { columns, delimiter: delimiter as u8 }
            }
            ParseFormat::Regex => {
                let reason = "is needed for format = 'regex', with named groups such as (?P<user>\\w+)";
                let missing = TransformOpenError::Setting { key: "pattern", reason };
                let pattern = self.pattern.as_deref().map(|pattern| compile_regex("pattern", pattern)).transpose()?;
                let pattern = pattern.filter(|pattern| pattern.capture_names().flatten().next().is_some());
                FormatParser::Regex(pattern.ok_or(missing)?)
            }
        };
        let prefix = self.into.as_ref().map(|into| format!("{into}.")).unwrap_or_default();
        Ok(ParseTransform { parser, field: self.field.clone(), prefix, on_error: self.on_error })
    }
}

pub struct ParseTransform {
    parser: FormatParser,
    field: Option<String>,
    prefix: String,
    on_error: ParseErrorPolicy,
}

enum FormatParser {
    Json,
    Syslog,
    Cef,
    Leef,
    Pairs { pair_separator: char, key_separator: char },
    Csv { columns: Vec<String>, delimiter: u8 },
    Regex(Regex),
}

impl Transform for ParseTransform {
    fn apply(&self, mut record: Record, out: &mut TransformOutput) {
        // The field to parse may be one that only the view has, such as a syslog line's `message`.
        if let Some(field) = &self.field
            && record.text(field).is_none()
            && record
                .view()
                .iter()
                .any(|(name, value)| name == field && value.is_string() || strip_parent(name, field).is_some())
        {
            record.materialise_view();
        }
        match self.extract(&record, out) {
            Ok(parsed) => {
                let fields = record.fields.get_or_insert_default();
                fields.extend(parsed.into_iter().map(|(name, value)| (format!("{}{name}", self.prefix), value)));
                out.pass(record);
            }
            Err(_) if self.on_error == ParseErrorPolicy::Pass => out.pass(record),
            Err(reason) => out.rejected.push((record, reason)),
        }
    }
}

impl ParseTransform {
    /// Returns the parsed fields, without the prefix. Counts in `out` if some were left out.
    fn extract(&self, record: &Record, out: &mut TransformOutput) -> Result<Fields, DeadLetterReason> {
        // An object inside an object is parsed already.
        if let (Some(field), FormatParser::Json) = (&self.field, &self.parser) {
            let inner = record
                .fields()
                .iter()
                .filter_map(|(name, value)| Some((strip_parent(name, field)?.into(), value.clone())));
            let inner: Fields = inner.take(FIELDS_MAX.saturating_sub(record.fields().len())).collect();
            if record.text(field).is_none() && !inner.is_empty() {
                return Ok(inner);
            }
        }
        let text = match &self.field {
            Some(field) => {
                Cow::Borrowed(record.text(field).ok_or_else(|| DeadLetterReason::MissingText(field.clone()))?)
            }
            None => text::decode_line(&record.raw),
        };
        if text.len() > RAW_SIZE_BYTES_MAX {
            return Err(RejectReason::TooLarge { limit_bytes: RAW_SIZE_BYTES_MAX as u64 }.into());
        }
        let parsed = self.parser.parse(&text, record, out)?;
        if parsed.len() + record.fields().len() > FIELDS_MAX {
            return Err(RejectReason::TooManyFields.into());
        }
        Ok(parsed)
    }
}

impl FormatParser {
    fn parse(&self, text: &str, record: &Record, out: &mut TransformOutput) -> Result<Fields, DeadLetterReason> {
        match self {
            Self::Json => parse_json(text, out),
            Self::Syslog => parse_syslog(text, record),
            Self::Cef => cef::parse(text),
            Self::Leef => leef::parse(text),
            Self::Pairs { pair_separator, key_separator } => pairs::parse(text, *pair_separator, *key_separator),
            Self::Csv { columns, delimiter } => parse_csv(text, columns, *delimiter),
            Self::Regex(pattern) => {
                let captures = pattern.captures(text).ok_or(DeadLetterReason::NoMatch)?;
                let names = pattern.capture_names().flatten();
                let parsed = names.filter_map(|name| Some((name.to_owned(), captures.name(name)?.as_str().into())));
                Ok(parsed.collect())
            }
        }
    }
}

/// Returns the rest of a field's name, if it is inside an object.
fn strip_parent<'a>(name: &'a str, object: &str) -> Option<&'a str> {
    name.strip_prefix(object)?.strip_prefix('.')
}

fn parse_csv(text: &str, columns: &[String], delimiter: u8) -> Result<Fields, DeadLetterReason> {
    let row = header::parse_cells(text.as_bytes(), delimiter);
    if row.is_empty() {
        return Err(RejectReason::Empty.into());
    }
    let named = columns.iter().zip(&row).filter(|(name, value)| !name.is_empty() && !value.is_empty());
    Ok(named.map(|(name, value)| (name.clone(), value.into())).collect())
}

fn parse_json(text: &str, out: &mut TransformOutput) -> Result<Fields, DeadLetterReason> {
    let value: Value =
        serde_json::from_str(text).map_err(|error| RejectReason::NotJson { column: error.column() as u64 })?;
    let object = value.as_object().ok_or(RejectReason::NotAnObject)?;
    let mut fields = Fields::new();
    out.unreadable_field += u64::from(!events::normalise::flatten(object, &mut fields));
    Ok(fields)
}

fn parse_syslog(text: &str, record: &Record) -> Result<Fields, DeadLetterReason> {
    let line = events::source::syslog::parse(text.as_bytes(), record.received_ms)?;
    let mut fields = Fields::new();
    let texts = [
        ("host", line.host.or_else(|| record.sender().map(str::to_owned))),
        ("program", line.program),
        ("process_id", line.process_id),
        ("message_id", line.message_id),
        ("message", Some(line.message)),
    ];
    let texts = texts.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?.into())));
    fields.extend(texts);
    let numbers = [
        ("facility", line.facility.map(u64::from)),
        ("severity", line.severity.map(u64::from)),
        ("time_ms", line.time_ms),
    ];
    fields.extend(numbers.into_iter().filter_map(|(name, number)| Some((name.to_owned(), number?.into()))));
    let parameters = line.parameters.into_iter();
    fields.extend(parameters.map(|(element, name, value)| (format!("{element}.{name}"), value.into())));
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::SourceKind;
    use proptest::prelude::*;
    use serde_json::json;

    fn run(config: &str, line: &[u8]) -> Result<Value, String> {
        let parse = toml::from_str::<ParseConfig>(config).unwrap().open().unwrap();
        let raw = line.to_vec().into();
        let record = Record {
            source: SourceKind::Syslog,
            received_ms: 1_795_467_600_000,
            position: None,
            tenant: None,
            raw,
            fields: None,
        };
        let mut out = TransformOutput::default();
        parse.apply(record, &mut out);
        match (out.passed.pop(), out.rejected.pop()) {
            (Some((0, record)), None) => Ok(json!(record.fields)),
            (None, Some((_, reason))) => Err(reason.label().to_owned()),
            other => panic!("one record in, one out: {other:?}"),
        }
    }

    #[track_caller]
    fn check(config: &str, line: &str, expected: Value) {
        assert_eq!(run(config, line.as_bytes()), Ok(expected), "{config}");
    }

    #[test]
    fn parsing_json_field_lifts_nested_object_to_top_level() {
        let parse = toml::from_str::<ParseConfig>("format = 'json'\nfield = 'inner'").unwrap().open().unwrap();
        let bytes = r#"{"inner":{"a":{"b":1}},"inner2":2}"#.into();
        let raw = events::RawEvent { source: SourceKind::Ndjson, received_ms: 1, position: None, bytes };
        let mut out = TransformOutput::default();
        parse.apply(raw.into(), &mut out);
        assert_eq!(out.passed[0].1.fields()["a.b"], 1);
    }

    #[test]
    fn parse_transform_extracts_fields_from_each_format() {
        check("format = 'json'", r#"{"a":{"b":1},"c":["x"]}"#, json!({"a.b": 1, "c": ["x"]}));
        check("format = 'json'\ninto = 'in'", r#"{"a":1}"#, json!({"in.a": 1}));
        let line = "<34>1 2026-06-15T02:04:59Z h app 7 id [e k=\"v\"] hello";
        let expected = json!({"facility": 4, "severity": 2, "host": "h", "program": "app", "process_id": "7",
            "message_id": "id", "message": "hello", "e.k": "v", "time_ms": 1_781_489_099_000_u64});
        check("format = 'syslog'", line, expected);
        let columns = "format = 'csv'\ncolumns = ['', 'at', 'who', 'more']\ndelimiter = ';'";
        check(
            columns,
            r#"1;2026/06/15 02:04:59;"Lee; Ann";;5"#,
            json!({"at": "2026/06/15 02:04:59", "who": "Lee; Ann"}),
        );
        let pattern = r"format = 'regex'
            pattern = '^(?P<user>\w+) from (?P<from>\S+)( port (?P<port>\d+))?'";
        check(pattern, "ann from 10.0.0.1", json!({"user": "ann", "from": "10.0.0.1"}));
        check("format = 'json'\non_error = 'pass'", "not json", Value::Null);
        assert_eq!(run("format = 'json'", b"{\"user\":\"M\xfcller\"}"), Ok(json!({"user": "M\u{fc}ller"})));
    }

    #[test]
    fn parse_failures_have_reason_codes() {
        assert_eq!(run("format = 'json'", b"[1]"), Err("not_an_object".into()));
        assert_eq!(run("format = 'json'", b"\xff"), Err("not_json".into()));
        assert_eq!(run("format = 'syslog'", b" "), Err("empty".into()));
        assert_eq!(run("format = 'cef'", b"x"), Err("not_cef".into()));
        assert_eq!(run("format = 'leef'", b"x"), Err("not_leef".into()));
        assert_eq!(run("format = 'key_value'", b"nothing"), Err("no_pairs".into()));
        assert_eq!(run("format = 'regex'\npattern = '(?P<a>b)'", b"c"), Err("no_match".into()));
        assert_eq!(run("format = 'json'\nfield = 'f'", b"{}"), Err("no_text".into()));
        let large = vec![b' '; RAW_SIZE_BYTES_MAX + 1];
        assert_eq!(run("format = 'json'", &large), Err("too_large".into()));
        let wide = (0..=FIELDS_MAX).map(|n| format!("k{n}=v ")).collect::<String>();
        assert_eq!(run("format = 'key_value'", wide.as_bytes()), Err("too_many_fields".into()));
    }

    #[test]
    fn json_parser_drops_and_counts_excess_fields() {
        let wide: Value = (0..=FIELDS_MAX).map(|n| (format!("k{n}"), json!(n))).collect();
        let mut out = TransformOutput::default();
        let fields = parse_json(&wide.to_string(), &mut out).unwrap();
        assert!(!fields.is_empty() && fields.len() < FIELDS_MAX);
        assert_eq!(out.unreadable_field, 1);
    }

    #[test]
    fn parse_transform_rejects_settings_that_do_not_fit_format() {
        for invalid in [
            "format = 'json'\npattern = 'x'",
            "format = 'regex'",
            "format = 'regex'\npattern = 'no group'",
            "format = 'cef'\nbetween_pairs = ','",
            "format = 'csv'",
            "format = 'csv'\ncolumns = ['']",
            "format = 'csv'\ncolumns = ['a']\ndelimiter = 'ä'",
            "format = 'json'\ncolumns = ['a']",
            "format = 'key_value'\nbetween_key_and_value = '\"'",
        ] {
            assert!(toml::from_str::<ParseConfig>(invalid).unwrap().open().is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn parse_transform_never_panics_on_arbitrary_bytes(line: Vec<u8>, format in 0..6_usize) {
            let config = [
                "format = 'json'", "format = 'syslog'", "format = 'cef'", "format = 'leef'", "format = 'key_value'",
                "format = 'regex'\npattern = '(?P<a>.)(?P<b>.*)'",
            ][format];
            let _ = run(config, &line);
        }
        #[test]
        fn cef_leef_and_key_value_parsers_never_panic(text in "((CEF|LEEF):)?[0-9|\\\\= \"a-z,é]{0,80}") {
            let _ = run("format = 'cef'", text.as_bytes());
            let _ = run("format = 'leef'", text.as_bytes());
            let _ = run("format = 'key_value'", text.as_bytes());
            let _ = run("format = 'key_value'\nbetween_pairs = ','", text.as_bytes());
        }
    }
}
