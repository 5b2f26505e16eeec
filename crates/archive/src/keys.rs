//! The keys of tenants. Each tenant's files are encrypted under its own key, so deleting the key erases them.

use crate::{ArchiveError, disk};
use encryption::FileCipher;
use std::path::{Path, PathBuf};

/// Returns the folder with the keys of an archive.
pub fn folder(root: &Path) -> PathBuf {
    root.join("keys")
}

/// Returns the path of a tenant's key. In encrypted archives it does not show the tenant's name.
pub(crate) fn key_path(root: &Path, cipher: &FileCipher, tenant: &str) -> PathBuf {
    folder(root).join(cipher.encrypt_name(tenant))
}

/// Returns the encryption for a tenant's files, with its stored key if it has one.
pub(crate) fn load_tenant_key(root: &Path, cipher: &FileCipher, tenant: &str) -> Result<FileCipher, ArchiveError> {
    let path = key_path(root, cipher, tenant);
    cipher.for_tenant(&path).map_err(|error| disk::open_error(&path, error))
}
