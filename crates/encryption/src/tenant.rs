//! Keys of tenants. Each is in a file of its own, wrapped by the store key, and wraps the keys of that tenant's files.
//!
//! Invariant: generating a tenant's key never replaces an existing one, which would make that tenant's files
//! unreadable.

use crate::files::Files;
use crate::head::{Layout, StoreKey, WrappingKey};
use crate::key_file::replace_secret;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

impl Files {
    /// Returns [`Files`] that encrypt under the tenant's key at `key_path`. If that file does not exist, the result
    /// uses the store key, and cannot open files that were encrypted under a tenant's key.
    ///
    /// # Errors
    /// The key cannot be read, or is damaged.
    pub fn of_tenant(&self, key_path: &Path) -> io::Result<Self> {
        let Some(key) = self.key() else { return Ok(Self::plain()) };
        let _hold = key.hold();
        let head = match fs::read(key_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self.clone()),
            head => head?,
        };
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "tenant key file is damaged");
        let secret = key.open(Layout::TenantKey, &head)?.ok_or_else(damaged)?;
        Ok(Self::encrypted(StoreKey { tenant: Some(Arc::new(WrappingKey::new(&secret))), ..key.clone() }))
    }

    /// Generates a tenant's key and stores it durably, unless it exists. The caller must prevent concurrent calls.
    ///
    /// # Errors
    /// The key cannot be written.
    pub fn generate_tenant_key(&self, key_path: &Path) -> io::Result<()> {
        let Some(key) = self.key() else { return Ok(()) };
        let _hold = key.hold();
        if key_path.try_exists()? { Ok(()) } else { replace_secret(key_path, key.begin(Layout::TenantKey).1) }
    }

    /// Returns the fingerprint of the tenant's key, if these are the files of a tenant that has one.
    pub fn tenant_key(&self) -> Option<&str> {
        Some(&self.key()?.tenant.as_ref()?.id)
    }
}
