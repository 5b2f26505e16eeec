//! Moves a whole archive to another node, directly or through a backup, as a sequence of chunks.
//!
//! Each file is sent as a `Frame::File` and chunks of its decrypted bytes. Nothing is committed before `Frame::End`,
//! which has the read position of each stream (`next`). A commit's number is its epoch; an empty archive has epoch 0.

use crate::ArchiveError;
use crate::archive::{Archive, FileEntry, insert};
use crate::check::CHANGED;
use crate::damage::Damages;
use crate::disk::unopened;
use crate::layout::{FileName, NEAR_MS, Partition, is_tenant};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::sync::Arc;

const CHUNK_BYTES: usize = 1 << 20;
/// The first byte of a chunk with a file's bytes. The other chunks are JSON.
const DATA_TAG: u8 = 0;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Frame {
    File {
        tenant: String,
        hour: u64,
        stray: bool,
        rows: u64,
    },
    /// A file that the receiver has from an earlier attempt.
    Kept {
        hash: String,
    },
    End {
        next: BTreeMap<String, u64>,
        complete_since_ms: u64,
    },
}

/// The files of an archive at one moment. They stay on the disk as long as this exists.
pub struct Export {
    /// The hashes of the files that the receiver has.
    pub received: BTreeSet<String>,
    files: Vec<Arc<FileEntry>>,
    next: BTreeMap<String, u64>,
    complete_since_ms: u64,
    damages: Arc<Damages>,
}

impl Export {
    /// Leaves out the files of all other partitions.
    #[must_use]
    pub fn only(mut self, partition: &Partition) -> Self {
        self.files.retain(|file| file.partition == *partition);
        self
    }

    /// Passes the chunks to `send`. A broken file fails that with `WouldBlock` until its repair has been tried. After
    /// that it is skipped, and `complete_since_ms` is raised to record the gap.
    pub fn send(mut self, mut send: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut awaits_repair = false;
        for file in self.files {
            if self.received.contains(&file.name.hash) {
                send(&serde_json::to_vec(&Frame::Kept { hash: file.name.hash.clone() })?)?;
                continue;
            }
            let mut bytes = Vec::new();
            let read = file.content().and_then(|content| content.reader(0).read_to_end(&mut bytes));
            // An I/O error ends the export. A missing or undecryptable file fails the hash check below instead.
            if let Err(error @ ArchiveError::Disk { .. }) = read.map_err(|error| unopened(&file.path, error)) {
                return Err(io::Error::other(error));
            }
            if FileName::hash_of(&blake3::hash(&bytes)) != file.name.hash {
                awaits_repair |= self.damages.report(&file.path, CHANGED);
                // Its events were received at most `NEAR_MS` after the end of its hour.
                self.complete_since_ms = self.complete_since_ms.max(file.partition.span().to_ms + NEAR_MS);
                continue;
            }
            let (tenant, FileName { stray, rows, .. }) = (file.partition.tenant.to_string(), &file.name);
            send(&serde_json::to_vec(&Frame::File { tenant, hour: file.partition.hour, stray: *stray, rows: *rows })?)?;
            bytes.chunks(CHUNK_BYTES).try_for_each(|part| send(&[&[DATA_TAG], part].concat()))?;
        }
        if awaits_repair {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "damaged files of the archive await their repair"));
        }
        send(&serde_json::to_vec(&Frame::End { next: self.next, complete_since_ms: self.complete_since_ms })?)
    }
}

/// Returns whether a chunk ends an export.
pub fn is_last(chunk: &[u8]) -> bool {
    matches!(serde_json::from_slice(chunk), Ok(Frame::End { .. }))
}

/// Returns the files of an export, each with whether it has strays.
pub(crate) fn files_in(chunks: &[Bytes]) -> io::Result<Vec<(bool, Vec<u8>)>> {
    let mut files = Vec::<(bool, Vec<u8>)>::new();
    for chunk in chunks {
        if let Some((&DATA_TAG, bytes)) = chunk.split_first() {
            files.last_mut().ok_or(io::ErrorKind::InvalidData)?.1.extend_from_slice(bytes);
        } else if let Frame::File { stray, .. } = serde_json::from_slice(chunk)? {
            files.push((stray, Vec::new()));
        }
    }
    Ok(files)
}

/// The files that an empty archive has received so far. They are removed again unless the last chunk comes.
pub struct Import {
    archive: Arc<Archive>,
    /// The file that is being received: its partition, whether it has strays, and its number of events.
    file: Option<(Partition, bool, u64)>,
    bytes: Vec<u8>,
    new_files: Vec<Arc<FileEntry>>,
    /// The files of earlier attempts that the sender has not named yet, by hash.
    earlier: BTreeMap<String, Arc<FileEntry>>,
}

impl Import {
    /// Begins to fill an archive that [is new](Archive::is_new).
    pub const fn new(archive: Arc<Archive>) -> Self {
        Self { archive, file: None, bytes: Vec::new(), new_files: Vec::new(), earlier: BTreeMap::new() }
    }

    /// Begins another attempt. Returns the value for [`Export::received`], with at most `limit` files.
    pub fn resume(&mut self, limit: usize) -> BTreeSet<String> {
        (self.file, self.bytes) = (None, Vec::new());
        for file in self.new_files.drain(..) {
            if self.earlier.len() < limit {
                self.earlier.insert(file.name.hash.clone(), file);
            } else {
                file.mark_obsolete();
            }
        }
        self.earlier.keys().cloned().collect()
    }

    /// Takes the next chunk. Returns whether it was the last one.
    pub fn take(&mut self, chunk: &[u8]) -> io::Result<bool> {
        // After a failed write or sync, no file is known to be whole.
        self.try_take(chunk).inspect_err(|_| self.discard())
    }

    fn discard(&mut self) {
        self.new_files
            .drain(..)
            .chain(std::mem::take(&mut self.earlier).into_values())
            .for_each(|file| file.mark_obsolete());
    }

    fn try_take(&mut self, chunk: &[u8]) -> io::Result<bool> {
        if let Some((&DATA_TAG, bytes)) = chunk.split_first() {
            self.bytes.extend_from_slice(bytes);
            return Ok(false);
        }
        let (archive, bytes) = (&self.archive, std::mem::take(&mut self.bytes));
        let mut commit = archive.commit.lock();
        if commit.epoch > 0 {
            return Err(io::Error::other("the archive has events of its own"));
        }
        // A frame ends the previous file. All files get epoch 1, that of the empty archive's first commit.
        if let Some((partition, stray, rows)) = self.file.take() {
            archive.write(partition, 1, stray, rows, bytes, &mut self.new_files).map_err(io::Error::other)?;
        }
        match serde_json::from_slice(chunk)? {
            Frame::File { tenant, hour, stray, rows } if is_tenant(&tenant) => {
                self.file = Some((Partition { tenant: tenant.into(), hour }, stray, rows));
                Ok(false)
            }
            Frame::File { .. } => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "a file of the archive has no tenant"))
            }
            Frame::Kept { hash } => {
                self.new_files.push(self.earlier.remove(&hash).ok_or(io::ErrorKind::InvalidData)?);
                Ok(false)
            }
            Frame::End { next, complete_since_ms } => {
                commit.complete_since_ms = complete_since_ms;
                // The sender has merged or removed these since.
                let stale: Vec<_> = self.earlier.values().cloned().collect();
                archive.commit(&mut commit, Ok(()), next.clone(), &self.new_files, &stale).map_err(io::Error::other)?;
                let mut state = archive.state.write();
                state.open.next = next;
                self.new_files.drain(..).for_each(|file| insert(&mut state.files, file));
                Ok(true)
            }
        }
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        self.discard();
    }
}

impl Archive {
    /// Returns whether nothing was ever written to the archive.
    pub fn is_new(&self) -> bool {
        self.commit.lock().epoch == 0
    }

    /// Returns the files as they are now. Open events are left to the logs that they came from.
    pub fn export(&self) -> Export {
        let commit = self.commit.lock();
        Export {
            received: BTreeSet::new(),
            files: self.files(),
            next: commit.next.clone(),
            complete_since_ms: commit.complete_since_ms,
            damages: Arc::clone(&self.damages),
        }
    }

    /// Returns the time before which received events may be missing; 0 if none are.
    pub fn complete_since_ms(&self) -> u64 {
        self.commit.lock().complete_since_ms
    }

    /// Records that events are missing which were received before a time.
    pub fn note_gap(&self, until_ms: u64) -> Result<(), ArchiveError> {
        let mut commit = self.commit.lock();
        commit.complete_since_ms = commit.complete_since_ms.max(until_ms);
        let next = commit.next.clone();
        self.commit(&mut commit, Ok(()), next, &[], &[])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    #[test]
    fn an_interrupted_copy_gets_only_the_missing_files_and_drops_the_erased() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let source = Archive::open(from.path()).unwrap();
        for (sequence, tenant) in (0..).zip(["acme", "globex", "initech"]) {
            source.take("events/eu", sequence, Some(entry(tenant, sequence, 1_000, "{}")), 0);
        }
        source.roll(0).unwrap();
        let mut import = Import::new(Arc::new(Archive::open(to.path()).unwrap()));
        source
            .export()
            .send(|chunk| if chunk.starts_with(br#"{"end""#) { Ok(()) } else { import.take(chunk).map(drop) })
            .unwrap();
        source.erase("acme", 0).unwrap();
        let (export, mut sent) = (Export { received: import.resume(10), ..source.export() }, 0);
        export.send(|chunk| import.take(chunk).map(|_| sent += u8::from(chunk[0] == DATA_TAG))).unwrap();
        let files = Archive::open(to.path()).unwrap().files();
        assert_eq!((files.iter().map(|file| &*file.partition.tenant).collect(), sent), (vec!["globex", "initech"], 1));
    }

    #[test]
    fn a_copy_has_all_files_or_none_and_says_what_a_broken_one_had() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let source = Archive::open(from.path()).unwrap();
        for (sequence, tenant) in (0..).zip(["acme", "globex", "initech"]) {
            source.take("events/eu", sequence, Some(entry(tenant, sequence, 1_000, r#"{"message":"x"}"#)), 0);
        }
        source.roll(0).unwrap();
        std::fs::write(&source.files()[1].path, b"damaged").unwrap();
        assert_eq!(source.export().send(|_| Ok(())).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        source.note_lost(&Vec::from_iter(source.broken().into_keys()));
        let mut chunks = Vec::new();
        let keep = |chunk: &[u8]| {
            chunks.push(chunk.to_vec());
            Ok(())
        };
        source.export().send(keep).unwrap();
        for count in [chunks.len() - 1, chunks.len()] {
            let mut import = Import::new(Arc::new(Archive::open(to.path()).unwrap()));
            assert!(import.archive.is_new() && import.archive.files().is_empty());
            let ends = chunks[..count].iter().filter(|chunk| import.take(chunk).unwrap()).count();
            assert_eq!(ends == 1, count == chunks.len());
        }
        let copy = Archive::open(to.path()).unwrap();
        let tenants: Vec<String> = copy.files().iter().map(|file| file.partition.tenant.to_string()).collect();
        assert_eq!((tenants.join(" "), copy.next("events/eu")), ("acme initech".into(), 3));
        assert_eq!(copy.complete_since_ms(), crate::layout::HOUR_MS + NEAR_MS);
        assert!(crate::check::check(to.path(), &encryption::Files::plain(), |_| true).broken.is_empty());
    }
}
