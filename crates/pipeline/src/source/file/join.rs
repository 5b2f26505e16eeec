//! Lines that form one record, such as a stack trace or a SIP message.
//!
//! Pure. The end of a record depends only on the bytes from its beginning, so it is the same however they are read.

use crate::resource::SettingError;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use sheets::framing::{Framing, trim_line_end};

/// The maximum number of lines of a record. Further lines begin another record, as they do at the limit of its size.
const LINES_MAX: usize = 1_000;

/// The regular expression that tells the first line of a record from the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MultilinePattern {
    /// A line that matches begins a record.
    Starts(String),
    /// A line that matches belongs to the line before it.
    Continues(String),
}

/// A compiled [`MultilinePattern`].
#[derive(Clone, Debug)]
pub(super) struct LineJoiner {
    pattern: Regex,
    matches_first_line: bool,
}

impl MultilinePattern {
    pub(super) fn compile(&self) -> Result<LineJoiner, SettingError> {
        let (Self::Starts(pattern) | Self::Continues(pattern)) = self;
        let pattern = Regex::new(pattern).map_err(|error| {
            SettingError::new("join", format!("write a regular expression, such as '^\\d': {error}"))
        })?;
        Ok(LineJoiner { pattern, matches_first_line: matches!(self, Self::Starts(_)) })
    }
}

impl LineJoiner {
    /// Returns the length of the first record, or `None` if it may continue. With `is_last`, no bytes follow.
    pub(super) fn record_end(&self, bytes: &[u8], is_last: bool) -> Option<usize> {
        let mut end = Framing::Lines.record_end(bytes)?;
        for line in bytes[end..].split_inclusive(|byte| *byte == b'\n').take(LINES_MAX - 1) {
            if end + line.len() > Framing::Lines.size_bytes_max() {
                return Some(end);
            }
            if !is_last && !line.ends_with(b"\n") {
                return None;
            }
            if self.pattern.is_match(trim_line_end(line)) == self.matches_first_line {
                return Some(end);
            }
            end += line.len();
        }
        (end < bytes.len() || end > Framing::Lines.size_bytes_max()).then_some(end)
    }

    /// Returns the records of a whole text, without blank ones.
    pub(super) fn split_records(&self, mut text: &str) -> Vec<String> {
        let mut records = Vec::new();
        while !text.is_empty() {
            let record;
            (record, text) = text.split_at(self.record_end(text.as_bytes(), true).unwrap_or(text.len()));
            if !record.trim_ascii().is_empty() {
                records.push(record[..trim_line_end(record.as_bytes()).len()].to_owned());
            }
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn indentation_joiner() -> LineJoiner {
        MultilinePattern::Continues("^ ".into()).compile().unwrap()
    }

    #[test]
    fn stack_trace_lines_are_joined_by_start_or_continuation_pattern() {
        for joiner in [indentation_joiner(), MultilinePattern::Starts(r"^\d".into()).compile().unwrap()] {
            assert_eq!(joiner.split_records("1 a\n at b\r\n at c\n2 d\n3 e"), ["1 a\n at b\r\n at c", "2 d", "3 e"]);
            assert_eq!(joiner.record_end(b"1 a\n at b\n2", false), None);
        }
        assert!(MultilinePattern::Starts("(".into()).compile().is_err());
    }

    #[test]
    fn oversized_multiline_record_splits_without_losing_lines() {
        let line_counts = |text: String| {
            indentation_joiner().split_records(&text).iter().map(|record| record.lines().count()).collect::<Vec<_>>()
        };
        assert_eq!(line_counts(" a\n".repeat(LINES_MAX + 2)), [LINES_MAX, 2]);
        assert_eq!(line_counts(format!(" {}\n", "a".repeat(30_000)).repeat(5)), [2, 2, 1]);
    }

    proptest! {
        #[test]
        fn appending_bytes_never_moves_end_of_multiline_record(text in "[ a\n]{0,24}", later: Vec<u8>) {
            let joiner = indentation_joiner();
            if let Some(end) = joiner.record_end(text.as_bytes(), false) {
                prop_assert_eq!(joiner.record_end(&[text.as_bytes(), &later[..]].concat(), true), Some(end));
            }
        }
    }
}
