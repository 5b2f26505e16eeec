//! Replaces the version of a store key while its files are in use, and destroys the old one.
//!
//! Each file keeps its own key; only its header, which holds that key wrapped, is rewritten under the new version.
//! Headers of deleted files are not rewritten, so their remains on the disk become undecryptable.
//!
//! Invariant: the new version is durable before any header uses it, and old versions are destroyed only after all new
//! headers are durable. So every existing file stays readable after a crash at any step.

use crate::header::{FileHeader, FileLayout, HEADER_BYTES, StoreKey, WrappingKey};
use crate::key_file::KeyFile;
use crate::root::RootKey;
use keyring::Secret;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// A completed rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotationResult {
    /// The fingerprint of the new version.
    pub new_version: String,
    /// The fingerprints of the destroyed versions.
    pub destroyed_versions: Vec<String>,
}

impl StoreKey {
    /// Rotates the key. `folders` must have all databases and all keys of tenants below them.
    ///
    /// # Errors
    /// A file cannot be read or written. All files remain readable after an error or a crash.
    pub fn rotate(&self, file: &mut KeyFile, root: &RootKey, folders: &[PathBuf]) -> io::Result<RotationResult> {
        let entropy = &*self.inner.entropy;
        let destroyed_versions = self.versions();
        let new = Secret::generate(entropy);
        file.add_version(root, &new, entropy).map_err(io::Error::other)?;
        self.inner.versions.write().push(WrappingKey::new(&new));
        // The first pass locks per file, so that writers continue. The second finds files that were moved meanwhile.
        for path in walk(folders)? {
            let _exclusive = self.inner.rotation_lock.write();
            ignore_missing(&path, self.rewrap_file(&path))?;
        }
        let exclusive = self.inner.rotation_lock.write();
        for path in walk(folders)? {
            ignore_missing(&path, self.rewrap_file(&path))?;
        }
        drop(exclusive);
        sync_file_systems(folders)?;
        file.retain_newest_version().map_err(io::Error::other)?;
        let new = WrappingKey::new(&new);
        let key = new.id.clone();
        *self.inner.versions.write() = vec![new];
        Ok(RotationResult { new_version: key, destroyed_versions })
    }

    /// Rewrites the header of a database file or of a tenant's key. Versions wrap no other files, so those are skipped.
    fn rewrap_file(&self, path: &Path) -> io::Result<()> {
        let mut header = [0; HEADER_BYTES];
        if path.is_dir() || File::open(path)?.read_at(&mut header, 0)? < HEADER_BYTES {
            return Ok(());
        }
        let Some(new) = [FileLayout::Stream, FileLayout::TenantKey]
            .into_iter()
            .find_map(|layout| self.rewrap_header(layout, &header))
        else {
            return Ok(());
        };
        // A header lies within one sector, which a disk writes atomically.
        File::options().write(true).open(path)?.write_all_at(&new, 0)
    }

    /// Returns the header wrapped under the newest version; `None` if it already is, or does not unwrap as this layout.
    fn rewrap_header(&self, layout: FileLayout, header: &FileHeader) -> Option<FileHeader> {
        if self.inner.versions.read().last()?.unwrap_file_key(layout, header).is_some() {
            return None;
        }
        Some(self.wrap_file_key(layout, &self.unwrap_file_key(layout, header).ok()??))
    }
}

/// Makes all headers durable, and all deletions: a file that reappeared after a power failure would not decrypt.
fn sync_file_systems(folders: &[PathBuf]) -> io::Result<()> {
    for folder in folders {
        // Syncing file by file would miss one that is renamed meanwhile.
        ignore_missing(folder, File::open(folder).and_then(|folder| Ok(rustix::fs::syncfs(folder)?)))?;
    }
    Ok(())
}

/// Returns these folders and everything below them.
fn walk(folders: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let mut paths = folders.to_vec();
    let mut next = 0;
    while let Some(path) = paths.get(next) {
        next += 1;
        if path.is_dir() {
            let entries: io::Result<Vec<_>> =
                fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            paths.extend(ignore_missing(path, entries)?);
        }
    }
    Ok(paths)
}

/// Ignores that a file was removed meanwhile, and names the file in other errors.
fn ignore_missing<T: Default>(path: &Path, result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(T::default()),
        kind => Err(io::Error::new(kind, format!("{}: {error}", path.display()))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FileCipher;
    use crate::testing::CountingEntropy;
    use model::entropy::Entropy;
    use std::sync::Arc;

    struct TestNode {
        data: tempfile::TempDir,
        root: RootKey,
        entropy: Arc<dyn Entropy>,
    }

    impl TestNode {
        fn new() -> Self {
            let root = RootKey::new(Secret::from_bytes([1; 32]));
            let entropy = Arc::new(CountingEntropy::default());
            let node = Self { data: tempfile::tempdir().unwrap(), root, entropy };
            KeyFile::create(node.data.path(), &node.root, &node.entropy).unwrap();
            node
        }
        fn path(&self, name: &str) -> PathBuf {
            self.data.path().join(name)
        }
        fn key_file(&self) -> KeyFile {
            KeyFile::read(self.data.path()).unwrap().unwrap()
        }
        fn open_key(&self) -> StoreKey {
            self.key_file().open(&self.root, &self.entropy).unwrap()
        }
        fn rotate(&self, key: &StoreKey) -> io::Result<RotationResult> {
            key.rotate(&mut self.key_file(), &self.root, &[self.path(""), self.path("absent")])
        }
    }

    #[test]
    fn key_rotation_makes_only_deleted_files_undecryptable() {
        let node = TestNode::new();
        let key = node.open_key();
        let (secret, existing) = key.generate_file_key(FileLayout::Stream);
        let (_, deleted) = key.generate_file_key(FileLayout::Stream);
        fs::write(node.path("table"), [&existing[..], b"content"].concat()).unwrap();
        let before = key.versions();
        let rotated = node.rotate(&key).unwrap();
        assert_eq!((rotated.destroyed_versions, vec![rotated.new_version]), (before, key.versions()));
        let table = fs::read(node.path("table")).unwrap();
        assert_eq!(&table[HEADER_BYTES..], b"content");
        for key in [key, node.open_key()] {
            assert_eq!(key.unwrap_file_key(FileLayout::Stream, &table).unwrap(), Some(secret.clone()));
            assert!(key.unwrap_file_key(FileLayout::Stream, &deleted).is_err());
        }
    }

    #[test]
    fn deleted_tenant_key_cannot_be_recovered_after_store_key_rotation() {
        let node = TestNode::new();
        let cipher = FileCipher::encrypted(node.open_key());
        let for_tenant = |tenant: &str| cipher.for_tenant(&node.path(tenant));
        let [acme, other] = ["acme", "other"].map(|tenant| {
            cipher.generate_tenant_key(&node.path(tenant)).unwrap();
            for_tenant(tenant).unwrap().seal(tenant.into())
        });
        assert!(cipher.unseal(acme.clone()).is_err() && for_tenant("other").unwrap().unseal(acme.clone()).is_err());
        cipher.generate_tenant_key(&node.path("acme")).unwrap();
        assert_eq!(for_tenant("acme").unwrap().unseal(acme).unwrap(), b"acme");
        let undeleted = fs::read(node.path("acme")).unwrap();
        fs::remove_file(node.path("acme")).unwrap();
        node.rotate(cipher.key().unwrap()).unwrap();
        fs::write(node.path("acme"), undeleted).unwrap();
        assert!(for_tenant("acme").is_err());
        assert_eq!(for_tenant("other").unwrap().unseal(other).unwrap(), b"other");
    }

    #[test]
    fn failed_key_rotation_destroys_nothing_and_can_be_retried() {
        let node = TestNode::new();
        let (_, header) = node.open_key().generate_file_key(FileLayout::Stream);
        fs::write(node.path("table"), header).unwrap();
        std::os::unix::fs::symlink("unreadable", node.path("unreadable")).unwrap();
        assert!(node.rotate(&node.open_key()).unwrap_err().to_string().contains("unreadable"));
        assert!(node.open_key().unwrap_file_key(FileLayout::Stream, &header).is_ok());
        fs::remove_file(node.path("unreadable")).unwrap();
        assert_eq!(node.rotate(&node.open_key()).unwrap().destroyed_versions.len(), 2);
        assert!(node.open_key().unwrap_file_key(FileLayout::Stream, &fs::read(node.path("table")).unwrap()).is_ok());
    }

    #[test]
    fn store_key_rotation_is_rejected_during_root_key_rotation() {
        let mut node = TestNode::new();
        let key = node.open_key();
        let new = RootKey::new(Secret::from_bytes([2; 32]));
        node.key_file().add_root(&node.root, &new, &*node.entropy).unwrap();
        assert!(node.rotate(&key).unwrap_err().to_string().contains("complete"));
        node.key_file().retain_root(&new).unwrap();
        node.root = new;
        assert_eq!(node.open_key().versions(), key.versions());
        node.rotate(&key).unwrap();
    }

    #[test]
    fn store_key_rotation_upgrades_version_1_key_file() {
        let node = TestNode::new();
        let path = node.path(crate::key_file::FILE_NAME);
        let mut stored: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        stored["version"] = 1.into();
        stored["wrapped"][0].as_object_mut().unwrap().remove("versions").unwrap();
        fs::write(&path, stored.to_string()).unwrap();
        let (secret, header) = node.open_key().generate_file_key(FileLayout::Stream);
        fs::write(node.path("table"), header).unwrap();
        assert_eq!(node.rotate(&node.open_key()).unwrap().destroyed_versions, [""; 0]);
        let table = fs::read(node.path("table")).unwrap();
        assert!(
            table != header && node.open_key().unwrap_file_key(FileLayout::Stream, &table).unwrap() == Some(secret)
        );
    }
}
