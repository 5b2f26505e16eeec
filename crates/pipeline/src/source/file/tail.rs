//! The state of followed files: finds them, detects rotation, and reads the next records.
//!
//! This module never waits and starts no tasks. The caller triggers checks, takes records and confirms those that are
//! durable.
//!
//! A file is identified by device and inode, its first bytes, and the bytes before the current position. Records count
//! only if these bytes are unchanged after reading, so that data written to a truncated file is never taken for its
//! continuation. Each file has a number that is unique within the source. The number is stored before the first record
//! is returned, so that a record always has the same position.
//!
//! A last record without a newline is returned when the file has not changed for a while. If it continues later, the
//! whole record is returned again as another one.

use super::checkpoint::{Checkpoint, Cursor, Digest, FileEntry};
use super::cut::{Framing, line_count, trimmed};
use super::find;
use bytes::Bytes;
use encryption::Files;
use events::RejectReason;
use events::source::text::Encoding;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of records returned at once.
const RECORDS_MAX: usize = super::super::BATCH_EVENTS_MAX;
/// The number of bytes read at once, and the factor by which it grows while a record does not end within them.
const CHUNK_SIZE_BYTES: usize = 256 * 1024;
const CHUNK_GROWTH: usize = 8;
/// The number of bytes from a file's beginning that accompany its records, if these need a header.
const BEGINNING_SIZE_BYTES: usize = 64 * 1024;
/// The time without changes after which a last record needs no newline.
pub(crate) const FLUSH_AFTER: Duration = Duration::from_secs(5);
/// The number of bytes at the beginning that identify a file.
const HEAD_SIZE_BYTES: usize = 256;
/// The number of bytes before the current position that identify a file.
const TAIL_SIZE_BYTES: usize = 64;

pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) patterns: Vec<String>,
    pub(crate) framing: Framing,
    /// Whether files that exist at the first start are read from their end.
    pub(crate) from_end: bool,
    /// The time without writes after which a file is closed if no pattern matches it any more.
    pub(crate) quiet: Duration,
    pub(crate) checkpoint: PathBuf,
    /// The encryption of the checkpoint file.
    pub(crate) files: Files,
}

/// A record and its offset in the file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) offset: u64,
    /// The number of its first line, from 1.
    pub(crate) line: u64,
    pub(crate) bytes: Result<Bytes, RejectReason>,
}

/// Records of one file, in order.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) file: u64,
    /// The stream to which the records' positions belong.
    pub(crate) stream: Arc<str>,
    /// The beginning of a CSV file, which contains the header; empty for other formats.
    pub(crate) beginning: Bytes,
    pub(crate) records: Vec<Record>,
    pub(crate) size_bytes: usize,
    /// The position after the records.
    pub(crate) end: Cursor,
}

/// The followed files of a source, by number. `state` has all that are tracked, `files` those of them that are open.
pub(crate) struct Tail {
    settings: Settings,
    state: Checkpoint,
    files: BTreeMap<u64, OpenFile>,
    /// The number of the file that was read last. Files are read round robin.
    last_file: u64,
    is_first_scan: bool,
    /// Whether `state` differs from the checkpoint file.
    is_changed: bool,
    /// Whether a new file's number must be stored before any record is returned.
    must_store: bool,
    /// The unreadable paths, each of which is logged once.
    unreadable: BTreeSet<PathBuf>,
    /// The number of files that were removed or overwritten before their end was read.
    pub(crate) lost: u64,
}

struct OpenFile {
    file: File,
    /// The read position. It runs ahead of the durable position, `place` in the checkpoint.
    cursor: Cursor,
    /// The bytes whose hashes are in `cursor`.
    head: Vec<u8>,
    tail: Vec<u8>,
    beginning: Bytes,
    /// The size, and the time since which it has not changed.
    stable: (u64, Duration),
    /// The file size at which the last read found no complete record.
    stalled_at: Option<u64>,
    /// The time since which the file has been fully read and no pattern has matched it.
    quiet_since: Option<Duration>,
    /// Whether the rest of the file is returned as a record although it has no newline.
    flush: bool,
}

impl OpenFile {
    /// Continues a file at a position. Returns `None` if the file is not the one that the position belongs to.
    fn at(file: File, cursor: Cursor) -> io::Result<Option<Self>> {
        let (head, tail) = (cursor.head.size as usize, cursor.tail.size as usize);
        if head > HEAD_SIZE_BYTES || tail > TAIL_SIZE_BYTES || tail as u64 > cursor.offset {
            return Ok(None);
        }
        let head = read_at(&file, 0, head)?;
        let tail = read_at(&file, cursor.offset - tail as u64, tail)?;
        if file.metadata()?.len() < cursor.offset || !(is_match(&head, &cursor.head) && is_match(&tail, &cursor.tail)) {
            return Ok(None);
        }
        let (beginning, stable) = (Bytes::new(), (0, Duration::ZERO));
        Ok(Some(Self {
            file,
            cursor,
            head,
            tail,
            beginning,
            stable,
            stalled_at: None,
            quiet_since: None,
            flush: false,
        }))
    }

    /// Returns whether the identifying bytes are unchanged.
    fn is_same_file(&self) -> io::Result<bool> {
        let before = self.cursor.offset - self.tail.len() as u64;
        Ok(self.file.metadata()?.len() >= self.cursor.offset
            && read_at(&self.file, 0, self.head.len())? == self.head
            && read_at(&self.file, before, self.tail.len())? == self.tail)
    }

    /// Advances the position over bytes that were read.
    fn advance(&mut self, bytes: &[u8], lines: u64, skips: bool) {
        let room = (HEAD_SIZE_BYTES - self.head.len()).min(bytes.len());
        // The head is a prefix of the file, so it grows only while it contains all bytes read so far.
        if self.head.len() as u64 == self.cursor.offset {
            self.head.extend_from_slice(&bytes[..room]);
        }
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_SIZE_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_SIZE_BYTES));
        self.cursor = Cursor {
            offset: self.cursor.offset + bytes.len() as u64,
            lines: self.cursor.lines + lines,
            skips,
            head: Digest::of(&self.head),
            tail: Digest::of(&self.tail),
        };
    }

    /// Returns whether the file has not changed for a while although its last record has no newline.
    fn is_flush_due(&mut self, now: Duration) -> bool {
        let size = self.file.metadata().map_or(0, |metadata| metadata.len());
        if self.stable.0 != size {
            self.stable = (size, now);
        }
        size > self.cursor.offset && now.saturating_sub(self.stable.1) >= FLUSH_AFTER
    }

    fn encoding(&self, next: &[u8]) -> Encoding {
        Encoding::of(if self.cursor.offset == 0 { next } else { &self.head })
    }

    /// Returns the beginning of the file. Reads it again while the file is short.
    fn beginning(&mut self, encoding: Encoding) -> io::Result<Bytes> {
        if self.beginning.len() < BEGINNING_SIZE_BYTES / 2 {
            self.beginning = encoding.decode(read_at(&self.file, 0, BEGINNING_SIZE_BYTES)?.into());
        }
        Ok(self.beginning.clone())
    }

    /// Returns the part of the current record that was returned before. It is empty unless that record was returned
    /// without a newline and then continued.
    fn prefix(&self, encoding: Encoding, framing: Framing) -> io::Result<Bytes> {
        let tail = encoding.decode(Bytes::copy_from_slice(&self.tail));
        // There is none inside a skipped line, after a line end (in CSV also a carriage return), or at the start.
        let is_whole = self.cursor.skips || tail.ends_with(b"\n");
        let is_row = matches!(framing, Framing::Csv { .. }) && tail.ends_with(b"\r");
        if is_whole || is_row || self.cursor.offset == 0 {
            return Ok(Bytes::new());
        }
        let size = self.cursor.offset.min(framing.size_bytes_max().min(BEGINNING_SIZE_BYTES) as u64);
        let before = encoding.decode(read_at(&self.file, self.cursor.offset - size, size as usize)?.into());
        Ok(before.slice(memchr::memrchr(b'\n', &before).map_or(0, |newline| newline + 1)..))
    }
}

impl Tail {
    /// Loads the checkpoint, but opens no files yet.
    pub(crate) fn open(settings: Settings, now_ms: u64) -> io::Result<Self> {
        let (state, is_new) = Checkpoint::load(&settings.checkpoint, &settings.files, now_ms)?;
        Ok(Self {
            settings,
            state,
            files: BTreeMap::new(),
            last_file: 0,
            is_first_scan: is_new,
            is_changed: is_new,
            must_store: is_new,
            unreadable: BTreeSet::new(),
            lost: 0,
        })
    }

    /// Returns the number of open files.
    pub(crate) fn count(&self) -> u64 {
        self.files.len() as u64
    }

    /// Finds new, renamed and removed files.
    pub(crate) fn scan(&mut self, now: Duration) {
        let mut listed = find::matching(&self.settings.patterns);
        let known: Vec<u64> = self.state.files.keys().copied().collect();
        // Tracked files are taken out of `listed` by device and inode, so that only new ones remain in it.
        for number in known {
            let Some(entry) = self.state.files.get_mut(&number) else { continue };
            match listed.remove(&entry.key()) {
                Some(path) => {
                    if entry.path != path {
                        entry.path.clone_from(&path);
                        self.is_changed = true;
                    }
                    match self.files.get_mut(&number) {
                        Some(open) => (open.quiet_since, open.flush) = (None, open.is_flush_due(now)),
                        None => self.resume(number, &path),
                    }
                }
                // No pattern matches it any more. If it is not open, its folder is searched for its inode.
                None if self.files.contains_key(&number) => self.retire(number, now),
                None => match find::find_renamed(&entry.path, entry.key()) {
                    Some(path) => self.resume(number, &path),
                    None => {
                        // The file was removed while it was not open.
                        self.lost += u64::from(entry.place.offset < entry.size);
                        self.untrack(number);
                    }
                },
            }
        }
        for ((device, inode), path) in listed {
            if self.files.len() >= find::FILES_MAX {
                tracing::warn!(path = %path.display(), "too many files match: this one is not read");
                break;
            }
            if let Some(file) = self.open_checked(&path, (device, inode)) {
                let from_end = self.settings.from_end && self.is_first_scan;
                self.track(file, path, (device, inode), from_end);
            }
        }
        self.is_first_scan = false;
    }

    /// Opens a file and continues at the stored position.
    fn resume(&mut self, number: u64, path: &Path) {
        let Some(entry) = self.state.files.get(&number) else { return };
        if let Some(file) = self.open_checked(path, entry.key()) {
            self.attach(number, file);
        }
    }

    /// Continues an open file at the stored position. If the identifying bytes differ, treats it as a new file.
    fn attach(&mut self, number: u64, file: File) {
        let Some(entry) = self.state.files.get(&number).cloned() else { return };
        match file.try_clone().and_then(|file| OpenFile::at(file, entry.place.clone())) {
            Ok(Some(open)) => {
                self.files.insert(number, open);
            }
            Ok(None) => {
                self.lost += 1;
                self.untrack(number);
                self.track(file, entry.path.clone(), entry.key(), false);
            }
            Err(error) => tracing::debug!(%error, path = %entry.path.display(), "a file cannot be read"),
        }
    }

    /// Handles a file that no pattern matches any more. It is read to its end and closed after a time without writes.
    fn retire(&mut self, number: u64, now: Duration) {
        let (Some(open), Some(entry)) = (self.files.get_mut(&number), self.state.files.get(&number)) else { return };
        // Returned records are not durable yet, and may have to be read again.
        if entry.place.offset != open.cursor.offset {
            return;
        }
        let Ok(size) = open.file.metadata().map(|metadata| metadata.len()) else { return };
        if entry.size != size {
            // Another process still writes to it.
            open.quiet_since = None;
        }
        let since = *open.quiet_since.get_or_insert(now);
        if let Some(entry) = self.state.files.get_mut(&number) {
            entry.size = size;
        }
        if now.saturating_sub(since) < self.settings.quiet {
            return;
        }
        // The file is quiet: its unterminated rest is read first, and a later scan closes it.
        if size > open.cursor.offset && !open.flush {
            open.flush = true;
        } else if size == open.cursor.offset {
            self.untrack(number);
        }
    }

    fn untrack(&mut self, number: u64) {
        self.files.remove(&number);
        self.state.files.remove(&number);
        self.is_changed = true;
    }

    /// Opens a file, and checks that the path still leads to it.
    fn open_checked(&mut self, path: &Path, key: (u64, u64)) -> Option<File> {
        match File::open(path).and_then(|file| file.metadata().map(|metadata| (file, metadata))) {
            Ok((file, metadata)) => {
                self.unreadable.remove(path);
                ((metadata.dev(), metadata.ino()) == key).then_some(file)
            }
            Err(error) => {
                let is_first = self.unreadable.len() < find::FILES_MAX && self.unreadable.insert(path.to_owned());
                if is_first && error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(%error, path = %path.display(), "a file cannot be read");
                }
                None
            }
        }
    }

    /// Adds a file under a new number.
    fn track(&mut self, file: File, path: PathBuf, (device, inode): (u64, u64), from_end: bool) {
        let mut cursor = Cursor { head: Digest::of(b""), tail: Digest::of(b""), ..Cursor::default() };
        if from_end && let Ok(size) = file.metadata().map(|metadata| metadata.len()) {
            let tail = size.min(TAIL_SIZE_BYTES as u64);
            let Ok(bytes) = read_at(&file, size - tail, tail as usize) else { return };
            let Ok(head) = read_at(&file, 0, size.min(HEAD_SIZE_BYTES as u64) as usize) else { return };
            let skips = bytes.last().is_some_and(|last| *last != b'\n');
            cursor = Cursor { offset: size, lines: 0, skips, head: Digest::of(&head), tail: Digest::of(&bytes) };
        }
        // Fails only if the file has just changed. The next check then finds it again.
        let Ok(Some(open)) = OpenFile::at(file, cursor.clone()) else { return };
        let number = self.state.next;
        self.state.next += 1;
        self.state.files.insert(number, FileEntry { device, inode, path, size: cursor.offset, place: cursor });
        self.files.insert(number, open);
        (self.is_changed, self.must_store) = (true, true);
    }

    /// Returns records of the next file that has some; `None` if all are read. First stores the numbers of new files.
    pub(crate) fn next(&mut self) -> io::Result<Option<Chunk>> {
        let after: Vec<u64> = self.files.range(self.last_file + 1..).map(|(number, _)| *number).collect();
        let before: Vec<u64> = self.files.range(..=self.last_file).map(|(number, _)| *number).collect();
        for number in after.into_iter().chain(before) {
            if self.must_store {
                self.store()?;
            }
            match self.read(number) {
                Ok(Some(chunk)) => {
                    self.last_file = number;
                    return Ok(Some(chunk));
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(%error, file = number, "a file cannot be read: it will be reopened");
                    self.files.remove(&number);
                }
            }
        }
        Ok(None)
    }

    /// Reads the next records of a file. Reads again with a larger buffer until a record ends or its limit is reached.
    fn read(&mut self, number: u64) -> io::Result<Option<Chunk>> {
        let Some(open) = self.files.get_mut(&number) else { return Ok(None) };
        let (framing, size) = (self.settings.framing, open.file.metadata()?.len());
        let left = usize::try_from(size.saturating_sub(open.cursor.offset)).unwrap_or(usize::MAX);
        let max = left.min(framing.size_bytes_max() + CHUNK_SIZE_BYTES);
        let (mut bytes, mut split, mut wanted) = (Bytes::new(), Splitter::default(), CHUNK_SIZE_BYTES.min(max));
        // Skipped if the file has not grown and no flush is due: the record that was incomplete still is.
        while open.flush || open.stalled_at != Some(size) {
            bytes = read_at(&open.file, open.cursor.offset, wanted)?.into();
            let encoding = open.encoding(&bytes);
            split = Splitter {
                skips: open.cursor.skips,
                prefix: open.prefix(encoding, framing)?,
                encoding,
                ..Splitter::default()
            };
            split.run(&encoding.decode(bytes.clone()), framing, open.flush && bytes.len() == left, &open.cursor);
            // Ends on progress, at the largest useful buffer, or if the file has shrunk.
            if split.consumed > 0 || wanted == max || bytes.len() < wanted {
                break;
            }
            wanted = (wanted * CHUNK_GROWTH).min(max);
        }
        let beginning = match framing {
            Framing::Csv { .. } if split.consumed > 0 => open.beginning(split.encoding)?,
            _ => Bytes::new(),
        };
        // Checked after reading, so that data written after a truncation is not taken for the old file's.
        if !open.is_same_file()? {
            return self.restart_truncated(number).map(|()| None);
        }
        if let Some(entry) = self.state.files.get_mut(&number) {
            entry.size = size;
        }
        if split.consumed == 0 {
            open.stalled_at = Some(size);
            return Ok(None);
        }
        open.stalled_at = None;
        open.advance(&bytes[..split.consumed], split.lines, split.skips);
        let stream = format!("{}@{}/{number}", self.settings.name, self.state.born_ms).into();
        let (records, size_bytes, end) = (split.records, split.consumed, open.cursor.clone());
        Ok(Some(Chunk { file: number, stream, beginning, records, size_bytes, end }))
    }

    /// Treats a truncated file as a new one and reads it from its beginning.
    fn restart_truncated(&mut self, number: u64) -> io::Result<()> {
        let (Some(open), Some(entry)) = (self.files.remove(&number), self.state.files.remove(&number)) else {
            return Ok(());
        };
        tracing::info!(path = %entry.path.display(), "a file was truncated: it is read from its beginning");
        self.lost += u64::from(open.cursor.offset < entry.size);
        self.track(open.file, entry.path.clone(), entry.key(), false);
        Ok(())
    }

    /// Confirms that all records before a position are durable.
    pub(crate) fn acknowledge(&mut self, number: u64, end: Cursor) {
        if let Some(entry) = self.state.files.get_mut(&number) {
            entry.place = end;
            self.is_changed = true;
        }
    }

    /// Goes back to the last confirmed position, because returned records did not become durable.
    pub(crate) fn rewind(&mut self, number: u64) {
        match self.files.remove(&number) {
            Some(open) => self.attach(number, open.file),
            // The file was overwritten in the meantime, so the returned records are lost.
            None => self.lost += 1,
        }
    }

    /// Stores the checkpoint if it has changed.
    pub(crate) fn store(&mut self) -> io::Result<()> {
        if self.is_changed {
            self.state.store(&self.settings.checkpoint, &self.settings.files)?;
            (self.is_changed, self.must_store) = (false, false);
        }
        Ok(())
    }
}

fn is_match(bytes: &[u8], digest: &Digest) -> bool {
    Digest::of(bytes) == *digest
}

/// Reads `size` bytes from an offset, or fewer at the end of the file.
fn read_at(file: &File, offset: u64, size: usize) -> io::Result<Vec<u8>> {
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

#[cfg(test)]
mod tests;

/// Splits the bytes of one read into records. `skips` is set inside an oversized line, whose rest is discarded.
struct Splitter {
    encoding: Encoding,
    /// The number of bytes processed: `at` after decoding to UTF-8, `consumed` as stored in the file (maybe UTF-16).
    at: usize,
    consumed: usize,
    lines: u64,
    skips: bool,
    /// The part of the first record that was returned before.
    prefix: Bytes,
    records: Vec<Record>,
}

impl Default for Splitter {
    fn default() -> Self {
        let (encoding, prefix) = (Encoding::Bytes, Bytes::new());
        Self { encoding, at: 0, consumed: 0, lines: 0, skips: false, prefix, records: Vec::new() }
    }
}

impl Splitter {
    /// Splits decoded bytes that begin at `from`. With `is_last`, an unterminated rest is a record too.
    fn run(&mut self, bytes: &Bytes, framing: Framing, is_last: bool, from: &Cursor) {
        let max = framing.size_bytes_max();
        let too_large = RejectReason::TooLarge { limit_bytes: max as u64 };
        while self.records.len() < RECORDS_MAX && self.at < bytes.len() {
            let rest = &bytes[self.at..];
            let (offset, line) = (from.offset + self.consumed as u64, from.lines + self.lines + 1);
            let newline = memchr::memchr(b'\n', rest).map(|end| end + 1);
            if self.skips {
                self.consume(&rest[..newline.unwrap_or(rest.len())]);
                self.skips = newline.is_none();
                continue;
            }
            // `framing` finds the end of a line, CSV row or JSON object. Blank records are consumed but not returned.
            let end = framing.end(rest).or(is_last.then_some(rest.len()));
            match end {
                Some(end) => {
                    let record = trimmed(&rest[..end]);
                    let prefix = std::mem::take(&mut self.prefix);
                    if record.len() > max {
                        self.records.push(Record { offset, line, bytes: Err(too_large.clone()) });
                    } else if !record.iter().all(u8::is_ascii_whitespace) {
                        let whole = || Bytes::from([&prefix, record].concat());
                        let record = if prefix.is_empty() { bytes.slice_ref(record) } else { whole() };
                        self.records.push(Record { offset, line, bytes: Ok(record) });
                    }
                    self.consume(&rest[..end]);
                }
                // The record has no end or an unclosed quote. Only its first line is rejected.
                None if rest.len() > max => {
                    self.records.push(Record { offset, line, bytes: Err(too_large.clone()) });
                    self.consume(&rest[..newline.unwrap_or(rest.len())]);
                    self.skips = newline.is_none();
                }
                None => return,
            }
        }
    }

    fn consume(&mut self, bytes: &[u8]) {
        self.at += bytes.len();
        self.consumed += self.encoding.width(bytes);
        self.lines += line_count(bytes);
    }
}
