//! The files that were read to their end, and closed to make room for others.
//!
//! Their positions are in numbered segments on disk, each written once. Memory has only enough of each file to see
//! that it is unchanged.

use super::checkpoint::{FileCursor, replace_file};
use encryption::FileCipher;
use model::codec::{decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// The maximum number of closed files. Further files stay unread until some are removed.
const CLOSED_FILES_MAX: usize = 4_000_000;
/// The number of segments that are loaded at once.
const SEGMENTS_PER_LOAD_MAX: usize = 32;
/// The time for which a missing file is remembered, since its folder may only be unmounted.
const MISSING_FILE_RETENTION: Duration = Duration::from_secs(12 * 3600);

#[derive(Serialize, Deserialize)]
enum ClosedSegment {
    V1(Vec<ClosedFile>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClosedFile {
    id: u64,
    change_hash: u64,
    pub(super) number: u64,
    pub(super) position: FileCursor,
}

impl ClosedFile {
    pub(super) fn new(path: &Path, metadata: &Metadata, number: u64, position: FileCursor) -> Self {
        Self { id: file_id(path, metadata), change_hash: change_hash(position.offset, metadata), number, position }
    }
}

struct ClosedFileRef {
    change_hash: u64,
    segment: u32,
    /// Whether the file was found since the last sweep.
    is_seen: bool,
}

pub(super) struct ClosedFileIndex {
    folder: PathBuf,
    cipher: FileCipher,
    entries: BTreeMap<u64, ClosedFileRef>,
    /// The number of files that each segment is still needed for.
    reference_counts: BTreeMap<u32, usize>,
    unloaded_segments: BTreeSet<u32>,
    last_sweep: Option<Duration>,
}

impl ClosedFileIndex {
    /// Finds the segments of a checkpoint. If the checkpoint is new, existing segments are stale and are deleted.
    pub(super) fn open(checkpoint: &Path, cipher: FileCipher, is_new: bool) -> io::Result<Self> {
        let folder = checkpoint.with_extension("closed");
        let mut unloaded = BTreeSet::new();
        if is_new && folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        for entry in folder.exists().then(|| std::fs::read_dir(&folder)).transpose()?.into_iter().flatten() {
            unloaded.extend(entry?.file_name().to_string_lossy().parse::<u32>().ok());
        }
        Ok(Self {
            folder,
            cipher,
            entries: BTreeMap::new(),
            reference_counts: BTreeMap::new(),
            unloaded_segments: unloaded,
            last_sweep: None,
        })
    }

    /// Loads some segments. Returns whether all are loaded; the index must not be queried before that.
    pub(super) fn load(&mut self) -> bool {
        for _ in 0..SEGMENTS_PER_LOAD_MAX {
            let Some(segment) = self.unloaded_segments.pop_first() else { return true };
            match self.read_segment(segment) {
                Ok(files) => self.index_segment(segment, &files),
                Err(error) => tracing::error!(%error, segment, "cannot load file positions: the files are read again"),
            }
        }
        false
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Marks a file as seen. Returns whether it has changed since it was closed, or `None` if it never was closed.
    pub(super) fn has_changed(&mut self, path: &Path, metadata: &Metadata) -> Option<bool> {
        let entry = self.entries.get_mut(&file_id(path, metadata))?;
        entry.is_seen = true;
        Some(entry.change_hash != change_hash(metadata.len(), metadata))
    }

    pub(super) fn get(&self, path: &Path, metadata: &Metadata) -> io::Result<Option<ClosedFile>> {
        let id = file_id(path, metadata);
        let Some(entry) = self.entries.get(&id) else { return Ok(None) };
        Ok(self.read_segment(entry.segment)?.into_iter().find(|file| file.id == id))
    }

    /// Adds files durably.
    pub(super) fn add(&mut self, files: Vec<ClosedFile>) -> io::Result<()> {
        if self.entries.len() >= CLOSED_FILES_MAX {
            return Err(io::Error::other(format!("more than {CLOSED_FILES_MAX} files match: remove old ones")));
        }
        let number = self.reference_counts.last_key_value().map_or(0, |(last, _)| last + 1);
        let segment = ClosedSegment::V1(files);
        replace_file(&self.path(number), &self.cipher.seal(encode(&segment)))?;
        let ClosedSegment::V1(files) = segment;
        self.index_segment(number, &files);
        Ok(())
    }

    /// Forgets the files that were not seen since the last sweep, if a sweep is due or the index is full. Call it after
    /// a complete pass.
    pub(super) fn sweep(&mut self, now: Duration) {
        if now < *self.last_sweep.get_or_insert(now) + MISSING_FILE_RETENTION && self.entries.len() < CLOSED_FILES_MAX {
            return;
        }
        self.last_sweep = Some(now);
        let removed = self.entries.extract_if(.., |_, entry| !std::mem::take(&mut entry.is_seen));
        for segment in removed.map(|(_, entry)| entry.segment).collect::<Vec<_>>() {
            self.release(segment);
        }
    }

    fn path(&self, segment: u32) -> PathBuf {
        self.folder.join(segment.to_string())
    }

    fn read_segment(&self, segment: u32) -> io::Result<Vec<ClosedFile>> {
        let stored = std::fs::read(self.path(segment))?;
        let stored_bytes = stored.len();
        let bytes = self.cipher.unseal(stored)?;
        let ClosedSegment::V1(files) = decode(&bytes).map_err(io::Error::other)?;
        // The segment is plaintext from before the node had a key, so it is encrypted now. After a failure, the next
        // start tries again.
        if self.cipher.key().is_some() && bytes.len() == stored_bytes {
            let _ = replace_file(&self.path(segment), &self.cipher.seal(bytes));
        }
        Ok(files)
    }

    fn index_segment(&mut self, segment: u32, files: &[ClosedFile]) {
        self.reference_counts.insert(segment, files.len());
        for file in files {
            if let Some(previous) =
                self.entries.insert(file.id, ClosedFileRef { change_hash: file.change_hash, segment, is_seen: true })
            {
                self.release(previous.segment);
            }
        }
    }

    fn release(&mut self, segment: u32) {
        if *self.reference_counts.entry(segment).and_modify(|count| *count -= 1).or_default() == 0 {
            self.reference_counts.remove(&segment);
            // If the removal fails, later segments override this one.
            let _ = std::fs::remove_file(self.path(segment));
        }
    }
}

/// Identifies a file. The inode of a closed file can be reused, so its creation time counts too, or else its path.
fn file_id(path: &Path, metadata: &Metadata) -> u64 {
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    match created.filter(|created| !created.is_zero()) {
        Some(created) => hash(metadata.ino(), &created.as_nanos().to_le_bytes()),
        None => hash(metadata.ino(), path.as_os_str().as_encoded_bytes()),
    }
}

fn change_hash(size: u64, metadata: &Metadata) -> u64 {
    hash(size, [metadata.mtime(), metadata.mtime_nsec()].map(i64::to_le_bytes).as_flattened())
}

fn hash(number: u64, bytes: &[u8]) -> u64 {
    let hash = blake3::Hasher::new().update(&number.to_le_bytes()).update(bytes).finalize();
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
