//! The files that were read to their end, and closed to make room for others.
//!
//! Their positions are in numbered segments on disk, each written once. Memory has only enough of each file to see
//! that it is unchanged.

use super::checkpoint::{Cursor, replace};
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
const CLOSED_MAX: usize = 4_000_000;
/// The number of segments that are loaded at once.
const LOADED_MAX: usize = 32;
/// The time for which a missing file is remembered, since its folder may only be unmounted.
const KEPT: Duration = Duration::from_secs(12 * 3600);

#[derive(Serialize, Deserialize)]
enum Segment {
    First(Vec<ClosedFile>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClosedFile {
    id: u64,
    stamp: u64,
    pub(super) number: u64,
    pub(super) place: Cursor,
}

impl ClosedFile {
    pub(super) fn new(path: &Path, metadata: &Metadata, number: u64, place: Cursor) -> Self {
        Self { id: id(path, metadata), stamp: stamp(place.offset, metadata), number, place }
    }
}

struct Known {
    stamp: u64,
    segment: u32,
    /// Whether the file was found since the last sweep.
    is_seen: bool,
}

pub(super) struct Closed {
    folder: PathBuf,
    files: FileCipher,
    known: BTreeMap<u64, Known>,
    /// The number of files that each segment is still needed for.
    uses: BTreeMap<u32, usize>,
    unloaded: BTreeSet<u32>,
    swept: Option<Duration>,
}

impl Closed {
    /// Finds the segments of a checkpoint. If the checkpoint is new, existing segments are stale and are deleted.
    pub(super) fn open(checkpoint: &Path, files: FileCipher, is_new: bool) -> io::Result<Self> {
        let folder = checkpoint.with_extension("closed");
        let mut unloaded = BTreeSet::new();
        if is_new && folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        for entry in folder.exists().then(|| std::fs::read_dir(&folder)).transpose()?.into_iter().flatten() {
            unloaded.extend(entry?.file_name().to_string_lossy().parse::<u32>().ok());
        }
        Ok(Self { folder, files, known: BTreeMap::new(), uses: BTreeMap::new(), unloaded, swept: None })
    }

    /// Loads some segments. Returns whether all are loaded; the index must not be queried before that.
    pub(super) fn load(&mut self) -> bool {
        for _ in 0..LOADED_MAX {
            let Some(segment) = self.unloaded.pop_first() else { return true };
            match self.read(segment) {
                Ok(files) => self.note(segment, &files),
                Err(error) => tracing::error!(%error, segment, "cannot load file positions: the files are read again"),
            }
        }
        false
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Marks a file as seen. Returns whether it has changed since it was closed, or `None` if it never was closed.
    pub(super) fn has_changed(&mut self, path: &Path, metadata: &Metadata) -> Option<bool> {
        let known = self.known.get_mut(&id(path, metadata))?;
        known.is_seen = true;
        Some(known.stamp != stamp(metadata.len(), metadata))
    }

    pub(super) fn get(&self, path: &Path, metadata: &Metadata) -> io::Result<Option<ClosedFile>> {
        let id = id(path, metadata);
        let Some(known) = self.known.get(&id) else { return Ok(None) };
        Ok(self.read(known.segment)?.into_iter().find(|file| file.id == id))
    }

    /// Adds files durably.
    pub(super) fn add(&mut self, files: Vec<ClosedFile>) -> io::Result<()> {
        if self.known.len() >= CLOSED_MAX {
            return Err(io::Error::other(format!("more than {CLOSED_MAX} files match: remove old ones")));
        }
        let number = self.uses.last_key_value().map_or(0, |(last, _)| last + 1);
        let segment = Segment::First(files);
        replace(&self.path(number), &self.files.seal(encode(&segment)))?;
        let Segment::First(files) = segment;
        self.note(number, &files);
        Ok(())
    }

    /// Forgets the files that were not seen since the last sweep, if a sweep is due or the index is full. Call it after
    /// a complete pass.
    pub(super) fn sweep(&mut self, now: Duration) {
        if now < *self.swept.get_or_insert(now) + KEPT && self.known.len() < CLOSED_MAX {
            return;
        }
        self.swept = Some(now);
        let gone = self.known.extract_if(.., |_, known| !std::mem::take(&mut known.is_seen));
        for segment in gone.map(|(_, known)| known.segment).collect::<Vec<_>>() {
            self.release(segment);
        }
    }

    fn path(&self, segment: u32) -> PathBuf {
        self.folder.join(segment.to_string())
    }

    fn read(&self, segment: u32) -> io::Result<Vec<ClosedFile>> {
        let stored = std::fs::read(self.path(segment))?;
        let stored_bytes = stored.len();
        let bytes = self.files.unseal(stored)?;
        let Segment::First(files) = decode(&bytes).map_err(io::Error::other)?;
        // The segment is plaintext from before the node had a key, so it is encrypted now. After a failure, the next
        // start tries again.
        if self.files.key().is_some() && bytes.len() == stored_bytes {
            let _ = replace(&self.path(segment), &self.files.seal(bytes));
        }
        Ok(files)
    }

    fn note(&mut self, segment: u32, files: &[ClosedFile]) {
        self.uses.insert(segment, files.len());
        for file in files {
            if let Some(before) = self.known.insert(file.id, Known { stamp: file.stamp, segment, is_seen: true }) {
                self.release(before.segment);
            }
        }
    }

    fn release(&mut self, segment: u32) {
        if *self.uses.entry(segment).and_modify(|uses| *uses -= 1).or_default() == 0 {
            self.uses.remove(&segment);
            // If the removal fails, later segments override this one.
            let _ = std::fs::remove_file(self.path(segment));
        }
    }
}

/// Identifies a file. The inode of a closed file can be reused, so its creation time counts too, or else its path.
fn id(path: &Path, metadata: &Metadata) -> u64 {
    let born = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    match born.filter(|born| !born.is_zero()) {
        Some(born) => hash(metadata.ino(), &born.as_nanos().to_le_bytes()),
        None => hash(metadata.ino(), path.as_os_str().as_encoded_bytes()),
    }
}

fn stamp(size: u64, metadata: &Metadata) -> u64 {
    hash(size, [metadata.mtime(), metadata.mtime_nsec()].map(i64::to_le_bytes).as_flattened())
}

fn hash(number: u64, bytes: &[u8]) -> u64 {
    let hash = blake3::Hasher::new().update(&number.to_le_bytes()).update(bytes).finalize();
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
