//! Conversion of table rows into badge events.
//!
//! Pure. The header is the first row that contains all configured column names; it also determines the delimiter. Rows
//! above it are ignored. Every later row becomes an event or an error with its line and column.

use crate::source::file;
use crate::time_parser::TimeParser;
use events::RejectReason;
use events::source::badge::{BadgeDirection, BadgeOutcome, BadgeUse};
use serde::{Deserialize, Serialize};
use sheets::header::{self, StringRecord};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The maximum number of unconfigured columns that are kept.
const EXTRA_COLUMNS_MAX: usize = 64;
/// The maximum number of columns in a table.
const COLUMNS_MAX: usize = 256;

/// A parser for the rows of badge files. `column_names` has the name in the file of each configured column.
#[derive(Clone, Debug)]
pub(super) struct RowParser {
    column_names: BTreeMap<BadgeColumn, String>,
    delimiter: u8,
    time_parser: TimeParser,
    /// The setting `translate`, with its keys in lower case.
    translations: BTreeMap<String, String>,
}

/// The header of a table: `indexes` locates the configured columns, and `extra_columns` has index and name of the rest.
#[derive(Debug)]
pub(super) struct TableHeader {
    pub(super) line: u64,
    delimiter: u8,
    indexes: BTreeMap<BadgeColumn, usize>,
    extra_columns: Vec<(usize, String)>,
    row: StringRecord,
}

impl RowParser {
    pub(super) fn new(config: &BadgeConfig) -> Result<Self, jiff::Error> {
        Ok(Self {
            column_names: config.columns.clone(),
            delimiter: config.delimiter as u8,
            time_parser: TimeParser::new(config.time_format.as_deref(), &config.time_zone)?,
            translations: config
                .translate
                .iter()
                .map(|(word, translation)| (word.to_lowercase(), translation.clone()))
                .collect(),
        })
    }

    /// Finds the header and the delimiter at the beginning of a file.
    ///
    /// If no row contains all configured columns, the error names a column that the first row lacks.
    pub(super) fn find_header(&self, beginning: &[u8]) -> Result<TableHeader, RejectReason> {
        let result =
            header::find(beginning, self.delimiter, |row, delimiter, line| self.parse_header(row, delimiter, line));
        result.map(|(header, _)| header).map_err(|first_error| first_error.unwrap_or(RejectReason::Empty))
    }

    /// Parses a row as the header.
    fn parse_header(&self, bytes: &[u8], delimiter: u8, line: u64) -> Result<TableHeader, RejectReason> {
        let row = split_cells(bytes, delimiter, line)?;
        let normalise = |text: &str| text.trim().to_lowercase();
        let mut indexes = BTreeMap::new();
        for (column, name) in &self.column_names {
            let index = row.iter().position(|cell| normalise(cell) == normalise(name));
            let missing = || RejectReason::BadRow { line, column: name.clone() };
            indexes.insert(*column, index.ok_or_else(missing)?);
        }
        let mapped: Vec<usize> = indexes.values().copied().collect();
        let extra_columns =
            row.iter().enumerate().filter(|(index, name)| !mapped.contains(index) && !name.trim().is_empty());
        let extra_columns =
            extra_columns.take(EXTRA_COLUMNS_MAX).map(|(index, name)| (index, normalise(name))).collect();
        Ok(TableHeader { line, delimiter, indexes, extra_columns, row })
    }

    /// Converts a row. Returns `None` for a repeated header or an empty row. Keeps unknown words unchanged and counts
    /// them in `unknown_words`.
    pub(super) fn parse_row(
        &self,
        header: &TableHeader,
        (bytes, line): (&[u8], u64),
        received_ms: u64,
        unknown_words: &mut u64,
    ) -> Result<Option<BadgeUse>, RejectReason> {
        let row = split_cells(bytes, header.delimiter, line)?;
        if row == header.row || row.iter().all(|field| field.trim().is_empty()) {
            return Ok(None);
        }
        let column_error =
            |column: BadgeColumn| RejectReason::BadRow { line, column: self.column_names[&column].clone() };
        let text = |column| {
            let index = header.indexes.get(&column)?;
            row.get(*index).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let word = |column| {
            let word = text(column)?.to_lowercase();
            Some(self.translations.get(&word).cloned().unwrap_or(word))
        };
        let time = match (text(BadgeColumn::Date), text(BadgeColumn::Time)) {
            (Some(date), Some(time)) => Some(format!("{date} {time}")),
            (_, time) => time,
        };
        let time_ms = time
            .and_then(|time| self.time_parser.parse(&time.into(), received_ms))
            .ok_or_else(|| column_error(BadgeColumn::Time))?;
        let direction = match word(BadgeColumn::Direction).as_deref() {
            Some("in" | "entry" | "enter" | "entered") => Some(BadgeDirection::In),
            Some("out" | "exit" | "left") => Some(BadgeDirection::Out),
            _ => None,
        };
        let outcome = match word(BadgeColumn::Outcome).as_deref() {
            Some("granted" | "allowed" | "success" | "ok" | "yes" | "true" | "1") => Some(BadgeOutcome::Granted),
            Some("denied" | "refused" | "rejected" | "failure" | "no" | "false" | "0") => Some(BadgeOutcome::Denied),
            _ => None,
        };
        let mut other: BTreeMap<String, String> = header
            .extra_columns
            .iter()
            .filter_map(|(index, name)| Some((name.clone(), row.get(*index)?.into())))
            .collect();
        for (column, is_recognised) in
            [(BadgeColumn::Direction, direction.is_some()), (BadgeColumn::Outcome, outcome.is_some())]
        {
            if let Some(word) = text(column).filter(|_| !is_recognised) {
                other.insert(self.column_names[&column].to_lowercase(), word);
                *unknown_words += 1;
            }
        }
        let badge_use = BadgeUse {
            time_ms,
            badge: text(BadgeColumn::Badge),
            person: text(BadgeColumn::Person),
            person_kind: word(BadgeColumn::PersonKind),
            host: text(BadgeColumn::Host),
            door: text(BadgeColumn::Door),
            site: text(BadgeColumn::Site),
            region: text(BadgeColumn::Region),
            direction,
            outcome,
            reason: text(BadgeColumn::Reason),
            other,
        };
        if badge_use.badge.is_none() && badge_use.person.is_none() {
            let required = if self.column_names.contains_key(&BadgeColumn::Badge) {
                BadgeColumn::Badge
            } else {
                BadgeColumn::Person
            };
            return Err(column_error(required));
        }
        Ok(Some(badge_use))
    }
}

fn split_cells(bytes: &[u8], delimiter: u8, line: u64) -> Result<StringRecord, RejectReason> {
    let row = header::parse_cells(bytes, delimiter);
    let is_valid = (1..=COLUMNS_MAX).contains(&row.len());
    if is_valid { Ok(row) } else { Err(RejectReason::BadRow { line, column: "all".to_owned() }) }
}

/// The meaning of a column, as used by rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BadgeColumn {
    /// The time at which the door was used.
    Time,
    /// The date, if `time` contains only the time of day.
    Date,
    /// The number of the badge.
    Badge,
    /// The holder of the badge, as a login name if possible.
    Person,
    /// Whether the holder is an employee, a contractor or a visitor.
    PersonKind,
    /// The person whom a visitor visits.
    Host,
    /// The door or reader.
    Door,
    /// The building or place.
    Site,
    /// The platform's region that contains the site.
    Region,
    /// The direction: `in` or `out`.
    Direction,
    /// Whether the door opened: `granted` or `denied`.
    Outcome,
    /// The reason why the door did not open.
    Reason,
}

/// The settings of a source of badge records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BadgeConfig {
    /// The path patterns, such as `/srv/badges/*.csv`.
    pub paths: Vec<PathBuf>,
    /// The name of each column in the file. `time` and one of `badge` and `person` are required.
    pub columns: BTreeMap<BadgeColumn, String>,
    /// The delimiter. If the header does not match with it, other common delimiters are tried.
    #[serde(default = "default_delimiter")]
    pub delimiter: char,
    /// The format of timestamps, as for strftime. Without it, all usual unambiguous formats are accepted.
    #[serde(default)]
    pub time_format: Option<String>,
    /// The translation of the file's words for `outcome` and `direction`: `{ erlaubt = "granted" }`.
    #[serde(default)]
    pub translate: BTreeMap<String, String>,
    /// The time zone of timestamps that name none, such as `Europe/Berlin`.
    #[serde(default = "default_time_zone")]
    pub time_zone: String,
    /// The interval between checks for new data, in milliseconds.
    #[serde(default = "file::default_poll_milliseconds")]
    pub poll_milliseconds: u64,
}

fn default_delimiter() -> char {
    ','
}

fn default_time_zone() -> String {
    "UTC".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW_MS: u64 = 1_795_508_100_000;

    fn test_parser(settings: &str) -> RowParser {
        let config = format!(
            "paths = ['x.csv']\ncolumns = {{ time = 'When', person = 'Who', badge = 'No', outcome = 'Result' }}\n{settings}"
        );
        RowParser::new(&toml::from_str::<BadgeConfig>(&config).unwrap()).unwrap()
    }

    impl RowParser {
        fn parse_test_row(&self, header: &TableHeader, row: &[u8]) -> Result<Option<BadgeUse>, RejectReason> {
            self.parse_row(header, (row, 5), NOW_MS, &mut 0)
        }
    }

    #[test]
    fn badge_parser_reads_quoted_fields_and_unknown_columns() {
        let parser = test_parser("");
        let header = parser.find_header(b"\xef\xbb\xbfwhen, WHO ,No,Result,Floor").unwrap();
        let row = b"2026-11-24 08:15:00,\"Lovelace, \"\"Ada\"\"\",7,Denied,\"3\nnorth\"";
        let badge_use = parser.parse_test_row(&header, row).unwrap().unwrap();
        assert_eq!(badge_use.time_ms, 1_795_508_100_000);
        assert_eq!((badge_use.person.as_deref(), badge_use.badge.as_deref()), (Some("Lovelace, \"Ada\""), Some("7")));
        assert_eq!((badge_use.outcome, badge_use.other["floor"].as_str()), (Some(BadgeOutcome::Denied), "3\nnorth"));
        assert_eq!(parser.parse_test_row(&header, b"when, WHO ,No,Result,Floor").unwrap(), None);
        assert_eq!(parser.parse_test_row(&header, b", ,,,").unwrap(), None);
    }

    #[test]
    fn badge_parser_finds_header_below_any_preamble() {
        let parser = test_parser("");
        for (preamble, delimiter) in [
            ("", ","),
            ("sep=;\r\n", ";"),
            ("Doors, 24 November\n\n\"printed by\nann\"\n", "\t"),
            ("Use,,Person,\n", "|"),
        ] {
            let names = ["When", "Who", "No", "Result"].join(delimiter);
            let header = parser.find_header(format!("{preamble}{names}\n1,2\n").as_bytes()).unwrap();
            assert_eq!(header.line, preamble.matches('\n').count() as u64 + 1, "{preamble}");
            let row = ["2026-11-24 08:15:00", "M\u{fc}ller", "7", "granted"].join(delimiter);
            let row: Vec<u8> = row.chars().map(|character| character as u8).collect();
            assert_eq!(parser.parse_test_row(&header, &row).unwrap().unwrap().person.as_deref(), Some("M\u{fc}ller"));
        }
        assert_eq!(
            parser.find_header(b"When,Who\n").unwrap_err(),
            RejectReason::BadRow { line: 1, column: "No".into() }
        );
    }

    #[test]
    fn badge_timestamps_default_to_configured_time_zone() {
        let time = |settings: &str, text: &str| {
            let parser = test_parser(&format!("time_zone = 'Europe/Berlin'\n{settings}"));
            let header = parser.find_header(b"When,Who,No,Result").unwrap();
            parser
                .parse_test_row(&header, format!("{text},ann,7,granted").as_bytes())
                .ok()
                .map(|badge_use| badge_use.unwrap().time_ms)
        };
        let format = "time_format = '%d/%m/%Y %H:%M'";
        for (settings, text, expected) in [
            (format, "24/11/2026 09:15", Some(1_795_508_100_000)),
            (format, "24/13/2026 09:15", None),
            ("", "24.11.2026 09:15", Some(1_795_508_100_000)),
            ("", "2026-11-24T09:15:00", Some(1_795_508_100_000)),
            ("", "2026-11-24T08:15:00Z", Some(1_795_508_100_000)),
            ("", "1960-11-24T08:15:00Z", None),
            // Either number could be the day.
            ("", "10/11/2026 09:15", None),
        ] {
            assert_eq!(time(settings, text), expected, "{text}");
        }
    }

    #[test]
    fn badge_parser_reads_localised_dates_and_values() {
        let config = "paths = ['x.csv']\ntime_format = '%d/%m/%Y %H:%M'\n\
            columns = { date = 'Datum', time = 'Zeit', person = 'Wer', outcome = 'Ergebnis', direction = 'Weg' }\n\
            translate = { 'Zutritt verweigert' = 'denied', Kommt = 'in' }";
        let parser = RowParser::new(&toml::from_str(config).unwrap()).unwrap();
        let header = parser.find_header(b"Datum;Zeit;Wer;Ergebnis;Weg").unwrap();
        let mut unknown_words = 0;
        let mut read =
            |row: &str| parser.parse_row(&header, (row.as_bytes(), 5), NOW_MS, &mut unknown_words).unwrap().unwrap();
        let badge_use = read("12/01/2026;09:15;ann;zutritt verweigert;kommt");
        assert_eq!((badge_use.time_ms, badge_use.outcome), (1_768_209_300_000, Some(BadgeOutcome::Denied)));
        assert_eq!(badge_use.direction, Some(BadgeDirection::In));
        let badge_use = read("12/01/2026;09:15;ann;vielleicht;kommt");
        assert_eq!((badge_use.outcome, badge_use.other["ergebnis"].as_str(), unknown_words), (None, "vielleicht", 1));
    }

    #[test]
    fn invalid_badge_row_error_names_line_and_column() {
        let parser = test_parser("");
        let header = parser.find_header(b"When,Who,No,Result").unwrap();
        let assert_invalid = |row: &[u8], column: &str| {
            let expected = RejectReason::BadRow { line: 5, column: column.to_owned() };
            assert_eq!(parser.parse_test_row(&header, row).unwrap_err(), expected);
        };
        assert_invalid(b"yesterday,ann,7,granted", "When");
        assert_invalid(b"2026-11-24 08:15:00,,,granted", "No");
        assert_invalid(b"2026-11-24", "When");
    }

    proptest! {
        #[test]
        fn badge_parser_never_panics_on_arbitrary_bytes(head: Vec<u8>, row: Vec<u8>) {
            let parser = test_parser("");
            let _ = parser.find_header(&head);
            let header = parser.find_header(b"When,Who,No,Result").unwrap();
            let _ = parser.parse_test_row(&header, &row);
        }
        #[test]
        fn time_parser_never_panics_on_arbitrary_text_or_format(text in "\\PC{0,40}|[0-9:. T+-]{0,40}", format in "\\PC{0,20}|(%[a-zA-Z]){1,8}") {
            for format in [None, Some(format.as_str())] {
                if let Ok(time_parser) = TimeParser::new(format, "Europe/Berlin") {
                    time_parser.parse(&text.clone().into(), NOW_MS);
                }
            }
        }
    }
}
