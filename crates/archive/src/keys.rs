//! The keys of tenants: a tenant's files open with its key only, and with none once that is destroyed.

use crate::ArchiveError;
use crate::archive::Archive;
use crate::disk::{self, failed};
use crate::layout::Partition;
use encryption::Files;
use std::path::{Path, PathBuf};

/// Returns the folder with the keys of an archive.
pub fn folder(root: &Path) -> PathBuf {
    root.join("keys")
}

fn path(root: &Path, files: &Files, tenant: &str) -> PathBuf {
    folder(root).join(files.hide(tenant))
}

/// Returns the way to the files that a tenant has.
pub(crate) fn stored(root: &Path, files: &Files, tenant: &str) -> Result<Files, ArchiveError> {
    let path = path(root, files, tenant);
    files.of_tenant(&path).map_err(|error| disk::unopened(&path, error))
}

impl Archive {
    /// Returns the way to a new file of a tenant. The caller has locked the commit.
    pub(crate) fn files_for(&self, tenant: &str) -> Result<Files, ArchiveError> {
        if self.files.key().is_some() {
            let path = path(self.root(), &self.files, tenant);
            disk::make_folder(self.root(), &folder(self.root()))?;
            self.files.draw_tenant_key(&path).map_err(failed(&path))?;
        }
        stored(self.root(), &self.files, tenant)
    }

    /// Removes the events of a tenant, and its key. Returns the name of the key, if it had one.
    ///
    /// # Errors
    /// A file cannot be written or removed. Trying again is safe.
    pub fn erase(&self, tenant: &str, now_ms: u64) -> Result<Option<String>, ArchiveError> {
        self.roll(now_ms)?;
        let partitions = || -> Vec<Partition> {
            self.state.read().files.keys().filter(|partition| *partition.tenant == *tenant).cloned().collect()
        };
        self.remove(&partitions());
        let _one_at_a_time = self.commit.lock();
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
