//! Disk buffers: queues of records in files between producers and consumers.
//!
//! Records are numbered in sequence. Segment files hold them with checksums, and a cursor file holds the confirmed
//! position. The size is limited. Damaged records are skipped and reported. An incomplete end was never acknowledged
//! and is truncated. Records that were read but not confirmed are read again after a crash: delivery is at least once,
//! in order.

mod frame;
mod segment;

#[cfg(fuzzing)]
pub use frame::fuzz;
pub use frame::{RECORD_BYTES_MAX, is_sealed};

use encryption::{FileCipher, RecordCipher};
use segment::Segment;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The minimum size of a buffer, in bytes.
pub const BYTES_MIN: u64 = 1024 * 1024;
/// The maximum size of a segment, in bytes.
const SEGMENT_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The minimum number of segments in a full buffer. Space is freed one segment at a time.
const SEGMENTS_MIN: u64 = 8;
/// The file that holds the confirmed position.
const CURSOR_FILE: &str = "cursor";

/// The settings of a component's disk buffer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BufferConfig {
    /// The maximum size on disk, in bytes.
    pub max_bytes: u64,
    #[serde(default)]
    pub when_full: OverflowPolicy,
    #[serde(default)]
    pub sync: SyncPolicy,
}

/// The behaviour of a full buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OverflowPolicy {
    /// Producers wait, and so do their peers.
    #[default]
    Block,
    /// New records are dropped and counted.
    DropNewest,
}

/// Whether a write is synced to disk before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncPolicy {
    /// Each batch is synced before it is acknowledged.
    #[default]
    Batch,
    /// The operating system decides. Acknowledged records survive a crash of the process, but not a power failure.
    System,
}

/// The reason why nothing was appended.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// There is no room until records are confirmed.
    #[error("the buffer is full")]
    Full,
    /// The record is longer than [`RECORD_BYTES_MAX`] or than the whole buffer.
    #[error("the record is too large for the buffer")]
    TooLarge,
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The next item in a buffer.
#[derive(Debug, PartialEq, Eq)]
pub enum BufferItem {
    /// There are no more records.
    End,
    Record {
        /// The sequence number, for [`Buffer::confirm`].
        sequence: u64,
        bytes: Vec<u8>,
    },
    /// A damaged part was skipped. The next call continues after it.
    Damaged {
        /// The number of skipped bytes.
        bytes: u64,
        /// The number of missing records, according to their sequence numbers.
        records: u64,
    },
}

/// A buffer in its own folder.
#[derive(Debug)]
pub struct Buffer {
    folder: PathBuf,
    config: BufferConfig,
    segment_bytes_max: u64,
    /// The segments, oldest first; the last one is appended to.
    segments: VecDeque<Segment>,
    /// The file of the last segment.
    tail: File,
    /// The key for the records of the last segment, if they are encrypted.
    tail_key: Option<RecordCipher>,
    cipher: FileCipher,
    /// The sequence number of the next record to append.
    next_sequence: u64,
    /// The sequence number of the first unconfirmed record.
    confirmed: u64,
    reader: ReadState,
    torn_bytes: u64,
}

/// The position of the consumer. `offset` points into `bytes`, the part of a segment that is loaded.
#[derive(Debug, Default)]
struct ReadState {
    /// The segment whose content is in `bytes`, identified by its first record.
    segment_start: Option<u64>,
    key: Option<RecordCipher>,
    bytes: Vec<u8>,
    offset: usize,
    /// The sequence number of the next record, unless it is damaged.
    expected_sequence: u64,
}

impl Buffer {
    /// Opens a buffer that is not encrypted; see [`Self::open_with_cipher`].
    pub fn open(folder: &Path, config: BufferConfig) -> io::Result<Self> {
        Self::open_with_cipher(folder, config, &FileCipher::plain())
    }

    /// Opens or creates the buffer of a folder. Truncates an incomplete end, and encrypts plaintext records.
    pub fn open_with_cipher(folder: &Path, config: BufferConfig, cipher: &FileCipher) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        let mut segments: VecDeque<Segment> = Segment::list(folder)?.into();
        let mut torn_bytes = 0;
        let mut next_sequence = 0;
        let confirmed = read_cursor(folder)?;
        if let Some(last) = segments.back_mut() {
            (next_sequence, torn_bytes) = last.truncate_torn_end(folder)?;
        }
        for segment in &mut segments {
            if let Some(key) = segment.key(folder, cipher) {
                segment.encrypt(folder, &key)?;
            }
        }
        // The end of the buffer was lost after it had been confirmed. Sequence numbers within a segment have gaps only
        // if records are damaged, so the next record starts a new segment.
        let is_cursor_ahead = confirmed > next_sequence;
        next_sequence = next_sequence.max(confirmed);
        let tail = match segments.back().filter(|_| !is_cursor_ahead) {
            Some(last) => last.open_append(folder)?,
            None => {
                let (segment, tail) = Segment::create(folder, next_sequence)?;
                segments.push_back(segment);
                tail
            }
        };
        let tail_key = segments.back().and_then(|last| last.key(folder, cipher));
        let max_bytes = config.max_bytes.max(BYTES_MIN);
        let segment_bytes_max = (max_bytes / SEGMENTS_MIN).min(SEGMENT_BYTES_MAX);
        let config = BufferConfig { max_bytes, ..config };
        let oldest = segments.front().map_or(next_sequence, |segment| segment.first_sequence);
        let reader = ReadState { expected_sequence: confirmed.max(oldest), ..ReadState::default() };
        let mut buffer = Self {
            folder: folder.to_owned(),
            config,
            segment_bytes_max,
            segments,
            tail,
            tail_key,
            cipher: cipher.clone(),
            next_sequence,
            confirmed,
            reader,
            torn_bytes,
        };
        buffer.delete_confirmed()?;
        Ok(buffer)
    }

    /// Returns the number of bytes truncated on opening. They were never acknowledged, or were damaged.
    pub fn torn_bytes(&self) -> u64 {
        self.torn_bytes
    }

    /// Returns the sequence number of the next record to append.
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Returns the size on disk, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size_bytes).sum()
    }

    /// Returns the number of unconfirmed records.
    pub fn unconfirmed_count(&self) -> u64 {
        self.next_sequence - self.confirmed.min(self.next_sequence)
    }

    /// Appends records in order while there is room, and returns how many. They are as durable as
    /// [`BufferConfig::sync`] says when this returns.
    ///
    /// # Errors
    /// There is no room for the first record, or it is too large, or an I/O error. After an I/O error, some
    /// records may have been written; they are read twice if the caller appends them again.
    pub fn append(&mut self, records: &[Vec<u8>]) -> Result<usize, AppendError> {
        let mut appended = 0;
        let mut rejection = None;
        // `framed` collects `pending` encoded records for one write. It is written before the segments change.
        let mut framed = Vec::new();
        let mut pending = 0;
        for bytes in records {
            let overhead = self.tail_key.as_ref().map_or(0, |_| RecordCipher::OVERHEAD_BYTES);
            let size = (frame::HEADER_BYTES + bytes.len() + overhead) as u64;
            if bytes.len() > RECORD_BYTES_MAX || size + frame::MAGIC.len() as u64 > self.config.max_bytes {
                rejection = Some(AppendError::TooLarge);
                break;
            }
            // The record would exceed the limit of the whole buffer.
            if self.size_bytes() + framed.len() as u64 + size > self.config.max_bytes {
                self.write_pending(&mut framed, &mut pending)?;
                if !self.make_room(size)? {
                    rejection = Some(AppendError::Full);
                    break;
                }
            }
            // A full segment is closed. One that has only its leading `MAGIC` takes a record of any size.
            let tail_bytes = self.segments.back().expect("a buffer always has a segment").size_bytes;
            let has_records = tail_bytes + framed.len() as u64 > frame::MAGIC.len() as u64;
            if has_records && tail_bytes + framed.len() as u64 + size > self.segment_bytes_max {
                self.write_pending(&mut framed, &mut pending)?;
                self.roll_segment()?;
            }
            frame::write(&mut framed, self.next_sequence, bytes, self.tail_key.as_ref());
            self.next_sequence += 1;
            pending += 1;
            appended += 1;
        }
        self.write_pending(&mut framed, &mut pending)?;
        match (appended, rejection) {
            (0, Some(rejection)) => Err(rejection),
            (appended, _) => Ok(appended),
        }
    }

    /// Returns the only file that may have records that are not synced, so that another thread can sync it.
    pub fn clone_tail_file(&self) -> io::Result<File> {
        self.tail.try_clone()
    }

    /// Writes the `pending` records in `framed` to the last segment, and resets both.
    fn write_pending(&mut self, framed: &mut Vec<u8>, pending: &mut u64) -> io::Result<()> {
        if framed.is_empty() {
            return Ok(());
        }
        let last = self.segments.back_mut().expect("a buffer always has a segment");
        let written = self.tail.write_all(framed).and_then(|()| match self.config.sync {
            SyncPolicy::Batch => self.tail.sync_data(),
            SyncPolicy::System => Ok(()),
        });
        if let Err(error) = written {
            // Removes a partly written record, which would count as damage.
            self.tail.set_len(last.size_bytes)?;
            self.next_sequence -= *pending;
            return Err(error);
        }
        last.size_bytes += framed.len() as u64;
        framed.clear();
        *pending = 0;
        Ok(())
    }

    /// Frees the last segment if all records are confirmed. Returns whether `size` bytes fit now.
    fn make_room(&mut self, size: u64) -> io::Result<bool> {
        if self.confirmed == self.next_sequence {
            self.close_segment()?;
        }
        Ok(self.size_bytes() + size <= self.config.max_bytes)
    }

    /// Ends the last segment, so that it is deleted as soon as its records are confirmed.
    pub fn close_segment(&mut self) -> io::Result<()> {
        self.roll_segment()?;
        self.delete_confirmed()
    }

    /// Starts a new segment, unless the last one is still empty.
    fn roll_segment(&mut self) -> io::Result<()> {
        if self.segments.back().is_some_and(|last| last.first_sequence == self.next_sequence) {
            return Ok(());
        }
        self.tail.sync_data()?;
        let (segment, tail) = Segment::create(&self.folder, self.next_sequence)?;
        self.tail_key = segment.key(&self.folder, &self.cipher);
        self.segments.push_back(segment);
        self.tail = tail;
        Ok(())
    }

    /// Returns the next item and advances the read position.
    ///
    /// # Errors
    /// An I/O error. The next call retries the same position.
    pub fn read(&mut self) -> io::Result<BufferItem> {
        loop {
            let Some(index) = self.segment_to_read() else { return Ok(BufferItem::End) };
            let is_last = index + 1 == self.segments.len();
            let first_sequence = self.segments[index].first_sequence;
            let size_bytes = self.segments[index].size_bytes;
            if self.reader.segment_start != Some(first_sequence) {
                self.reader.segment_start = Some(first_sequence);
                self.reader.offset = frame::MAGIC.len();
                self.reader.key = self.segments[index].key(&self.folder, &self.cipher);
                self.reader.bytes.clear();
            }
            if (self.reader.bytes.len() as u64) < size_bytes {
                self.segments[index].read_rest(&self.folder, &mut self.reader.bytes)?;
            }
            let end = self.segments.get(index + 1).map_or(self.next_sequence, |next| next.first_sequence);
            let offset = self.reader.offset;
            let expected = self.reader.expected_sequence;
            // Finds the next intact record with a number below `end`, the first number after this segment.
            match frame::find_next(&self.reader.bytes, offset, end) {
                Some(record) if record.sequence < expected => {
                    // Already confirmed.
                    self.reader.offset = record.end;
                }
                // Records or bytes before it are damaged. The record itself is read in the next round or call.
                Some(record) if record.sequence > expected || record.start > offset => {
                    let records = record.sequence - expected;
                    let bytes = (record.start - offset) as u64;
                    self.reader.offset = record.start;
                    self.reader.expected_sequence = record.sequence;
                    // Without missing records, the damage is in confirmed ones only and is not reported.
                    if records > 0 {
                        return Ok(BufferItem::Damaged { bytes, records });
                    }
                }
                // The expected record. It counts as damaged if it cannot be decrypted.
                Some(record) => {
                    let sequence = record.sequence;
                    let size = (record.end - record.start) as u64;
                    let content = record.content(self.reader.key.as_ref());
                    self.reader.offset = record.end;
                    self.reader.expected_sequence = sequence + 1;
                    return Ok(match content {
                        Some(bytes) => BufferItem::Record { sequence, bytes },
                        None => BufferItem::Damaged { bytes: size, records: 1 },
                    });
                }
                // The records at the end of this segment are missing.
                None if expected < end => {
                    let bytes = (self.reader.bytes.len().saturating_sub(offset)) as u64;
                    self.reader.offset = self.reader.bytes.len();
                    self.reader.expected_sequence = end;
                    return Ok(BufferItem::Damaged { bytes, records: end - expected });
                }
                None if is_last => return Ok(BufferItem::End),
                None => self.reader.segment_start = None,
            }
        }
    }

    /// Returns the index of the segment that contains the next record.
    fn segment_to_read(&self) -> Option<usize> {
        let expected = self.reader.expected_sequence;
        if expected >= self.next_sequence {
            return None;
        }
        Some(self.segments.iter().rposition(|segment| segment.first_sequence <= expected).unwrap_or(0))
    }

    /// Confirms all records up to and including `sequence`, so that they are not read again.
    ///
    /// # Errors
    /// An I/O error. The records may then be read again after a crash.
    pub fn confirm(&mut self, sequence: u64) -> io::Result<()> {
        if sequence < self.confirmed {
            return Ok(());
        }
        self.confirmed = sequence + 1;
        write_cursor(&self.folder, self.confirmed)?;
        self.delete_confirmed()
    }

    /// Returns the position before which everything has been read, including skipped damage, for use with
    /// [`Self::confirm`].
    pub fn read_position(&self) -> u64 {
        self.reader.expected_sequence
    }

    /// Moves the read position back to the first unconfirmed record.
    pub fn rewind(&mut self) {
        let oldest = self.segments.front().map_or(self.next_sequence, |segment| segment.first_sequence);
        self.reader = ReadState { expected_sequence: self.confirmed.max(oldest), ..ReadState::default() };
    }

    /// Deletes segments whose records are all confirmed, except the last segment.
    fn delete_confirmed(&mut self) -> io::Result<()> {
        while self.segments.get(1).is_some_and(|next| next.first_sequence <= self.confirmed) {
            let segment = &self.segments[0];
            segment.delete(&self.folder)?;
            self.segments.pop_front();
        }
        Ok(())
    }
}

fn read_cursor(folder: &Path) -> io::Result<u64> {
    let bytes = match std::fs::read(folder.join(CURSOR_FILE)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(error),
    };
    let text = std::str::from_utf8(&bytes).unwrap_or_default();
    let confirmed = text.trim_end().split_once(' ').and_then(|(number, checksum)| {
        let is_valid =
            u32::from_str_radix(checksum, 16).is_ok_and(|checksum| checksum == crc32c::crc32c(number.as_bytes()));
        number.parse().ok().filter(|_| is_valid)
    });
    // If the cursor is damaged, all remaining records are read again: receivers can detect duplicates by key, but not a
    // loss.
    Ok(confirmed.unwrap_or(0))
}

fn write_cursor(folder: &Path, confirmed: u64) -> io::Result<()> {
    let number = confirmed.to_string();
    let text = format!("{number} {:08x}\n", crc32c::crc32c(number.as_bytes()));
    // Not synced, and not replaced by renaming, for which ext4 starts a write to the disk: after a power failure an
    // older or torn cursor only causes confirmed records to be read again.
    let mut file = std::fs::File::options().write(true).create(true).truncate(false).open(folder.join(CURSOR_FILE))?;
    file.write_all(text.as_bytes())?;
    if file.metadata()?.len() > text.len() as u64 { file.set_len(text.len() as u64) } else { Ok(()) }
}
