//! Checks and changes of the files in a data folder.

use anyhow::{Context, bail};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Creates a data folder if necessary, and restricts it to its owner: without a root key its files are not encrypted.
pub(super) fn make_private(data_dir: &Path) -> anyhow::Result<()> {
    let created = std::fs::create_dir_all(data_dir);
    created
        .and_then(|()| std::fs::set_permissions(data_dir, Permissions::from_mode(0o700)))
        .with_context(|| data_dir.display().to_string())
}

/// Checks that the path is a folder, or can be created, and is writable. Creates an unnamed temporary file for that.
pub(super) fn ensure_writable(data_dir: &Path) -> anyhow::Result<()> {
    let existing = data_dir.ancestors().find(|folder| folder.as_os_str().is_empty() || folder.exists());
    let existing = existing.filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let reason = || format!("data = {:?}: {} cannot be written", data_dir.display().to_string(), existing.display());
    if !existing.is_dir() {
        bail!("data = {:?}: {} is not a folder", data_dir.display().to_string(), existing.display());
    }
    tempfile::tempfile_in(existing).map(drop).with_context(reason)
}

/// Returns the files and folders in a data folder, except `lost+found`.
pub(super) fn list_entries(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = folder.exists().then(|| std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect());
    let paths: std::io::Result<Vec<PathBuf>> = entries.unwrap_or(Ok(Vec::new()));
    Ok(paths
        .with_context(|| folder.display().to_string())?
        .into_iter()
        .filter(|path| !path.ends_with("lost+found"))
        .collect())
}

pub(crate) fn remove_path(path: &Path) -> anyhow::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| path.display().to_string())
        }
        _ => Ok(()),
    }
}
