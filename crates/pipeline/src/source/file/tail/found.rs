//! Splitting the bytes read from a file into records.

use super::super::checkpoint::Place;
use super::super::cut::{Cut, line_count, trimmed};
use super::{RECORDS_MAX, Record};
use bytes::Bytes;
use events::RejectReason;
use events::source::text::Encoding;

/// The records found so far, and the progress in the bytes.
pub(super) struct Found {
    pub(super) encoding: Encoding,
    /// The number of bytes processed: `at` after decoding, `read` as stored in the file.
    pub(super) at: usize,
    pub(super) read: usize,
    pub(super) lines: u64,
    pub(super) skips: bool,
    /// The part of the first record that was returned before.
    pub(super) begun: Bytes,
    pub(super) records: Vec<Record>,
}

impl Default for Found {
    fn default() -> Self {
        let (encoding, begun) = (Encoding::Bytes, Bytes::new());
        Self { encoding, at: 0, read: 0, lines: 0, skips: false, begun, records: Vec::new() }
    }
}

impl Found {
    pub(super) fn cut(&mut self, bytes: &Bytes, cut: Cut, is_last: bool, from: &Place) {
        let most = cut.size_bytes_max();
        let too_large = RejectReason::TooLarge { limit_bytes: most as u64 };
        while self.records.len() < RECORDS_MAX && self.at < bytes.len() {
            let rest = &bytes[self.at..];
            let (offset, line) = (from.offset + self.read as u64, from.lines + self.lines + 1);
            let newline = memchr::memchr(b'\n', rest).map(|end| end + 1);
            if self.skips {
                self.take(&rest[..newline.unwrap_or(rest.len())]);
                self.skips = newline.is_none();
                continue;
            }
            let end = cut.end(rest).or(is_last.then_some(rest.len()));
            match end {
                Some(end) => {
                    let record = trimmed(&rest[..end]);
                    let begun = std::mem::take(&mut self.begun);
                    if record.len() > most {
                        self.records.push(Record { offset, line, bytes: Err(too_large.clone()) });
                    } else if !record.iter().all(u8::is_ascii_whitespace) {
                        let whole = || Bytes::from([&begun, record].concat());
                        let record = if begun.is_empty() { bytes.slice_ref(record) } else { whole() };
                        self.records.push(Record { offset, line, bytes: Ok(record) });
                    }
                    self.take(&rest[..end]);
                }
                // The record has no end or an unclosed quote. Only its first line is rejected.
                None if rest.len() > most => {
                    self.records.push(Record { offset, line, bytes: Err(too_large.clone()) });
                    self.take(&rest[..newline.unwrap_or(rest.len())]);
                    self.skips = newline.is_none();
                }
                None => return,
            }
        }
    }

    fn take(&mut self, bytes: &[u8]) {
        self.at += bytes.len();
        self.read += self.encoding.width(bytes);
        self.lines += line_count(bytes);
    }
}
