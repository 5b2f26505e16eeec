//! The archive of one node: its Parquet files, and the "open" events that are buffered in memory until
//! [`Archive::roll`] writes them to new files and commits those. A partition is one tenant and hour. Strays, events
//! received over a day late, lie in separate files of the hour of their receipt.
//!
//! Each commit has a number, its epoch, which is part of its files' names. A commit counts once `commit.json` has its
//! number. Files of a later epoch are leftovers of a crash, and are removed at the next start. The same file holds the
//! read position of each stream, so that every event is written exactly once.

use crate::ArchiveError;
use crate::damage::Damages;
use crate::disk::{self, failed};
use crate::file::Access;
pub use crate::file::FileEntry;
use crate::find::find;
use crate::keys::{folder, path, stored};
use crate::layout::{self, FileName, Partition, Span};
use crate::open::{Open, sorted};
use crate::row::{self, Entry, Row};
use crate::write::{self, Effort};
use arrow_array::RecordBatch;
use encryption::Files;
use events::RawEvent;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of open events at which they are written to files.
pub const OPEN_ROWS_MAX: usize = 50_000;
/// The number of events that are converted into columns at a time, which bounds the memory for the conversion.
const BATCH_ROWS: usize = 256;
/// The memory of open events at which they are written to files.
pub const OPEN_BYTES_MAX: usize = 64 << 20;
/// The age of the oldest open event at which all are written to files.
pub const OPEN_MS_MAX: u64 = 60_000;
/// Raises that age to this much per tenant with open events, at most tenfold, because each tenant gets its own file.
const OPEN_MS_PER_TENANT: u64 = 1_000;
/// The largest number of files. Beyond it nothing is written until some are merged or removed.
const FILES_MAX: usize = 4_000_000;
/// The file with the latest commit.
const COMMIT: &str = "commit.json";

/// The content of `commit.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Commit {
    version: u32,
    pub(crate) epoch: u64,
    /// The first sequence of each stream that is not in a file.
    pub(crate) next: BTreeMap<String, u64>,
    /// Files that no longer count, mostly because newer files hold their events.
    replaced: Vec<PathBuf>,
    /// The time before which received events may be missing; 0 if none are.
    #[serde(default)]
    pub(crate) complete_since_ms: u64,
}

const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tenants {
    /// Every tenant, for users of the platform.
    All,
    Only(BTreeSet<Arc<str>>),
}

impl Tenants {
    pub fn one(name: &str) -> Self {
        Self::Only(BTreeSet::from([name.into()]))
    }
    pub fn none() -> Self {
        Self::Only(BTreeSet::new())
    }
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(name),
        }
    }
}

/// The events of some tenants and a span at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The files, by tenant and hour.
    pub files: Vec<Arc<FileEntry>>,
    /// The events that are not in a file yet, sorted. No batch has rows of two tenants.
    pub open: Vec<RecordBatch>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) files: BTreeMap<Partition, Vec<Arc<FileEntry>>>,
    pub(crate) open: Open,
}

/// The archive of one node.
#[derive(Debug)]
pub struct Archive {
    root: PathBuf,
    /// The encryption settings for files. The list of files is in `state`.
    pub(crate) files: Files,
    pub(crate) state: RwLock<State>,
    /// The last commit. The lock serialises all changes of files.
    pub(crate) commit: Mutex<Commit>,
    pub(crate) damages: Arc<Damages>,
    files_max: usize,
}

/// The content of a file that replaces others.
pub(crate) struct NewFile {
    pub(crate) stray: bool,
    pub(crate) rows: u64,
    pub(crate) bytes: Vec<u8>,
}

/// The files that a commit wrote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    pub files: usize,
    /// The number of events.
    pub rows: u64,
    pub size_bytes: u64,
}

impl Written {
    pub(crate) fn add(&mut self, more: Self) {
        self.files += more.files;
        self.rows += more.rows;
        self.size_bytes += more.size_bytes;
    }
}

impl Archive {
    /// Opens an archive that is not encrypted; see [`Self::open_with`].
    pub fn open(root: &Path) -> Result<Self, ArchiveError> {
        Self::open_with(root, &Files::plain())
    }

    /// Opens the archive in a folder, or creates it. Removes the leftovers of a crash.
    pub fn open_with(root: &Path, files: &Files) -> Result<Self, ArchiveError> {
        fs::create_dir_all(root).map_err(failed(root))?;
        let commit = read_commit(&root.join(COMMIT), files)?;
        let mut state = State::default();
        for path in &commit.replaced {
            let _ = fs::remove_file(root.join(path));
        }
        // `true`: delete unfinished files and those of later epochs.
        for file in find(root, files, commit.epoch, true)? {
            insert(&mut state.files, file);
        }
        state.open.next.clone_from(&commit.next);
        Ok(Self {
            root: root.to_owned(),
            files: files.clone(),
            state: RwLock::new(state),
            commit: Mutex::new(commit),
            damages: Arc::default(),
            files_max: FILES_MAX,
        })
    }

    /// Lists the files of an archive that no node has open, without changing anything.
    pub(crate) fn list_offline(root: &Path, files: &Files) -> Result<Vec<Arc<FileEntry>>, ArchiveError> {
        let commit = read_commit(&root.join(COMMIT), files)?;
        let mut found = find(root, files, commit.epoch, false)?;
        found.sort_by(|one, other| one.partition.cmp(&other.partition));
        let is_live = |file: &Arc<FileEntry>| !commit.replaced.iter().any(|path| root.join(path) == file.path);
        Ok(found.into_iter().filter(is_live).collect())
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the sequence at which to continue reading a stream.
    pub fn next(&self, stream: &str) -> u64 {
        self.state.read().open.next.get(stream).copied().unwrap_or(0)
    }

    /// Returns the sequence from which on events of a stream are not in files yet.
    pub fn written(&self, stream: &str) -> u64 {
        self.commit.lock().next.get(stream).copied().unwrap_or(0)
    }

    /// Adds the event at a position of a stream; `None` only advances the position. Ignores positions already read.
    pub fn take(&self, stream: &str, sequence: u64, entry: Option<Entry>, now_ms: u64) {
        self.take_row(stream, sequence, entry.as_ref().map(Row::of), now_ms);
    }

    /// A faster [`Self::take`] for an audit log entry. Its owner is the tenant that it names if that one `exists`, else
    /// the platform.
    pub fn take_audit(&self, stream: &str, sequence: u64, raw: &RawEvent, exists: impl Fn(&str) -> bool, now_ms: u64) {
        // Files that are not encrypted keep `fields`, because other programs may read them.
        let row = Row::of_audit(raw, |name| layout::is_tenant(name) && exists(name), self.files.key().is_some());
        self.take_row(stream, sequence, row, now_ms);
    }

    fn take_row(&self, stream: &str, sequence: u64, entry: Option<Row>, now_ms: u64) {
        let mut state = self.state.write();
        let open = &mut state.open;
        match open.next.get_mut(stream) {
            Some(next) if sequence < *next => return,
            Some(next) => *next = sequence + 1,
            None => {
                open.next.insert(stream.to_owned(), sequence + 1);
            }
        }
        if let Some(entry) = entry {
            open.push(entry, now_ms);
        }
    }

    /// Whether the open events should be written to files now.
    pub fn is_full(&self, now_ms: u64) -> bool {
        let state = self.state.read();
        let open = &state.open;
        let age_ms_max = (open.tenants.len() as u64 * OPEN_MS_PER_TENANT).clamp(OPEN_MS_MAX, 10 * OPEN_MS_MAX);
        open.entries.len() >= OPEN_ROWS_MAX
            || open.size_bytes >= OPEN_BYTES_MAX
            || open.since_ms.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) >= age_ms_max)
    }

    /// Writes the open events to files. After an error they stay open, and the next call tries again.
    pub fn roll(&self, now_ms: u64) -> Result<Written, ArchiveError> {
        let mut commit = self.commit.lock();
        let (entries, next) = {
            let state = self.state.read();
            (state.open.entries.clone(), state.open.next.clone())
        };
        // No stream has advanced since the last commit, so there are no open events either.
        if next == commit.next {
            return Ok(Written::default());
        }
        self.check_file_limit()?;
        let epoch = commit.epoch + 1;
        let mut new_files = Vec::new();
        // One file for each partition, and another for its strays. `commit` discards them all if one write failed.
        let done = sorted(&entries).into_iter().try_for_each(|((partition, stray), entries)| {
            let rows = entries.chunks(BATCH_ROWS).map(|entries| row::columns(entries.iter().map(Arc::as_ref)));
            let bytes = write::file(&partition.tenant, Effort::Quick, rows)?;
            self.write(partition, epoch, stray, entries.len() as u64, bytes, &mut new_files)
        });
        self.commit(&mut commit, done, next, &new_files, &[])?;
        let written = written(&new_files);
        let mut state = self.state.write();
        state.open.committed(entries.len(), now_ms);
        new_files.into_iter().for_each(|file| insert(&mut state.files, file));
        Ok(written)
    }

    fn check_file_limit(&self) -> Result<(), ArchiveError> {
        if self.state.read().files.values().map(Vec::len).sum::<usize>() < self.files_max {
            return Ok(());
        }
        let why = format!("{} files are as many as an archive may have", self.files_max);
        let error = std::io::Error::new(std::io::ErrorKind::QuotaExceeded, why);
        Err(failed(&self.root)(error))
    }

    /// Atomically replaces files of a partition by new ones. Does nothing if one of them is already gone.
    pub(crate) fn replace(&self, old: &[Arc<FileEntry>], new: Vec<NewFile>) -> Result<Written, ArchiveError> {
        let Some(first) = old.first() else { return Ok(Written::default()) };
        let mut commit = self.commit.lock();
        let has_all =
            |files: &Vec<Arc<FileEntry>>| old.iter().all(|old| files.iter().any(|file| Arc::ptr_eq(old, file)));
        if !self.state.read().files.get(&first.partition).is_some_and(has_all) {
            return Ok(Written::default());
        }
        let epoch = commit.epoch + 1;
        let mut new_files = Vec::new();
        let done = new.into_iter().try_for_each(|NewFile { stray, rows, bytes }| {
            self.write(first.partition.clone(), epoch, stray, rows, bytes, &mut new_files)
        });
        let next = commit.next.clone();
        self.commit(&mut commit, done, next, &new_files, old)?;
        let written = written(&new_files);
        let mut state = self.state.write();
        let files = state.files.entry(first.partition.clone()).or_default();
        files.retain(|file| !old.iter().any(|old| Arc::ptr_eq(old, file)));
        files.extend(new_files);
        drop(state);
        old.iter().for_each(|file| file.mark_obsolete());
        Ok(written)
    }

    /// Removes whole partitions. Their files are deleted once nobody reads them any more.
    pub(crate) fn remove(&self, partitions: &[Partition]) {
        let _commit_lock = self.commit.lock();
        for partition in partitions {
            let files = self.state.write().files.remove(partition).unwrap_or_default();
            files.iter().for_each(|file| file.mark_obsolete());
            drop(files);
            disk::remove_empty(&self.root, &partition.folder(&self.root, &self.files));
        }
    }

    /// Writes a file without syncing it. Adds it to `new_files` first, because a failed write may leave it behind.
    pub(crate) fn write(
        &self,
        partition: Partition,
        epoch: u64,
        stray: bool,
        rows: u64,
        bytes: Vec<u8>,
        new_files: &mut Vec<Arc<FileEntry>>,
    ) -> Result<(), ArchiveError> {
        let name = FileName { epoch, rows, stray, hash: FileName::hash_of(&blake3::hash(&bytes)) };
        let files = self.files_for(&partition.tenant)?;
        let bytes = files.seal(bytes);
        let folder = partition.folder(&self.root, &self.files);
        disk::make_folder(&self.root, &folder)?;
        let path = folder.join(name.text());
        new_files.push(FileEntry::new(path.clone(), partition, name, bytes.len() as u64, Access::Node(files)));
        disk::write_unsynced(&path, &bytes)
    }

    /// Syncs `new_files` and commits them in place of `old`, with the stream positions `next`. If that or
    /// `write_result` failed, the new files are discarded. Every later commit then lists them as replaced until they
    /// are deleted, unless it writes a file with the same name, which holds the same events.
    pub(crate) fn commit(
        &self,
        current: &mut Commit,
        write_result: Result<(), ArchiveError>,
        next: BTreeMap<String, u64>,
        new_files: &[Arc<FileEntry>],
        old: &[Arc<FileEntry>],
    ) -> Result<(), ArchiveError> {
        let relative = |file: &Arc<FileEntry>| file.path.strip_prefix(&self.root).unwrap_or(&file.path).to_owned();
        current.replaced.retain(|path| self.root.join(path).exists());
        let done = write_result.and_then(|()| {
            disk::sync_all(&self.root, &new_files.iter().map(|file| file.path.as_path()).collect::<Vec<_>>())?;
            let new_files: BTreeSet<PathBuf> = new_files.iter().map(relative).collect();
            let replaced = current.replaced.iter().cloned().chain(old.iter().map(relative));
            let replaced = replaced.filter(|path| !new_files.contains(path)).collect();
            let new = Commit { version: VERSION, epoch: current.epoch + 1, next, replaced, ..*current };
            let json = serde_json::to_vec_pretty(&new).expect("names and numbers have a JSON form");
            let path = self.root.join(COMMIT);
            let written = disk::write(&path, &self.files.seal(json));
            // A commit whose file has its final name counts, even if the folder could not be synced. After a crash
            // there is either this commit or the one before, and the files of both are complete.
            if written.is_err() && !read_commit(&path, &self.files).is_ok_and(|found| found == new) {
                return written;
            }
            *current = new;
            Ok(())
        });
        if done.is_err() {
            current.replaced.extend(new_files.iter().map(relative));
            new_files.iter().for_each(|file| file.mark_obsolete());
        }
        done
    }

    /// Makes the archive a new one. Without a commit no file counts, so a crash leaves all or nothing.
    pub fn clear(&self) -> Result<(), ArchiveError> {
        let (mut commit, path) = (self.commit.lock(), self.root.join(COMMIT));
        if path.exists() {
            fs::remove_file(&path).map_err(failed(&path))?;
        }
        fs::File::open(&self.root).and_then(|folder| folder.sync_all()).map_err(failed(&self.root))?;
        *commit = Commit::default();
        let old = std::mem::take(&mut *self.state.write());
        old.files.values().flatten().for_each(|file| file.mark_obsolete());
        Ok(())
    }

    /// Returns the current events of some tenants and a span.
    pub fn snapshot(&self, tenants: &Tenants, span: Span) -> Snapshot {
        let (files, entries) = {
            let state = self.state.read();
            let wanted = state.files.iter().filter(|(partition, _)| tenants.has(&partition.tenant));
            let files =
                wanted.flat_map(|(_, files)| files.iter().filter(|file| file.may_hold(span)).cloned()).collect();
            let open = state.open.entries.iter();
            let wanted = |entry: &&Arc<Row>| tenants.has(&entry.tenant) && span.contains(entry.time_ms);
            (files, open.filter(wanted).cloned().collect::<Vec<_>>())
        };
        let open = sorted(&entries).into_values().map(|entries| row::columns(entries.iter().map(Arc::as_ref)));
        let open = open.map(|batch| row::completed(batch).expect("the rows were made of valid entries")).collect();
        Snapshot { files, open }
    }

    /// Returns the tenants that may have events in a span.
    pub fn tenants(&self, span: Span) -> BTreeSet<Arc<str>> {
        let state = self.state.read();
        let holds = |files: &Vec<Arc<FileEntry>>| files.iter().any(|file| file.may_hold(span));
        let files = state.files.iter().filter(|(_, files)| holds(files)).map(|(partition, _)| &partition.tenant);
        let open = state.open.entries.iter().filter(|entry| span.contains(entry.time_ms));
        files.chain(open.map(|entry| &entry.tenant)).cloned().collect()
    }

    pub fn files(&self) -> Vec<Arc<FileEntry>> {
        self.state.read().files.values().flatten().cloned().collect()
    }

    /// Returns the number of events that are not in a file yet.
    pub fn open_rows(&self) -> usize {
        self.state.read().open.entries.len()
    }
}

fn written(files: &[Arc<FileEntry>]) -> Written {
    Written {
        files: files.len(),
        rows: files.iter().map(|file| file.name.rows).sum(),
        size_bytes: files.iter().map(|file| file.size_bytes).sum(),
    }
}

pub(crate) fn insert(files: &mut BTreeMap<Partition, Vec<Arc<FileEntry>>>, file: Arc<FileEntry>) {
    files.entry(file.partition.clone()).or_default().push(file);
}

fn read_commit(path: &Path, files: &Files) -> Result<Commit, ArchiveError> {
    let broken = |reason: String| ArchiveError::Broken { path: path.display().to_string(), reason };
    match fs::read(path) {
        Ok(bytes) => {
            let bytes = files.unseal(bytes).map_err(|error| broken(error.to_string()))?;
            let commit: Commit = serde_json::from_slice(&bytes).map_err(|error| broken(error.to_string()))?;
            if commit.version == VERSION { Ok(commit) } else { Err(broken(format!("version {}", commit.version))) }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Commit::default()),
        Err(error) => Err(failed(path)(error)),
    }
}

impl Archive {
    /// Returns the encryption for a new file of a tenant, and creates the tenant's key if needed. The caller holds the
    /// commit lock.
    pub(crate) fn files_for(&self, tenant: &str) -> Result<Files, ArchiveError> {
        if self.files.key().is_some() {
            let path = path(self.root(), &self.files, tenant);
            disk::make_folder(self.root(), &folder(self.root()))?;
            self.files.generate_tenant_key(&path).map_err(failed(&path))?;
        }
        stored(self.root(), &self.files, tenant)
    }

    /// Removes the events of a tenant, and its key. Returns the name of the key, if it had one.
    ///
    /// # Errors
    /// A file cannot be written or removed. Trying again is safe.
    pub fn erase(&self, tenant: &str, now_ms: u64) -> Result<Option<String>, ArchiveError> {
        // Open events go to files first, so that they are removed too. The key is deleted only if no file came since.
        self.roll(now_ms)?;
        let partitions = || -> Vec<Partition> {
            self.state.read().files.keys().filter(|partition| *partition.tenant == *tenant).cloned().collect()
        };
        self.remove(&partitions());
        let _commit_lock = self.commit.lock();
        let path = path(self.root(), &self.files, tenant);
        if !partitions().is_empty() {
            return Err(failed(&path)(std::io::Error::other("events of the tenant still arrive")));
        }
        let key = stored(self.root(), &self.files, tenant)?.tenant_key().map(str::to_owned);
        if key.is_some() {
            std::fs::remove_file(&path).map_err(failed(&path))?;
        }
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    #[test]
    fn the_events_of_many_tenants_wait_longer_for_their_files() {
        let folder = tempfile::tempdir().unwrap();
        let (archive, mut sequence) = (Archive::open(folder.path()).unwrap(), 0);
        for (tenants, age_ms) in [(2, 60_000), (700, 600_000), (100, 100_000)] {
            for tenant in 0..tenants {
                let event = entry(&format!("tenant{tenant}"), sequence, 1_000, r#"{"message":"x"}"#);
                archive.take("events/eu", sequence, Some(event), 0);
                sequence += 1;
            }
            assert!(!archive.is_full(age_ms - 1) && archive.is_full(age_ms), "{tenants}");
            assert_eq!(archive.roll(age_ms).unwrap().files, tenants);
        }
        assert_eq!(Archive::open(folder.path()).unwrap().files().len(), 802);
    }

    #[test]
    fn too_many_files_stop_writing_but_neither_compaction_nor_a_start() {
        let folder = tempfile::tempdir().unwrap();
        let mut archive = Archive::open(folder.path()).unwrap();
        archive.files_max = 3;
        let roll = |archive: &Archive, sequence| {
            archive.take("events/eu", sequence, Some(entry("acme", sequence, 1_000, r#"{"message":"x"}"#)), 0);
            archive.roll(0)
        };
        for sequence in 0..3 {
            roll(&archive, sequence).unwrap();
        }
        assert!(matches!(roll(&archive, 3), Err(ArchiveError::Disk { .. })));
        let mut archive = Archive::open(folder.path()).unwrap();
        archive.files_max = 3;
        assert!(roll(&archive, 3).is_err());
        archive.compact(u64::MAX / 2, || true).unwrap();
        assert_eq!(roll(&archive, 4).unwrap().rows, 2);
    }
}
