//! Segment files. Each is named after its first record, appended to, read as a whole and deleted as a whole.

use super::frame;
use encryption::{FileCipher, RecordCipher};
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

const EXTENSION: &str = "segment";

#[derive(Debug)]
pub(super) struct Segment {
    /// The sequence number of its first record.
    pub(super) first_sequence: u64,
    pub(super) size_bytes: u64,
}

impl Segment {
    /// Lists the segments of a folder, oldest first. Ignores other files.
    pub(super) fn list(folder: &Path) -> io::Result<Vec<Self>> {
        let mut segments = Vec::new();
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let path = entry.path();
            let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
            let is_segment = path.extension().is_some_and(|extension| extension == EXTENSION) && name.len() == 16;
            if let Some(first_sequence) = u64::from_str_radix(name, 16).ok().filter(|_| is_segment) {
                segments.push(Self { first_sequence, size_bytes: entry.metadata()?.len() });
            }
        }
        segments.sort_by_key(|segment| segment.first_sequence);
        Ok(segments)
    }

    /// Creates a segment. Its directory entry is synced to disk when this returns.
    pub(super) fn create(folder: &Path, first_sequence: u64) -> io::Result<(Self, File)> {
        let segment = Self { first_sequence, size_bytes: frame::MAGIC.len() as u64 };
        let mut file = OpenOptions::new().create(true).write(true).truncate(true).open(segment.path(folder))?;
        file.write_all(&frame::MAGIC)?;
        file.sync_all()?;
        File::open(folder)?.sync_all()?;
        Ok((segment, open_append(&segment_path(folder, first_sequence))?))
    }

    /// Returns the key for the segment's records, if they are encrypted.
    pub(super) fn key(&self, folder: &Path, cipher: &FileCipher) -> Option<RecordCipher> {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        cipher.record_cipher(&format!("buffer {name} {}", self.first_sequence))
    }

    /// Encrypts a segment that was written in plaintext. Its records keep their sequence numbers.
    pub(super) fn encrypt(&mut self, folder: &Path, key: &RecordCipher) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.read_rest(folder, &mut bytes)?;
        // Plaintext records never follow sealed ones, so checking the first record is enough.
        if frame::find_next(&bytes, frame::MAGIC.len(), u64::MAX).is_none_or(|record| record.is_sealed) {
            return Ok(());
        }
        let mut encrypted = frame::MAGIC.to_vec();
        let mut offset = frame::MAGIC.len();
        while let Some(record) = frame::find_next(&bytes, offset, u64::MAX) {
            offset = record.end;
            if let Some(content) = record.content(Some(key)) {
                frame::write(&mut encrypted, record.sequence, &content, Some(key));
            }
        }
        let path = self.path(folder).with_extension("new");
        let mut file = File::create(&path)?;
        file.write_all(&encrypted)?;
        file.sync_all()?;
        std::fs::rename(path, self.path(folder))?;
        self.size_bytes = encrypted.len() as u64;
        File::open(folder)?.sync_all()
    }

    pub(super) fn open_append(&self, folder: &Path) -> io::Result<File> {
        open_append(&self.path(folder))
    }

    /// Truncates everything after the last whole record. Returns the next sequence number and the number of truncated
    /// bytes.
    pub(super) fn truncate_torn_end(&mut self, folder: &Path) -> io::Result<(u64, u64)> {
        let mut bytes = Vec::new();
        self.read_rest(folder, &mut bytes)?;
        // `next_sequence` and `end` follow the record with the highest number; `frame::find_next` skips damaged bytes.
        let mut next_sequence = self.first_sequence;
        let mut end = frame::MAGIC.len();
        let mut offset = frame::MAGIC.len();
        // An upper bound for sequence numbers: a segment cannot contain more records than fit into its bytes.
        let sequence_end = self.first_sequence.saturating_add((bytes.len() / frame::HEADER_BYTES) as u64 + 1);
        while let Some(record) = frame::find_next(&bytes, offset, sequence_end) {
            offset = record.end;
            if record.sequence >= next_sequence {
                next_sequence = record.sequence + 1;
                end = record.end;
            }
        }
        let torn_bytes = bytes.len().saturating_sub(end) as u64;
        // A file that is shorter than its leading `MAGIC` was torn while it was created.
        if torn_bytes > 0 || bytes.len() < frame::MAGIC.len() {
            let mut file = OpenOptions::new().write(true).open(self.path(folder))?;
            file.set_len(end as u64)?;
            if bytes.len() < frame::MAGIC.len() {
                file.write_all(&frame::MAGIC)?;
            }
            file.sync_all()?;
        }
        self.size_bytes = end as u64;
        Ok((next_sequence, torn_bytes))
    }

    /// Reads the rest of the file into `bytes`, which has the bytes read so far.
    pub(super) fn read_rest(&self, folder: &Path, bytes: &mut Vec<u8>) -> io::Result<()> {
        let mut file = File::open(self.path(folder))?;
        file.seek(io::SeekFrom::Start(bytes.len() as u64))?;
        file.read_to_end(bytes).map(|_| ())
    }

    pub(super) fn delete(&self, folder: &Path) -> io::Result<()> {
        match std::fs::remove_file(self.path(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn path(&self, folder: &Path) -> PathBuf {
        segment_path(folder, self.first_sequence)
    }
}

fn segment_path(folder: &Path, first_sequence: u64) -> PathBuf {
    folder.join(format!("{first_sequence:016x}.{EXTENSION}"))
}

fn open_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).open(path)
}
