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

pub(super) struct TextStream {
    reader: Box<dyn Read + Send>,
    encoding: Encoding,
    /// Whether only carriage returns end lines, as on old Macs.
    is_cr_only: bool,
    /// Bytes that are not decoded yet: a part of a character.
    undecoded: Vec<u8>,
    /// The decoded text that has not been returned yet. It begins on line `line`.
    buffer: BytesMut,
    is_eof: bool,
    line: u64,
}

pub(super) struct RawRecord {
    /// The line on which it begins, from 1.
    pub(super) line: u64,
    pub(super) text: Bytes,
}

impl TextStream {
    pub(super) fn open(reader: impl Read + Send + 'static) -> io::Result<Self> {
        let encoding = Encoding::Bytes;
        let undecoded = Vec::new();
        let buffer = BytesMut::new();
        let mut stream =
            Self { reader: Box::new(reader), encoding, is_cr_only: false, undecoded, buffer, is_eof: false, line: 1 };
        let first_chunk = stream.read_chunk()?;
        stream.encoding = Encoding::detect(&first_chunk);
        stream.decode(first_chunk);
        if stream.buffer.starts_with(BOM) {
            let _ = stream.buffer.split_to(BOM.len());
        }
        // A carriage return in the last byte proves nothing: its newline may be in the next chunk.
        let before_last = &stream.buffer[..stream.buffer.len().saturating_sub(1)];
        if memchr::memchr(b'\n', &stream.buffer).is_none() && before_last.contains(&b'\r') {
            stream.is_cr_only = true;
            stream.buffer.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
        Ok(stream)
    }

    /// Returns the text that is decoded but not yet consumed.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.buffer
    }

    /// Consumes `length` bytes.
    pub(super) fn skip(&mut self, length: usize) {
        let skipped = self.buffer.split_to(length);
        self.line += line_count(&skipped);
    }

    /// Returns the line on which [`Self::buffered`] begins.
    pub(super) fn line(&self) -> u64 {
        self.line
    }

    /// Adds to [`Self::buffered`]. Returns false at the end of the file, and if no record can be so long.
    pub(super) fn read_more(&mut self) -> io::Result<bool> {
        if self.is_eof || self.buffer.len() > RECORD_BYTES_MAX {
            return Ok(false);
        }
        self.fill().map(|()| true)
    }

    /// Returns the next piece of a JSON file; `None` at its end.
    pub(super) fn next_object(&mut self) -> io::Result<Option<RawRecord>> {
        let end = loop {
            let end = Framing::Json.record_end(&self.buffer);
            if end.is_some() || !self.read_more()? {
                break end;
            }
        };
        if self.buffer.is_empty() {
            return Ok(None);
        }
        let text = self.buffer.split_to(end.unwrap_or(self.buffer.len())).freeze();
        let line = self.line;
        self.line += line_count(&text);
        Ok(Some(RawRecord { line, text }))
    }

    /// Returns the next object of a JSON list, wherever it is on its line. Anything else is returned as by
    /// [`Self::next_object`].
    pub(super) fn next_list_item(&mut self) -> io::Result<Option<RawRecord>> {
        loop {
            let gap = self.buffer.iter().take_while(|byte| b"[], \t\r\n".contains(*byte)).count();
            self.skip(gap);
            let (first, length) = {
                let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
                (values.next(), values.byte_offset())
            };
            if matches!(first, Some(Ok(_))) && self.buffer.starts_with(b"{") {
                let record = RawRecord { line: self.line, text: self.buffer.split_to(length).freeze() };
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
        while !self.is_eof && self.buffer.trim_ascii().is_empty() {
            self.fill()?;
        }
        Ok(self.buffer.trim_ascii().is_empty())
    }

    /// Ends the file. Returns whether a part of it was not read.
    pub(super) fn discard_rest(&mut self) -> bool {
        self.buffer.clear();
        !std::mem::replace(&mut self.is_eof, true)
    }

    fn fill(&mut self) -> io::Result<()> {
        let bytes = self.read_chunk()?;
        self.decode(bytes);
        Ok(())
    }

    fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.undecoded);
        let limit = CHUNK_BYTES as u64;
        self.is_eof = (&mut self.reader).take(limit).read_to_end(&mut bytes)? < CHUNK_BYTES;
        Ok(bytes)
    }

    fn decode(&mut self, bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let decoded = self.encoding.decode(bytes.clone());
        // `decode` stops after the last whole character; `encoded_len` gives the number of input bytes that it used.
        if !self.is_eof {
            self.undecoded = bytes[self.encoding.encoded_len(&decoded)..].to_vec();
        }
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&decoded);
        if self.is_cr_only {
            self.buffer[start..].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
    }
}
