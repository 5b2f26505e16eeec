//! Conversion of table rows into badge events.
//!
//! Pure. The table begins with the first row that contains all configured column names. Rows above it are ignored, and
//! it also determines the delimiter. Every later row becomes an event or an error with its line and column.

use crate::moment::TimeParser;
use crate::source::file;
use events::RejectReason;
use events::source::badge::{BadgeDirection, BadgeOutcome, BadgeUse};
use serde::{Deserialize, Serialize};
use sheets::header;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The maximum number of unconfigured columns that are kept.
const OTHER_MAX: usize = 64;
/// The maximum number of columns in a table.
const COLUMNS_MAX: usize = 256;

/// A parser for the rows of badge files. `column_names` has the name in the file of each configured column.
#[derive(Clone, Debug)]
pub(super) struct RowParser {
    names: BTreeMap<Column, String>,
    delimiter: u8,
    times: TimeParser,
    /// The setting `translate`, with its keys in lower case.
    words: BTreeMap<String, String>,
}

/// The header of a table: `indexes` locates the configured columns, and `extra_columns` has index and name of the rest.
#[derive(Debug)]
pub(super) struct Header {
    pub(super) line: u64,
    delimiter: u8,
    indexes: BTreeMap<Column, usize>,
    other: Vec<(usize, String)>,
    row: csv::StringRecord,
}

impl RowParser {
    pub(super) fn of(config: &BadgeConfig) -> Result<Self, jiff::Error> {
        Ok(Self {
            names: config.columns.clone(),
            delimiter: config.delimiter as u8,
            times: TimeParser::new(config.time_format.as_deref(), &config.time_zone)?,
            words: config.translate.iter().map(|(word, meaning)| (word.to_lowercase(), meaning.clone())).collect(),
        })
    }

    /// Finds the header and the delimiter at the beginning of a file.
    ///
    /// The column that is missing from the first row, if no row contains all of them.
    pub(super) fn locate(&self, beginning: &[u8]) -> Result<Header, RejectReason> {
        let found = header::find(beginning, self.delimiter, |row, delimiter, line| self.header(row, delimiter, line));
        found.map(|(header, _)| header).map_err(|first| first.unwrap_or(RejectReason::Empty))
    }

    /// Parses a row as the header.
    fn header(&self, bytes: &[u8], delimiter: u8, line: u64) -> Result<Header, RejectReason> {
        let row = row(bytes, delimiter, line)?;
        let fold = |text: &str| text.trim().to_lowercase();
        let mut indexes = BTreeMap::new();
        for (column, name) in &self.names {
            let index = row.iter().position(|found| fold(found) == fold(name));
            let missing = || RejectReason::BadRow { line, column: name.clone() };
            indexes.insert(*column, index.ok_or_else(missing)?);
        }
        let mapped: Vec<usize> = indexes.values().copied().collect();
        let other = row.iter().enumerate().filter(|(index, name)| !mapped.contains(index) && !name.trim().is_empty());
        let other = other.take(OTHER_MAX).map(|(index, name)| (index, fold(name))).collect();
        Ok(Header { line, delimiter, indexes, other, row })
    }

    /// Converts a row. Returns `None` for a repeated header or an empty row. Keeps unknown words unchanged and counts
    /// them in `unread`.
    pub(super) fn read(
        &self,
        header: &Header,
        (bytes, line): (&[u8], u64),
        received_ms: u64,
        unread: &mut u64,
    ) -> Result<Option<BadgeUse>, RejectReason> {
        let row = row(bytes, header.delimiter, line)?;
        if row == header.row || row.iter().all(|field| field.trim().is_empty()) {
            return Ok(None);
        }
        let bad = |column: Column| RejectReason::BadRow { line, column: self.names[&column].clone() };
        let text = |column| {
            let index = header.indexes.get(&column)?;
            row.get(*index).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let word = |column| {
            let word = text(column)?.to_lowercase();
            Some(self.words.get(&word).cloned().unwrap_or(word))
        };
        let time = match (text(Column::Date), text(Column::Time)) {
            (Some(date), Some(time)) => Some(format!("{date} {time}")),
            (_, time) => time,
        };
        let time_ms =
            time.and_then(|time| self.times.read(&time.into(), received_ms)).ok_or_else(|| bad(Column::Time))?;
        let direction = match word(Column::Direction).as_deref() {
            Some("in" | "entry" | "enter" | "entered") => Some(BadgeDirection::In),
            Some("out" | "exit" | "left") => Some(BadgeDirection::Out),
            _ => None,
        };
        let outcome = match word(Column::Outcome).as_deref() {
            Some("granted" | "allowed" | "success" | "ok" | "yes" | "true" | "1") => Some(BadgeOutcome::Granted),
            Some("denied" | "refused" | "rejected" | "failure" | "no" | "false" | "0") => Some(BadgeOutcome::Denied),
            _ => None,
        };
        let mut other: BTreeMap<String, String> =
            header.other.iter().filter_map(|(index, name)| Some((name.clone(), row.get(*index)?.into()))).collect();
        for (column, is_read) in [(Column::Direction, direction.is_some()), (Column::Outcome, outcome.is_some())] {
            if let Some(word) = text(column).filter(|_| !is_read) {
                other.insert(self.names[&column].to_lowercase(), word);
                *unread += 1;
            }
        }
        let badge_use = BadgeUse {
            time_ms,
            badge: text(Column::Badge),
            person: text(Column::Person),
            person_kind: word(Column::PersonKind),
            host: text(Column::Host),
            door: text(Column::Door),
            site: text(Column::Site),
            region: text(Column::Region),
            direction,
            outcome,
            reason: text(Column::Reason),
            other,
        };
        if badge_use.badge.is_none() && badge_use.person.is_none() {
            let named = if self.names.contains_key(&Column::Badge) { Column::Badge } else { Column::Person };
            return Err(bad(named));
        }
        Ok(Some(badge_use))
    }
}

fn row(bytes: &[u8], delimiter: u8, line: u64) -> Result<csv::StringRecord, RejectReason> {
    let row = header::parse_cells(bytes, delimiter);
    let is_valid = (1..=COLUMNS_MAX).contains(&row.len());
    if is_valid { Ok(row) } else { Err(RejectReason::BadRow { line, column: "all".to_owned() }) }
}

/// The meaning of a column, as used by rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Column {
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
    pub columns: BTreeMap<Column, String>,
    /// The delimiter. If the header does not match with it, other common delimiters are tried.
    #[serde(default = "comma")]
    pub delimiter: char,
    /// The format of timestamps, as for strftime. Without it, all usual unambiguous formats are accepted.
    #[serde(default)]
    pub time_format: Option<String>,
    /// The translation of the file's words for `outcome` and `direction`: `{ erlaubt = "granted" }`.
    #[serde(default)]
    pub translate: BTreeMap<String, String>,
    /// The time zone of timestamps that name none, such as `Europe/Berlin`.
    #[serde(default = "utc")]
    pub time_zone: String,
    /// The interval between checks for new data, in milliseconds.
    #[serde(default = "file::poll_milliseconds")]
    pub poll_milliseconds: u64,
}

fn comma() -> char {
    ','
}

fn utc() -> String {
    "UTC".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW_MS: u64 = 1_795_508_100_000;

    fn parser(more: &str) -> RowParser {
        let config = format!(
            "paths = ['x.csv']\ncolumns = {{ time = 'When', person = 'Who', badge = 'No', outcome = 'Result' }}\n{more}"
        );
        RowParser::of(&toml::from_str::<BadgeConfig>(&config).unwrap()).unwrap()
    }

    impl RowParser {
        fn one(&self, header: &Header, row: &[u8]) -> Result<Option<BadgeUse>, RejectReason> {
            self.read(header, (row, 5), NOW_MS, &mut 0)
        }
    }

    #[test]
    fn quoted_fields_and_unknown_columns_are_read() {
        let parser = parser("");
        let header = parser.locate(b"\xef\xbb\xbfwhen, WHO ,No,Result,Floor").unwrap();
        let row = b"2026-11-24 08:15:00,\"Lovelace, \"\"Ada\"\"\",7,Denied,\"3\nnorth\"";
        let used = parser.one(&header, row).unwrap().unwrap();
        assert_eq!(used.time_ms, 1_795_508_100_000);
        assert_eq!((used.person.as_deref(), used.badge.as_deref()), (Some("Lovelace, \"Ada\""), Some("7")));
        assert_eq!((used.outcome, used.other["floor"].as_str()), (Some(BadgeOutcome::Denied), "3\nnorth"));
        assert_eq!(parser.one(&header, b"when, WHO ,No,Result,Floor").unwrap(), None);
        assert_eq!(parser.one(&header, b", ,,,").unwrap(), None);
    }

    #[test]
    fn a_table_begins_with_its_names_whatever_stands_above_them() {
        let parser = parser("");
        for (above, between) in [
            ("", ","),
            ("sep=;\r\n", ";"),
            ("Doors, 24 November\n\n\"printed by\nann\"\n", "\t"),
            ("Use,,Person,\n", "|"),
        ] {
            let names = ["When", "Who", "No", "Result"].join(between);
            let header = parser.locate(format!("{above}{names}\n1,2\n").as_bytes()).unwrap();
            assert_eq!(header.line, above.matches('\n').count() as u64 + 1, "{above}");
            let row = ["2026-11-24 08:15:00", "M\u{fc}ller", "7", "granted"].join(between);
            let row: Vec<u8> = row.chars().map(|character| character as u8).collect();
            assert_eq!(parser.one(&header, &row).unwrap().unwrap().person.as_deref(), Some("M\u{fc}ller"));
        }
        assert_eq!(parser.locate(b"When,Who\n").unwrap_err(), RejectReason::BadRow { line: 1, column: "No".into() });
    }

    #[test]
    fn times_are_of_the_zone_unless_they_name_one() {
        let time = |more: &str, text: &str| {
            let parser = parser(&format!("time_zone = 'Europe/Berlin'\n{more}"));
            let header = parser.locate(b"When,Who,No,Result").unwrap();
            parser.one(&header, format!("{text},ann,7,granted").as_bytes()).ok().map(|used| used.unwrap().time_ms)
        };
        let format = "time_format = '%d/%m/%Y %H:%M'";
        for (more, text, expect) in [
            (format, "24/11/2026 09:15", Some(1_795_508_100_000)),
            (format, "24/13/2026 09:15", None),
            ("", "24.11.2026 09:15", Some(1_795_508_100_000)),
            ("", "2026-11-24T09:15:00", Some(1_795_508_100_000)),
            ("", "2026-11-24T08:15:00Z", Some(1_795_508_100_000)),
            ("", "1960-11-24T08:15:00Z", None),
            // Either number could be the day.
            ("", "10/11/2026 09:15", None),
        ] {
            assert_eq!(time(more, text), expect, "{text}");
        }
    }

    #[test]
    fn date_and_time_may_be_two_columns_and_words_are_those_of_the_table() {
        let config = "paths = ['x.csv']\ntime_format = '%d/%m/%Y %H:%M'\n\
            columns = { date = 'Datum', time = 'Zeit', person = 'Wer', outcome = 'Ergebnis', direction = 'Weg' }\n\
            translate = { 'Zutritt verweigert' = 'denied', Kommt = 'in' }";
        let parser = RowParser::of(&toml::from_str(config).unwrap()).unwrap();
        let header = parser.locate(b"Datum;Zeit;Wer;Ergebnis;Weg").unwrap();
        let mut unread = 0;
        let mut read = |row: &str| parser.read(&header, (row.as_bytes(), 5), NOW_MS, &mut unread).unwrap().unwrap();
        let used = read("12/01/2026;09:15;ann;zutritt verweigert;kommt");
        assert_eq!((used.time_ms, used.outcome), (1_768_209_300_000, Some(BadgeOutcome::Denied)));
        assert_eq!(used.direction, Some(BadgeDirection::In));
        let used = read("12/01/2026;09:15;ann;vielleicht;kommt");
        assert_eq!((used.outcome, used.other["ergebnis"].as_str(), unread), (None, "vielleicht", 1));
    }

    #[test]
    fn a_bad_row_says_its_line_and_its_column() {
        let parser = parser("");
        let header = parser.locate(b"When,Who,No,Result").unwrap();
        let bad = |row: &[u8], column: &str| {
            let expect = RejectReason::BadRow { line: 5, column: column.to_owned() };
            assert_eq!(parser.one(&header, row).unwrap_err(), expect);
        };
        bad(b"yesterday,ann,7,granted", "When");
        bad(b"2026-11-24 08:15:00,,,granted", "No");
        bad(b"2026-11-24", "When");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(head: Vec<u8>, row: Vec<u8>) {
            let parser = parser("");
            let _ = parser.locate(&head);
            let header = parser.locate(b"When,Who,No,Result").unwrap();
            let _ = parser.one(&header, &row);
        }
        #[test]
        fn arbitrary_times_never_panic(text in "\\PC{0,40}|[0-9:. T+-]{0,40}", format in "\\PC{0,20}|(%[a-zA-Z]){1,8}") {
            for format in [None, Some(format.as_str())] {
                if let Ok(times) = TimeParser::new(format, "Europe/Berlin") {
                    times.read(&text.clone().into(), NOW_MS);
                }
            }
        }
    }
}
