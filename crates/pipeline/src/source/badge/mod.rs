//! Records of badge readers and visitors, as CSV files that are followed like log files.
//!
//! One of the first rows is the header. The position of a record is its offset in the file. A row that cannot be read
//! becomes a dead letter with its line and column.

mod row;

pub use row::{BadgeColumn, BadgeConfig};

use super::counters::add;
use super::file::{self, FileChunk, FileSource};
use super::{Source, SourceBatch, SourceContext};
use crate::resource::{OpenError, SettingError};
use crate::time_parser::TimeParser;
use events::{Position, RawEvent, RejectReason, RejectedEvent, SourceKind};
use row::{RowParser, TableHeader};
use sheets::framing::Framing;
use std::sync::Arc;
use std::time::Duration;

impl BadgeConfig {
    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = file::validate_patterns_and_interval(&self.paths, self.poll_milliseconds);
        if !self.columns.contains_key(&BadgeColumn::Time) {
            errors.push(SettingError::new("columns", "name the header that holds the time: columns.time = \"…\""));
        }
        if !self.columns.contains_key(&BadgeColumn::Badge) && !self.columns.contains_key(&BadgeColumn::Person) {
            errors.push(SettingError::new("columns", "name the header that holds `badge`, `person`, or both"));
        }
        if !self.delimiter.is_ascii() || matches!(self.delimiter, '"' | '\n' | '\r') {
            errors.push(SettingError::new("delimiter", "write one ASCII character, such as \",\" or \";\""));
        }
        if TimeParser::new(None, &self.time_zone).is_err() {
            errors.push(SettingError::new("time_zone", "name a zone of the IANA database, such as \"Europe/Berlin\""));
        }
        if let Err(error) = TimeParser::new(self.time_format.as_deref(), "UTC") {
            let advice = format!("{error}; write it as for strftime: \"%d.%m.%Y %H:%M\"");
            errors.push(SettingError::new("time_format", advice));
        }
        let known = ["granted", "denied", "in", "out"];
        if let Some(word) = self.translate.values().find(|word| !known.contains(&word.as_str())) {
            errors.push(SettingError::new("translate", format!("\"{word}\" is none of {}", known.join(", "))));
        }
        errors
    }

    /// Reads the checkpoint of earlier runs.
    pub(super) fn open(&self, name: &str, ctx: &SourceContext) -> Result<Box<dyn Source>, OpenError> {
        let parser = RowParser::new(self).map_err(|error| SettingError::new("time_zone", error.to_string()))?;
        let framing = Framing::Csv { delimiter: self.delimiter as u8 };
        let settings = file::tail_settings(name, &self.paths, framing, /* from_end */ false, ctx);
        let poll_interval = Duration::from_millis(self.poll_milliseconds);
        let counters = Arc::clone(&ctx.counters);
        Ok(Box::new(FileSource::open(settings, poll_interval, ctx, move |chunk, received_ms| {
            let mut unknown_words = 0;
            let batch = rows_to_batch(&parser, chunk, received_ms, &mut unknown_words);
            add(&counters.unreadable_fields, unknown_words);
            batch
        })?))
    }
}

/// Converts the rows below the header into events; without a valid header, every row after the first is rejected.
/// `chunk.beginning` is the start of the file. Adds the number of unknown directions and outcomes to `unknown_words`.
fn rows_to_batch(parser: &RowParser, chunk: FileChunk, received_ms: u64, unknown_words: &mut u64) -> SourceBatch {
    let header = parser.find_header(&chunk.beginning);
    let header_line = header.as_ref().map_or(1, |header| header.line);
    let mut batch = SourceBatch::default();
    for record in chunk.records.into_iter().filter(|record| record.line > header_line) {
        let position = Some(Position { stream: chunk.stream.clone(), sequence: record.offset });
        let bytes = record.bytes.clone().unwrap_or_default();
        let mut raw = RawEvent { source: SourceKind::Badge, received_ms, position, bytes };
        let convert = |bytes: bytes::Bytes| to_json(parser, &header, (&bytes, record.line), received_ms, unknown_words);
        match record.bytes.and_then(convert) {
            Ok(Some(line)) => {
                raw.bytes = line.into();
                batch.events.push(raw);
            }
            Ok(None) => {}
            Err(reason) => batch.rejects.push(RejectedEvent::new(&raw, reason)),
        }
    }
    batch
}

#[cfg(fuzzing)]
pub(super) fn fuzz(file: &[u8]) {
    use std::sync::LazyLock;
    const TEXT: &str = "paths = ['x.csv']\ntime_zone = 'Europe/Berlin'\n\
        columns = { time = 'When', person = 'Who', badge = 'No', outcome = 'Result', direction = 'Way' }\n";
    static PARSERS: LazyLock<[RowParser; 2]> = LazyLock::new(|| {
        ["", "time_format = '%d.%m.%Y %H:%M'"].map(|settings| {
            let config = toml::from_str(&format!("{TEXT}{settings}")).expect("the config is valid");
            RowParser::new(&config).expect("the zone is known")
        })
    });
    for parser in PARSERS.iter() {
        let mut rest = file;
        let header = parser.find_header(file);
        let framing = Framing::Csv { delimiter: b',' };
        for number in 1.. {
            let Some(end) = framing.record_end(rest) else { break };
            let row;
            (row, rest) = rest.split_at(end);
            let _ = to_json(parser, &header, (row, number), 1, &mut 0);
        }
    }
}

/// Converts a row into one line of JSON. Returns `None` for a repeated header or an empty row.
fn to_json(
    parser: &RowParser,
    header: &Result<TableHeader, RejectReason>,
    row: (&[u8], u64),
    received_ms: u64,
    unknown_words: &mut u64,
) -> Result<Option<String>, RejectReason> {
    let badge_use = parser.parse_row(header.as_ref().map_err(Clone::clone)?, row, received_ms, unknown_words)?;
    let json = badge_use.map(|badge_use| serde_json::to_string(&badge_use)).transpose();
    json.map_err(|_| RejectReason::BadRow { line: row.1, column: "all".to_owned() })
}
