//! The checkpoint of followed files, kept across restarts: JSON with a version, replaced as a whole.
//!
//! It contains no content of the files, only hashes of a few bytes.

use encryption::FileCipher;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The current version of the format.
const VERSION: u32 = 1;
/// The maximum size of a checkpoint file, in bytes. A larger file was not written by a source.
const SIZE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The state of all files of one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileCheckpoint {
    version: u32,
    /// The time at which the checkpoint was created, in milliseconds since 1970. It is part of the streams' names, so
    /// that a new checkpoint never reuses a stream.
    #[serde(rename = "born_ms")]
    pub(super) created_ms: u64,
    /// The number that the next new file gets.
    #[serde(rename = "next")]
    pub(super) next_number: u64,
    /// The files by number.
    pub(super) files: BTreeMap<u64, FileEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileEntry {
    pub(super) device: u64,
    pub(super) inode: u64,
    /// The last known path.
    pub(super) path: PathBuf,
    /// The size when the file was last checked.
    pub(super) size: u64,
    /// The position up to which all records are durable in the pipeline.
    #[serde(rename = "place")]
    pub(super) position: FileCursor,
    /// The offsets after `position` at which joined records end because the file was idle. A source that joins nothing
    /// writes none, so earlier versions read its checkpoint.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) ends: BTreeSet<u64>,
}

impl FileEntry {
    pub(super) fn key(&self) -> (u64, u64) {
        (self.device, self.inode)
    }
}

/// A position in a file, with hashes that identify the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileCursor {
    pub(super) offset: u64,
    /// The number of lines before the position.
    pub(super) lines: u64,
    /// Whether the position is inside an oversized line, whose rest is skipped.
    #[serde(rename = "skips")]
    pub(super) is_skipping: bool,
    /// The hash of the file's first bytes.
    pub(super) head: ContentDigest,
    /// The hash of the bytes just before the position.
    pub(super) tail: ContentDigest,
}

/// The hash and length of a byte string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ContentDigest {
    pub(super) size: u64,
    hash: String,
}

impl ContentDigest {
    pub(super) fn new(bytes: &[u8]) -> Self {
        Self { size: bytes.len() as u64, hash: hex::encode(&blake3::hash(bytes).as_bytes()[..16]) }
    }
}

impl FileCheckpoint {
    /// Loads a checkpoint. If there is none, creates a new one and returns `true` with it.
    pub(super) fn load(path: &Path, cipher: &FileCipher, now_ms: u64) -> io::Result<(Self, bool)> {
        let bytes = match std::fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let checkpoint = Self { version: VERSION, created_ms: now_ms, next_number: 0, files: BTreeMap::new() };
                return Ok((checkpoint, true));
            }
            Err(error) => return Err(error),
            Ok(metadata) if metadata.len() > SIZE_BYTES_MAX => Vec::new(),
            Ok(_) => cipher.unseal(std::fs::read(path)?)?,
        };
        match serde_json::from_slice::<Self>(&bytes) {
            Ok(stored) if stored.version == VERSION => Ok((stored, false)),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "not a checkpoint of this version: remove it, and all files are read from their beginning",
            )),
        }
    }

    pub(super) fn store(&self, path: &Path, cipher: &FileCipher) -> io::Result<()> {
        replace_file(path, &cipher.seal(serde_json::to_vec_pretty(self)?))
    }
}

/// Writes a file. After a crash, either the old or the new one exists completely.
pub(super) fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(folder)?;
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn file_checkpoint_round_trips_and_rejects_garbage() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deeper/a.checkpoint.json");
        let cipher = encryption::testing::file_cipher(1);
        let (mut checkpoint, is_new) = FileCheckpoint::load(&path, &cipher, 7).unwrap();
        assert!(is_new);
        let position = FileCursor {
            offset: 3,
            lines: 1,
            is_skipping: false,
            head: ContentDigest::new(b"a\nb"),
            tail: ContentDigest::new(b"b"),
        };
        let ends = BTreeSet::from([9]);
        checkpoint
            .files
            .insert(0, FileEntry { device: 1, inode: 2, path: "/var/log/a".into(), size: 9, position, ends });
        checkpoint.store(&path, &cipher).unwrap();
        assert_eq!(FileCheckpoint::load(&path, &cipher, 8).unwrap(), (checkpoint, false));
        std::fs::write(&path, b"{\"version\":1,").unwrap();
        assert!(FileCheckpoint::load(&path, &cipher, 8).unwrap_err().to_string().contains("remove it"));
    }

    proptest! {
        #[test]
        fn loading_arbitrary_file_checkpoint_never_panics(bytes: Vec<u8>) {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("c");
            let cipher = FileCipher::plain();
            std::fs::write(&path, &bytes).unwrap();
            let _ = FileCheckpoint::load(&path, &cipher, 8);
        }
    }
}
