//! The keys of tenants. Each tenant's files are encrypted under its own key, so deleting the key erases them.

use crate::{ArchiveError, disk};
use encryption::Files;
use std::path::{Path, PathBuf};

/// Returns the folder with the keys of an archive.
pub fn folder(root: &Path) -> PathBuf {
    root.join("keys")
}

/// Returns the path of a tenant's key. In encrypted archives it does not show the tenant's name.
pub(crate) fn path(root: &Path, files: &Files, tenant: &str) -> PathBuf {
    folder(root).join(files.hide(tenant))
}

/// Returns the encryption for a tenant's files, with its stored key if it has one.
pub(crate) fn stored(root: &Path, files: &Files, tenant: &str) -> Result<Files, ArchiveError> {
    let path = path(root, files, tenant);
    files.of_tenant(&path).map_err(|error| disk::unopened(&path, error))
}
