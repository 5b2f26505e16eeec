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
//! whole record is returned again as another one. A last record of joined lines also ends then. That end is stored
//! first, because the record would otherwise be read again, after a crash, with more lines under the same position.

use super::checkpoint::{Checkpoint, Cursor, Digest, FileEntry};
use super::cut::{Framing, trimmed};
use super::find;
use super::join::Joiner;
use super::open::{HEAD_SIZE_BYTES, OpenFile, TAIL_SIZE_BYTES, read_at};
use super::split::{Record, Splitter};
use bytes::Bytes;
use encryption::Files;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The number of bytes read at once, and the factor by which it grows while a record does not end within them.
const CHUNK_SIZE_BYTES: usize = 256 * 1024;
const CHUNK_GROWTH: usize = 8;

pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) patterns: Vec<String>,
    pub(crate) framing: Framing,
    pub(super) join: Option<Joiner>,
    /// Whether files that exist at the first start are read from their end.
    pub(crate) from_end: bool,
    /// The time without writes after which a file is closed if no pattern matches it any more.
    pub(crate) quiet: Duration,
    pub(crate) checkpoint: PathBuf,
    /// The encryption of the checkpoint file.
    pub(crate) files: Files,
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
        if self.settings.join.is_some() {
            self.end_joined(now);
        }
    }

    /// Ends the last record of each file that has not changed for a while.
    fn end_joined(&mut self, now: Duration) {
        for (number, open) in &mut self.files {
            let Some(entry) = self.state.files.get_mut(number) else { continue };
            let (is_due, size) = (open.is_flush_due(now), open.stable.0);
            entry.ends.retain(|end| (entry.place.offset + 1..=size).contains(end));
            if is_due && open.next_end(&entry.ends).is_none() && entry.ends.insert(size) {
                (self.is_changed, self.must_store) = (true, true);
            }
        }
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
        let entry = FileEntry { device, inode, path, size: cursor.offset, place: cursor, ends: BTreeSet::new() };
        self.state.files.insert(number, entry);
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
        let join = self.settings.join.as_ref();
        let stored_end = self.state.files.get(&number).and_then(|entry| open.next_end(&entry.ends));
        let flush = stored_end.is_some() || open.flush && join.is_none();
        let left = usize::try_from(stored_end.unwrap_or(size).saturating_sub(open.cursor.offset)).unwrap_or(usize::MAX);
        let mut held = open.held.clone();
        let max = left.min(framing.size_bytes_max() + CHUNK_SIZE_BYTES);
        let (mut bytes, mut split, mut wanted) = (Bytes::new(), Splitter::default(), CHUNK_SIZE_BYTES.min(max));
        // Skipped if the file has not grown and no flush is due: the record that was incomplete still is.
        while flush || open.stalled_at != Some(size) {
            bytes = read_at(&open.file, open.cursor.offset, wanted)?.into();
            let encoding = open.encoding(&bytes);
            split = Splitter::new(encoding, open.cursor.skips, open.prefix(encoding, framing)?);
            split.run(&encoding.decode(bytes.clone()), framing, join, flush && bytes.len() == left, &open.cursor);
            held = Bytes::copy_from_slice(&bytes[split.consumed..][..split.held]);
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
            return Ok(self.restart_truncated(number));
        }
        open.held = held;
        if let Some(entry) = self.state.files.get_mut(&number) {
            entry.size = size;
        }
        if split.consumed == 0 {
            open.stalled_at = Some(size);
            return Ok(None);
        }
        open.stalled_at = None;
        open.advance(&bytes[..split.consumed], split.lines, split.skips);
        let (records, size_bytes, end) = (split.records, split.consumed, open.cursor.clone());
        Ok(Some(Chunk { file: number, stream: self.stream(number), beginning, records, size_bytes, end }))
    }

    fn stream(&self, number: u64) -> Arc<str> {
        format!("{}@{}/{number}", self.settings.name, self.state.born_ms).into()
    }

    /// Treats a truncated file as a new one and reads it from its beginning. Returns the lines that were held.
    fn restart_truncated(&mut self, number: u64) -> Option<Chunk> {
        let (open, entry) = self.files.remove(&number).zip(self.state.files.remove(&number))?;
        tracing::info!(path = %entry.path.display(), "a file was truncated: it is read from its beginning");
        self.lost += u64::from(open.cursor.offset + (open.held.len() as u64) < entry.size);
        let (text, size_bytes) = (open.encoding(&open.held).decode(open.held.clone()), open.held.len());
        self.track(open.file, entry.path.clone(), entry.key(), false);
        let bytes = (!text.trim_ascii().is_empty()).then(|| text.slice_ref(trimmed(&text)))?;
        let records = vec![Record { offset: open.cursor.offset, line: open.cursor.lines + 1, bytes: Ok(bytes) }];
        let (stream, beginning) = (self.stream(number), Bytes::new());
        Some(Chunk { file: number, stream, beginning, records, size_bytes, end: open.cursor })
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

#[cfg(test)]
mod tests;
