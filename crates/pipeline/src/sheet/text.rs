//! Streams a file of any size as raw records (CSV rows or JSON objects), decoded to UTF-8 without a byte-order mark.

use crate::source::{Framing, line_count};
use bytes::{Bytes, BytesMut};
use events::source::text::Encoding;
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
    /// Whether a quote or an object is never closed.
    pub(super) is_open: bool,
}

impl Text {
    pub(super) fn open(from: impl Read + Send + 'static) -> io::Result<Self> {
        let (encoding, undecoded, text) = (Encoding::Bytes, Vec::new(), BytesMut::new());
        let mut file =
            Self { reader: Box::new(from), encoding, is_cr_only: false, undecoded, text, is_eof: false, line: 1 };
        let first = file.read()?;
        file.encoding = Encoding::of(&first);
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

    /// Returns the next record; `None` at the end of the file.
    pub(super) fn next(&mut self, framing: Framing) -> io::Result<Option<RawRecord>> {
        let end = loop {
            match framing.end(&self.text) {
                Some(end) => break Some(end),
                None if self.is_eof || self.text.len() > RECORD_BYTES_MAX => break None,
                None => self.fill()?,
            }
        };
        if self.text.is_empty() {
            return Ok(None);
        }
        // A missing newline at the end of the file does not make a record open.
        let is_open = end.is_none() && framing.end(&[&self.text, b"\n".as_slice()].concat()).is_none();
        let text = self.text.split_to(end.unwrap_or(self.text.len())).freeze();
        let line = self.line;
        self.line += line_count(&text);
        Ok(Some(RawRecord { line, text, is_open }))
    }

    /// Whether nothing follows but white space.
    pub(super) fn is_at_end(&mut self) -> io::Result<bool> {
        while !self.is_eof && self.text.trim_ascii().is_empty() {
            self.fill()?;
        }
        Ok(self.text.trim_ascii().is_empty())
    }

    pub(super) fn discard_rest(&mut self) {
        self.text.clear();
        self.is_eof = true;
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
            self.undecoded = bytes[self.encoding.width(&decoded)..].to_vec();
        }
        let from = self.text.len();
        self.text.extend_from_slice(&decoded);
        if self.is_cr_only {
            self.text[from..].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
    }
}
