//! The keys of tenants: a tenant's files open with its key only, and with none once that is destroyed.

use crate::{ArchiveError, disk};
use encryption::Files;
use std::path::{Path, PathBuf};

/// Returns the folder with the keys of an archive.
pub fn folder(root: &Path) -> PathBuf {
    root.join("keys")
}

pub(crate) fn path(root: &Path, files: &Files, tenant: &str) -> PathBuf {
    folder(root).join(files.hide(tenant))
}

/// Returns the way to the files that a tenant has.
pub(crate) fn stored(root: &Path, files: &Files, tenant: &str) -> Result<Files, ArchiveError> {
    let path = path(root, files, tenant);
    files.of_tenant(&path).map_err(|error| disk::unopened(&path, error))
}
