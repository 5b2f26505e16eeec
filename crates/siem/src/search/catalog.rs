//! This node's view of the region's archive: the files that the rows of the home group list, and access to their bytes.
//!
//! Invariant: after a refresh, the files and positions in memory are those of exactly one commit.

use archive::archive::Checkpoint;
use archive::blob::{Blob, BlobSource};
use archive::layout::{FileName, Partition};
use archive::{Archive, FileEntry, NewFile};
use blobs::{BlobName, Id};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use recordings::Recordings;
use recordings::archive::{ArchiveHead, FileLabel, FileRow, FileSummary, JournalEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{Bound, Range};
use std::path::PathBuf;
use std::sync::Arc;
use storage::StateStore;
use tokio::runtime::Handle;

const PAGE_ROWS: usize = 4_096;
/// The number of files that are sent to their nodes at once.
const CONCURRENT_WRITES_MAX: usize = 8;

pub struct ArchiveCatalog {
    pub archive: Arc<Archive>,
    pub(super) blobs: Arc<ArchiveBlobs>,
    /// The last commit that was applied.
    head: Mutex<Option<ArchiveHead>>,
    /// Held while commits are read, which takes long after a start.
    refresh_lock: Mutex<()>,
}

/// The files of the archive, wherever they are.
pub(super) struct ArchiveBlobs {
    pub(super) recordings: Arc<Recordings>,
    /// This node's folder of blobs. A simulated node has none.
    pub(super) folder: Option<PathBuf>,
    pub(super) runtime: Handle,
}

impl ArchiveCatalog {
    pub(super) fn new(blobs: ArchiveBlobs) -> Self {
        Self { archive: Arc::default(), blobs: Arc::new(blobs), head: Mutex::default(), refresh_lock: Mutex::default() }
    }

    /// Returns `None` until the region has created its archive.
    pub fn head(&self) -> Option<ArchiveHead> {
        self.head.lock().clone()
    }

    /// Applies the commits that this node's replica has.
    pub async fn refresh(self: &Arc<Self>) -> io::Result<()> {
        let catalog = Arc::clone(self);
        let store = self.blobs.recordings.node.home_group().machine.read_store();
        if ArchiveHead::read(&*store)?.is_none_or(|head| self.head.lock().as_ref() == Some(&head)) {
            return Ok(());
        }
        replica::wait::run_blocking(move || catalog.apply_commits(&*store)).await.map_err(io::Error::other)?
    }

    fn apply_commits(&self, store: &dyn StateStore) -> io::Result<()> {
        let _guard = self.refresh_lock.lock();
        let head = || ArchiveHead::read(store)?.ok_or(io::Error::from(io::ErrorKind::NotFound));
        let mut last = head()?;
        let mut added = BTreeMap::new();
        let mut removed = BTreeSet::new();
        let applied = self.head().map(|applied| applied.epoch);
        // The journal is trimmed. If it no longer has the next commit, all rows are read instead.
        let can_follow = match applied {
            Some(applied) => applied == last.epoch || JournalEntry::read(store, applied + 1)?.is_some(),
            None => false,
        };
        let mut epoch = applied.filter(|_| can_follow).unwrap_or(last.epoch);
        let mut from = (!can_follow).then_some(Bound::Unbounded);
        while let Some(start) = from {
            let rows = FileRow::read_page(store, start, PAGE_ROWS)?;
            from = rows.last().map(|row| Bound::Excluded(row.id));
            added.extend(rows.into_iter().map(|row| (row.id, self.to_entry(row))));
        }
        // The rows may change while they are read, so the journal is replayed until the head no longer moves.
        loop {
            for epoch in epoch + 1..=last.epoch {
                let journal = JournalEntry::read(store, epoch)?.ok_or(io::ErrorKind::NotFound)?;
                for id in journal.added {
                    added.extend(FileRow::read(store, id)?.map(|row| (id, self.to_entry(row))));
                }
                removed.extend(journal.removed.into_iter().filter(|id| added.remove(id).is_none()));
            }
            epoch = std::mem::replace(&mut last, head()?).epoch;
            if epoch == last.epoch {
                break;
            }
        }
        let is_removed = |file: &FileEntry| !can_follow || removed.contains(&blob_id(file));
        let checkpoint =
            Checkpoint { epoch, next: last.next_sequences.clone(), complete_since_ms: last.complete_since_ms };
        let has_removals = !can_follow || !removed.is_empty();
        self.archive.apply(checkpoint, added.into_values().collect(), has_removals.then_some(&is_removed));
        *self.head.lock() = Some(last);
        Ok(())
    }

    fn to_entry(&self, FileRow { id, size, key, content, .. }: FileRow) -> Arc<FileEntry> {
        let FileSummary { tenant, hour, stray, rows, decoded_bytes } = content;
        // The time of its writing orders the files of an hour, as an epoch does.
        let name = FileName { epoch: FileLabel(id).written_ms() / 1_000, rows, stray, hash: id.to_string() };
        let blob = (Blob { id: id.0, key, size_bytes: size }, Arc::clone(&self.blobs) as Arc<dyn BlobSource>);
        FileEntry::from_blob(Partition { tenant: tenant.into(), hour }, name, decoded_bytes, blob)
    }

    /// Returns a file with its bytes in memory, or `None` if it is lost and its loss was accepted.
    pub async fn load(&self, file: &FileEntry) -> io::Result<Option<Arc<FileEntry>>> {
        let blob = file_blob(file);
        Ok(self.blobs.fetch(blob, 0..blob.size_bytes).await?.map(|bytes| file.with_bytes(bytes)))
    }

    /// Stores files, and returns the rows that have yet to be committed. After an error none of them is kept.
    pub(super) async fn store(&self, files: Vec<NewFile>) -> io::Result<Vec<FileRow>> {
        let recordings = &self.blobs.recordings;
        let mut rows = Vec::new();
        let mut failure = None;
        let store = async |file: NewFile| {
            let tenant = file.partition.tenant.to_string();
            let hour = file.partition.hour;
            let content =
                FileSummary { tenant, hour, stray: file.stray, rows: file.rows, decoded_bytes: file.decoded_bytes() };
            recordings::archive::store_file(&recordings.node, &recordings.copies, content, file.bytes).await
        };
        let mut stored = stream::iter(files).map(store).buffered(CONCURRENT_WRITES_MAX).boxed();
        while let Some(result) = stored.next().await.filter(|_| failure.is_none()) {
            match result {
                Ok(row) => rows.push(row),
                Err(recordings::Error::DiskFull) => {
                    failure = Some("too few nodes have room for its files beyond recordings.reserve_mib")
                }
                Err(_) => failure = Some("too few nodes can store its files"),
            }
        }
        let Some(failure) = failure else { return Ok(rows) };
        drop(stored);
        recordings.copies.discard(rows.iter().map(FileRow::blob_name).collect()).await;
        Err(io::Error::other(failure))
    }
}

fn file_blob(file: &FileEntry) -> &Blob {
    file.blob().expect("the files of a catalog are blobs")
}

pub(super) fn blob_id(file: &FileEntry) -> Id {
    Id(file_blob(file).id)
}

impl ArchiveBlobs {
    async fn fetch(&self, blob: &Blob, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let name = BlobName::in_archive(Id(blob.id));
        let Recordings { node, copies, .. } = &*self.recordings;
        // The tag of each chunk is checked, so no hash is needed.
        let sized = recordings::row::Blob::without_key(blob.size_bytes, [0; 32]);
        match copies.read(name, &sized, &blob.key, range).try_collect::<Vec<Bytes>>().await {
            Ok(chunks) => Ok(Some(chunks.concat().into())),
            Err(_) if node.control().is_file_loss_accepted(name.tenant, blob.id) => Ok(None),
            Err(_) => Err(io::Error::other(format!(
                "no node or object store responds with an intact copy of {name}; see `holdfast status`"
            ))),
        }
    }
}

impl BlobSource for ArchiveBlobs {
    fn path(&self, blob: &Blob) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(BlobName::in_archive(Id(blob.id)).path()))
    }

    fn read(&self, blob: &Blob, range: Range<u64>) -> io::Result<Option<Bytes>> {
        self.runtime.block_on(self.fetch(blob, range))
    }
}

impl std::fmt::Debug for ArchiveBlobs {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Blobs")
    }
}
