//! The records in the bytes of one read, with their positions. Pure.

use super::checkpoint::FileCursor;
use super::join::LineJoiner;
use bytes::Bytes;
use events::RejectReason;
use events::source::text::Encoding;
use sheets::framing::{Framing, line_count, trim_line_end};

/// The maximum number of records returned at once.
const RECORDS_MAX: usize = super::super::BATCH_EVENTS_MAX;

/// A record and its offset in the file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FileRecord {
    pub(crate) offset: u64,
    /// The number of its first line, from 1.
    pub(crate) line: u64,
    pub(crate) bytes: Result<Bytes, RejectReason>,
}

/// Splits the bytes of one read into records. `is_skipping` is set inside an oversized line, whose rest is discarded.
pub(super) struct Splitter {
    pub(super) encoding: Encoding,
    /// The number of bytes processed after decoding to UTF-8. `consumed` counts them as stored in the file (maybe
    /// UTF-16).
    decoded_offset: usize,
    pub(super) consumed: usize,
    pub(super) lines: u64,
    pub(super) is_skipping: bool,
    /// The part of the first record that was returned before.
    pub(super) prefix: Bytes,
    pub(super) records: Vec<FileRecord>,
    /// The size in the file of the whole lines after `consumed` that wait for the rest of their joined record.
    pub(super) pending_bytes: usize,
}

impl Default for Splitter {
    fn default() -> Self {
        let encoding = Encoding::Bytes;
        let prefix = Bytes::new();
        Self {
            encoding,
            decoded_offset: 0,
            consumed: 0,
            lines: 0,
            is_skipping: false,
            prefix,
            records: Vec::new(),
            pending_bytes: 0,
        }
    }
}

impl Splitter {
    pub(super) fn new(encoding: Encoding, is_skipping: bool, prefix: Bytes) -> Self {
        Self { encoding, is_skipping, prefix, ..Self::default() }
    }

    /// Splits decoded bytes that begin at `start`. With `is_last`, an unterminated rest is a record too.
    pub(super) fn split(
        &mut self,
        bytes: &Bytes,
        framing: Framing,
        joiner: Option<&LineJoiner>,
        is_last: bool,
        start: &FileCursor,
    ) {
        let size_bytes_max = framing.size_bytes_max();
        let too_large = RejectReason::TooLarge { limit_bytes: size_bytes_max as u64 };
        while self.records.len() < RECORDS_MAX && self.decoded_offset < bytes.len() {
            let rest = &bytes[self.decoded_offset..];
            let offset = start.offset + self.consumed as u64;
            let line = start.lines + self.lines + 1;
            let newline = memchr::memchr(b'\n', rest).map(|end| end + 1);
            if self.is_skipping {
                self.consume(&rest[..newline.unwrap_or(rest.len())]);
                self.is_skipping = newline.is_none();
                continue;
            }
            // `framing` finds the end of a line, CSV row or JSON object. Blank records are consumed but not returned.
            let end = joiner.map_or_else(|| framing.record_end(rest), |joiner| joiner.record_end(rest, is_last));
            match end.or(is_last.then_some(rest.len())) {
                Some(end) => {
                    let record = trim_line_end(&rest[..end]);
                    let prefix = std::mem::take(&mut self.prefix);
                    if record.len() > size_bytes_max {
                        self.records.push(FileRecord { offset, line, bytes: Err(too_large.clone()) });
                    } else if !record.iter().all(u8::is_ascii_whitespace) {
                        let with_prefix = || Bytes::from([&prefix, record].concat());
                        let record = if prefix.is_empty() { bytes.slice_ref(record) } else { with_prefix() };
                        self.records.push(FileRecord { offset, line, bytes: Ok(record) });
                    }
                    self.consume(&rest[..end]);
                }
                // The record has no end or an unclosed quote. Only its first line is rejected.
                None if rest.len() > size_bytes_max => {
                    self.records.push(FileRecord { offset, line, bytes: Err(too_large.clone()) });
                    self.consume(&rest[..newline.unwrap_or(rest.len())]);
                    self.is_skipping = newline.is_none();
                }
                None => {
                    let end = memchr::memrchr(b'\n', rest).filter(|_| joiner.is_some());
                    self.pending_bytes = end.map_or(0, |end| self.encoding.encoded_len(&rest[..=end]));
                    return;
                }
            }
        }
    }

    fn consume(&mut self, bytes: &[u8]) {
        self.decoded_offset += bytes.len();
        self.consumed += self.encoding.encoded_len(bytes);
        self.lines += line_count(bytes);
    }
}
