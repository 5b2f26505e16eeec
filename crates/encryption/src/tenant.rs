//! Keys of tenants. Each is in a file of its own, wrapped by the store key, and wraps the keys of that tenant's files.
//!
//! Invariant: generating a tenant's key never replaces an existing one, which would make that tenant's files
//! unreadable.

use crate::files::FileCipher;
use crate::header::{FileLayout, StoreKey, WrappingKey};
use crate::key_file::write_secret_file;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

impl FileCipher {
    /// Returns a [`FileCipher`] that encrypts under the tenant's key at `key_path`. If that file does not exist, the
    /// result uses the store key, and cannot open files that were encrypted under a tenant's key.
    ///
    /// # Errors
    /// The key cannot be read, or is damaged.
    pub fn for_tenant(&self, key_path: &Path) -> io::Result<Self> {
        let Some(key) = self.key() else { return Ok(Self::plain()) };
        let _guard = key.block_rotation();
        let header = match fs::read(key_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self.clone()),
            header => header?,
        };
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "tenant key file is damaged");
        let secret = key.unwrap_file_key(FileLayout::TenantKey, &header)?.ok_or_else(damaged)?;
        Ok(Self::encrypted(StoreKey { tenant: Some(Arc::new(WrappingKey::new(&secret))), ..key.clone() }))
    }

    /// Generates a tenant's key and stores it durably, unless it exists. The caller must prevent concurrent calls.
    ///
    /// # Errors
    /// The key cannot be written.
    pub fn generate_tenant_key(&self, key_path: &Path) -> io::Result<()> {
        let Some(key) = self.key() else { return Ok(()) };
        let _guard = key.block_rotation();
        if key_path.try_exists()? {
            Ok(())
        } else {
            write_secret_file(key_path, key.generate_file_key(FileLayout::TenantKey).1)
        }
    }

    /// Returns the fingerprint of the tenant's key, if this cipher uses one.
    pub fn tenant_key_id(&self) -> Option<&str> {
        Some(&self.key()?.tenant.as_ref()?.id)
    }
}
