//! A local archive in a backup, as a sequence of chunks.
//!
//! Each file is a `Frame::File` and chunks of its decrypted bytes.
//!
//! Invariant: an import commits nothing before `Frame::End`, which has the read position of each stream, so it stores
//! all files or none.

use crate::ArchiveError;
use crate::archive::{Archive, Checkpoint, Positions};
use crate::file::{FileEntry, NewFile};
use crate::layout::{Partition, STRAY_DELAY_MS, is_valid_tenant_name};
use crate::local::LocalArchive;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const CHUNK_BYTES: usize = 1 << 20;
/// The first byte of a chunk with a file's bytes. The other chunks are JSON.
const DATA_TAG: u8 = 0;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Frame {
    File { tenant: String, hour: u64, stray: bool, rows: u64 },
    End { next: Positions, complete_since_ms: u64 },
}

/// A snapshot of the files of a local archive. They stay on the disk as long as this exists.
pub struct ArchiveExport {
    pub files: Vec<Arc<FileEntry>>,
    pub checkpoint: Checkpoint,
    archive: Arc<Archive>,
}

impl ArchiveExport {
    /// Reports a file that is left out, and records the gap in the checkpoint.
    pub(crate) fn report_broken(&mut self, file: &FileEntry, path: &str, reason: &str) {
        self.archive.report_broken(path, reason);
        // Its events were received at most `STRAY_DELAY_MS` after the end of its hour.
        let since_ms = &mut self.checkpoint.complete_since_ms;
        *since_ms = (*since_ms).max(file.partition.span().to_ms + STRAY_DELAY_MS);
    }

    /// Passes the chunks to `send`.
    pub fn send(mut self, mut send: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        for file in std::mem::take(&mut self.files) {
            let bytes = match file.read_verified() {
                Err(ArchiveError::Broken { path, reason }) => {
                    self.report_broken(&file, &path, &reason);
                    continue;
                }
                read => read.map_err(io::Error::other)?,
            };
            let tenant = file.partition.tenant.to_string();
            let hour = file.partition.hour;
            send(&serde_json::to_vec(&Frame::File { tenant, hour, stray: file.name.stray, rows: file.name.rows })?)?;
            bytes.chunks(CHUNK_BYTES).try_for_each(|part| send(&[&[DATA_TAG], part].concat()))?;
        }
        let Checkpoint { next, complete_since_ms, .. } = self.checkpoint;
        send(&serde_json::to_vec(&Frame::End { next, complete_since_ms })?)
    }
}

/// The files that an empty archive has received so far. They are removed again unless the last chunk comes.
pub struct ArchiveImport {
    archive: Arc<LocalArchive>,
    /// The file that is being received: its partition, whether it has strays, and its number of events.
    file: Option<(Partition, bool, u64)>,
    bytes: Vec<u8>,
    written: Vec<Arc<FileEntry>>,
}

impl ArchiveImport {
    /// Starts to fill an archive that [is new](LocalArchive::is_new).
    pub const fn new(archive: Arc<LocalArchive>) -> Self {
        Self { archive, file: None, bytes: Vec::new(), written: Vec::new() }
    }

    /// Processes the next chunk. Returns whether it was the last one. An error ends the import.
    pub fn receive(&mut self, chunk: &[u8]) -> io::Result<bool> {
        if let Some((&DATA_TAG, bytes)) = chunk.split_first() {
            self.bytes.extend_from_slice(bytes);
            return Ok(false);
        }
        let archive = &self.archive;
        let bytes = std::mem::take(&mut self.bytes).into();
        let mut commit = archive.commit.lock();
        if commit.epoch > 0 {
            return Err(io::Error::other("cannot import into an archive that is not empty"));
        }
        // A frame ends the previous file. All files get epoch 1, because the import is the archive's first commit.
        if let Some((partition, stray, rows)) = self.file.take() {
            archive.write(NewFile { partition, stray, rows, bytes }, 1, &mut self.written).map_err(io::Error::other)?;
        }
        match serde_json::from_slice(chunk)? {
            Frame::File { tenant, hour, stray, rows } if is_valid_tenant_name(&tenant) => {
                self.file = Some((Partition { tenant: tenant.into(), hour }, stray, rows));
                Ok(false)
            }
            Frame::File { .. } => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "invalid tenant name in archive file"))
            }
            Frame::End { next, complete_since_ms } => {
                let checkpoint = Checkpoint { epoch: 1, next, complete_since_ms };
                let written = self.written.split_off(0);
                archive.commit(&mut commit, Ok(()), checkpoint, written, &[]).map(|_| true).map_err(io::Error::other)
            }
        }
    }
}

impl Drop for ArchiveImport {
    fn drop(&mut self) {
        self.written.iter().for_each(|file| file.mark_obsolete());
    }
}

impl LocalArchive {
    /// Returns the current files. Buffered events are not included: they are still in the logs that they came from.
    pub fn export(&self) -> ArchiveExport {
        let _commit_lock = self.commit.lock();
        ArchiveExport { files: self.archive.files(), checkpoint: self.checkpoint(), archive: Arc::clone(&self.archive) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    #[test]
    fn incomplete_archive_import_commits_nothing() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let source = LocalArchive::open(from.path()).unwrap();
        for (sequence, tenant) in (0..).zip(["acme", "globex", "initech"]) {
            source.append("events/eu", sequence, Some(entry(tenant, sequence, 1_000, r#"{"message":"x"}"#)), 0);
        }
        source.flush_to_disk().unwrap();
        std::fs::write(&source.files()[1].path, b"damaged").unwrap();
        let mut chunks = Vec::new();
        let collect_chunk = |chunk: &[u8]| {
            chunks.push(chunk.to_vec());
            Ok(())
        };
        source.export().send(collect_chunk).unwrap();
        for count in [chunks.len() - 1, chunks.len()] {
            let mut import = ArchiveImport::new(Arc::new(LocalArchive::open(to.path()).unwrap()));
            assert!(import.archive.is_new() && import.archive.files().is_empty());
            let ends = chunks[..count].iter().filter(|chunk| import.receive(chunk).unwrap()).count();
            assert_eq!(ends == 1, count == chunks.len());
        }
        let copy = LocalArchive::open(to.path()).unwrap();
        let tenants: Vec<String> = copy.files().iter().map(|file| file.partition.tenant.to_string()).collect();
        assert_eq!((tenants.join(" "), copy.next_sequence("events/eu")), ("acme initech".into(), 3));
        assert_eq!(copy.complete_since_ms(), crate::layout::HOUR_MS + STRAY_DELAY_MS);
        assert!(crate::check::check(to.path(), &encryption::FileCipher::plain(), |_| true).broken.is_empty());
    }
}
