//! Atomic writes: after a crash a file is either complete or absent.
//!
//! The bytes are written under a temporary name and synced. Then the file is renamed, and the folder is synced. Files
//! that take effect only with a later commit are synced together before it.

use crate::ArchiveError;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::Path;

/// The suffix of unfinished files. They are removed at the next start.
pub(crate) const TEMP_SUFFIX: &str = ".tmp";

/// From this many files on, one `syncfs` replaces an `fsync` of each file, since every sync delays the syncs of the
/// Raft log.
const SYNCFS_FILES_MIN: usize = 16;

/// Adds the path of the file or folder to an error.
pub(crate) fn disk_error(path: &Path) -> impl FnOnce(std::io::Error) -> ArchiveError + '_ {
    move |error| ArchiveError::Disk { path: path.display().to_string(), error }
}

/// Returns the error for a file that did not open. One that is there and cannot be decrypted is broken.
pub(crate) fn open_error(path: &Path, error: std::io::Error) -> ArchiveError {
    let broken = |reason: String| ArchiveError::Broken { path: path.display().to_string(), reason };
    match error.kind() {
        ErrorKind::NotFound => broken("file not found".into()),
        ErrorKind::InvalidData => broken(error.to_string()),
        _ => disk_error(path)(error),
    }
}

/// Writes a whole file into an existing folder, durably.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), ArchiveError> {
    replace(path, bytes, File::sync_all).and_then(|()| sync(path.parent().unwrap_or(path)))
}

/// Writes a file that needs [`sync_all`] to be durable.
pub(crate) fn write_unsynced(path: &Path, bytes: &[u8]) -> Result<(), ArchiveError> {
    replace(path, bytes, |_| Ok(()))
}

/// Makes files below a folder durable, with their names.
pub(crate) fn sync_all(root: &Path, files: &[&Path]) -> Result<(), ArchiveError> {
    if files.len() >= SYNCFS_FILES_MIN {
        return File::open(root).and_then(|root| Ok(rustix::fs::syncfs(root)?)).map_err(disk_error(root));
    }
    files.iter().try_for_each(|file| sync(file).and_then(|()| sync(file.parent().unwrap_or(file))))
}

fn replace(path: &Path, bytes: &[u8], before_rename: fn(&File) -> std::io::Result<()>) -> Result<(), ArchiveError> {
    let mut temp = path.as_os_str().to_owned();
    temp.push(TEMP_SUFFIX);
    let temp = Path::new(&temp);
    let mut file = File::create(temp).map_err(disk_error(temp))?;
    let written = file.write_all(bytes).and_then(|()| before_rename(&file)).map_err(disk_error(temp));
    let renamed = written.and_then(|()| fs::rename(temp, path).map_err(disk_error(path)));
    if renamed.is_err() {
        // The disk may be full, so a useless file must not take the remaining space.
        let _ = fs::remove_file(temp);
    }
    renamed
}

/// Makes a file durable, or the names in a folder.
pub(crate) fn sync(path: &Path) -> Result<(), ArchiveError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(disk_error(path))
}

/// Creates a folder and its missing parents below `root`, durably.
pub(crate) fn create_folder(root: &Path, folder: &Path) -> Result<(), ArchiveError> {
    if folder.is_dir() {
        return Ok(());
    }
    if let (Some(parent), true) = (folder.parent(), folder != root) {
        create_folder(root, parent)?;
        fs::create_dir(folder)
            .or_else(|error| if folder.is_dir() { Ok(()) } else { Err(error) })
            .map_err(disk_error(folder))?;
        return sync(parent);
    }
    fs::create_dir_all(folder).map_err(disk_error(folder))
}

/// Removes a folder if it is empty, and then its empty parents below `root`.
pub(crate) fn remove_empty_folders(root: &Path, folder: &Path) {
    let mut folder = folder;
    while folder != root && fs::remove_dir(folder).is_ok() {
        let Some(parent) = folder.parent() else { return };
        folder = parent;
    }
}
