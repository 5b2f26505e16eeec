//! An archive in one node's folder, as earlier releases and their backups have it. A node uses it until the region's
//! archive has taken over its events.
//!
//! Each commit has a number, its epoch, which is part of its files' names.
//!
//! Invariant: a commit takes effect only when `commit.json` has its epoch, and its files are synced before that. Files
//! of a later epoch are leftovers of a crash, and are removed at the next start.

use crate::ArchiveError;
use crate::archive::{Archive, Checkpoint, Flush, Positions};
use crate::compact::{self, MergeLimits};
use crate::disk::{self, disk_error};
use crate::file::{FileEntry, FileSource, NewFile};
use crate::find::find_files;
use crate::keys::{folder, key_path, load_tenant_key};
use crate::layout::{FileName, TENANT_PREFIX};
use crate::read::FileReader;
use encryption::FileCipher;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file with the latest commit.
const COMMIT_FILE: &str = "commit.json";
/// The marker that remains of a retired archive, because a node mistakes an empty folder for an unmounted disk.
const TAKEN_OVER_FILE: &str = "taken-over";
const VERSION: u32 = 1;

/// The content of `commit.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Commit {
    version: u32,
    pub(crate) epoch: u64,
    /// The first sequence of each stream that is not in a file.
    next: Positions,
    /// Files that no longer count, mostly because newer files hold their events.
    replaced: Vec<PathBuf>,
    /// The time before which received events may be missing; 0 if none are.
    #[serde(default)]
    complete_since_ms: u64,
    #[serde(skip)]
    is_retired: bool,
}

impl Commit {
    fn checkpoint(&self) -> Checkpoint {
        Checkpoint { epoch: self.epoch, next: self.next.clone(), complete_since_ms: self.complete_since_ms }
    }
}

#[derive(Debug)]
pub struct LocalArchive {
    pub archive: Arc<Archive>,
    root: PathBuf,
    /// The encryption settings for files.
    pub(crate) cipher: FileCipher,
    /// The last commit. The lock serialises all changes of files.
    pub(crate) commit: Mutex<Commit>,
}

impl std::ops::Deref for LocalArchive {
    type Target = Archive;

    fn deref(&self) -> &Archive {
        &self.archive
    }
}

/// The files that a commit wrote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteStats {
    pub files: usize,
    /// The number of events.
    pub rows: u64,
    pub size_bytes: u64,
}

impl LocalArchive {
    /// Returns whether a folder has an archive.
    pub fn exists(root: &Path) -> Result<bool, ArchiveError> {
        root.join(COMMIT_FILE).try_exists().map_err(disk_error(root))
    }

    /// Opens an archive that is not encrypted; see [`Self::open_with`].
    pub fn open(root: &Path) -> Result<Self, ArchiveError> {
        Self::open_with(root, &FileCipher::plain())
    }

    /// Opens the archive in a folder, or creates it. Removes the leftovers of a crash.
    pub fn open_with(root: &Path, cipher: &FileCipher) -> Result<Self, ArchiveError> {
        fs::create_dir_all(root).map_err(disk_error(root))?;
        let commit = read_commit(&root.join(COMMIT_FILE), cipher)?;
        for path in &commit.replaced {
            let _ = fs::remove_file(root.join(path));
        }
        let archive = Arc::<Archive>::default();
        // `true`: delete unfinished files and those of later epochs.
        archive.apply(commit.checkpoint(), find_files(root, cipher, commit.epoch, true)?, None);
        Ok(Self { archive, root: root.to_owned(), cipher: cipher.clone(), commit: Mutex::new(commit) })
    }

    /// Lists the files of an archive that no node has open, without changing anything.
    pub(crate) fn list_offline(root: &Path, cipher: &FileCipher) -> Result<Vec<Arc<FileEntry>>, ArchiveError> {
        let commit = read_commit(&root.join(COMMIT_FILE), cipher)?;
        let mut entries = find_files(root, cipher, commit.epoch, false)?;
        entries.sort_by(|left, right| left.partition.cmp(&right.partition));
        let is_live = |file: &Arc<FileEntry>| !commit.replaced.iter().any(|path| root.join(path) == file.path);
        Ok(entries.into_iter().filter(is_live).collect())
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns whether nothing was ever committed.
    pub fn is_new(&self) -> bool {
        self.commit.lock().epoch == 0
    }

    /// Writes the buffered events to files. After an error they stay in the buffer, and the next call retries.
    pub fn flush_to_disk(&self) -> Result<WriteStats, ArchiveError> {
        let mut commit = self.commit.lock();
        let Some(Flush { files, checkpoint }) = self.flush(|_| true)?.filter(|_| !commit.is_retired) else {
            return Ok(WriteStats::default());
        };
        let mut written = Vec::new();
        let result = files.into_iter().try_for_each(|file| self.write(file, checkpoint.epoch, &mut written));
        self.commit(&mut commit, result, checkpoint, written, &[])
    }

    /// Atomically replaces files by a new one. Does nothing if one of them is already gone.
    pub(crate) fn replace(&self, old: &[Arc<FileEntry>], new: NewFile) -> Result<WriteStats, ArchiveError> {
        let mut commit = self.commit.lock();
        let has_all =
            |files: &Vec<Arc<FileEntry>>| old.iter().all(|old| files.iter().any(|file| Arc::ptr_eq(old, file)));
        if commit.is_retired || !self.state.read().files.get(&new.partition).is_some_and(has_all) {
            return Ok(WriteStats::default());
        }
        let checkpoint = Checkpoint { epoch: commit.epoch + 1, ..commit.checkpoint() };
        let mut written = Vec::new();
        let result = self.write(new, checkpoint.epoch, &mut written);
        self.commit(&mut commit, result, checkpoint, written, old)
    }

    /// Removes files. They are deleted once nobody reads them any more.
    pub fn remove(&self, files: Vec<Arc<FileEntry>>) {
        let commit = self.commit.lock();
        self.swap_files(commit.checkpoint(), Vec::new(), &files);
        for file in files {
            let folder = file.partition.folder(&self.root, &self.cipher);
            drop(file);
            disk::remove_empty_folders(&self.root, &folder);
        }
    }

    fn swap_files(&self, checkpoint: Checkpoint, added: Vec<Arc<FileEntry>>, old: &[Arc<FileEntry>]) {
        let paths = BTreeSet::from_iter(old.iter().map(|file| &file.path));
        let is_removed = |file: &FileEntry| paths.contains(&file.path);
        self.apply(checkpoint, added, (!old.is_empty()).then_some(&is_removed));
        old.iter().for_each(|file| file.mark_obsolete());
    }

    /// Merges small files until nothing is left to do or `should_continue` returns false. Broken files are reported.
    pub fn compact(&self, now_ms: u64, should_continue: impl FnMut() -> bool) -> Result<WriteStats, ArchiveError> {
        self.compact_with_limits(compact::MERGE_LIMITS, now_ms, should_continue)
    }

    fn compact_with_limits(
        &self,
        limits: MergeLimits,
        now_ms: u64,
        mut should_continue: impl FnMut() -> bool,
    ) -> Result<WriteStats, ArchiveError> {
        let mut stats = WriteStats::default();
        for mut files in self.merge_candidates(limits, now_ms.saturating_sub(compact::SETTLE_MS)) {
            for file in files.iter().filter(|file| file.decoded_bytes.get().is_none()) {
                if let Some(reader) = self.skip_broken(FileReader::open(file))? {
                    file.decoded_bytes.get_or_init(|| reader.size_bytes());
                }
            }
            while let Some(picked) = compact::pick_files(&mut files, limits).filter(|_| should_continue()) {
                let mut old = Vec::new();
                let mut loaded = Vec::new();
                for file in picked {
                    // Without encryption, a flipped bit would otherwise pass into a new file with a valid hash.
                    if let Some(bytes) = self.skip_broken(file.read_verified())? {
                        loaded.push(file.with_bytes(bytes));
                        old.push(file);
                    }
                }
                if old.len() > 1
                    && let Some(merged) = self.skip_broken(compact::merge(&loaded))?
                {
                    let WriteStats { files, rows, size_bytes } = self.replace(&old, merged)?;
                    stats.files += files;
                    stats.rows += rows;
                    stats.size_bytes += size_bytes;
                }
            }
        }
        Ok(stats)
    }

    /// Writes a file without syncing it. Adds it to `written` first, because a failed write may leave it behind.
    pub(crate) fn write(
        &self,
        NewFile { partition, stray, rows, bytes }: NewFile,
        epoch: u64,
        written: &mut Vec<Arc<FileEntry>>,
    ) -> Result<(), ArchiveError> {
        let name = FileName { epoch, rows, stray, hash: FileName::short_hash(&blake3::hash(&bytes)) };
        let cipher = self.tenant_cipher(&partition.tenant)?;
        let bytes = cipher.seal(bytes.into());
        let folder = partition.folder(&self.root, &self.cipher);
        disk::create_folder(&self.root, &folder)?;
        let path = folder.join(name.format());
        written.push(FileEntry::new(path.clone(), partition, name, bytes.len() as u64, FileSource::NodeKeys(cipher)));
        disk::write_unsynced(&path, &bytes)
    }

    /// Syncs `new_files` and commits them in place of `old`. If that or `write_result` failed, the new files are
    /// discarded. Every later commit then lists them as replaced until they are deleted, unless it writes a file with
    /// the same name, which holds the same events.
    pub(crate) fn commit(
        &self,
        current: &mut Commit,
        write_result: Result<(), ArchiveError>,
        checkpoint: Checkpoint,
        new_files: Vec<Arc<FileEntry>>,
        old: &[Arc<FileEntry>],
    ) -> Result<WriteStats, ArchiveError> {
        let relative = |file: &Arc<FileEntry>| file.path.strip_prefix(&self.root).unwrap_or(&file.path).to_owned();
        current.replaced.retain(|path| self.root.join(path).exists());
        let result = write_result.and_then(|()| {
            disk::sync_all(&self.root, &new_files.iter().map(|file| file.path.as_path()).collect::<Vec<_>>())?;
            let new_files: BTreeSet<PathBuf> = new_files.iter().map(relative).collect();
            let replaced = current.replaced.iter().cloned().chain(old.iter().map(relative));
            let replaced = replaced.filter(|path| !new_files.contains(path)).collect();
            let Checkpoint { epoch, next, complete_since_ms } = checkpoint.clone();
            let new = Commit { version: VERSION, epoch, next, replaced, complete_since_ms, is_retired: false };
            let json = serde_json::to_vec_pretty(&new).expect("names and numbers have a JSON form");
            let path = self.root.join(COMMIT_FILE);
            let written = disk::write(&path, &self.cipher.seal(json));
            // A commit whose file has its final name counts, even if the folder could not be synced. After a crash
            // there is either this commit or the one before, and the files of both are complete.
            if written.is_err() && !read_commit(&path, &self.cipher).is_ok_and(|stored| stored == new) {
                return written;
            }
            *current = new;
            Ok(())
        });
        if let Err(error) = result {
            current.replaced.extend(new_files.iter().map(relative));
            new_files.iter().for_each(|file| file.mark_obsolete());
            return Err(error);
        }
        let rows = new_files.iter().map(|file| file.name.rows).sum();
        let size_bytes = new_files.iter().map(|file| file.size_bytes).sum();
        let written = WriteStats { files: new_files.len(), rows, size_bytes };
        self.swap_files(checkpoint, new_files, old);
        Ok(written)
    }

    /// Retires the archive and removes its files. `commit.json` goes first, and no file counts without it, so a crash
    /// leaves all or nothing.
    pub fn retire(&self) -> Result<(), ArchiveError> {
        self.commit.lock().is_retired = true;
        disk::write(&self.root.join(TAKEN_OVER_FILE), b"The region has taken these events over.\n")?;
        let path = self.root.join(COMMIT_FILE);
        if Self::exists(&self.root)? {
            fs::remove_file(&path).map_err(disk_error(&path))?;
        }
        disk::sync(&self.root)?;
        self.remove(self.archive.files());
        Ok(())
    }

    /// Deletes the files and keys in the folder of a retired archive.
    pub fn delete_leftovers(root: &Path) -> Result<(), ArchiveError> {
        if !root.join(TAKEN_OVER_FILE).exists() || Self::exists(root)? {
            return Ok(());
        }
        for entry in fs::read_dir(root).map_err(disk_error(root))? {
            let entry = entry.map_err(disk_error(root))?;
            if entry.file_name().to_string_lossy().starts_with(TENANT_PREFIX) || entry.path() == folder(root) {
                fs::remove_dir_all(entry.path()).map_err(disk_error(root))?;
            }
        }
        Ok(())
    }

    /// Returns the encryption for a new file of a tenant, and creates the tenant's key if needed. The caller holds the
    /// commit lock.
    fn tenant_cipher(&self, tenant: &str) -> Result<FileCipher, ArchiveError> {
        if self.cipher.key().is_some() {
            let path = key_path(self.root(), &self.cipher, tenant);
            disk::create_folder(self.root(), &folder(self.root()))?;
            self.cipher.generate_tenant_key(&path).map_err(disk_error(&path))?;
        }
        load_tenant_key(self.root(), &self.cipher, tenant)
    }

    /// Removes the events of a tenant, and its key. Returns the name of the key, if it had one.
    ///
    /// # Errors
    /// A file cannot be written or removed. Trying again is safe.
    pub fn erase(&self, tenant: &str) -> Result<Option<String>, ArchiveError> {
        // Buffered events are flushed first, so that they are removed too. The key is deleted only if no file was
        // written since.
        self.flush_to_disk()?;
        let files =
            || Vec::from_iter(self.archive.files().into_iter().filter(|file| *file.partition.tenant == *tenant));
        self.remove(files());
        let _commit_lock = self.commit.lock();
        let path = key_path(self.root(), &self.cipher, tenant);
        if !files().is_empty() {
            return Err(disk_error(&path)(std::io::Error::other(
                "new events of the tenant arrived during the erasure",
            )));
        }
        let key = load_tenant_key(self.root(), &self.cipher, tenant)?.tenant_key_id().map(str::to_owned);
        if key.is_some() {
            std::fs::remove_file(&path).map_err(disk_error(&path))?;
        }
        Ok(key)
    }
}

fn read_commit(path: &Path, cipher: &FileCipher) -> Result<Commit, ArchiveError> {
    let broken = |reason: String| ArchiveError::Broken { path: path.display().to_string(), reason };
    match fs::read(path) {
        Ok(bytes) => {
            let bytes = cipher.unseal(bytes).map_err(|error| broken(error.to_string()))?;
            let commit: Commit = serde_json::from_slice(&bytes).map_err(|error| broken(error.to_string()))?;
            if commit.version != VERSION {
                return Err(broken(format!("unknown version {}", commit.version)));
            }
            Ok(commit)
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Commit::default()),
        Err(error) => Err(disk_error(path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::HOUR_MS;
    use crate::row::tests::entry;

    const NOW_MS: u64 = 1_795_467_600_000;
    const LATER_MS: u64 = NOW_MS + 1_000 * HOUR_MS;

    /// Creates an archive with some files in each hour. Each number is the number of events of a file.
    fn archive_with_hours(root: &Path, hours: &[&[u64]]) -> LocalArchive {
        let archive = LocalArchive::open(root).unwrap();
        let line = format!(r#"{{"message":"{}"}}"#, "x".repeat(2_000));
        let mut sequence = 0;
        for (hour, files) in (0..).zip(hours) {
            for rows in *files {
                for _ in 0..*rows {
                    let event = entry("acme", sequence, NOW_MS + hour * HOUR_MS + sequence, &line);
                    archive.append("events/eu", sequence, Some(event), NOW_MS);
                    sequence += 1;
                }
                archive.flush_to_disk().unwrap();
            }
        }
        archive
    }

    /// Returns the numbers of events in each hour's files, the smallest first.
    fn rows_per_file(archive: &Archive) -> Vec<Vec<u64>> {
        let rows = |files: &Vec<Arc<FileEntry>>| {
            let mut rows: Vec<u64> = files.iter().map(|file| file.name.rows).collect();
            rows.sort_unstable();
            rows
        };
        archive.state.read().files.values().map(rows).collect()
    }

    fn damage(path: &Path) {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[4..200].fill(0xff);
        std::fs::write(path, bytes).unwrap();
    }

    #[test]
    fn oversized_files_do_not_block_compaction() {
        let folder = tempfile::tempdir().unwrap();
        let archive = archive_with_hours(folder.path(), &[&[40, 40], &[10, 10, 10], &[30, 5, 45, 5]]);
        let ten_row_file = archive.files().iter().find(|file| file.name.rows == 10).cloned().unwrap();
        // There is room for fifty events, so two files of forty never fit. Neither do the remaining files of the last
        // hour.
        let limits =
            MergeLimits { rows_max: 1_000, bytes_max: FileReader::open(&ten_row_file).unwrap().size_bytes() * 5 };
        let written = archive.compact_with_limits(limits, LATER_MS, || true).unwrap();
        assert_eq!(rows_per_file(&archive), [vec![40, 40], vec![30], vec![40, 45]]);
        assert_eq!((written.files, written.rows), (2, 70));
        assert_eq!(archive.compact_with_limits(limits, LATER_MS, || true).unwrap(), WriteStats::default());
        // Nothing is merged when there is no time for it, or while more events may come.
        let archive = archive_with_hours(&folder.path().join("other"), &[&[1, 1]]);
        assert_eq!(archive.compact(LATER_MS, || false).unwrap(), WriteStats::default());
        assert_eq!(archive.compact(NOW_MS + HOUR_MS, || true).unwrap(), WriteStats::default());
        assert_eq!(archive.compact(LATER_MS, || true).unwrap().rows, 2);
    }

    #[test]
    fn compaction_reports_and_skips_damaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let archive = archive_with_hours(folder.path(), &[&[10, 11, 12], &[10, 10]]);
        let damaged = archive.files().iter().find(|file| file.name.rows == 11).unwrap().path.clone();
        damage(&damaged);
        archive.compact(LATER_MS, || true).unwrap();
        assert_eq!(rows_per_file(&archive), [vec![11, 22], vec![20]]);
        assert_eq!(archive.broken_files().into_keys().collect::<Vec<_>>(), [damaged]);
    }
}
