//! The file in a node's data folder that holds its store key, wrapped by the root key.
//!
//! While the root key is being replaced, the file holds the store key twice: [`KeyFile::add_root`] wraps it under the new
//! root key too, and [`KeyFile::retain_root`] drops the old copy. So the node starts after a crash at any step.

use crate::header::StoreKey;
use crate::root::RootKey;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyring::Secret;
use model::entropy::Entropy;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name of the file in the data folder.
pub const FILE_NAME: &str = "store-key.json";
const VERSION: u32 = 2;
/// Binds a wrapped key to its use.
const PURPOSE: &[u8] = b"holdfast store key";

/// An error in reading or changing the key file. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The store key is not wrapped under the given root key.
    #[error(
        "{path}: the data opens with the root key {wanted}, and the one given is {given}: put the right one back; \
         `holdfast keys status` shows the name of a key"
    )]
    WrongRootKey {
        path: String,
        /// The names of the root keys that open it.
        wanted: String,
        /// The name of the given root key.
        given: String,
    },
    /// The file is damaged, or of a later version.
    #[error(
        "{path}: the wrapped store key is damaged ({reason}): put the file back from a copy made since the last \
         rotation; without one, move the data folder away and start this node with --rejoin, so that it gets \
         everything from the others"
    )]
    Damaged { path: String, reason: String },
    /// The store key cannot be rotated while it is wrapped under two root keys, because a node knows only one.
    #[error("the root key is being replaced: complete that with `holdfast keys rotate --config`")]
    RootRotationInProgress,
    /// An I/O error.
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredKeyFile {
    version: u32,
    /// The store key under each root key that opens it.
    wrapped: Vec<WrappedStoreKey>,
    /// The file with the root key, for tools that only know the data folder.
    #[serde(default)]
    root_key: Option<PathBuf>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct WrappedStoreKey {
    /// The fingerprint of the root key.
    root: String,
    /// The wrapped permanent secret of the store key, in base64.
    store_key: String,
    /// The versions of the store key, the newest last.
    #[serde(default)]
    versions: Vec<String>,
}

/// The key file of a data folder.
#[derive(Debug)]
pub struct KeyFile {
    path: PathBuf,
    stored: StoredKeyFile,
}

impl KeyFile {
    /// Reads the key file of a data folder; `None` if there is none.
    ///
    /// # Errors
    /// The file cannot be read or is damaged.
    pub fn read(data_folder: &Path) -> Result<Option<Self>, KeyFileError> {
        let path = data_folder.join(FILE_NAME);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error(&path)(error)),
        };
        let damaged = |reason: String| KeyFileError::Damaged { path: path.display().to_string(), reason };
        let stored: StoredKeyFile = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
        if !(1..=VERSION).contains(&stored.version) {
            return Err(damaged(format!("its version is {}, and this program reads {VERSION}", stored.version)));
        }
        Ok(Some(Self { path, stored: StoredKeyFile { version: VERSION, ..stored } }))
    }

    /// Generates the store key of a new data folder and writes its key file, durably. Call it only if nothing in the
    /// folder is encrypted yet.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn create(
        data_folder: &Path,
        root: &RootKey,
        entropy: &Arc<dyn Entropy>,
    ) -> Result<(Self, StoreKey), KeyFileError> {
        let secret = Secret::generate(&**entropy);
        let versions = [Secret::generate(&**entropy)];
        let wrapped = vec![wrap(&secret, &versions, root, &**entropy)];
        let stored = StoredKeyFile { version: VERSION, wrapped, root_key: None };
        let file = Self { path: data_folder.join(FILE_NAME), stored };
        file.write()?;
        Ok((file, StoreKey::new(secret, &versions, Arc::clone(entropy))))
    }

    /// Unwraps the store key.
    ///
    /// # Errors
    /// The root key is the wrong one, or the file is damaged.
    pub fn open(&self, root: &RootKey, entropy: &Arc<dyn Entropy>) -> Result<StoreKey, KeyFileError> {
        let (secret, versions) = self.unwrap(root)?;
        Ok(StoreKey::new(secret, &versions, Arc::clone(entropy)))
    }

    fn unwrap(&self, root: &RootKey) -> Result<(Secret, Vec<Secret>), KeyFileError> {
        let path = || self.path.display().to_string();
        let Some(wrapped) = self.stored.wrapped.iter().find(|wrapped| wrapped.root == root.id()) else {
            return Err(KeyFileError::WrongRootKey {
                path: path(),
                wanted: self.root_ids().join(" or "),
                given: root.id(),
            });
        };
        let unwrap = |text: &String| {
            let secret = STANDARD.decode(text).ok().and_then(|key| root.wrapping_key.unwrap(&key, PURPOSE).ok());
            let reason = "its root key does not decrypt it".into();
            secret.ok_or_else(|| KeyFileError::Damaged { path: path(), reason })
        };
        Ok((unwrap(&wrapped.store_key)?, wrapped.versions.iter().map(unwrap).collect::<Result<_, _>>()?))
    }

    /// Returns the names of the root keys that open the store key.
    pub fn root_ids(&self) -> Vec<String> {
        self.stored.wrapped.iter().map(|wrapped| wrapped.root.clone()).collect()
    }

    /// Returns the path of the root key's file, if the root key came from a file when this key file was written.
    pub fn root_key_file(&self) -> Option<&Path> {
        self.stored.root_key.as_deref()
    }

    /// Records the path of the root key's file, for tools that only know the data folder.
    ///
    /// # Errors
    /// The key file cannot be written.
    pub fn set_root_key_file(&mut self, path: Option<&Path>) -> Result<(), KeyFileError> {
        self.stored.root_key = path.map(Path::to_owned);
        self.write()
    }

    /// Wraps the store key under `new` as well as under `root`.
    ///
    /// # Errors
    /// `root` does not open the store key, or the file cannot be written.
    pub fn add_root(&mut self, root: &RootKey, new: &RootKey, entropy: &dyn Entropy) -> Result<(), KeyFileError> {
        let (secret, versions) = self.unwrap(root)?;
        self.stored.wrapped.retain(|wrapped| wrapped.root == root.id());
        self.stored.wrapped.push(wrap(&secret, &versions, new, entropy));
        self.write()
    }

    /// Removes the copies of the store key that are wrapped under other root keys. Fails if `root` does not open the
    /// store key, or if the file cannot be written.
    pub fn retain_root(&mut self, root: &RootKey) -> Result<(), KeyFileError> {
        self.unwrap(root)?;
        self.stored.wrapped.retain(|wrapped| wrapped.root == root.id());
        self.write()
    }

    pub(crate) fn add_version(
        &mut self,
        root: &RootKey,
        new: &Secret,
        entropy: &dyn Entropy,
    ) -> Result<(), KeyFileError> {
        let (secret, mut versions) = self.unwrap(root)?;
        if self.stored.wrapped.len() > 1 {
            return Err(KeyFileError::RootRotationInProgress);
        }
        versions.push(new.clone());
        self.stored.wrapped = vec![wrap(&secret, &versions, root, entropy)];
        self.write()
    }

    pub(crate) fn retain_newest_version(&mut self) -> Result<(), KeyFileError> {
        for wrapped in &mut self.stored.wrapped {
            wrapped.versions = wrapped.versions.pop().into_iter().collect();
        }
        self.write()
    }

    fn write(&self) -> Result<(), KeyFileError> {
        let text = serde_json::to_string_pretty(&self.stored).expect("key file serialises as JSON");
        // Opened before the rename, so that the replaced content can still be wiped after it.
        let old = OpenOptions::new().write(true).open(&self.path).ok();
        write_secret_file(&self.path, text).and_then(|()| old.map_or(Ok(()), wipe)).map_err(io_error(&self.path))
    }
}

/// Keeps other processes from changing the keys of a data folder until the result is dropped. Take it before reading the
/// root key and the key file.
///
/// # Errors
/// The folder cannot be opened.
pub fn lock(data_folder: &Path) -> Result<File, KeyFileError> {
    File::open(data_folder).and_then(|folder| folder.lock().map(|()| folder)).map_err(io_error(data_folder))
}

/// Zeroes a key file and deletes it durably, together with the temporary copy that an interrupted [`write_secret_file`]
/// may have left. A missing file is not an error.
///
/// # Errors
/// An I/O error.
pub fn destroy(path: &Path) -> io::Result<()> {
    for path in [path.to_owned(), temporary_path(path)] {
        let mut file = match OpenOptions::new().write(true).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        io::copy(&mut io::repeat(0).take(file.metadata()?.len()), &mut file)?;
        file.sync_data()?;
        fs::remove_file(&path)?;
        sync_parent(&path)?;
    }
    Ok(())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(folder)?.sync_all()
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}

/// Overwrites a replaced file, so that its keys do not stay in free blocks.
fn wipe(mut old: File) -> io::Result<()> {
    let metadata = old.metadata()?;
    // A file that still has a name, such as a hard link, is somebody's copy and stays intact.
    if metadata.nlink() == 0 {
        io::copy(&mut io::repeat(0).take(metadata.len()), &mut old)?;
    }
    old.sync_data()
}

fn wrap(secret: &Secret, versions: &[Secret], root: &RootKey, entropy: &dyn Entropy) -> WrappedStoreKey {
    let wrap = |secret| STANDARD.encode(root.wrapping_key.wrap(entropy, secret, PURPOSE));
    WrappedStoreKey { root: root.id(), store_key: wrap(secret), versions: versions.iter().map(wrap).collect() }
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> KeyFileError + '_ {
    |error| KeyFileError::Io { path: path.display().to_string(), error }
}

/// Writes a file that only its owner may read, or replaces it: after a crash it has the old content or the new one. A
/// replaced file keeps its owner, so that a node can still read it after root has changed it.
///
/// # Errors
/// An I/O error.
pub fn write_secret_file(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let temporary = &temporary_path(path);
    let mut file = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(temporary)?;
    if let Ok(old) = fs::metadata(path) {
        file.set_permissions(old.permissions())?;
        let owner = old.uid();
        let group = old.gid();
        if file.metadata().is_ok_and(|new| (new.uid(), new.gid()) != (owner, group)) {
            chown(temporary, Some(owner), Some(group))?;
        }
    }
    file.write_all(content.as_ref())?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    sync_parent(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::CountingEntropy;

    fn root(seed: u8) -> RootKey {
        RootKey::new(Secret::from_bytes([seed; 32]))
    }

    #[test]
    fn store_key_is_unwrapped_only_by_its_root_key() {
        let data_folder = tempfile::tempdir().unwrap();
        let entropy: Arc<dyn Entropy> = Arc::new(CountingEntropy::default());
        assert!(KeyFile::read(data_folder.path()).unwrap().is_none());
        let (_, store) = KeyFile::create(data_folder.path(), &root(1), &entropy).unwrap();
        let file = KeyFile::read(data_folder.path()).unwrap().unwrap();
        assert_eq!(file.open(&root(1), &entropy).unwrap().id(), store.id());
        let error = file.open(&root(2), &entropy).unwrap_err().to_string();
        assert!(error.contains(&root(1).id()) && error.contains(&root(2).id()), "{error}");
        let mode = fs::metadata(data_folder.path().join(FILE_NAME)).unwrap().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    // Invariant (encryption): At every step of a rotation the root key in use opens the data.
    #[test]
    fn store_key_stays_readable_throughout_root_key_rotation() {
        let data_folder = tempfile::tempdir().unwrap();
        let entropy: Arc<dyn Entropy> = Arc::new(CountingEntropy::default());
        let (mut file, store) = KeyFile::create(data_folder.path(), &root(1), &entropy).unwrap();
        let opens = |seed| {
            let file = KeyFile::read(data_folder.path()).unwrap().unwrap();
            file.open(&root(seed), &entropy).is_ok_and(|key| key.id() == store.id())
        };
        file.add_root(&root(1), &root(2), &*entropy).unwrap();
        assert!(opens(1) && opens(2));
        file.add_root(&root(1), &root(3), &*entropy).unwrap();
        assert!(opens(1) && !opens(2) && opens(3), "a rotation that was begun anew leaves nothing behind");
        assert!(file.retain_root(&root(4)).is_err());
        file.retain_root(&root(3)).unwrap();
        assert!(!opens(1) && opens(3));
    }

    #[test]
    fn damaged_key_file_is_reported_and_preserved() {
        let data_folder = tempfile::tempdir().unwrap();
        let entropy: Arc<dyn Entropy> = Arc::new(CountingEntropy::default());
        KeyFile::create(data_folder.path(), &root(1), &entropy).unwrap();
        let path = data_folder.path().join(FILE_NAME);
        let text = fs::read_to_string(&path).unwrap();
        let offset = text.find("store_key\": \"").unwrap() + 40;
        let other = if text.as_bytes()[offset] == b'A' { "B" } else { "A" };
        for damaged in
            [text[..offset].to_owned(), format!("{}{other}{}", &text[..offset], &text[offset + 1..]), String::new()]
        {
            fs::write(&path, &damaged).unwrap();
            let opened =
                KeyFile::read(data_folder.path()).and_then(|file| file.unwrap().open(&root(1), &entropy).map(drop));
            let error = opened.unwrap_err().to_string();
            assert!(error.contains("from a copy") && error.contains("--rejoin"), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), damaged);
        }
    }
}
