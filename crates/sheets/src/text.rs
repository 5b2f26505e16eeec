//! Streams a file of any size for the readers of CSV rows and JSON objects, decoded to UTF-8 without a byte-order mark.

use crate::framing::{Framing, line_count};
use bytes::{Bytes, BytesMut};
use events::source::text::Encoding;
use serde::de::IgnoredAny;
use std::io::{self, Read};

/// The number of bytes that are read at once.
const CHUNK_BYTES: usize = 1 << 20;
/// The number of buffered bytes beyond which the search for a record's end stops. Valid records are smaller.
const RECORD_BYTES_MAX: usize = 32 << 20;
const BOM: &[u8] = b"\xef\xbb\xbf";

pub(super) struct Text {
    reader: Box<dyn Read + Send>,
    encoding: Encoding,
    /// Whether only carriage returns end lines, as on old Macs.
    is_cr_only: bool,
    /// Bytes that are not decoded yet: a part of a character.
    undecoded: Vec<u8>,
    /// The decoded text that has not been returned yet. It begins on line `line`.
    text: BytesMut,
    is_eof: bool,
    line: u64,
}

pub(super) struct RawRecord {
    /// The line on which it begins, from 1.
    pub(super) line: u64,
    pub(super) text: Bytes,
}

impl Text {
    pub(super) fn open(from: impl Read + Send + 'static) -> io::Result<Self> {
        let encoding = Encoding::Bytes;
        let undecoded = Vec::new();
        let text = BytesMut::new();
        let mut file =
            Self { reader: Box::new(from), encoding, is_cr_only: false, undecoded, text, is_eof: false, line: 1 };
        let first = file.read()?;
        file.encoding = Encoding::detect(&first);
        file.decode(first);
        if file.text.starts_with(BOM) {
            let _ = file.text.split_to(BOM.len());
        }
        // A carriage return in the last byte proves nothing: its newline may be in the next chunk.
        let before_last = &file.text[..file.text.len().saturating_sub(1)];
        if memchr::memchr(b'\n', &file.text).is_none() && before_last.contains(&b'\r') {
            file.is_cr_only = true;
            file.text.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
        Ok(file)
    }

    /// Returns the text that is decoded but not yet consumed.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.text
    }

    /// Consumes `length` bytes.
    pub(super) fn skip(&mut self, length: usize) {
        let skipped = self.text.split_to(length);
        self.line += line_count(&skipped);
    }

    /// Returns the line on which [`Self::buffered`] begins.
    pub(super) fn line(&self) -> u64 {
        self.line
    }

    /// Adds to [`Self::buffered`]. Returns false at the end of the file, and if no record can be so long.
    pub(super) fn read_more(&mut self) -> io::Result<bool> {
        if self.is_eof || self.text.len() > RECORD_BYTES_MAX {
            return Ok(false);
        }
        self.fill().map(|()| true)
    }

    /// Returns the next piece of a JSON file; `None` at its end.
    pub(super) fn next_object(&mut self) -> io::Result<Option<RawRecord>> {
        let end = loop {
            let end = Framing::Json.end(&self.text);
            if end.is_some() || !self.read_more()? {
                break end;
            }
        };
        if self.text.is_empty() {
            return Ok(None);
        }
        let text = self.text.split_to(end.unwrap_or(self.text.len())).freeze();
        let line = self.line;
        self.line += line_count(&text);
        Ok(Some(RawRecord { line, text }))
    }

    /// Returns the next object of a JSON list, wherever it is on its line. Anything else is a piece as above.
    pub(super) fn next_item(&mut self) -> io::Result<Option<RawRecord>> {
        loop {
            let gap = self.text.iter().take_while(|byte| b"[], \t\r\n".contains(*byte)).count();
            self.skip(gap);
            let (first, length) = {
                let mut values = serde_json::Deserializer::from_slice(&self.text).into_iter::<IgnoredAny>();
                (values.next(), values.byte_offset())
            };
            if matches!(first, Some(Ok(_))) && self.text.starts_with(b"{") {
                let record = RawRecord { line: self.line, text: self.text.split_to(length).freeze() };
                self.line += line_count(&record.text);
                return Ok(Some(record));
            }
            let is_unfinished = first.is_none_or(|value| value.is_err_and(|error| error.is_eof()));
            if !is_unfinished || !self.read_more()? {
                return self.next_object();
            }
        }
    }

    /// Whether nothing follows but white space.
    pub(super) fn is_at_end(&mut self) -> io::Result<bool> {
        while !self.is_eof && self.text.trim_ascii().is_empty() {
            self.fill()?;
        }
        Ok(self.text.trim_ascii().is_empty())
    }

    /// Ends the file. Returns whether a part of it was not read.
    pub(super) fn discard_rest(&mut self) -> bool {
        self.text.clear();
        !std::mem::replace(&mut self.is_eof, true)
    }

    fn fill(&mut self) -> io::Result<()> {
        let bytes = self.read()?;
        self.decode(bytes);
        Ok(())
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.undecoded);
        let wanted = CHUNK_BYTES as u64;
        self.is_eof = (&mut self.reader).take(wanted).read_to_end(&mut bytes)? < CHUNK_BYTES;
        Ok(bytes)
    }

    fn decode(&mut self, bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let decoded = self.encoding.decode(bytes.clone());
        // `decode` stops after the last whole character; `width` is the number of input bytes that it used.
        if !self.is_eof {
            self.undecoded = bytes[self.encoding.encoded_len(&decoded)..].to_vec();
        }
        let from = self.text.len();
        self.text.extend_from_slice(&decoded);
        if self.is_cr_only {
            self.text[from..].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
    }
}
