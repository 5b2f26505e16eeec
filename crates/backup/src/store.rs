//! The storage of backups: the [`BackupStore`] trait, and its implementation for a folder.
//!
//! Invariant: a file is visible completely or not at all, and a commit never replaces an existing file.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// The number of files that are read from a folder at once. It may be on a distant machine.
const FOLDER_CONCURRENT_READS: usize = 8;

/// A file that is being read.
pub type Download = Box<dyn Read + Send>;

/// Stores immutable files under names with `/`.
pub trait BackupStore: Send + Sync {
    /// Returns the first names in a folder that come after `after`, in order; none if there is no such folder.
    fn list(&self, folder: &str, after: &str) -> io::Result<ListPage>;
    /// Opens a file, or one of its [versions](Self::versions).
    fn open(&self, name: &str, version: Option<&str>) -> io::Result<Download>;
    /// Begins a file. It appears with [`Upload::commit`].
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>>;
    /// Removes files. It is no error if one is not there.
    fn remove(&self, names: &[String]) -> io::Result<()>;
    /// Returns the path or URL, for messages.
    fn location(&self) -> String;
    /// Returns the versions of a file that somebody has overwritten or deleted, the oldest first.
    fn versions(&self, _name: &str) -> Vec<String> {
        Vec::new()
    }
    /// Like [`Self::list`], with the files that a deletion has only hidden; none if the store does not tell.
    fn list_versioned(&self, _folder: &str, _after: &str) -> io::Result<ListPage> {
        Ok(ListPage::default())
    }
    /// Locks a file until at least this time, in the mode of `default_lock`. It is no error if the file is not there.
    fn extend_lock(&self, _name: &str, _until_ms: u64, _lock: ObjectLock) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns the lock that new files get.
    fn default_lock(&self) -> io::Result<Option<ObjectLock>> {
        Ok(None)
    }
    /// Returns the number of files that are best read at once.
    fn read_concurrency(&self) -> usize {
        1
    }
}

/// One page of a folder's listing.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// The names, with the folder.
    pub names: Vec<String>,
    /// Whether others may follow.
    pub has_more: bool,
}

/// The default retention of a bucket's object lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectLock {
    /// The number of days for which a file cannot be removed.
    pub days: u32,
    /// Whether that binds the bucket's administrators too.
    pub is_compliance: bool,
}

/// Maps items on as many threads as suits the store. The results are in order.
pub(crate) fn parallel_map<T: Sync, R: Send>(
    store: &dyn BackupStore,
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let per_thread = items.len().div_ceil(store.read_concurrency());
    let run = |items: &[T]| items.iter().map(&work).collect::<Vec<R>>();
    if per_thread == items.len() {
        return run(items);
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.chunks(per_thread).map(|items| scope.spawn(|| run(items))).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// A file that is being written.
pub trait Upload: Write + Send {
    /// Makes the file durable and visible.
    ///
    /// # Errors
    /// Has the kind `AlreadyExists` if there is a file of this name; it stays as it is.
    fn commit(self: Box<Self>) -> io::Result<()>;
}

/// A folder, usually of another machine's disk.
pub struct FolderStore(PathBuf);

impl FolderStore {
    /// Opens an existing folder. It is never created, because a disk that is not mounted would then be filled instead.
    pub fn open(path: &Path) -> io::Result<Self> {
        match fs::metadata(path) {
            Ok(metadata) if metadata.is_dir() => Ok(Self(path.to_owned())),
            Ok(_) => Err(annotate(path, io::Error::new(io::ErrorKind::NotADirectory, "not a folder"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let reason = "the folder for backups is not there: mount its disk, or create it";
                Err(annotate(path, io::Error::new(io::ErrorKind::NotFound, reason)))
            }
            Err(error) => Err(annotate(path, error)),
        }
    }
}

impl BackupStore for FolderStore {
    fn list(&self, folder: &str, after: &str) -> io::Result<ListPage> {
        let path = self.0.join(folder);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.0.is_dir() => return Ok(ListPage::default()),
            entries => entries.map_err(|error| annotate(&path, error))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let name = entry.map_err(|error| annotate(&path, error))?.file_name().into_string();
            names.extend(name.into_iter().filter(|name| !name.starts_with('.')).map(|name| format!("{folder}/{name}")));
        }
        names.retain(|name| name.as_str() > after);
        names.sort();
        Ok(ListPage { names, has_more: false })
    }

    fn open(&self, name: &str, _version: Option<&str>) -> io::Result<Download> {
        let path = self.0.join(name);
        Ok(Box::new(File::open(&path).map_err(|error| annotate(&path, error))?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        Self::open(&self.0)?;
        let path = self.0.join(name);
        let folder = path.parent().unwrap_or(&self.0);
        let file = fs::create_dir_all(folder).and_then(|()| NamedTempFile::new_in(folder));
        Ok(Box::new(FolderUpload { file: file.map_err(|error| annotate(&path, error))?, path }))
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        names.iter().map(|name| self.0.join(name)).try_for_each(|path| match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(annotate(&path, error)),
            _ => Ok(()),
        })
    }

    fn read_concurrency(&self) -> usize {
        FOLDER_CONCURRENT_READS
    }

    fn location(&self) -> String {
        self.0.display().to_string()
    }
}

/// A temporary file that the commit renames to `path`. It is removed on drop.
struct FolderUpload {
    file: NamedTempFile,
    path: PathBuf,
}

impl Write for FolderUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).map_err(|error| annotate(&self.path, error))
    }
    fn flush(&mut self) -> io::Result<()> {
        self.file.flush().map_err(|error| annotate(&self.path, error))
    }
}

impl Upload for FolderUpload {
    fn commit(self: Box<Self>) -> io::Result<()> {
        let Self { file, path } = *self;
        let folder = path.parent().unwrap_or(Path::new(".")).to_owned();
        let result = file.as_file().sync_all().and_then(|()| {
            file.persist_noclobber(&path).map_err(|error| error.error)?;
            File::open(folder)?.sync_all()
        });
        result.map_err(|error| annotate(&path, error))
    }
}

/// Adds the path to an error, and what to do about it.
fn annotate(path: &Path, error: io::Error) -> io::Error {
    let advice = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ": make room there, or keep backups for fewer days"
        }
        io::ErrorKind::PermissionDenied => ": let the user that runs this program write there",
        io::ErrorKind::ReadOnlyFilesystem => ": mount it for writing; under systemd, name it in ReadWritePaths",
        _ => "",
    };
    io::Error::new(error.kind(), format!("{}: {error}{advice}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_store_commits_atomically_and_never_overwrites() {
        let folder = tempfile::tempdir().unwrap();
        let store = FolderStore::open(folder.path()).unwrap();
        assert_eq!(store.list("c/eu", "").unwrap(), ListPage::default());
        let start_upload = |text: &str| {
            let mut upload = store.create("c/eu/1").unwrap();
            upload.write_all(text.as_bytes()).unwrap();
            upload
        };
        let first = start_upload("one");
        let second = start_upload("two");
        let aborted = start_upload("cut off");
        assert!(store.open("c/eu/1", None).is_err());
        first.commit().unwrap();
        drop(aborted);
        assert_eq!(second.commit().unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(io::read_to_string(store.open("c/eu/1", None).unwrap()).unwrap(), "one");
        assert_eq!(store.list("c/eu", "").unwrap().names, ["c/eu/1"]);
        assert_eq!(fs::read_dir(folder.path().join("c/eu")).unwrap().count(), 1, "nothing is left of the others");
        store.remove(&["c/eu/1".into(), "c/eu/1".into()]).unwrap();
        drop(folder);
        assert!(store.create("c/eu/2").err().unwrap().to_string().contains("mount its disk"));
        assert!(store.list("c/eu", "").is_err());
    }
}
