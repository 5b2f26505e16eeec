//! Replaces the version of a store key while its files are in use, and destroys the old one.
//!
//! Each file keeps its own key; only its header, which holds that key wrapped, is rewritten under the new version.
//! Headers of deleted files are not rewritten, so their remains on the disk become undecryptable.
//!
//! Invariant: the new version is durable before any header uses it, and old versions are destroyed only after all new
//! headers are durable. So every existing file stays readable after a crash at any step.

use crate::head::{HEAD_BYTES, Head, Layout, StoreKey, WrappingKey};
use crate::key_file::KeyFile;
use crate::root::RootKey;
use keyring::Secret;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// A completed rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotated {
    /// The fingerprint of the new version.
    pub key: String,
    /// The fingerprints of the destroyed versions.
    pub destroyed: Vec<String>,
}

impl StoreKey {
    /// Rotates the key. `folders` must have all databases and all keys of tenants below them.
    ///
    /// # Errors
    /// A file cannot be read or written. All files remain readable after an error or a crash.
    pub fn rotate(&self, file: &mut KeyFile, root: &RootKey, folders: &[PathBuf]) -> io::Result<Rotated> {
        let entropy = &*self.shared.entropy;
        let destroyed = self.versions();
        let new = Secret::generate(entropy);
        file.add_version(root, &new, entropy).map_err(io::Error::other)?;
        self.shared.versions.write().push(WrappingKey::new(&new));
        // The first pass locks per file, so that writers continue. The second finds files that were moved meanwhile.
        for path in walk(folders)? {
            let _exclusive = self.shared.rotation_lock.write();
            ignore_missing(&path, self.rewrap(&path))?;
        }
        let exclusive = self.shared.rotation_lock.write();
        for path in walk(folders)? {
            ignore_missing(&path, self.rewrap(&path))?;
        }
        drop(exclusive);
        sync(folders)?;
        file.keep_newest_version().map_err(io::Error::other)?;
        let new = WrappingKey::new(&new);
        let key = new.id.clone();
        *self.shared.versions.write() = vec![new];
        Ok(Rotated { key, destroyed })
    }

    /// Rewrites the header of a database file or of a tenant's key. Versions wrap no other files, so those are skipped.
    fn rewrap(&self, path: &Path) -> io::Result<()> {
        let mut head = [0; HEAD_BYTES];
        if path.is_dir() || File::open(path)?.read_at(&mut head, 0)? < HEAD_BYTES {
            return Ok(());
        }
        let Some(new) =
            [Layout::Stream, Layout::TenantKey].into_iter().find_map(|layout| self.rewrapped(layout, &head))
        else {
            return Ok(());
        };
        // A header lies within one sector, which a disk writes atomically.
        File::options().write(true).open(path)?.write_all_at(&new, 0)
    }

    /// Returns the header wrapped under the newest version; `None` if it already is, or does not unwrap as this layout.
    fn rewrapped(&self, layout: Layout, head: &Head) -> Option<Head> {
        if self.shared.versions.read().last()?.open(layout, head).is_some() {
            return None;
        }
        Some(self.head(layout, &self.open(layout, head).ok()??))
    }
}

/// Makes all headers durable, and all deletions: a file that reappeared after a power failure would not decrypt.
fn sync(folders: &[PathBuf]) -> io::Result<()> {
    for folder in folders {
        // Syncing file by file would miss one that is renamed meanwhile.
        ignore_missing(folder, File::open(folder).and_then(|folder| Ok(rustix::fs::syncfs(folder)?)))?;
    }
    Ok(())
}

/// Returns these folders and everything below them.
fn walk(folders: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let mut found = folders.to_vec();
    let mut next = 0;
    while let Some(path) = found.get(next) {
        next += 1;
        if path.is_dir() {
            let entries: io::Result<Vec<_>> =
                fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            found.extend(ignore_missing(path, entries)?);
        }
    }
    Ok(found)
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
    use crate::Files;
    use crate::suite::Counting;
    use model::entropy::Entropy;
    use std::sync::Arc;

    struct Node {
        data: tempfile::TempDir,
        root: RootKey,
        entropy: Arc<dyn Entropy>,
    }

    impl Node {
        fn new() -> Self {
            let root = RootKey::new(Secret::from_bytes([1; 32]));
            let entropy = Arc::new(Counting::default());
            let node = Self { data: tempfile::tempdir().unwrap(), root, entropy };
            KeyFile::create(node.data.path(), &node.root, &node.entropy).unwrap();
            node
        }
        fn path(&self, name: &str) -> PathBuf {
            self.data.path().join(name)
        }
        fn file(&self) -> KeyFile {
            KeyFile::read(self.data.path()).unwrap().unwrap()
        }
        fn start(&self) -> StoreKey {
            self.file().open(&self.root, &self.entropy).unwrap()
        }
        fn rotate(&self, key: &StoreKey) -> io::Result<Rotated> {
            key.rotate(&mut self.file(), &self.root, &[self.path(""), self.path("absent")])
        }
    }

    #[test]
    fn files_that_exist_keep_their_keys_and_deleted_ones_open_no_more() {
        let node = Node::new();
        let key = node.start();
        let (secret, kept) = key.begin(Layout::Stream);
        let (_, deleted) = key.begin(Layout::Stream);
        fs::write(node.path("table"), [&kept[..], b"content"].concat()).unwrap();
        let before = key.versions();
        let rotated = node.rotate(&key).unwrap();
        assert_eq!((rotated.destroyed, vec![rotated.key]), (before, key.versions()));
        let table = fs::read(node.path("table")).unwrap();
        assert_eq!(&table[HEAD_BYTES..], b"content");
        for key in [key, node.start()] {
            assert_eq!(key.open(Layout::Stream, &table).unwrap(), Some(secret.clone()));
            assert!(key.open(Layout::Stream, &deleted).is_err());
        }
    }

    #[test]
    fn a_tenants_files_open_with_its_key_only_and_not_with_a_destroyed_one_that_is_put_back() {
        let node = Node::new();
        let files = Files::encrypted(node.start());
        let of = |tenant: &str| files.of_tenant(&node.path(tenant));
        let [acme, other] = ["acme", "other"].map(|tenant| {
            files.generate_tenant_key(&node.path(tenant)).unwrap();
            of(tenant).unwrap().seal(tenant.into())
        });
        assert!(files.unseal(acme.clone()).is_err() && of("other").unwrap().unseal(acme.clone()).is_err());
        files.generate_tenant_key(&node.path("acme")).unwrap();
        assert_eq!(of("acme").unwrap().unseal(acme).unwrap(), b"acme");
        let undeleted = fs::read(node.path("acme")).unwrap();
        fs::remove_file(node.path("acme")).unwrap();
        node.rotate(files.key().unwrap()).unwrap();
        fs::write(node.path("acme"), undeleted).unwrap();
        assert!(of("acme").is_err());
        assert_eq!(of("other").unwrap().unseal(other).unwrap(), b"other");
    }

    #[test]
    fn a_rotation_that_fails_destroys_nothing_and_the_next_one_completes_it() {
        let node = Node::new();
        let (_, head) = node.start().begin(Layout::Stream);
        fs::write(node.path("table"), head).unwrap();
        std::os::unix::fs::symlink("unreadable", node.path("unreadable")).unwrap();
        assert!(node.rotate(&node.start()).unwrap_err().to_string().contains("unreadable"));
        assert!(node.start().open(Layout::Stream, &head).is_ok());
        fs::remove_file(node.path("unreadable")).unwrap();
        assert_eq!(node.rotate(&node.start()).unwrap().destroyed.len(), 2);
        assert!(node.start().open(Layout::Stream, &fs::read(node.path("table")).unwrap()).is_ok());
    }

    #[test]
    fn a_rotation_waits_for_that_of_the_root_key_which_keeps_the_version() {
        let mut node = Node::new();
        let key = node.start();
        let new = RootKey::new(Secret::from_bytes([2; 32]));
        node.file().add(&node.root, &new, &*node.entropy).unwrap();
        assert!(node.rotate(&key).unwrap_err().to_string().contains("complete"));
        node.file().keep_only(&new).unwrap();
        node.root = new;
        assert_eq!(node.start().versions(), key.versions());
        node.rotate(&key).unwrap();
    }

    #[test]
    fn a_key_file_of_the_first_version_gets_a_version_of_its_key() {
        let node = Node::new();
        let path = node.path(crate::key_file::FILE);
        let mut stored: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        stored["version"] = 1.into();
        stored["wrapped"][0].as_object_mut().unwrap().remove("versions").unwrap();
        fs::write(&path, stored.to_string()).unwrap();
        let (secret, head) = node.start().begin(Layout::Stream);
        fs::write(node.path("table"), head).unwrap();
        assert_eq!(node.rotate(&node.start()).unwrap().destroyed, [""; 0]);
        let table = fs::read(node.path("table")).unwrap();
        assert!(table != head && node.start().open(Layout::Stream, &table).unwrap() == Some(secret));
    }
}
