//! The text of a file of any size, read piece by piece: in UTF-8 without a mark, whatever its encoding is.

use crate::source::{Cut, line_count};
use bytes::{Bytes, BytesMut};
use events::source::text::Encoding;
use std::io::{self, Read};

/// The number of bytes that are read at once.
const CHUNK_BYTES: usize = 1 << 20;
/// The size limit of a piece, in bytes. A record has less.
const PIECE_BYTES_MAX: usize = 32 << 20;
const MARK: &[u8] = b"\xef\xbb\xbf";

/// A file.
pub(super) struct Text {
    from: Box<dyn Read + Send>,
    encoding: Encoding,
    /// Whether only carriage returns end lines, as on old Macs.
    has_returns: bool,
    /// Bytes that are not decoded yet: a part of a character.
    rest: Vec<u8>,
    text: BytesMut,
    is_whole: bool,
    line: u64,
}

/// A piece of a file.
pub(super) struct Piece {
    /// The line on which it begins, from 1.
    pub(super) line: u64,
    pub(super) text: Bytes,
    /// Whether its end is missing.
    pub(super) is_open: bool,
}

impl Text {
    pub(super) fn open(from: impl Read + Send + 'static) -> io::Result<Self> {
        let (encoding, rest, text) = (Encoding::Bytes, Vec::new(), BytesMut::new());
        let mut file =
            Self { from: Box::new(from), encoding, has_returns: false, rest, text, is_whole: false, line: 1 };
        let first = file.read()?;
        file.encoding = Encoding::of(&first);
        file.take(first);
        if file.text.starts_with(MARK) {
            let _ = file.text.split_to(MARK.len());
        }
        let before_last = &file.text[..file.text.len().saturating_sub(1)];
        if memchr::memchr(b'\n', &file.text).is_none() && before_last.contains(&b'\r') {
            file.has_returns = true;
            file.text.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
        Ok(file)
    }

    /// Returns the beginning of the text that was not taken yet.
    pub(super) fn beginning(&self) -> &[u8] {
        &self.text
    }

    /// Leaves out the first bytes.
    pub(super) fn skip(&mut self, length: usize) {
        let skipped = self.text.split_to(length);
        self.line += line_count(&skipped);
    }

    /// Returns the next piece; `None` at the end.
    pub(super) fn next(&mut self, cut: Cut) -> io::Result<Option<Piece>> {
        let end = loop {
            match cut.end(&self.text) {
                Some(end) => break Some(end),
                None if self.is_whole || self.text.len() > PIECE_BYTES_MAX => break None,
                None => self.more()?,
            }
        };
        if self.text.is_empty() {
            return Ok(None);
        }
        // The last line needs no end.
        let is_open = end.is_none() && cut.end(&[&self.text, b"\n".as_slice()].concat()).is_none();
        let text = self.text.split_to(end.unwrap_or(self.text.len())).freeze();
        let line = self.line;
        self.line += line_count(&text);
        Ok(Some(Piece { line, text, is_open }))
    }

    /// Whether nothing follows but white space.
    pub(super) fn is_over(&mut self) -> io::Result<bool> {
        while !self.is_whole && self.text.trim_ascii().is_empty() {
            self.more()?;
        }
        Ok(self.text.trim_ascii().is_empty())
    }

    /// Leaves out everything that follows.
    pub(super) fn end(&mut self) {
        self.text.clear();
        self.is_whole = true;
    }

    fn more(&mut self) -> io::Result<()> {
        let bytes = self.read()?;
        self.take(bytes);
        Ok(())
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.rest);
        let wanted = CHUNK_BYTES as u64;
        self.is_whole = (&mut self.from).take(wanted).read_to_end(&mut bytes)? < CHUNK_BYTES;
        Ok(bytes)
    }

    fn take(&mut self, bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let decoded = self.encoding.decode(bytes.clone());
        if !self.is_whole {
            self.rest = bytes[self.encoding.width(&decoded)..].to_vec();
        }
        let from = self.text.len();
        self.text.extend_from_slice(&decoded);
        if self.has_returns {
            self.text[from..].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        }
    }
}
