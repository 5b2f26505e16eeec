//! Direct file operations: durable small files, durable directories, removal.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Syncs the entries of a directory.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Creates a directory and makes its existence durable.
pub(super) fn create_directory(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    directory.parent().map_or(Ok(()), sync_directory)
}

/// Replaces a small file atomically: after a crash it has either the old content or the new.
pub(super) fn replace_file(path: &Path, content: &str) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(path.parent().expect("file path has a parent"))
}

/// Returns the content of a small file, or `None` if it does not exist.
pub(super) fn read_small_file(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the sorted names of a directory's entries. Skips names that are not UTF-8, which Holdfast never creates.
pub(super) fn list_names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.extend(entry?.file_name().into_string());
    }
    names.sort();
    Ok(names)
}

/// A directory that is removed on drop, unless [`DirectoryGuard::keep`] was called.
pub(super) struct DirectoryGuard {
    path: PathBuf,
    is_armed: AtomicBool,
}

impl DirectoryGuard {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, is_armed: AtomicBool::new(true) }
    }
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
    pub(super) fn keep(&self) {
        self.is_armed.store(false, Ordering::Relaxed);
    }
    pub(super) fn remove_on_drop(&self) {
        self.is_armed.store(true, Ordering::Relaxed);
    }
}

impl Drop for DirectoryGuard {
    fn drop(&mut self) {
        if !self.is_armed.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = fs::remove_dir_all(&self.path) {
            // The next start removes it.
            tracing::warn!(path = %self.path.display(), %error, "cannot remove directory");
        }
    }
}
