//! The findings of a scanner's report, whatever its format.

use super::row::{ParsedLine, ROWS_MAX};
use super::severity::ScanSeverity;
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Debug, PartialEq, Eq)]
pub struct ScanFinding {
    /// The id of the advisory, or of the scanner's rule.
    pub advisory: String,
    /// The package or file, without a version: an upgrade that fixes nothing must not start a new deadline.
    pub component: String,
    pub title: String,
    pub severity: ScanSeverity,
    /// The scanner or database.
    pub source: String,
}

pub struct ScanReport<'a> {
    text: &'a str,
    /// The offsets of the text's line ends.
    line_ends: Vec<usize>,
    /// At most one more than [`ROWS_MAX`].
    pub findings: Vec<ParsedLine<ScanFinding>>,
    /// Whether a scanner wrote it. A list of advisories shows no scan.
    pub is_scan: bool,
    /// The end of its earliest scan, in Unix milliseconds.
    pub dated_ms: Option<u64>,
}

impl<'a> ScanReport<'a> {
    pub fn new(text: &'a str) -> Self {
        let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
        Self { text, line_ends, findings: Vec::new(), is_scan: false, dated_ms: None }
    }

    pub fn is_full(&self) -> bool {
        self.findings.len() > ROWS_MAX
    }

    /// Adds a finding or an error, with the line on which its JSON value starts.
    pub fn add(&mut self, json: &RawValue, finding: Result<ScanFinding, String>) {
        // A `RawValue` borrows from the text, so the difference of their addresses is its offset.
        let offset = json.get().as_ptr().addr().saturating_sub(self.text.as_ptr().addr());
        if !self.is_full() {
            self.findings.push((1 + self.line_ends.partition_point(|end| *end < offset) as u64, finding));
        }
    }

    /// Parses a JSON value of the text. If that fails, adds an error that names what was expected.
    pub fn parse<T: Deserialize<'a>>(&mut self, json: &'a RawValue, expected: &str) -> Option<T> {
        let error = match serde_json::from_str(json.get()) {
            Ok(parsed) => return Some(parsed),
            Err(error) => error.to_string(),
        };
        // The error's own position is relative to the part.
        let reason: String = error.split(" at line ").next().unwrap_or_default().chars().take(200).collect();
        self.add(json, Err(format!("this is not {expected}: {reason}")));
        None
    }
}

/// Returns the first of some JSON values that is a text and not blank.
pub fn first_text<'a>(values: impl IntoIterator<Item = &'a serde_json::Value>) -> Option<&'a str> {
    values.into_iter().filter_map(|value| value.as_str()).find(|text| !text.trim().is_empty())
}

/// Returns the items of a JSON list; none if the value is something else.
pub fn json_items(value: &serde_json::Value) -> &[serde_json::Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
