//! One open file: its read position, and the bytes that identify it.

use super::checkpoint::{ContentDigest, FileCursor};
use bytes::Bytes;
use events::source::text::Encoding;
use sheets::framing::Framing;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// The number of bytes from a file's beginning that accompany its records, if these need a header.
const BEGINNING_SIZE_BYTES: usize = 64 * 1024;
/// The time without changes after which a last record needs no newline.
pub(super) const FLUSH_AFTER: Duration = Duration::from_secs(5);
/// The number of bytes at the beginning that identify a file.
pub(super) const HEAD_SIZE_BYTES: usize = 256;
/// The number of bytes before the current position that identify a file.
pub(super) const TAIL_SIZE_BYTES: usize = 64;

pub(super) struct OpenFile {
    pub(super) file: File,
    /// The read position. It runs ahead of the durable one, `position` in the checkpoint.
    pub(super) cursor: FileCursor,
    /// The bytes whose hashes are in `cursor`.
    head: Vec<u8>,
    tail: Vec<u8>,
    beginning: Bytes,
    /// The size, and the time since which it has not changed.
    pub(super) size_since: (u64, Duration),
    /// The file size at which the last read found no complete record.
    pub(super) stalled_at_size: Option<u64>,
    /// The time since which the file has been fully read and no pattern has matched it.
    pub(super) idle_since: Option<Duration>,
    /// Whether the rest of the file is returned as a record although it has no newline.
    pub(super) should_flush: bool,
    /// The lines at the read position that wait for the rest of their joined record. This copy survives a truncation.
    pub(super) pending_lines: Bytes,
}

impl OpenFile {
    /// Continues a file at a position. Returns `None` if the file is not the one that the position belongs to.
    pub(super) fn resume_at(file: File, cursor: FileCursor) -> io::Result<Option<Self>> {
        let head = cursor.head.size as usize;
        let tail = cursor.tail.size as usize;
        if head > HEAD_SIZE_BYTES || tail > TAIL_SIZE_BYTES || tail as u64 > cursor.offset {
            return Ok(None);
        }
        let head = read_at(&file, 0, head)?;
        let tail = read_at(&file, cursor.offset - tail as u64, tail)?;
        if file.metadata()?.len() < cursor.offset
            || !(matches_digest(&head, &cursor.head) && matches_digest(&tail, &cursor.tail))
        {
            return Ok(None);
        }
        let beginning = Bytes::new();
        let size_since = (0, Duration::ZERO);
        Ok(Some(Self {
            file,
            cursor,
            head,
            tail,
            beginning,
            size_since,
            stalled_at_size: None,
            idle_since: None,
            should_flush: false,
            pending_lines: Bytes::new(),
        }))
    }

    /// Returns whether the identifying bytes are unchanged.
    pub(super) fn is_same_file(&self) -> io::Result<bool> {
        let tail_offset = self.cursor.offset - self.tail.len() as u64;
        Ok(self.file.metadata()?.len() >= self.cursor.offset
            && read_at(&self.file, 0, self.head.len())? == self.head
            && read_at(&self.file, tail_offset, self.tail.len())? == self.tail
            && read_at(&self.file, self.cursor.offset, self.pending_lines.len())? == self.pending_lines[..])
    }

    /// Returns the next stored end offset of a joined record. In UTF-16, an end up to three bytes ahead counts as
    /// passed, because those bytes may be an incomplete character.
    pub(super) fn next_end(&self, ends: &BTreeSet<u64>) -> Option<u64> {
        let remainder = if Encoding::detect(&self.head) == Encoding::Bytes { 0 } else { 3 };
        ends.range(self.cursor.offset + remainder + 1..).next().copied()
    }

    /// Advances the position over bytes that were read.
    pub(super) fn advance(&mut self, bytes: &[u8], lines: u64, is_skipping: bool) {
        let room = (HEAD_SIZE_BYTES - self.head.len()).min(bytes.len());
        // The head is a prefix of the file, so it grows only while it contains all bytes read so far.
        if self.head.len() as u64 == self.cursor.offset {
            self.head.extend_from_slice(&bytes[..room]);
        }
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_SIZE_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_SIZE_BYTES));
        self.cursor = FileCursor {
            offset: self.cursor.offset + bytes.len() as u64,
            lines: self.cursor.lines + lines,
            is_skipping,
            head: ContentDigest::new(&self.head),
            tail: ContentDigest::new(&self.tail),
        };
    }

    /// Returns whether the file has not changed for a while although its last record has no newline.
    pub(super) fn is_flush_due(&mut self, now: Duration) -> bool {
        let size = self.file.metadata().map_or(0, |metadata| metadata.len());
        if self.size_since.0 != size {
            self.size_since = (size, now);
        }
        size > self.cursor.offset && now.saturating_sub(self.size_since.1) >= FLUSH_AFTER
    }

    pub(super) fn encoding(&self, next: &[u8]) -> Encoding {
        Encoding::detect(if self.cursor.offset == 0 { next } else { &self.head })
    }

    /// Returns the beginning of the file. Reads it again while the file is short.
    pub(super) fn beginning(&mut self, encoding: Encoding) -> io::Result<Bytes> {
        if self.beginning.len() < BEGINNING_SIZE_BYTES / 2 {
            self.beginning = encoding.decode(read_at(&self.file, 0, BEGINNING_SIZE_BYTES)?.into());
        }
        Ok(self.beginning.clone())
    }

    /// Returns the part of the current record that was returned before. It is empty unless that record was returned
    /// without a newline and then continued.
    pub(super) fn flushed_record_prefix(&self, encoding: Encoding, framing: Framing) -> io::Result<Bytes> {
        let tail = encoding.decode(Bytes::copy_from_slice(&self.tail));
        // There is none inside a skipped line, after a line end (in CSV also a carriage return), or at the start.
        let is_at_line_start = self.cursor.is_skipping || tail.ends_with(b"\n");
        let is_at_row_start = matches!(framing, Framing::Csv { .. }) && tail.ends_with(b"\r");
        if is_at_line_start || is_at_row_start || self.cursor.offset == 0 {
            return Ok(Bytes::new());
        }
        let size = self.cursor.offset.min(framing.size_bytes_max().min(BEGINNING_SIZE_BYTES) as u64);
        let preceding = encoding.decode(read_at(&self.file, self.cursor.offset - size, size as usize)?.into());
        Ok(preceding.slice(memchr::memrchr(b'\n', &preceding).map_or(0, |newline| newline + 1)..))
    }
}

fn matches_digest(bytes: &[u8], digest: &ContentDigest) -> bool {
    ContentDigest::new(bytes) == *digest
}

/// Reads `size` bytes from an offset, or fewer at the end of the file.
pub(super) fn read_at(file: &File, offset: u64, size: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size];
    let mut filled = 0;
    while filled < size {
        match file.read_at(&mut bytes[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}
