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

use super::checkpoint::{Checkpoint, Mark, Place, Print};
use super::cut::{Cut, line_count, trimmed};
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
pub(crate) const STILL: Duration = Duration::from_secs(5);
/// The number of bytes at the beginning that identify a file.
const HEAD_SIZE_BYTES: usize = 256;
/// The number of bytes before the current position that identify a file.
const TAIL_SIZE_BYTES: usize = 64;

/// The settings for following files.
pub(crate) struct Settings {
    /// The source's name.
    pub(crate) name: String,
    /// The path patterns.
    pub(crate) patterns: Vec<String>,
    /// The format of records.
    pub(crate) cut: Cut,
    /// Whether files that exist at the first start are read from their end.
    pub(crate) from_end: bool,
    /// The time without writes after which a file is closed if no pattern matches it any more.
    pub(crate) quiet: Duration,
    /// The path of the checkpoint file.
    pub(crate) checkpoint: PathBuf,
    /// The way to that file.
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
    pub(crate) end: Place,
}

/// The followed files of a source.
pub(crate) struct Tail {
    settings: Settings,
    book: Checkpoint,
    files: BTreeMap<u64, Open>,
    /// The number of the file that was read last.
    turn: u64,
    is_first_look: bool,
    is_changed: bool,
    /// Whether a new file's number must be stored before any record is returned.
    must_store: bool,
    /// The unreadable paths, each of which is logged once.
    unreadable: BTreeSet<PathBuf>,
    /// The number of files that were removed or overwritten before their end was read.
    pub(crate) lost: u64,
}

struct Open {
    file: File,
    read: Place,
    /// The bytes whose hashes are in `read`.
    head: Vec<u8>,
    tail: Vec<u8>,
    beginning: Bytes,
    /// The size, and the time since which it has not changed.
    still: (u64, Duration),
    /// The size at which the end of the next record was still missing.
    waits: Option<u64>,
    /// The time since which the file has been fully read and no pattern has matched it.
    quiet_since: Option<Duration>,
    /// Whether the file is finished, so that the rest is a record without a newline.
    is_ending: bool,
}

impl Open {
    /// Continues a file at a position. Returns `None` if the file is not the one that the position belongs to.
    fn at(file: File, place: Place) -> io::Result<Option<Self>> {
        let (head, tail) = (place.head.size as usize, place.tail.size as usize);
        if head > HEAD_SIZE_BYTES || tail > TAIL_SIZE_BYTES || tail as u64 > place.offset {
            return Ok(None);
        }
        let head = read_at(&file, 0, head)?;
        let tail = read_at(&file, place.offset - tail as u64, tail)?;
        if file.metadata()?.len() < place.offset || !(is(&head, &place.head) && is(&tail, &place.tail)) {
            return Ok(None);
        }
        let (beginning, still) = (Bytes::new(), (0, Duration::ZERO));
        Ok(Some(Self {
            file,
            read: place,
            head,
            tail,
            beginning,
            still,
            waits: None,
            quiet_since: None,
            is_ending: false,
        }))
    }

    /// Returns whether the identifying bytes are unchanged.
    fn is_itself(&self) -> io::Result<bool> {
        let before = self.read.offset - self.tail.len() as u64;
        Ok(self.file.metadata()?.len() >= self.read.offset
            && read_at(&self.file, 0, self.head.len())? == self.head
            && read_at(&self.file, before, self.tail.len())? == self.tail)
    }

    /// Advances the position over bytes that were read.
    fn advance(&mut self, bytes: &[u8], lines: u64, skips: bool) {
        let room = (HEAD_SIZE_BYTES - self.head.len()).min(bytes.len());
        // Only while the head contains all bytes read so far; later bytes do not belong to it.
        if self.head.len() as u64 == self.read.offset {
            self.head.extend_from_slice(&bytes[..room]);
        }
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_SIZE_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_SIZE_BYTES));
        self.read = Place {
            offset: self.read.offset + bytes.len() as u64,
            lines: self.read.lines + lines,
            skips,
            head: Print::of(&self.head),
            tail: Print::of(&self.tail),
        };
    }

    /// Returns whether the file has not changed for a while although its last record has no newline.
    fn is_left(&mut self, now: Duration) -> bool {
        let size = self.file.metadata().map_or(0, |metadata| metadata.len());
        if self.still.0 != size {
            self.still = (size, now);
        }
        size > self.read.offset && now.saturating_sub(self.still.1) >= STILL
    }

    fn encoding(&self, next: &[u8]) -> Encoding {
        Encoding::of(if self.read.offset == 0 { next } else { &self.head })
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
    fn begun(&self, encoding: Encoding, cut: Cut) -> io::Result<Bytes> {
        let tail = encoding.decode(Bytes::copy_from_slice(&self.tail));
        let is_whole = self.read.skips || tail.ends_with(b"\n");
        let is_row = matches!(cut, Cut::Csv { .. }) && tail.ends_with(b"\r");
        if is_whole || is_row || self.read.offset == 0 {
            return Ok(Bytes::new());
        }
        let size = self.read.offset.min(cut.size_bytes_max().min(BEGINNING_SIZE_BYTES) as u64);
        let before = encoding.decode(read_at(&self.file, self.read.offset - size, size as usize)?.into());
        Ok(before.slice(memchr::memrchr(b'\n', &before).map_or(0, |newline| newline + 1)..))
    }
}

impl Tail {
    /// Loads the checkpoint, but opens no files yet.
    pub(crate) fn open(settings: Settings, now_ms: u64) -> io::Result<Self> {
        let (book, is_new) = Checkpoint::load(&settings.checkpoint, &settings.files, now_ms)?;
        Ok(Self {
            settings,
            book,
            files: BTreeMap::new(),
            turn: 0,
            is_first_look: is_new,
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
    pub(crate) fn look(&mut self, now: Duration) {
        let mut listed = find::matching(&self.settings.patterns);
        let known: Vec<u64> = self.book.files.keys().copied().collect();
        for number in known {
            let Some(mark) = self.book.files.get_mut(&number) else { continue };
            match listed.remove(&mark.key()) {
                Some(path) => {
                    if mark.path != path {
                        mark.path.clone_from(&path);
                        self.is_changed = true;
                    }
                    match self.files.get_mut(&number) {
                        Some(open) => (open.quiet_since, open.is_ending) = (None, open.is_left(now)),
                        None => self.resume(number, &path),
                    }
                }
                None if self.files.contains_key(&number) => self.rest(number, now),
                None => match find::beside(&mark.path, mark.key()) {
                    Some(path) => self.resume(number, &path),
                    None => {
                        // The file was removed while it was not open.
                        self.lost += u64::from(mark.place.offset < mark.size);
                        self.forget(number);
                    }
                },
            }
        }
        for ((device, inode), path) in listed {
            if self.files.len() >= find::FILES_MAX {
                tracing::warn!(path = %path.display(), "too many files match: this one is not read");
                break;
            }
            if let Some(file) = self.readable(&path, (device, inode)) {
                let from_end = self.settings.from_end && self.is_first_look;
                self.adopt(file, path, (device, inode), from_end);
            }
        }
        self.is_first_look = false;
    }

    /// Opens a file and continues at the stored position.
    fn resume(&mut self, number: u64, path: &Path) {
        let Some(mark) = self.book.files.get(&number) else { return };
        if let Some(file) = self.readable(path, mark.key()) {
            self.attach(number, file);
        }
    }

    /// Continues an open file at the stored position. If the identifying bytes differ, treats it as a new file.
    fn attach(&mut self, number: u64, file: File) {
        let Some(mark) = self.book.files.get(&number).cloned() else { return };
        match file.try_clone().and_then(|file| Open::at(file, mark.place.clone())) {
            Ok(Some(open)) => {
                self.files.insert(number, open);
            }
            Ok(None) => {
                self.lost += 1;
                self.forget(number);
                self.adopt(file, mark.path.clone(), mark.key(), false);
            }
            Err(error) => tracing::debug!(%error, path = %mark.path.display(), "a file cannot be read"),
        }
    }

    /// Handles a file that no pattern matches any more. It is read to its end and closed after a time without writes.
    fn rest(&mut self, number: u64, now: Duration) {
        let (Some(open), Some(mark)) = (self.files.get_mut(&number), self.book.files.get(&number)) else { return };
        if mark.place.offset != open.read.offset {
            return;
        }
        let Ok(size) = open.file.metadata().map(|metadata| metadata.len()) else { return };
        if mark.size != size {
            // Another process still writes to it.
            open.quiet_since = None;
        }
        let since = *open.quiet_since.get_or_insert(now);
        if let Some(mark) = self.book.files.get_mut(&number) {
            mark.size = size;
        }
        if now.saturating_sub(since) < self.settings.quiet {
            return;
        }
        if size > open.read.offset && !open.is_ending {
            open.is_ending = true;
        } else if size == open.read.offset {
            self.forget(number);
        }
    }

    fn forget(&mut self, number: u64) {
        self.files.remove(&number);
        self.book.files.remove(&number);
        self.is_changed = true;
    }

    /// Opens a file, and checks that the path still leads to it.
    fn readable(&mut self, path: &Path, key: (u64, u64)) -> Option<File> {
        match File::open(path).and_then(|file| file.metadata().map(|metadata| (file, metadata))) {
            Ok((file, metadata)) => {
                self.unreadable.remove(path);
                ((metadata.dev(), metadata.ino()) == key).then_some(file)
            }
            Err(error) => {
                let is_news = self.unreadable.len() < find::FILES_MAX && self.unreadable.insert(path.to_owned());
                if is_news && error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(%error, path = %path.display(), "a file cannot be read");
                }
                None
            }
        }
    }

    /// Adds a file under a new number.
    fn adopt(&mut self, file: File, path: PathBuf, (device, inode): (u64, u64), from_end: bool) {
        let mut place = Place { head: Print::of(b""), tail: Print::of(b""), ..Place::default() };
        if from_end && let Ok(size) = file.metadata().map(|metadata| metadata.len()) {
            let tail = size.min(TAIL_SIZE_BYTES as u64);
            let Ok(bytes) = read_at(&file, size - tail, tail as usize) else { return };
            let Ok(head) = read_at(&file, 0, size.min(HEAD_SIZE_BYTES as u64) as usize) else { return };
            let skips = bytes.last().is_some_and(|last| *last != b'\n');
            place = Place { offset: size, lines: 0, skips, head: Print::of(&head), tail: Print::of(&bytes) };
        }
        // Fails only if the file has just changed. The next check then finds it again.
        let Ok(Some(open)) = Open::at(file, place.clone()) else { return };
        let number = self.book.next;
        self.book.next += 1;
        self.book.files.insert(number, Mark { device, inode, path, size: place.offset, place });
        self.files.insert(number, open);
        (self.is_changed, self.must_store) = (true, true);
    }

    /// Returns the next records of the files in turn, or `None` if all are read. First stores the numbers of new files.
    pub(crate) fn next(&mut self) -> io::Result<Option<Chunk>> {
        let after: Vec<u64> = self.files.range(self.turn + 1..).map(|(number, _)| *number).collect();
        let before: Vec<u64> = self.files.range(..=self.turn).map(|(number, _)| *number).collect();
        for number in after.into_iter().chain(before) {
            if self.must_store {
                self.store()?;
            }
            match self.read(number) {
                Ok(Some(chunk)) => {
                    self.turn = number;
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

    fn read(&mut self, number: u64) -> io::Result<Option<Chunk>> {
        let Some(open) = self.files.get_mut(&number) else { return Ok(None) };
        let (cut, size) = (self.settings.cut, open.file.metadata()?.len());
        let left = usize::try_from(size.saturating_sub(open.read.offset)).unwrap_or(usize::MAX);
        let most = left.min(cut.size_bytes_max() + CHUNK_SIZE_BYTES);
        let (mut bytes, mut found, mut wanted) = (Bytes::new(), Found::default(), CHUNK_SIZE_BYTES.min(most));
        // If the file has not grown, the record that was incomplete still is.
        while open.is_ending || open.waits != Some(size) {
            bytes = read_at(&open.file, open.read.offset, wanted)?.into();
            let encoding = open.encoding(&bytes);
            found = Found { skips: open.read.skips, begun: open.begun(encoding, cut)?, encoding, ..Found::default() };
            found.cut(&encoding.decode(bytes.clone()), cut, open.is_ending && bytes.len() == left, &open.read);
            if found.read > 0 || wanted == most || bytes.len() < wanted {
                break;
            }
            wanted = (wanted * CHUNK_GROWTH).min(most);
        }
        let beginning = match cut {
            Cut::Csv { .. } if found.read > 0 => open.beginning(found.encoding)?,
            _ => Bytes::new(),
        };
        // After reading, to make sure that the data belongs to this file.
        if !open.is_itself()? {
            return self.written_over(number).map(|()| None);
        }
        if let Some(mark) = self.book.files.get_mut(&number) {
            mark.size = size;
        }
        if found.read == 0 {
            open.waits = Some(size);
            return Ok(None);
        }
        open.waits = None;
        open.advance(&bytes[..found.read], found.lines, found.skips);
        let stream = format!("{}@{}/{number}", self.settings.name, self.book.born_ms).into();
        let (records, size_bytes, end) = (found.records, found.read, open.read.clone());
        Ok(Some(Chunk { file: number, stream, beginning, records, size_bytes, end }))
    }

    /// Treats a truncated file as a new one and reads it from its beginning.
    fn written_over(&mut self, number: u64) -> io::Result<()> {
        let (Some(open), Some(mark)) = (self.files.remove(&number), self.book.files.remove(&number)) else {
            return Ok(());
        };
        tracing::info!(path = %mark.path.display(), "a file was truncated: it is read from its beginning");
        self.lost += u64::from(open.read.offset < mark.size);
        self.adopt(open.file, mark.path.clone(), mark.key(), false);
        Ok(())
    }

    /// Confirms that all records before a position are durable.
    pub(crate) fn acknowledge(&mut self, number: u64, end: Place) {
        if let Some(mark) = self.book.files.get_mut(&number) {
            mark.place = end;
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
            self.book.store(&self.settings.checkpoint, &self.settings.files)?;
            (self.is_changed, self.must_store) = (false, false);
        }
        Ok(())
    }
}

fn is(bytes: &[u8], print: &Print) -> bool {
    Print::of(bytes) == *print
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

/// The records found so far, and the progress in the bytes.
struct Found {
    encoding: Encoding,
    /// The number of bytes processed: `at` after decoding, `read` as stored in the file.
    at: usize,
    read: usize,
    lines: u64,
    skips: bool,
    /// The part of the first record that was returned before.
    begun: Bytes,
    records: Vec<Record>,
}

impl Default for Found {
    fn default() -> Self {
        let (encoding, begun) = (Encoding::Bytes, Bytes::new());
        Self { encoding, at: 0, read: 0, lines: 0, skips: false, begun, records: Vec::new() }
    }
}

impl Found {
    fn cut(&mut self, bytes: &Bytes, cut: Cut, is_last: bool, from: &Place) {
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
