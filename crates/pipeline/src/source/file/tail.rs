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
//!
//! A pass visits all paths that match the patterns, and each scan does a bounded part of one pass. The unread files
//! that a pass has found are opened oldest first. To make room, files that are read to their end are closed and
//! remembered in `closed`; they are opened again if they change.

use super::checkpoint::{ContentDigest, FileCheckpoint, FileCursor, FileEntry};
use super::closed::{ClosedFile, ClosedFileIndex};
use super::find::{self, FILES_MAX, PatternWalk, WalkStep};
use super::join::LineJoiner;
use super::open::{HEAD_SIZE_BYTES, OpenFile, TAIL_SIZE_BYTES, read_at};
use super::split::{FileRecord, Splitter};
use bytes::Bytes;
use encryption::FileCipher;
use sheets::framing::{Framing, trim_line_end};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The number of bytes read at once, and the factor by which it grows while a record does not end within them.
const CHUNK_SIZE_BYTES: usize = 256 * 1024;
const CHUNK_GROWTH: usize = 8;
/// The maximum number of paths that one scan looks at.
const SCAN_STEPS_MAX: usize = 8_192;
/// The maximum number of unread files that a pass keeps. Newer ones are left to the next pass.
const WAITING_MAX: usize = 65_536;
/// The time since its last write after which a file that waits for room counts as unread.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);

/// The findings of one pass over the patterns.
#[derive(Default)]
struct ScanPass {
    /// The tracked files that match, by device and inode. If several paths lead to a file, the first one counts.
    tracked_paths: BTreeMap<(u64, u64), PathBuf>,
    /// The files to open, by the time of their last write, each with whether it matches.
    waiting: BTreeSet<(Duration, PathBuf, bool)>,
    /// The number of files to open that did not fit into `waiting`.
    overflow_count: u64,
    /// The number of files and folders that cannot be read.
    error_count: u64,
}

pub(crate) struct TailSettings {
    pub(crate) name: String,
    pub(crate) patterns: Vec<String>,
    pub(crate) framing: Framing,
    pub(super) joiner: Option<LineJoiner>,
    /// Whether files that exist at the first start are read from their end.
    pub(crate) from_end: bool,
    /// The time without writes after which a file is closed if no pattern matches it any more.
    pub(crate) idle_timeout: Duration,
    pub(crate) checkpoint_path: PathBuf,
    /// The encryption of the checkpoint file.
    pub(crate) cipher: FileCipher,
}

/// Records of one file, in order.
#[derive(Debug)]
pub(crate) struct FileChunk {
    pub(crate) file: u64,
    /// The stream to which the records' positions belong.
    pub(crate) stream: Arc<str>,
    /// The beginning of a CSV file, which contains the header; empty for other formats.
    pub(crate) beginning: Bytes,
    pub(crate) records: Vec<FileRecord>,
    pub(crate) size_bytes: usize,
    /// The position after the records.
    pub(crate) end: FileCursor,
}

/// The followed files of a source, by number. `checkpoint` has all that are tracked, `open_files` those that are open.
pub(crate) struct FileTailer {
    settings: TailSettings,
    checkpoint: FileCheckpoint,
    open_files: BTreeMap<u64, OpenFile>,
    /// The number of the file that was read last. Files are read round robin.
    last_file: u64,
    closed: ClosedFileIndex,
    /// The pass in progress.
    walk: Option<(PatternWalk, ScanPass)>,
    /// The findings of the last complete pass.
    last_pass: ScanPass,
    /// The number of complete passes.
    pass_count: u64,
    /// Whether the source has never run before.
    is_new: bool,
    /// The time of the last scan, since 1970.
    scanned_at: Duration,
    /// Whether `checkpoint` differs from its file.
    is_dirty: bool,
    /// Whether a new file's number must be stored before any record is returned.
    must_store: bool,
    /// The unreadable paths, each of which is logged once.
    unreadable: BTreeSet<PathBuf>,
    /// The number of files that were removed or overwritten before their end was read.
    pub(crate) lost_files: u64,
}

impl FileTailer {
    /// Loads the checkpoint, but opens no files yet.
    pub(crate) fn open(settings: TailSettings, now_ms: u64) -> io::Result<Self> {
        let (checkpoint, is_new) = FileCheckpoint::load(&settings.checkpoint_path, &settings.cipher, now_ms)?;
        Ok(Self {
            closed: ClosedFileIndex::open(&settings.checkpoint_path, settings.cipher.clone(), is_new)?,
            settings,
            checkpoint,
            open_files: BTreeMap::new(),
            last_file: 0,
            walk: None,
            last_pass: ScanPass::default(),
            pass_count: 0,
            is_new,
            scanned_at: Duration::ZERO,
            is_dirty: is_new,
            must_store: is_new,
            unreadable: BTreeSet::new(),
            lost_files: 0,
        })
    }

    /// Returns the number of open files.
    pub(crate) fn open_count(&self) -> u64 {
        self.open_files.len() as u64
    }

    /// Returns the number of files that cannot be read, or are overdue.
    pub(crate) fn unread_count(&self) -> u64 {
        let ScanPass { waiting, overflow_count, error_count, .. } = &self.last_pass;
        let is_overdue = waiting.first().is_some_and(|(modified, ..)| *modified + OVERDUE_AFTER < self.scanned_at);
        error_count + overflow_count + if is_overdue { waiting.len() as u64 } else { 0 }
    }

    /// Returns whether the next scan should follow without a delay: at the start, and during a backlog.
    pub(crate) fn should_rescan_now(&self) -> bool {
        let has_backlog = self
            .walk
            .as_ref()
            .is_some_and(|(_, next)| self.last_pass.overflow_count > 0 || next.waiting.len() > SCAN_STEPS_MAX);
        self.pass_count == 0 || has_backlog && self.last_pass.error_count < SCAN_STEPS_MAX as u64
    }

    /// Finds new, renamed and removed files. `now` is monotonic.
    pub(crate) fn scan(&mut self, now: Duration, wall_ms: u64) {
        self.scanned_at = Duration::from_millis(wall_ms);
        if self.closed.load() && self.last_pass.waiting.is_empty() {
            self.advance_walk(now);
        }
        if self.pass_count == 0 {
            return;
        }
        self.check_tracked(now);
        if let Err(error) = self.make_room() {
            self.report_error(&self.settings.checkpoint_path.clone(), &error);
            self.last_pass.error_count += std::mem::take(&mut self.last_pass.waiting).len() as u64;
        }
        for _ in 0..SCAN_STEPS_MAX {
            let next = (self.open_files.len() < FILES_MAX).then(|| self.last_pass.waiting.pop_first());
            let Some((_, path, is_match)) = next.flatten() else { break };
            if let Err(error) = self.open_waiting(&path, is_match, now) {
                self.last_pass.error_count += self.report_error(&path, &error);
            }
        }
        if self.settings.joiner.is_some() {
            self.end_idle_records(now);
        }
    }

    /// Continues the pass over the patterns.
    fn advance_walk(&mut self, now: Duration) {
        let start_pass = || (PatternWalk::new(&self.settings.patterns, !self.closed.is_empty()), ScanPass::default());
        let (mut walk, mut pass) = self.walk.take().unwrap_or_else(start_pass);
        let tracked: BTreeSet<(u64, u64)> = self.checkpoint.files.values().map(FileEntry::key).collect();
        for _ in 0..SCAN_STEPS_MAX {
            match walk.next() {
                Some(WalkStep::File { path, metadata, is_match }) => {
                    let is_unread = self.closed.has_changed(&path, &metadata).unwrap_or(is_match);
                    if tracked.contains(&file_key(&metadata)) {
                        if is_match {
                            pass.tracked_paths.entry(file_key(&metadata)).or_insert(path);
                        }
                    } else if is_unread {
                        pass.waiting.insert((modified_at(&metadata), path, is_match));
                        pass.overflow_count +=
                            u64::from(pass.waiting.len() > WAITING_MAX && pass.waiting.pop_last().is_some());
                    }
                }
                Some(WalkStep::Failed(path, error)) => pass.error_count += self.report_error(&path, &error),
                Some(WalkStep::Continue) => {}
                None => {
                    self.last_pass = pass;
                    self.pass_count += 1;
                    return self.closed.sweep(now);
                }
            }
        }
        self.walk = Some((walk, pass));
    }

    /// Opens a file that is new, or has changed since it was closed.
    fn open_waiting(&mut self, path: &Path, is_match: bool, now: Duration) -> io::Result<()> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let path = path.to_owned();
        let (device, inode) = file_key(&metadata);
        self.unreadable.remove(&path);
        if self.checkpoint.files.values().any(|entry| entry.key() == (device, inode)) {
            return Ok(());
        }
        let has_closed_files = !self.closed.is_empty();
        let mut number = self.checkpoint.next_number;
        if let Some(closed) = self.closed.get(&path, &metadata)? {
            match OpenFile::resume_at(file.try_clone()?, closed.position.clone())? {
                Some(open) => {
                    let path = path.clone();
                    let position = closed.position;
                    let ends = BTreeSet::new();
                    number = closed.number;
                    self.is_dirty = true;
                    self.checkpoint.files.insert(number, FileEntry { device, inode, path, size: 0, position, ends });
                    self.open_files.insert(number, open);
                }
                None => self.track(file, path.clone(), (device, inode), false),
            }
        } else if is_match {
            // The first pass may not have had room for all files of the first start.
            let is_older = has_closed_files && metadata.ctime() < (self.checkpoint.created_ms / 1000) as i64;
            let from_end = self.settings.from_end && (self.is_new && self.pass_count == 1 || is_older);
            self.track(file, path.clone(), (device, inode), from_end);
        }
        if let Some((open, entry)) = self.open_files.get_mut(&number).zip(self.checkpoint.files.get_mut(&number)) {
            entry.size = metadata.len();
            // Counts the size as unchanged since the last write, not since now. Otherwise each file without a final
            // newline would stay open for seconds.
            if has_closed_files {
                open.size_since =
                    (entry.size, now.saturating_sub(self.scanned_at.saturating_sub(modified_at(&metadata))));
                open.should_flush = open.is_flush_due(now);
            }
            self.last_pass.tracked_paths.extend(is_match.then_some(((device, inode), path)));
        }
        Ok(())
    }

    /// Closes fully read files if other files wait to be opened. The most recently written files stay open if possible.
    fn make_room(&mut self) -> io::Result<()> {
        if self.open_files.len() < FILES_MAX || self.last_pass.waiting.is_empty() {
            return Ok(());
        }
        let mut finished: Vec<_> =
            self.open_files.keys().filter_map(|number| self.to_closed_if_finished(*number)).collect();
        finished.sort_by_key(|(modified, _)| *modified);
        finished.truncate(self.last_pass.waiting.len().max(FILES_MAX / 2));
        self.close(finished.into_iter().map(|(_, file)| file).collect())
    }

    /// Returns a file with the time of its last write, if all its records are durable.
    fn to_closed_if_finished(&self, number: u64) -> Option<(Duration, ClosedFile)> {
        let (open, entry) = self.open_files.get(&number).zip(self.checkpoint.files.get(&number))?;
        let metadata = open.file.metadata().ok()?;
        // A pass finds the latest writes again, unless the file is deleted.
        let size = if metadata.nlink() == 0 { metadata.len() } else { entry.size };
        let is_finished = entry.position == open.cursor && entry.position.offset >= size && open.is_same_file().ok()?;
        is_finished
            .then(|| (modified_at(&metadata), ClosedFile::new(&entry.path, &metadata, number, entry.position.clone())))
    }

    fn close(&mut self, files: Vec<ClosedFile>) -> io::Result<()> {
        let numbers: Vec<u64> = files.iter().map(|file| file.number).collect();
        if !numbers.is_empty() {
            // After a crash, the checkpoint must not lead back to earlier positions or numbers.
            self.store_checkpoint()?;
            self.closed.add(files)?;
        }
        numbers.into_iter().for_each(|number| self.untrack(number));
        Ok(())
    }

    /// Compares the tracked files with the last pass.
    fn check_tracked(&mut self, now: Duration) {
        let numbers: Vec<u64> = self.checkpoint.files.keys().copied().collect();
        for number in numbers {
            let Some(entry) = self.checkpoint.files.get_mut(&number) else { continue };
            match self.last_pass.tracked_paths.get(&entry.key()).cloned() {
                Some(path) => {
                    if entry.path != path {
                        entry.path.clone_from(&path);
                        self.is_dirty = true;
                    }
                    match self.open_files.get_mut(&number) {
                        Some(open) => (open.idle_since, open.should_flush) = (None, open.is_flush_due(now)),
                        None => self.resume(number, &path),
                    }
                }
                // No pattern matches it any more. If it is not open, its folder is searched for its inode.
                None if self.open_files.contains_key(&number) => self.retire(number, now),
                None => match find::find_renamed(&entry.path, entry.key()) {
                    Some(path) => self.resume(number, &path),
                    None => {
                        // The file was removed while it was not open.
                        self.lost_files += u64::from(entry.position.offset < entry.size);
                        self.untrack(number);
                    }
                },
            }
        }
    }

    /// Ends the last record of each file that has not changed for a while.
    fn end_idle_records(&mut self, now: Duration) {
        for (number, open) in &mut self.open_files {
            let Some(entry) = self.checkpoint.files.get_mut(number) else { continue };
            let is_due = open.is_flush_due(now);
            let size = open.size_since.0;
            entry.ends.retain(|end| (entry.position.offset + 1..=size).contains(end));
            if is_due && open.next_end(&entry.ends).is_none() && entry.ends.insert(size) {
                self.is_dirty = true;
                self.must_store = true;
            }
        }
    }

    /// Opens a file and continues at the stored position.
    fn resume(&mut self, number: u64, path: &Path) {
        let Some(entry) = self.checkpoint.files.get(&number) else { return };
        if let Some(file) = self.open_checked(path, entry.key()) {
            self.attach(number, file);
        }
    }

    /// Continues an open file at the stored position. If the identifying bytes differ, treats it as a new file.
    fn attach(&mut self, number: u64, file: File) {
        let Some(entry) = self.checkpoint.files.get(&number).cloned() else { return };
        match file.try_clone().and_then(|file| OpenFile::resume_at(file, entry.position.clone())) {
            Ok(Some(open)) => {
                self.open_files.insert(number, open);
            }
            Ok(None) => {
                if !self.continue_in_copy(number, &entry, &entry.position) {
                    self.lost_files += 1;
                    self.untrack(number);
                }
                self.track(file, entry.path.clone(), entry.key(), false);
            }
            Err(error) => tracing::debug!(%error, path = %entry.path.display(), "cannot read file"),
        }
    }

    /// Handles a file that no pattern matches any more. It is read to its end and closed after a time without writes.
    fn retire(&mut self, number: u64, now: Duration) {
        let (Some(open), Some(entry)) = (self.open_files.get_mut(&number), self.checkpoint.files.get(&number)) else {
            return;
        };
        // Returned records are not durable yet, and may have to be read again.
        if entry.position.offset != open.cursor.offset {
            return;
        }
        let Ok(size) = open.file.metadata().map(|metadata| metadata.len()) else { return };
        if entry.size != size {
            // Another process still writes to it.
            open.idle_since = None;
        }
        let since = *open.idle_since.get_or_insert(now);
        if let Some(entry) = self.checkpoint.files.get_mut(&number) {
            entry.size = size;
        }
        if now.saturating_sub(since) < self.settings.idle_timeout {
            return;
        }
        // The file is idle: its unterminated rest is read first, and a later scan closes it.
        if size > open.cursor.offset && !open.should_flush {
            open.should_flush = true;
        } else if size == open.cursor.offset && self.closed.is_empty() {
            self.untrack(number);
        } else if let Some((_, file)) = self.to_closed_if_finished(number) {
            // It may have been closed before, at an earlier position. After a failure, the next scan tries again.
            let _ = self.close(vec![file]);
        }
    }

    fn untrack(&mut self, number: u64) {
        self.open_files.remove(&number);
        self.checkpoint.files.remove(&number);
        self.is_dirty = true;
    }

    /// Opens a file, and checks that the path still leads to it.
    fn open_checked(&mut self, path: &Path, key: (u64, u64)) -> Option<File> {
        match File::open(path).and_then(|file| file.metadata().map(|metadata| (file, metadata))) {
            Ok((file, metadata)) => {
                self.unreadable.remove(path);
                ((metadata.dev(), metadata.ino()) == key).then_some(file)
            }
            Err(error) => {
                self.last_pass.error_count = self.report_error(path, &error).max(self.last_pass.error_count);
                None
            }
        }
    }

    /// Logs an error once for each path. Returns the number of errors to count: 0 if the file merely does not exist,
    /// else 1.
    fn report_error(&mut self, path: &Path, error: &io::Error) -> u64 {
        let is_error = !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
        if is_error && self.unreadable.len() < FILES_MAX && self.unreadable.insert(path.to_owned()) {
            tracing::warn!(%error, path = %path.display(), "cannot read file");
        }
        u64::from(is_error)
    }

    /// Adds a file under a new number.
    fn track(&mut self, file: File, path: PathBuf, (device, inode): (u64, u64), from_end: bool) {
        let mut cursor =
            FileCursor { head: ContentDigest::new(b""), tail: ContentDigest::new(b""), ..FileCursor::default() };
        if from_end && let Ok(size) = file.metadata().map(|metadata| metadata.len()) {
            let tail = size.min(TAIL_SIZE_BYTES as u64);
            let Ok(bytes) = read_at(&file, size - tail, tail as usize) else { return };
            let Ok(head) = read_at(&file, 0, size.min(HEAD_SIZE_BYTES as u64) as usize) else { return };
            let is_skipping = bytes.last().is_some_and(|last| *last != b'\n');
            cursor = FileCursor {
                offset: size,
                lines: 0,
                is_skipping,
                head: ContentDigest::new(&head),
                tail: ContentDigest::new(&bytes),
            };
        }
        // Fails only if the file has just changed. The next check then finds it again.
        let Ok(Some(open)) = OpenFile::resume_at(file, cursor.clone()) else { return };
        let number = self.checkpoint.next_number;
        self.checkpoint.next_number += 1;
        let entry = FileEntry { device, inode, path, size: cursor.offset, position: cursor, ends: BTreeSet::new() };
        self.checkpoint.files.insert(number, entry);
        self.open_files.insert(number, open);
        self.is_dirty = true;
        self.must_store = true;
    }

    /// Returns records of the next file that has some; `None` if all are read. First stores the numbers of new files.
    pub(crate) fn next_chunk(&mut self) -> io::Result<Option<FileChunk>> {
        let after: Vec<u64> = self.open_files.range(self.last_file + 1..).map(|(number, _)| *number).collect();
        let before: Vec<u64> = self.open_files.range(..=self.last_file).map(|(number, _)| *number).collect();
        for number in after.into_iter().chain(before) {
            if self.must_store {
                self.store_checkpoint()?;
            }
            match self.read_chunk(number) {
                Ok(Some(chunk)) => {
                    self.last_file = number;
                    return Ok(Some(chunk));
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(%error, file = number, "cannot read file: it will be reopened");
                    self.last_pass.error_count = self.last_pass.error_count.max(1);
                    self.open_files.remove(&number);
                }
            }
        }
        Ok(None)
    }

    /// Reads the next records of a file. Reads again with a larger buffer until a record ends or its limit is reached.
    fn read_chunk(&mut self, number: u64) -> io::Result<Option<FileChunk>> {
        let Some(open) = self.open_files.get_mut(&number) else { return Ok(None) };
        let framing = self.settings.framing;
        let size = open.file.metadata()?.len();
        let joiner = self.settings.joiner.as_ref();
        let stored_end = self.checkpoint.files.get(&number).and_then(|entry| open.next_end(&entry.ends));
        let flush = stored_end.is_some() || open.should_flush && joiner.is_none();
        let remaining =
            usize::try_from(stored_end.unwrap_or(size).saturating_sub(open.cursor.offset)).unwrap_or(usize::MAX);
        let mut pending_lines = open.pending_lines.clone();
        let read_size_max = remaining.min(framing.size_bytes_max() + CHUNK_SIZE_BYTES);
        let mut bytes = Bytes::new();
        let mut splitter = Splitter::default();
        let mut read_size = CHUNK_SIZE_BYTES.min(read_size_max);
        // Skipped if the file has not grown and no flush is due: the record that was incomplete still is.
        while flush || open.stalled_at_size != Some(size) {
            bytes = read_at(&open.file, open.cursor.offset, read_size)?.into();
            let encoding = open.encoding(&bytes);
            splitter = Splitter::new(encoding, open.cursor.is_skipping, open.flushed_record_prefix(encoding, framing)?);
            splitter.split(
                &encoding.decode(bytes.clone()),
                framing,
                joiner,
                flush && bytes.len() == remaining,
                &open.cursor,
            );
            pending_lines = Bytes::copy_from_slice(&bytes[splitter.consumed..][..splitter.pending_bytes]);
            // Ends on progress, at the largest useful buffer, or if the file has shrunk.
            if splitter.consumed > 0 || read_size == read_size_max || bytes.len() < read_size {
                break;
            }
            read_size = (read_size * CHUNK_GROWTH).min(read_size_max);
        }
        let beginning = match framing {
            Framing::Csv { .. } if splitter.consumed > 0 => open.beginning(splitter.encoding)?,
            _ => Bytes::new(),
        };
        // Checked after reading, so that data written after a truncation is not taken for the old file's.
        if !open.is_same_file()? {
            return Ok(self.restart_truncated(number));
        }
        open.pending_lines = pending_lines;
        if let Some(entry) = self.checkpoint.files.get_mut(&number) {
            entry.size = size;
        }
        if splitter.consumed == 0 {
            open.stalled_at_size = Some(size);
            return Ok(None);
        }
        open.stalled_at_size = None;
        open.advance(&bytes[..splitter.consumed], splitter.lines, splitter.is_skipping);
        let records = splitter.records;
        let size_bytes = splitter.consumed;
        let end = open.cursor.clone();
        Ok(Some(FileChunk { file: number, stream: self.stream_name(number), beginning, records, size_bytes, end }))
    }

    fn stream_name(&self, number: u64) -> Arc<str> {
        format!("{}@{}/{number}", self.settings.name, self.checkpoint.created_ms).into()
    }

    /// Treats a truncated file as a new one and reads it from its beginning. Returns the lines that waited to be
    /// joined.
    fn restart_truncated(&mut self, number: u64) -> Option<FileChunk> {
        let (open, entry) = self.open_files.remove(&number).zip(self.checkpoint.files.remove(&number))?;
        tracing::info!(path = %entry.path.display(), "a file was truncated: it is read from its beginning");
        if self.continue_in_copy(number, &entry, &open.cursor) {
            self.track(open.file, entry.path.clone(), entry.key(), false);
            return None;
        }
        self.lost_files += u64::from(open.cursor.offset + (open.pending_lines.len() as u64) < entry.size);
        let text = open.encoding(&open.pending_lines).decode(open.pending_lines.clone());
        let size_bytes = open.pending_lines.len();
        self.track(open.file, entry.path.clone(), entry.key(), false);
        let bytes = (!text.trim_ascii().is_empty()).then(|| text.slice_ref(trim_line_end(&text)))?;
        let records = vec![FileRecord { offset: open.cursor.offset, line: open.cursor.lines + 1, bytes: Ok(bytes) }];
        let stream = self.stream_name(number);
        let beginning = Bytes::new();
        Some(FileChunk { file: number, stream, beginning, records, size_bytes, end: open.cursor })
    }

    /// Continues a truncated file, under the same number, in the copy that rotation has made, which has its unread
    /// rest. Returns whether there is such a copy.
    fn continue_in_copy(&mut self, number: u64, entry: &FileEntry, cursor: &FileCursor) -> bool {
        let open_copy = |path: PathBuf| {
            let file = File::open(&path).ok()?;
            let (device, inode) = file_key(&file.metadata().ok()?);
            let is_tracked = self.checkpoint.files.values().any(|other| other.key() == (device, inode));
            // Other files may begin with the same header.
            let open = OpenFile::resume_at(file, cursor.clone()).ok()?.filter(|_| cursor.lines > 1 && !is_tracked)?;
            Some((open, FileEntry { device, inode, path, ..entry.clone() }))
        };
        let Some((open, copy)) = find::find_copies(&entry.path).into_iter().find_map(open_copy) else { return false };
        self.open_files.insert(number, open);
        self.checkpoint.files.insert(number, copy);
        self.is_dirty = true;
        true
    }

    /// Confirms that all records before a position are durable.
    pub(crate) fn acknowledge(&mut self, number: u64, end: FileCursor) {
        if let Some(entry) = self.checkpoint.files.get_mut(&number) {
            entry.position = end;
            self.is_dirty = true;
        }
    }

    /// Goes back to the last confirmed position, because returned records did not become durable.
    pub(crate) fn rewind(&mut self, number: u64) {
        match self.open_files.remove(&number) {
            Some(open) => self.attach(number, open.file),
            // The file was overwritten in the meantime, so the returned records are lost.
            None => self.lost_files += 1,
        }
    }

    /// Stores the checkpoint if it has changed.
    pub(crate) fn store_checkpoint(&mut self) -> io::Result<()> {
        if self.is_dirty {
            self.checkpoint.store(&self.settings.checkpoint_path, &self.settings.cipher)?;
            self.is_dirty = false;
            self.must_store = false;
        }
        Ok(())
    }
}

fn file_key(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// Returns the time of the last write, since 1970.
fn modified_at(metadata: &Metadata) -> Duration {
    Duration::new(metadata.mtime().max(0) as u64, metadata.mtime_nsec() as u32)
}

#[cfg(test)]
mod tests;
